//! Builds a source's verifier from its preset, schemes, secrets and settings.

use std::time::Duration;

use sekali_db::error::{Error, Result};
use sekali_model::text::spelling::typos;
use sekali_verify::{
    CannotVerify, Handshake, Preset, RequestField, Scheme, Secret, Settings, Verb, Verifier, Window,
};

use super::setting::{SchemeRef, SecretRef};
use super::{Resolve, SourceDefinition};

/// Builds the verifier. An unsigned source gets one without keys, which only answers handshakes.
pub(super) fn verifier(
    config: &SourceDefinition,
    preset: Option<&Preset>,
    schemes: &[Scheme],
    window: Window,
    resolve: Resolve<'_>,
) -> Result<Verifier> {
    let secrets = secrets(config, schemes, resolve)?;
    let settings = config.settings(preset, resolve)?;
    if schemes.is_empty() {
        return Ok(Verifier::keyless(settings, window));
    }
    Verifier::new(schemes, &secrets, settings, window).map_err(|problem| match &problem {
        CannotVerify::Secret(number) => {
            let from = &config.secrets[number - 1].from;
            config.error("secrets", format!("{from}: {problem}"))
        }
        CannotVerify::Setting(name) => config.error(&format!("settings.{name}"), "is needed"),
        _ => config.error("scheme", problem.to_string()),
    })
}

fn secrets(
    config: &SourceDefinition,
    schemes: &[Scheme],
    resolve: Resolve<'_>,
) -> Result<Vec<Secret>> {
    let field = format!("source.{}.secrets", config.id);
    let brings_secret = config
        .handshake
        .iter()
        .flatten()
        .any(Handshake::brings_secret);
    let has_query = config.secrets_query.is_some();
    let may_lack = brings_secret || has_query || schemes.iter().all(Scheme::has_outside_keys);
    if config.secrets.is_empty() && !may_lack {
        return Err(Error::config(field, "at least one secret is needed"));
    }
    if schemes.is_empty() && !config.secrets.is_empty() {
        return Err(Error::config(
            field,
            "an unsigned source cannot have secrets",
        ));
    }

    let read = |reference: &SecretRef| {
        let bytes = resolve(&reference.from).map_err(|problem| Error::config(&field, problem))?;
        let secret = Secret::new(bytes)
            .map_err(|problem| Error::config(&field, format!("{} {problem}", reference.from)))?;
        Ok(secret.until(reference.until.map(jiff::Timestamp::as_millisecond)))
    };
    config.secrets.iter().map(read).collect()
}

