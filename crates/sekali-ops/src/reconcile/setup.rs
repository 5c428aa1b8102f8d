//! Validates a source's `api` and `reconcile` settings, without calling the provider.

use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use sekali_db::error::Result;
use sekali_engine::receive::fetch::{FetchClient, FetchLimits, FetchPolicy};
use sekali_engine::receive::tls_connector;
use sekali_engine::sources::source::{ApiSettings, Source, SourceDefinition};
use sekali_verify::Settings;
use sekali_verify::api::{Api, Call, Log};

use super::{ReadSecret, Reconciler, auth, pages};

pub(super) const LIMITS: FetchLimits = FetchLimits {
    within: Duration::from_mins(1),
    max_body_bytes: 64 << 20,
    max_in_flight: 1,
    keep_alive: true,
};

impl Reconciler {
    /// Validates the settings. `keys_kept_ms` is the retention of the source's keys.
    #[doc(hidden)]
    pub fn from_definition<E>(
        source: Arc<Source>,
        config: &SourceDefinition<E>,
        keys_kept_ms: Option<i64>,
        read_secret: ReadSecret,
    ) -> Result<Self> {
        let mut api = config.api.as_ref().and_then(|access| access.description.clone())
            .or_else(|| source.preset?.rules().api.clone())
            .ok_or_else(|| config.error("api", "Sekali knows no log of events for this provider; if it has one, write api.description"))?;
        let access = config.api.as_ref().ok_or_else(|| {
            config.error(
                "api.key",
                format!(
                    "is needed, as \"env:NAME\" or \"file:PATH\": {}",
                    api.permission
                ),
            )
        })?;
        let mut settings = config.reconcile.clone().unwrap_or_default();
        settings.types = source.mapping.rules.with_actions(&settings.types);
        if settings.max_pages == 0 {
            return Err(config.error("reconcile.max_pages", "write 1 or more"));
        } else if !settings.tenants.is_empty() && api.tenant_header.is_none() {
            return Err(config.error(
                "reconcile.tenants",
                "this provider has one log for all tenants; remove the key",
            ));
        }
        if settings
            .every
            .is_some_and(|every| every.0 < Duration::from_secs(1) || every.0 >= api.keeps.0)
        {
            return Err(config.error(
                "reconcile.every",
                "must be at least 1s, and shorter than the provider keeps its log",
            ));
        }
        if settings.types.is_empty() {
            return Err(config.error(
                "reconcile.types",
                "name at least one type, or leave the key out",
            ));
        }
        let values = template_values(
            config,
            access,
            &api,
            config.settings(source.preset, &*read_secret)?,
        )?;
        api.resend = api.resend.filter(|resend| {
            let templates = resend
                .log
                .iter()
                .flat_map(templates_of_log)
                .chain(templates_of(&resend.request));
            settings.resend && first_unset(templates, &values).is_none()
        });

        let base_url = access
            .url
            .as_ref()
            .unwrap_or(&api.url)
            .trim_end_matches('/')
            .to_owned();
        let bad_url = || {
            config.error(
                "api.url",
                "write it like https://api.example.com; the key is only sent over TLS",
            )
        };
        let host = host_of(&base_url)
            .filter(|_| !base_url.contains(['?', '#']))
            .ok_or_else(bad_url)?;
        let mut policy = FetchPolicy::hosts([&*host]).map_err(|_| bad_url())?;
        if access.url.is_some() || access.description.is_some() {
            policy = policy.allow_private();
        }
        let roots = access
            .ca_file
            .as_ref()
            .map(|path| {
                let pem = read_secret(&format!("file:{}", path.display()))?;
                tls_connector(Some(&pem)).map(|_| pem)
            })
            .transpose()
            .map_err(|problem| config.error("api.ca_file", problem))?;
        let reconciler = Self {
            source,
            api,
            settings,
            values,
            base_url,
            host,
            http: FetchClient::new(LIMITS, roots.as_deref())?,
            policy,
            key_reference: access.key.clone(),
            read_secret,
            keys_kept_ms,
        };
        // This only checks the key, so the time does not matter.
        auth::credential(&reconciler, 0)?;
        Ok(reconciler)
    }
}

/// Returns the host of an HTTPS URL, with its port if it has one.
pub(super) fn host_of(url: &str) -> Option<String> {
    let uri = url
        .parse::<Uri>()
        .ok()
        .filter(|uri| uri.scheme_str() == Some("https"))?;
    Some(uri.authority()?.as_str().to_ascii_lowercase())
}

/// Adds `api.settings` to the source's own settings, and checks that the log can be read with them.
fn template_values<E>(
    config: &SourceDefinition<E>,
    access: &ApiSettings,
    api: &Api,
    mut values: Settings,
) -> Result<Settings> {
    let error =
        |name: &str, problem: String| config.error(&format!("api.settings.{name}"), problem);
    for (name, value) in &access.settings {
        if access.description.is_none() && !api.settings.contains_key(name) {
            return Err(error(
                name,
                format!(
                    "is unknown to the preset; its settings are {:?}",
                    api.settings.keys()
                ),
            ));
        }
        if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(error(
                name,
                "must be ASCII without spaces, and not empty".into(),
            ));
        }
        values.insert(name, value);
    }
    match first_unset(templates_of_log(&api.log), &values) {
        None => Ok(values),
        Some(name) => {
            let about = api
                .settings
                .get(name)
                .map_or("the description uses it", String::as_str);
            Err(error(name, format!("is needed: {about}")))
        }
    }
}

fn first_unset<'t>(templates: impl Iterator<Item = &'t str>, values: &Settings) -> Option<&'t str> {
    let values = pages::with_window(values, &(0..=0));
    templates
        .flat_map(Settings::names)
        .find(|name| !name.starts_with('/') && values.get(name).is_none())
}

fn templates_of_log(log: &Log) -> impl Iterator<Item = &str> {
    let others = log
        .only
        .keys()
        .chain(log.only.values())
        .chain(log.header.values());
    log.detail
        .iter()
        .chain([&log.request])
        .flat_map(templates_of)
        .chain(others.map(String::as_str))
}

fn templates_of(call: &Call) -> impl Iterator<Item = &str> {
    fn strings(value: &serde_json::Value) -> Vec<&str> {
        match value {
            serde_json::Value::Array(values) => values.iter().flat_map(strings).collect(),
            serde_json::Value::Object(members) => members.values().flat_map(strings).collect(),
            other => Vec::from_iter(other.as_str()),
        }
    }
    let body = call
        .body
        .iter()
        .flat_map(|body| body.values())
        .flat_map(strings);
    call.query
        .values()
        .chain([&call.path])
        .map(String::as_str)
        .chain(body)
}
