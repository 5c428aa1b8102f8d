//! Calls the provider's API within its rate limits, retries failures, and renews expired credentials.

use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, Method, StatusCode};
use http_body_util::Full;
use sekali_db::Store;
use sekali_db::error::{Error, Result};
use sekali_engine::receive::fetch::FetchError;
use sekali_model::backoff::Backoff;
use sekali_model::error::chain;
use sekali_model::retry_after::{self, Syntax};
use sekali_verify::api::{Auth, RateHeaders};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::auth::{self, Credential};
use super::item::{ApiRequest, Item};
use super::setup::LIMITS;
use super::{OnProgress, Progress, Reconciler};
use crate::reconcile::store::{PauseApi, ReadApiPause};

/// The delays after failures, and after rate limits that name no time.
const BACKOFF: Backoff = Backoff {
    first: Duration::from_millis(500),
    cap: MAX_PAUSE,
};
/// How often a request is repeated after a server error or a lost connection.
const MAX_RETRIES: u32 = 4;
/// How often a request is repeated after a rate limit. Without a hint from the provider, that takes two minutes.
const MAX_PAUSES: u32 = 8;
/// Limits the harm of a wrong header. The longest known rate window is an hour.
const MAX_PAUSE: Duration = Duration::from_mins(65);

pub(super) type Response = http::Response<Bytes>;

/// The API client of one run.
pub(super) struct Client<'r> {
    reconciler: &'r Reconciler,
    store: &'r Store,
    progress: OnProgress<'r>,
    credential: Option<Credential>,
    next_request_at: Instant,
    /// The tenant whose log is being read, or `""` for the key's own account.
    pub(super) tenant: String,
}

impl<'r> Client<'r> {
    pub(super) fn new(
        reconciler: &'r Reconciler,
        store: &'r Store,
        progress: OnProgress<'r>,
    ) -> Self {
        Self {
            reconciler,
            store,
            progress,
            credential: None,
            next_request_at: Instant::now(),
            tenant: String::new(),
        }
    }

    /// Sends a request, and returns the provider's final response, whatever its status.
    pub(super) async fn call(&mut self, request: &ApiRequest) -> Result<Response> {
        let target = if request.query.is_empty() {
            request.path.clone()
        } else {
            format!("{}?{}", request.path, request.query)
        };
        let json = request
            .body
            .clone()
            .map(|body| serde_json::Value::from(body).to_string());
        let body = json.as_deref().map(|json| ("application/json", json));
        let credential = match self.credential.clone() {
            Some(credential) => credential,
            None => self.log_in().await?,
        };
        let response = self.send(&target, body, &credential).await?;
        if response.status() == StatusCode::UNAUTHORIZED {
            let renewed = self.log_in().await?;
            if renewed != credential {
                return self.send(&target, body, &renewed).await;
            }
        }
        Ok(response)
    }

