//! `sekali listen`: hands the events of a running server on to an application on this machine.
//!
//! It is a worker of a destination with `kind = "pull"`, so that what comes while the machine sleeps waits on the server.
//! Whatever the application answers is printed and counts: whoever develops wants to see an error once, and not for a day.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::Args;
use http::{HeaderMap, HeaderValue, header};
use sekali::Clock;
use sekali::effect::{Filter, matches_pattern};
use sekali::event::StoredAnswer;
use sekali::forward::{Call, Forwarder as _};
use sekali::receive::Applications;
use sekali_verify::{Outgoing, Verifier};
use serde::Deserialize;

use super::output;
use super::send::{pair, provider};
use crate::config::resolve_secret;

/// The largest answer with an event.
const MAX_ANSWER_BYTES: usize = 64 << 20;
/// How long nobody else gets an event that is on its way to the application.
const HOLD: &str = "2m";
const APPLICATION_WITHIN: Duration = Duration::from_secs(60);
const SERVER_WITHIN: Duration = Duration::from_secs(45);
/// How long it waits for somebody who cannot be reached.
const REST: Duration = Duration::from_secs(1);
/// How much of an error's body is shown.
const SHOWN: usize = 500;

#[derive(Debug, Args)]
pub(crate) struct Listen {
    /// Where the server's events are fetched: http://SERVER:8687/pull/DESTINATION
    #[arg(value_name = "URL")]
    from: String,
    /// The secret of that destination, env:NAME or file:PATH
    #[arg(long)]
    secret: String,
    /// The application, such as http://127.0.0.1:3000/webhook
    #[arg(long, value_name = "URL")]
    to: String,
    /// Sign each request anew like this provider, so that the application can verify it
    #[arg(long, value_name = "NAME", requires = "sign_with")]
    sign_as: Option<String>,
    /// The secret that the application verifies with, env:NAME or file:PATH
    #[arg(long, value_name = "SECRET", requires = "sign_as")]
    sign_with: Option<String>,
    /// A setting of the provider's preset, NAME=VALUE
    #[arg(long = "setting", value_name = "NAME=VALUE", requires = "sign_as", value_parser = pair)]
    settings: Vec<(String, String)>,
    /// Only events of this source; the others are let go
    #[arg(long)]
    source: Option<String>,
    /// Only events of these types; `*` stands for any text
    #[arg(long = "type", value_name = "PATTERN")]
    types: Vec<String>,
    /// Only events for whose bodies this filter of jq holds
    #[arg(long = "where", value_name = "JQ")]
    payload: Option<String>,
}

/// Events, as the server lends them.
#[derive(Deserialize)]
struct Fetched {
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

/// Somebody who listens.
struct ListenSession {
    options: Listen,
    secret: HeaderValue,
    signer: Option<Verifier>,
    filter: Option<Filter>,
    client: Applications,
}

impl Listen {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        let secret = resolve_secret(&self.secret, Path::new(""));
        let secret = secret.map_err(|problem| anyhow!("--secret: {problem}"))?;
        let secret = [b"Bearer ", secret.as_slice()].concat();
        let signer = match (&self.sign_as, &self.sign_with) {
            (Some(name), Some(secret)) => Some(provider(name, &self.settings, secret)?.1),
            _ => None,
        };
        let filter = self.payload.as_deref().map(Filter::parse).transpose();
        let listener = ListenSession {
            secret: HeaderValue::from_bytes(&secret).context("--secret fits into no header")?,
            signer,
            filter: filter.map_err(|problem| anyhow!("--where: {problem}"))?,
            client: Applications::reading(MAX_ANSWER_BYTES)?,
            options: self,
        };
        listener.listen().await
    }
}

