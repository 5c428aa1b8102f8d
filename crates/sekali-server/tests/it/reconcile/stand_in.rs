//! What all stand-ins share: a log that lags, pages, keys, a rate limit and resends.

use std::cmp::Reverse;
use std::net::TcpListener;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};

use jiff::Timestamp;
use serde_json::{Value, json};

use super::MINUTE_MS;
use super::senders::{Provider, RateLimit};
use crate::support::{Reply, Server, Start, TlsRequest, TlsServer, now, now_ms};

/// The colon makes a key also a client id and its secret.
pub(crate) const READ_KEY: &str = "reader:fake-key-that-reads";
pub(super) const WRITE_KEY: &str = "writer:fake-key-that-writes";
pub(super) const NEXT_KEY: &str = "reader:fake-key-that-is-new";
const QUOTA: usize = 1_000_000;

/// A result whose error is an HTTP status.
pub(super) type ApiResult<T = Reply> = Result<T, u16>;
type Fault = Box<dyn FnMut(&TlsRequest) -> Option<Reply> + Send>;

/// An attempt to deliver an event.
#[derive(Clone)]
pub(super) struct Attempt {
    /// The attempt's own id, which the log assigns.
    pub(super) id: u64,
    pub(super) event_id: String,
    pub(super) at_ms: i64,
    pub(super) body: Value,
    pub(super) is_resend: bool,
}

/// An account at a provider.
pub(super) struct Account {
    provider: &'static Provider,
    pub(super) url: String,
    receiver: String,
    log: Vec<Attempt>,
    pub(super) keys: Vec<&'static str>,
    /// Younger attempts are not listed yet.
    pub(super) lag_ms: i64,
    pub(super) max_page_len: usize,
    /// The requests that are left before the rate limit.
    pub(super) quota: usize,
    /// The second at which a used-up quota is renewed.
    reset_at: Option<i64>,
    /// The requests that the rate limit refused.
    pub(super) refused: usize,
    pub(super) resends: usize,
    pub(super) tokens_issued: usize,
    pub(super) token_uses_left: usize,
    fault: Fault,
}

/// A part of a list.
pub(super) struct LogPage<'a> {
    pub(super) items: Vec<&'a Attempt>,
    pub(super) has_more: bool,
}

impl LogPage<'_> {
    pub(super) fn render(&self, item: impl Fn(&Attempt) -> Value) -> Value {
        self.items.iter().copied().map(item).collect()
    }

    pub(super) fn bodies(&self) -> Value {
        self.render(|attempt| attempt.body.clone())
    }

    /// Returns the cursor of the next page, if there is one.
    pub(super) fn cursor(&self) -> Option<String> {
        if !self.has_more {
            return None;
        }
        self.items.last().map(|last| last.id.to_string())
    }
}

impl Account {
    pub(super) fn authorize(&self, key: &str) -> ApiResult<()> {
        if self.keys.contains(&key) {
            Ok(())
        } else {
            Err(401)
        }
    }

    /// Lists the attempts in a window, newest first.
    pub(super) fn attempts(&self, window: RangeInclusive<i64>) -> Vec<&Attempt> {
        let listed_until = now_ms() - self.lag_ms;
        let mut list: Vec<_> = self
            .log
            .iter()
            .filter(|attempt| window.contains(&attempt.at_ms) && attempt.at_ms <= listed_until)
            .collect();
        list.sort_by_key(|attempt| Reverse((attempt.at_ms, attempt.id)));
        list
    }

    /// Lists only the first attempt of each event.
    pub(super) fn events(&self, window: RangeInclusive<i64>) -> Vec<&Attempt> {
        let mut list = self.attempts(window);
        list.retain(|attempt| !attempt.is_resend);
        list
    }

    /// Returns the length of a page. Refuses a request for more than the provider's documented
    /// maximum.
    pub(super) fn page_len(&self, asked: Option<&str>, max: usize) -> ApiResult<usize> {
        match asked.unwrap_or("10").parse::<usize>() {
            Ok(len) if (1..=max).contains(&len) => Ok(len.min(self.max_page_len)),
            _ => Err(400),
        }
    }

