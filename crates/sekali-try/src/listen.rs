//! `sekali listen`: forwards events from a running server to a local application.
//!
//! It consumes a destination with `kind = "pull"`, so events wait on the server while this machine
//! is offline. Any answer from the application is printed and acknowledged, even an error. A
//! developer wants to see the error once, not a day of retries.

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::Args;
use http::{HeaderMap, HeaderValue, header};
use sekali_http::applications::Applications;
use sekali_model::clock::Clock;
use sekali_model::event::StoredAnswer;
use sekali_model::pattern::matches_pattern;
use sekali_node::config::{resolve_secret, resolve_url};
use sekali_sources::Filter;
use sekali_sources::forward::{Call, Forwarder as _};
use sekali_terminal::output;
use sekali_verify::{Outgoing, Verifier};
use serde::Deserialize;

use super::send::{parse_setting, preset_verifier};

/// The size limit for an answer, which may contain an event.
const MAX_ANSWER_BYTES: usize = 64 << 20;
/// The lease duration while an event is in flight to the application.
const HOLD: &str = "2m";
const APPLICATION_TIMEOUT: Duration = Duration::from_secs(60);
const SERVER_TIMEOUT: Duration = Duration::from_secs(45);
/// The pause before retrying an unreachable server or application.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// How much of an error's body is shown.
const MAX_EXCERPT_BYTES: usize = 500;

/// The arguments of `sekali listen`.
#[derive(Debug, Args)]
pub struct ListenArgs {
    /// URL of a pull destination: http://SERVER:8687/pull/DESTINATION
    #[arg(value_name = "URL")]
    from: String,
    /// Secret of the pull destination: env:NAME or file:PATH
    #[arg(long)]
    secret: String,
    /// URL of your application, such as http://127.0.0.1:3000/webhook
    #[arg(long, value_name = "URL")]
    to: String,
    /// Sign each request as this provider would, so that your application can verify it
    #[arg(long, value_name = "NAME", requires = "sign_with")]
    sign_as: Option<String>,
    /// Signing secret for --sign-as: env:NAME or file:PATH
    #[arg(long, value_name = "SECRET", requires = "sign_as")]
    sign_with: Option<String>,
    /// Setting for the provider's preset (repeatable)
    #[arg(long = "setting", value_name = "NAME=VALUE", requires = "sign_as", value_parser = parse_setting)]
    settings: Vec<(String, String)>,
    /// Only events of this source. Other events are acknowledged without being forwarded
    #[arg(long)]
    source: Option<String>,
    /// Only events of this type; `*` is a wildcard (repeatable)
    #[arg(long = "type", value_name = "PATTERN")]
    types: Vec<String>,
    /// Only events whose body matches this jq filter
    #[arg(long = "where", value_name = "JQ")]
    payload: Option<String>,
}

#[derive(Deserialize)]
struct LeaseResponse {
    messages: Vec<FetchedMessage>,
}

#[derive(Deserialize)]
struct FetchedMessage {
    lease: String,
    id: String,
    source: String,
    event_id: String,
    event_type: String,
    headers: std::collections::BTreeMap<String, String>,
    body_base64: String,
}

struct ListenSession {
    options: ListenArgs,
    secret: HeaderValue,
    signer: Option<Verifier>,
    filter: Option<Filter>,
    client: Applications,
}

impl ListenArgs {
    /// Runs the command, and returns its exit code.
    pub async fn run(mut self) -> anyhow::Result<u8> {
        self.from = resolve_url("URL", &self.from)?;
        self.to = resolve_url("--to", &self.to)?;

        let secret =
            resolve_secret(&self.secret).map_err(|problem| anyhow!("--secret: {problem}"))?;
        let bearer = [b"Bearer ", secret.as_slice()].concat();
        let signer = match (&self.sign_as, &self.sign_with) {
            (Some(name), Some(secret)) => Some(preset_verifier(name, &self.settings, secret)?.1),
            _ => None,
        };
        let filter = self.payload.as_deref().map(Filter::parse).transpose();

        let listener = ListenSession {
            secret: HeaderValue::from_bytes(&bearer)
                .context("--secret contains characters that are not allowed in a header")?,
            signer,
            filter: filter.map_err(|problem| anyhow!("--where: {problem}"))?,
            client: Applications::reading(MAX_ANSWER_BYTES)?,
            options: self,
        };
        listener.listen().await
    }
}