impl ListenSession {
    /// Hands events on until the process is ended, or the server does not want it any more.
    async fn listen(&self) -> anyhow::Result<u8> {
        let ask = format!(r#"{{"hold": "{HOLD}", "wait": "30s", "raw": true}}"#);
        let mut was_there = None;
        loop {
            let answer = match self.ask("lease", ask.clone()).await {
                Ok(answer) if answer.status < 500 => answer,
                trouble => {
                    if was_there != Some(false) {
                        let why = trouble.map_or_else(|why| why, |answer| said(&answer));
                        output::note(&format!("waiting for the server: {why}"));
                    }
                    was_there = Some(false);
                    tokio::time::sleep(REST).await;
                    continue;
                }
            };
            if answer.status != 200 {
                bail!(
                    "{} answers {}: {}",
                    self.options.from,
                    answer.status,
                    said(&answer)
                );
            }
            if was_there != Some(true) {
                output::note(&format!("listening; events go to {}", self.options.to));
            }
            was_there = Some(true);
            let fetched: Fetched = serde_json::from_slice(&answer.body)
                .with_context(|| format!("{} is no place to fetch events", self.options.from))?;
            for message in fetched.messages {
                self.hand_on(&message).await?;
                output::check()?;
            }
        }
    }

    async fn hand_on(&self, message: &FetchedMessage) -> anyhow::Result<()> {
        let body = STANDARD.decode(&message.body_base64);
        let body = Bytes::from(body.context("the server sent a body that cannot be read")?);
        let delivered = if self.is_meant(message, &body) {
            match self.deliver(message, &body).await {
                Ok(delivered) => Some(delivered),
                Err(problem) => {
                    // It would meet the same the next time.
                    output::note(&format!("{} is left out: {problem:#}", message.event_id));
                    None
                }
            }
        } else {
            None
        };
        let lease = serde_json::json!({ "lease": message.lease });
        // Where it is too late, it comes again.
        let _ = self.ask("ack", lease.to_string()).await;
        let Some((answer, took)) = delivered else {
            return Ok(());
        };
        let FetchedMessage {
            event_type,
            event_id,
            ..
        } = message;
        let (status, took) = (answer.status, took.as_millis());
        output::line(&format!("{event_type}  {event_id}  {status} in {took} ms"));
        if status >= 400 {
            output::line(&format!("  {}", said(&answer)));
        }
        Ok(())
    }

    fn is_meant(&self, message: &FetchedMessage, body: &[u8]) -> bool {
        let Listen { source, types, .. } = &self.options;
        let mut patterns = types.iter();
        source
            .as_ref()
            .is_none_or(|source| *source == message.source)
            && (types.is_empty() || patterns.any(|one| matches_pattern(one, &message.event_type)))
            && super::matches_where(self.filter.as_ref(), &message.event_id, Some(body))
    }

    /// Gives an event to the application, once that is there.
    async fn deliver(
        &self,
        message: &FetchedMessage,
        body: &Bytes,
    ) -> anyhow::Result<(StoredAnswer, Duration)> {
        let mut is_told = false;
        loop {
            let began = Instant::now();
            match self.client.call(self.request(message, body)?).await {
                Ok(answer) => return Ok((answer, began.elapsed())),
                Err(why) if !is_told => {
                    output::note(&format!("waiting for the application: {why}"))
                }
                Err(_) => {}
            }
            is_told = true;
            let extend = serde_json::json!({ "lease": message.lease, "hold": HOLD });
            // Where it is too late, the event comes twice: this one is handed on all the same.
            let _ = self.ask("extend", extend.to_string()).await;
            tokio::time::sleep(REST).await;
        }
    }

    fn request(&self, message: &FetchedMessage, body: &Bytes) -> anyhow::Result<Call> {
        let mut headers = HeaderMap::new();
        let about = [
            ("idempotency-key", &message.id),
            ("x-sekali-event-id", &message.event_id),
            ("x-sekali-event-type", &message.event_type),
            ("x-sekali-source", &message.source),
        ];
        let about = about.map(|(name, value)| (name.to_owned(), value.clone()));
        for (name, value) in message.headers.clone().into_iter().chain(about) {
            // An id may have letters that fit into no header; the body has it, too.
            if let (Ok(name), Ok(value)) = (name.parse::<http::HeaderName>(), value.parse()) {
                headers.insert(name, value);
            }
        }
        let request = Outgoing::post(&self.options.to, headers, body.clone());
        let request = match &self.signer {
            Some(signer) => signer.sign_request(request, Clock::System.now_ms())?,
            None => request,
        };
        Ok(Call {
            url: request.url,
            headers: request.headers,
            body: request.body,
            timeout: APPLICATION_WITHIN,
            allow_private: true,
        })
    }

    async fn ask(&self, what: &str, body: String) -> Result<StoredAnswer, String> {
        let call = Call {
            url: format!("{}/{what}", self.options.from.trim_end_matches('/')),
            headers: HeaderMap::from_iter([(header::AUTHORIZATION, self.secret.clone())]),
            body: body.into(),
            timeout: SERVER_WITHIN,
            allow_private: true,
        };
        self.client.call(call).await
    }
}

/// Returns the beginning of what was answered.
fn said(answer: &StoredAnswer) -> String {
    let shown = &answer.body[..answer.body.len().min(SHOWN)];
    String::from_utf8_lossy(shown).trim().to_owned()
}