    /// Returns the JSON of a successful response.
    pub(super) fn json<'j>(&self, response: &'j Response) -> Result<Item<'j>> {
        let (status, permission) = (response.status(), &self.reconciler.api.permission);
        let problem = match status.as_u16() {
            200..=299 => match Item::parse(response.body()) {
                Some(json) => return Ok(json),
                None => "did not answer with JSON; check api.url".to_owned(),
            },
            401 | 403 => format!(
                "answered {status}; api.key is wrong, has expired or lacks a permission. It needs {permission}"
            ),
            300..=399 => format!(
                "answered {status}; redirects are not followed, so check api.url and api.settings"
            ),
            404 => {
                format!("answered {status}; check api.url, api.settings and the key's permissions")
            }
            _ => format!("answered {status}"),
        };
        Err(self.reconciler.api_error(problem))
    }

    async fn log_in(&mut self) -> Result<Credential> {
        let reconciler = self.reconciler;
        let mut credential = auth::credential(reconciler, self.store.clock().now_ms())?;
        if let Auth::Oauth(path) = &reconciler.api.auth {
            let form = (
                "application/x-www-form-urlencoded",
                "grant_type=client_credentials",
            );
            let response = self.send(path, Some(form), &credential).await?;
            credential = self
                .json(&response)?
                .member("access_token")
                .and_then(|token| Credential::bearer(&token.text()))
                .ok_or_else(|| reconciler.api_error("returned no access token"))?;
        }
        Ok(self.credential.insert(credential).clone())
    }

    /// Sends a request until it gets a final response. `body` is a content type and a text.
    async fn send(
        &mut self,
        target: &str,
        body: Option<(&str, &str)>,
        credential: &Credential,
    ) -> Result<Response> {
        let reconciler = self.reconciler;
        let request = self.build(body, credential)?;
        let (mut retries, mut pauses) = (0, 0);
        loop {
            self.wait_for_turn().await?;
            match self.send_once(target, request.clone()).await {
                Ok(response) => {
                    let is_limited = self.record_pause(&response, BACKOFF.delay(pauses)).await?;
                    if is_limited && pauses < MAX_PAUSES {
                        pauses += 1;
                        continue;
                    }
                    if !response.status().is_server_error() || retries == MAX_RETRIES {
                        return Ok(response);
                    }
                }
                Err(FetchError::Connect(_) | FetchError::Exchange(_) | FetchError::Timeout)
                    if retries < MAX_RETRIES => {}
                Err(FetchError::AddressNotAllowed) => {
                    return Err(reconciler
                        .api_error("has a private address; set api.url if that is intended"));
                }
                Err(error) => {
                    return Err(
                        reconciler.api_error(format!("could not be called: {}", chain(&error)))
                    );
                }
            }
            sleep(BACKOFF.delay(retries)).await;
            retries += 1;
        }
    }

    fn build(
        &self,
        body: Option<(&str, &str)>,
        credential: &Credential,
    ) -> Result<http::Request<Full<Bytes>>> {
        let mut request = http::Request::builder().header(&credential.name, &credential.value);
        if let Some(name) = self
            .reconciler
            .api
            .tenant_header
            .as_ref()
            .filter(|_| !self.tenant.is_empty())
        {
            request = request.header(name, &self.tenant);
        }
        for (name, value) in &self.reconciler.api.headers {
            request = request.header(name, value);
        }
        if request
            .headers_ref()
            .is_some_and(|headers| !headers.contains_key(ACCEPT))
        {
            request = request.header(ACCEPT, "application/json");
        }
        match body {
            Some((content_type, text)) => request
                .method(Method::POST)
                .header(CONTENT_TYPE, content_type)
                .body(text.to_owned().into()),
            None => request.body(Full::default()),
        }
        .map_err(|error| Error::config("api.description.headers", error.to_string()))
    }

    async fn send_once(
        &self,
        target: &str,
        request: http::Request<Full<Bytes>>,
    ) -> Result<Response, FetchError> {
        let Reconciler {
            http,
            policy,
            base_url,
            ..
        } = self.reconciler;
        let url = format!("{base_url}{target}");
        let (parts, body) = timeout(LIMITS.within, http.call(&url, policy, request))
            .await
            .map_err(|_| FetchError::Timeout)??
            .into_parts();
        Ok(Response::from_parts(parts, body?))
    }

    async fn wait_for_turn(&mut self) -> Result<()> {
        sleep_until(self.next_request_at).await;
        loop {
            let pause = self
                .store
                .read(ReadApiPause(self.reconciler.host.clone()))
                .await?;
            if pause.is_zero() {
                break;
            }
            (self.progress)(Progress::RateLimited(pause));
            sleep(pause).await;
        }
        self.next_request_at = Instant::now()
            + self
                .reconciler
                .api
                .interval
                .map_or(Duration::ZERO, Into::into);
        Ok(())
    }

    /// Stores the pause that a response asks for. Returns whether a rate limit refused the request.
    async fn record_pause(&self, response: &Response, backoff: Duration) -> Result<bool> {
        let asked = requested_pause(
            response.headers(),
            self.reconciler.api.rate.as_ref(),
            self.store.clock().now_ms(),
        );
        // GitHub also reports a rate limit as 403. If no header says for how long, it wants a minute.
        let is_forbidden = response.status() == StatusCode::FORBIDDEN;
        let says_limit =
            is_forbidden && String::from_utf8_lossy(response.body()).contains("rate limit");
        let asked = asked.or(says_limit.then_some(Duration::from_mins(1)));
        let is_limited =
            response.status() == StatusCode::TOO_MANY_REQUESTS || (is_forbidden && asked.is_some());
        if let Some(pause) = asked.max(is_limited.then_some(backoff)) {
            self.store
                .write(PauseApi {
                    source: self.reconciler.source.id.clone(),
                    pause,
                })
                .await?;
        }
        Ok(is_limited)
    }
}

/// Returns the longer of `Retry-After` and the time until a used-up limit is reset.
fn requested_pause(
    headers: &HeaderMap,
    rate: Option<&RateHeaders>,
    now_ms: i64,
) -> Option<Duration> {
    let text = |name: &str| Some(headers.get(name)?.to_str().ok()?.trim());
    let delay = |name: &str| retry_after::parse(text(name)?, text("date"), now_ms, Syntax::Lenient);
    let reset = rate
        .filter(|rate| text(&rate.remaining) == Some("0"))
        .and_then(|rate| delay(&rate.reset));
    let longest = [delay("retry-after"), reset].into_iter().flatten().max()?;
    Some(longest.min(MAX_PAUSE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_are_read_in_each_provider_s_format() {
        const NOW: i64 = 1_445_412_480_000;
        let rate = toml::from_str("remaining = 'Left'\nreset = 'Reset'").unwrap();
        for (headers, seconds) in [
            ("retry-after=7", Some(7)),
            ("retry-after=999999", Some(MAX_PAUSE.as_secs())),
            ("retry-after=soon", None),
            ("left=1;reset=1445412490", None),
            ("left=0;reset=1445412490;retry-after=2", Some(10)),
            ("left=0;reset=1445412400", Some(0)),
            ("left=0;reset=Wed, 21 Oct 2015 07:29:00 GMT", Some(60)),
            (
                "left=0;reset=1445412490;date=Wed, 21 Oct 2015 07:27:00 GMT",
                Some(70),
            ),
        ] {
            let map = headers
                .split(';')
                .map(|header| header.split_once('=').unwrap())
                .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
                .collect();
            assert_eq!(
                requested_pause(&map, Some(&rate), NOW),
                seconds.map(Duration::from_secs),
                "{headers}"
            );
        }
    }
}