impl ListenSession {
    /// Forwards events until the process is stopped or the server rejects a lease request.
    async fn listen(&self) -> anyhow::Result<u8> {
        let lease_request = format!(r#"{{"hold": "{HOLD}", "wait": "30s", "raw": true}}"#);

        // Each change of the connection is reported once.
        // `None` means that nothing has been reported yet.
        let mut was_connected = None;
        loop {
            let answer = match self.call_server("lease", lease_request.clone()).await {
                Ok(answer) if answer.status < 500 => answer,
                failure => {
                    if was_connected != Some(false) {
                        let why = failure.map_or_else(|why| why, |answer| body_excerpt(&answer));
                        output::note(&format!("waiting for the server: {why}"));
                    }
                    was_connected = Some(false);
                    tokio::time::sleep(RECONNECT_DELAY).await;
                    continue;
                }
            };
            if answer.status != 200 {
                bail!(
                    "{} answers {}: {}",
                    self.options.from,
                    answer.status,
                    body_excerpt(&answer)
                );
            }

            if was_connected != Some(true) {
                output::note(&format!("listening; events go to {}", self.options.to));
            }
            was_connected = Some(true);

            let fetched: LeaseResponse =
                serde_json::from_slice(&answer.body).with_context(|| {
                    format!("{} is not the URL of a pull destination", self.options.from)
                })?;
            for message in fetched.messages {
                self.process(&message).await?;
                output::check()?;
            }
        }
    }

    async fn process(&self, message: &FetchedMessage) -> anyhow::Result<()> {
        let body: Bytes = STANDARD
            .decode(&message.body_base64)
            .context("the server sent a body that cannot be read")?
            .into();

        let delivered = if self.matches_filters(message, &body) {
            match self.deliver(message, &body).await {
                Ok(delivered) => Some(delivered),
                Err(problem) => {
                    // A retry would fail in the same way.
                    output::note(&format!("skipped {}: {problem:#}", message.event_id));
                    None
                }
            }
        } else {
            None
        };

        let lease = serde_json::json!({ "lease": message.lease });
        // If the lease has expired, the server sends the event again.
        let _ = self.call_server("ack", lease.to_string()).await;

        let Some((answer, took)) = delivered else {
            return Ok(());
        };
        let FetchedMessage {
            event_type,
            event_id,
            ..
        } = message;
        let status = answer.status;
        let took_ms = took.as_millis();
        output::line(&format!(
            "{event_type}  {event_id}  {status} in {took_ms} ms"
        ));
        if status >= 400 {
            output::line(&format!("  {}", body_excerpt(&answer)));
        }
        Ok(())
    }

    fn matches_filters(&self, message: &FetchedMessage, body: &[u8]) -> bool {
        let ListenArgs { source, types, .. } = &self.options;
        let is_of_source = source
            .as_ref()
            .is_none_or(|source| *source == message.source);
        let is_of_type = types.is_empty()
            || types
                .iter()
                .any(|pattern| matches_pattern(pattern, &message.event_type));

        is_of_source
            && is_of_type
            && super::where_filter::matches_where(
                self.filter.as_ref(),
                &message.event_id,
                Some(body),
            )
    }

    /// Sends an event to the application, retrying until the application is reachable.
    async fn deliver(
        &self,
        message: &FetchedMessage,
        body: &Bytes,
    ) -> anyhow::Result<(StoredAnswer, Duration)> {
        let mut is_reported = false;
        loop {
            let started = Instant::now();
            match self.client.call(self.request(message, body)?).await {
                Ok(answer) => return Ok((answer, started.elapsed())),
                Err(why) if !is_reported => {
                    output::note(&format!("waiting for the application: {why}"))
                }
                Err(_) => {}
            }

            is_reported = true;
            let extend = serde_json::json!({ "lease": message.lease, "hold": HOLD });
            // If the lease has expired, deliver anyway. The application then gets the event twice.
            let _ = self.call_server("extend", extend.to_string()).await;
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }

    fn request(&self, message: &FetchedMessage, body: &Bytes) -> anyhow::Result<Call> {
        let mut headers = HeaderMap::new();
        let metadata = [
            ("idempotency-key", &message.id),
            ("x-sekali-event-id", &message.event_id),
            ("x-sekali-event-type", &message.event_type),
            ("x-sekali-source", &message.source),
        ]
        .map(|(name, value)| (name.to_owned(), value.clone()));
        for (name, value) in message.headers.clone().into_iter().chain(metadata) {
            // Skip an id that is not a valid header value. It is also in the body.
            if let Ok(name) = name.parse::<http::HeaderName>()
                && let Ok(value) = http::HeaderValue::from_bytes(value.as_bytes())
            {
                headers.insert(name, value);
            }
        }

        let mut request = Outgoing::post(&self.options.to, headers, body.clone());
        if let Some(signer) = &self.signer {
            request = signer.sign_request(request, Clock::System.now_ms())?;
        }
        Ok(Call {
            url: request.url,
            headers: request.headers,
            body: request.body,
            timeout: APPLICATION_TIMEOUT,
            allow_private: true,
        })
    }

    async fn call_server(&self, what: &str, body: String) -> Result<StoredAnswer, String> {
        let call = Call {
            url: format!("{}/{what}", self.options.from.trim_end_matches('/')),
            headers: HeaderMap::from_iter([(header::AUTHORIZATION, self.secret.clone())]),
            body: body.into(),
            timeout: SERVER_TIMEOUT,
            allow_private: true,
        };
        self.client.call(call).await
    }
}

/// Returns the start of an answer's body.
fn body_excerpt(answer: &StoredAnswer) -> String {
    let shown = &answer.body[..answer.body.len().min(MAX_EXCERPT_BYTES)];
    String::from_utf8_lossy(shown).trim().to_owned()
}