impl SourceDefinition {
    /// Finds the preset, if one is named.
    pub(super) fn preset(&self) -> Result<Option<&'static Preset>> {
        let Some(name) = &self.preset else {
            return Ok(None);
        };
        if let Some(preset) = Preset::find(name) {
            return Ok(Some(preset));
        }
        let mut near: Vec<_> = Preset::names()
            .map(|known| (typos(known, name), known))
            .filter(|(distance, known)| *distance <= 3 || known.contains(name.as_str()))
            .collect();
        near.sort_unstable();
        let near: Vec<&str> = near.into_iter().take(3).map(|(_, known)| known).collect();
        let hint = if near.is_empty() {
            "`sekali providers` lists all".to_owned()
        } else {
            format!("did you mean {}?", near.join(" or "))
        };
        Err(self.error("preset", format!("{name} is unknown; {hint}")))
    }

    /// Fills in unset fields from the preset.
    pub(super) fn with_preset(mut self, preset: &Preset) -> Self {
        self.map = self.map.or(&preset.map);

        // If the user sets `tolerance`, it applies in both directions, so the preset's
        // `tolerance_future` is not used.
        self.tolerance_future = self.tolerance_future.or(match self.tolerance {
            None => preset.tolerance_future,
            Some(_) => None,
        });
        self.tolerance = self.tolerance.or(preset.tolerance);
        self.unusable = self.unusable.or(Some(preset.unusable));
        self.volatile = self.volatile.or_else(|| Some(preset.volatile.clone()));
        self.rank = self.rank.or_else(|| Some(preset.rank.clone()));

        // The preset's conditions describe the preset's batches, so they do not apply to a `batch`
        // of the user's.
        self.batch_when = match self.batch {
            None => self.batch_when.or_else(|| Some(preset.batch_when.clone())),
            Some(_) => self.batch_when,
        };
        self.batch = self.batch.or_else(|| Some(preset.batch.clone()));
        self.handshake = self.handshake.or_else(|| Some(preset.handshakes.clone()));
        self.scheme = self
            .scheme
            .or_else(|| Some(SchemeRef::Own(preset.schemes.clone())));
        self
    }

    pub(super) fn schemes(&self) -> Result<Vec<Scheme>> {
        match (&self.scheme, self.unsigned) {
            (None, true) => Ok(Vec::new()),
            (Some(_), true) => {
                Err(self.error("unsigned", "cannot be combined with a preset or a scheme"))
            }
            (None, false) => Err(self.error(
                "scheme",
                "a preset or a scheme is needed; a sender that does not sign needs unsigned = true",
            )),
            (Some(SchemeRef::Own(schemes)), false) => Ok(schemes.clone()),
            (Some(SchemeRef::Named(name)), false) => {
                let scheme = Scheme::generic(name).cloned().map(|scheme| vec![scheme]);
                let hint = match Preset::find(name) {
                    Some(_) => format!("write preset = \"{name}\""),
                    None => format!("use one of {}", Scheme::generic_names().join(", ")),
                };
                scheme.ok_or_else(|| self.error("scheme", format!("{name} is unknown; {hint}")))
            }
        }
    }

    /// Makes the schemes that sign each element verify every element that becomes an event.
    pub(super) fn verify_batch(&self, schemes: &mut [Scheme]) {
        let batch = self.batch.as_deref().unwrap_or_default();
        let batch_when = self.batch_when.as_deref().unwrap_or_default();
        for scheme in schemes {
            scheme.verify_batch(batch, batch_when);
        }
    }

    /// Lists the names of the body fields in which the sender puts the secret.
    /// With GET, the query is the body.
    pub fn body_secrets(&self) -> Vec<String> {
        let preset = self.preset.as_deref().and_then(Preset::find);
        let mut settings = preset.map(Preset::defaults).unwrap_or_default();
        self.settings
            .iter()
            .for_each(|(name, value)| settings.insert(name, value));

        let methods = self
            .methods
            .as_ref()
            .or(preset.map(|preset| &preset.methods));
        let takes_get = methods.is_some_and(|methods| methods.contains(&Verb::Get));
        let schemes = self
            .schemes()
            .ok()
            .or(preset.map(|preset| preset.schemes.clone()))
            .unwrap_or_default();
        secret_fields(&schemes, &settings, takes_get)
    }

    pub(super) fn window(&self) -> Result<Window> {
        let past = self
            .tolerance
            .map_or(Duration::from_secs(300), Duration::from);
        let future = self.tolerance_future.map_or(past, Duration::from);
        if past.is_zero() || future.is_zero() {
            return Err(self.error("tolerance", "a tolerance of 0 would refuse everything"));
        }
        let ms = |span: Duration| i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
        Ok(Window {
            past_ms: ms(past),
            future_ms: ms(future),
        })
    }

    /// Returns for how many milliseconds one captured request verifies, if the sender signs a time.
    pub fn replayable_ms(&self) -> Option<i64> {
        let merged = match self.preset().ok()? {
            Some(preset) => self.clone().with_preset(preset),
            None => self.clone(),
        };
        if !merged.schemes().ok()?.iter().any(Scheme::signs_time) {
            return None;
        }
        let window = merged.window().ok()?;
        Some(window.past_ms.saturating_add(window.future_ms))
    }

    /// Resolves the `settings` table, with defaults from the preset.
    pub fn settings(
        &self,
        preset: Option<&Preset>,
        resolve: super::Resolve<'_>,
    ) -> Result<Settings> {
        let rules = preset.map(|preset| &preset.settings);

        // Start with the preset's defaults, and check that the required settings are present.
        let mut settings = Settings::default();
        for (name, rule) in rules.into_iter().flatten() {
            match (&rule.default, self.settings.contains_key(name)) {
                (Some(default), false) => settings.insert(name, default),
                (None, false) if !rule.optional => {
                    return Err(self.error(
                        &format!("settings.{name}"),
                        format!("is needed: {}", rule.about),
                    ));
                }
                _ => {}
            }
        }

        // Add the user's settings, and resolve those that refer to a variable or a file.
        for (name, text) in &self.settings {
            let rule = rules.and_then(|rules| rules.get(name));
            if let (Some(rules), None) = (rules, rule) {
                let known: Vec<&str> = rules.keys().map(String::as_str).collect();
                let problem = format!(
                    "is unknown to the preset; its settings are {}",
                    known.join(", ")
                );
                return Err(self.error(&format!("settings.{name}"), problem));
            }

            let is_reference = text.starts_with("env:") || text.starts_with("file:");
            if rule.is_some_and(|rule| rule.secret) && !is_reference {
                return Err(self.error(
                    &format!("settings.{name}"),
                    "is a secret; write \"env:NAME\" or \"file:PATH\"",
                ));
            }

            let value = if is_reference {
                resolve(text).and_then(|bytes| {
                    let text =
                        String::from_utf8(bytes).map_err(|_| "is not valid UTF-8".to_owned());
                    text.map(|text| text.trim().to_owned())
                })
            } else {
                Ok(text.clone())
            };
            let value =
                value.map_err(|problem| self.error(&format!("settings.{name}"), problem))?;
            settings.insert(name, value);
        }
        Ok(settings)
    }
}

/// Lists the names of the body fields in which a preset's sender puts the secret.
pub(super) fn body_secrets_of(preset: &Preset) -> Vec<String> {
    let takes_get = preset.methods.contains(&Verb::Get);
    secret_fields(&preset.schemes, &preset.defaults(), takes_get)
}

fn secret_fields(schemes: &[Scheme], settings: &Settings, takes_get: bool) -> Vec<String> {
    let tokens = schemes.iter().filter(|scheme| !scheme.signs_text());
    tokens
        .filter_map(|scheme| match scheme.signature_field() {
            RequestField::Json(path) => path.tokens().last().cloned(),
            RequestField::Form(name) => Some(name.clone()),
            RequestField::Query(name) if takes_get => settings.expand(name),
            _ => None,
        })
        .collect()
}