    pub(super) fn attempt(&self, id: &str) -> ApiResult<Attempt> {
        let id = id.parse::<u64>().ok();
        self.log
            .iter()
            .find(|attempt| Some(attempt.id) == id)
            .cloned()
            .ok_or(404)
    }

    pub(super) fn event(&self, id: &str) -> ApiResult<Attempt> {
        self.log
            .iter()
            .find(|attempt| attempt.event_id == id)
            .cloned()
            .ok_or(404)
    }

    /// Delivers an attempt again if the key may write, and returns the receiver's status.
    pub(super) fn resend(&mut self, key: &str, attempt: Attempt) -> ApiResult<u16> {
        if key != WRITE_KEY {
            return Err(403);
        }
        self.resends += 1;
        let reply = self.provider.send(&attempt, &self.receiver);
        self.record(Attempt {
            at_ms: now_ms(),
            is_resend: true,
            ..attempt
        });
        Ok(reply.status)
    }

    pub(super) fn record(&mut self, attempt: Attempt) {
        // GitHub's ids have 64 bits. These would not survive a float.
        let id = self.log.last().map_or(1 << 60, |last| last.id + 1);
        self.log.push(Attempt { id, ..attempt });
    }

    fn answer(&mut self, request: &TlsRequest) -> Reply {
        if let Some(reply) = (self.fault)(request) {
            return reply;
        }

        if self.reset_at.take_if(|at| *at <= now()).is_some() {
            self.quota = QUOTA;
        }
        let provider = self.provider;
        let result = if self.quota > 0 {
            self.quota -= 1;
            (provider.api)(self, request)
        } else {
            self.refused += 1;
            Err(if provider.rate_limit == RateLimit::GitHub {
                403
            } else {
                429
            })
        };
        let reset_at = self.reset_at.unwrap_or(now() + 2);
        self.reset_at = if self.quota == 0 {
            Some(reset_at)
        } else {
            None
        };

        let reply = result.unwrap_or_else(|status| echo(status, request));
        let (prefix, reset) = match provider.rate_limit {
            RateLimit::RetryAfter if reply.status == 429 => {
                return with_header(reply, "retry-after", reset_at - now());
            }
            RateLimit::RetryAfter | RateLimit::StatusOnly => return reply,
            RateLimit::GitHub => ("x-ratelimit", reset_at.to_string()),
            RateLimit::ResetSecond => ("ratelimit", reset_at.to_string()),
            RateLimit::ResetDate => {
                let at = Timestamp::from_second(reset_at).unwrap();
                ("ratelimit", at.strftime("%a, %d %b %Y %T GMT").to_string())
            }
        };
        let reply = with_header(reply, &format!("{prefix}-remaining"), self.quota);
        with_header(reply, &format!("{prefix}-reset"), reset)
    }
}

fn page_from(list: Vec<&Attempt>, start: usize, len: usize) -> LogPage<'_> {
    LogPage {
        has_more: list.len() > start + len,
        items: list.into_iter().skip(start).take(len).collect(),
    }
}

/// Returns the page after the attempt or event with this id.
pub(super) fn page_after<'a>(
    list: Vec<&'a Attempt>,
    cursor: Option<&str>,
    len: usize,
) -> ApiResult<LogPage<'a>> {
    let Some(cursor) = cursor else {
        return Ok(page_from(list, 0, len));
    };
    let id = cursor.parse::<u64>().ok();
    let last = list
        .iter()
        .position(|attempt| Some(attempt.id) == id || attempt.event_id == cursor)
        .ok_or(400_u16)?;
    Ok(page_from(list, last + 1, len))
}

/// Returns the page that the parameter `page` names, counted from 1.
pub(super) fn numbered_page<'a>(
    list: Vec<&'a Attempt>,
    request: &TlsRequest,
    len: usize,
) -> ApiResult<LogPage<'a>> {
    match request.parameter("page").unwrap_or("1").parse::<usize>() {
        Ok(number @ 1..) => Ok(page_from(list, (number - 1) * len, len)),
        _ => Err(400),
    }
}

pub(super) fn reply(status: u16, body: impl ToString) -> Reply {
    Reply {
        status,
        headers: Vec::new(),
        body: body.to_string().into_bytes(),
    }
}

pub(super) fn with_header(mut reply: Reply, name: &str, value: impl ToString) -> Reply {
    reply.headers.push((name.to_owned(), value.to_string()));
    reply
}

/// Returns an error that repeats the request's key, as careless APIs and proxies do.
pub(super) fn echo(status: u16, request: &TlsRequest) -> Reply {
    let key = request.header("authorization");
    with_header(
        reply(status, json!({ "error": { "message": key } })),
        "www-authenticate",
        key,
    )
}

/// Formats a time as RFC 3339.
pub(super) fn time(at_ms: i64) -> String {
    Timestamp::from_millisecond(at_ms).unwrap().to_string()
}

/// A provider on loopback.
pub(crate) struct StandIn {
    provider: &'static Provider,
    account: Arc<Mutex<Account>>,
    server: TlsServer,
    first_event_ms: i64,
}

impl StandIn {
    pub(crate) fn start(provider: &'static Provider) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let account = Arc::new(Mutex::new(Account {
            provider,
            url: format!("https://localhost:{port}"),
            receiver: String::new(),
            log: Vec::new(),
            keys: vec![READ_KEY, WRITE_KEY],
            lag_ms: 0,
            max_page_len: 3,
            quota: QUOTA,
            reset_at: None,
            refused: 0,
            resends: 0,
            tokens_issued: 0,
            token_uses_left: 0,
            fault: Box::new(|_| None),
        }));

        let shared = account.clone();
        let server = TlsServer::answering(listener, move |request| {
            shared.lock().unwrap().answer(request)
        });
        Self {
            provider,
            account,
            server,
            first_event_ms: now() * 1000 - 10 * MINUTE_MS,
        }
    }

    pub(super) fn account(&self) -> MutexGuard<'_, Account> {
        self.account.lock().unwrap()
    }

    pub(crate) fn url(&self) -> String {
        self.account().url.clone()
    }

    /// Sets the keys that the API accepts.
    pub(crate) fn set_keys(&self, keys: &[&'static str]) {
        self.account().keys = keys.to_vec();
    }

    pub(super) fn requests(&self) -> usize {
        self.server.requests.load(Ordering::SeqCst)
    }

    /// Sets a function that sees each request first, and may answer in place of the API.
    pub(super) fn intercept(
        &self,
        fault: impl FnMut(&TlsRequest) -> Option<Reply> + Send + 'static,
    ) {
        self.account().fault = Box::new(fault);
    }

    /// Returns the table of the source `shop`.
    /// Its keys are dotted, because `Start` removes lines that start with `url`.
    pub(crate) fn source(&self, more: &str) -> String {
        let settings = self.provider.settings.join("\n");
        let url = self.url();
        format!(
            "
[[source]]
id = 'shop'
{settings}
api.url = '{url}'
api.key = 'file:api.key'
api.ca_file = 'ca.pem'
reconcile.resend_wait = '500ms'
{more}
"
        )
    }

    /// Starts the receiver of this provider's webhooks.
    pub(super) fn connect(&self, start: Start) -> Server {
        let server = start.serve();
        self.account().receiver = server.address().to_owned();
        server
    }

    /// Builds `evt_NUMBER`. Events are a second apart, and about ten minutes old.
    pub(super) fn event(&self, number: i64) -> Attempt {
        self.provider
            .event(number, self.first_event_ms + number * 1000)
    }

    /// Logs an event without delivering it.
    pub(crate) fn lose(&self, number: i64) {
        self.account().record(self.event(number));
    }

    /// Delivers an event and logs it.
    pub(super) fn deliver(&self, number: i64) {
        let event = self.event(number);
        let reply = self.send(&event);
        assert!(reply.status < 300, "{}", reply.text());
        self.account().record(event);
    }

    /// Delivers an event without logging it.
    pub(super) fn send(&self, event: &Attempt) -> Reply {
        let receiver = self.account().receiver.clone();
        self.provider.send(event, &receiver)
    }
}
