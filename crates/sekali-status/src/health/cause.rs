//! Classifies a stored error, to say why a destination or a forward's application did not accept an
//! event.
//!
//! The verdict, alerts, `doctor` and `destinations test` all use this. A cause keeps only numbers
//! and a handler's name from the error, so an alert can name the cause without quoting the
//! destination. [`RequestError`] parses the messages that Sekali writes, and this module parses
//! those of the libraries and the operating system.
//!
//! To add a cause, also reproduce it in the server's test `incidents/causes.rs`.
//! That test keeps messages and parsers in step.

use std::fmt;

use sekali_model::reason::Reason;
use sekali_model::request_error::{ALREADY_RAN, ClockOffset, RequestError};

use super::clock::offset;

/// The tables that the libraries keep in an application's database.
const LIBRARY_TABLES: [&str; 2] = ["sekali_receipts", "sekali_positions"];
/// How SQLite, PostgreSQL and MySQL say that a table is missing.
const NO_SUCH_TABLE: [&str; 3] = ["no such table", "does not exist", "doesn't exist"];

/// Why a destination did not accept a request. Its `Display` calls the destination "it".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailureCause {
    /// Nothing listens at the address.
    ConnectionRefused,
    /// DNS has no address for the host.
    UnknownHost,
    /// The host's address is private, and that is not allowed.
    PrivateAddress,
    /// No connection could be opened, or it broke before the answer.
    ConnectionFailed,
    /// The TLS handshake failed.
    Tls,
    /// The destination did not answer in time.
    /// Has the names of the handlers that match the event, as far as they are known.
    Timeout(Vec<String>),
    /// The library found the signature wrong.
    OtherSecret,
    /// The signed time was refused. The application's clock is this many seconds ahead, if that is
    /// known.
    Clock(Option<i64>),
    /// The library got a request without its signature.
    NotForHandlers,
    /// The library serves another destination, or is too old.
    LibraryRefuses,
    /// A table of the library does not exist.
    MissingTable(&'static str),
    /// The library cannot use its database for another reason.
    NoReceipts,
    /// The answer was a web page, with this status.
    LoginPage(u16),
    /// The answer was 401, 403 or 407, and not a web page.
    AccessDenied(u16),
    /// A 3xx.
    Redirect(u16),
    /// 404 or 405.
    WrongPath(u16),
    /// 413.
    TooLarge,
    /// 408 or 429.
    Busy(u16),
    /// 502, 503 or 504.
    Gateway(u16),
    /// Any other 5xx.
    ServerError(u16),
    /// Any other answer that did not come from a library.
    NotFromHandlers(u16),
    /// A handler failed, and nothing was committed. Has the handler's name, if that is known.
    HandlerFails(Option<String>),
    /// A handler rejected the event permanently. Has the handler's name, if that is known.
    HandlerRejects(Option<String>),
    /// A task or an `after` handler failed, after other handlers had committed.
    TaskFails,
}

impl FailureCause {
    /// Returns the cause of a failed attempt, if it lies with the destination and is known.
    pub fn of(reason: Reason, error: &str) -> Option<Self> {
        use Reason::{DestinationUnavailable, ForwardFailed, HandlerFailed, MessageRefused};
        if !matches!(
            reason,
            DestinationUnavailable | ForwardFailed | HandlerFailed | MessageRefused
        ) {
            return None;
        }

        let Some(parsed) = RequestError::parse(reason, error) else {
            // A forward's error that begins with "could not" comes from Sekali's own database, so
            // the destination is not to blame.
            let is_database_error = reason == ForwardFailed && error.starts_with("could not ");
            let is_connection =
                matches!(reason, DestinationUnavailable | ForwardFailed) && !is_database_error;
            return if is_connection {
                Self::of_system(error)
            } else {
                None
            };
        };

        Some(match parsed {
            RequestError::PrivateAddress => Self::PrivateAddress,
            RequestError::Tls => Self::of_system(error).unwrap_or(Self::Tls),
            RequestError::Connection => Self::of_system(error).unwrap_or(Self::ConnectionFailed),
            RequestError::Timeout(_) => Self::Timeout(Vec::new()),
            RequestError::Answered {
                status,
                body,
                clock,
            } => Self::of_answer(status, body, clock)?,
            RequestError::NotFromHandlers {
                status, is_page, ..
            } => Self::of_status(status, is_page).unwrap_or(Self::NotFromHandlers(status)),
            RequestError::Refused(refusal) => Self::of_refusal(refusal),
            RequestError::NoReceipts(problem) => {
                Self::missing_table(problem).unwrap_or(Self::NoReceipts)
            }
            RequestError::Rejected { handler, .. } => Self::HandlerRejects(handler_name(handler)),
            RequestError::Failed { message, .. } if message.contains(ALREADY_RAN) => {
                Self::TaskFails
            }
            RequestError::Failed { handler, message } => Self::missing_table(message)
                .unwrap_or_else(|| Self::HandlerFails(handler_name(handler))),
        })
    }

    fn of_answer(status: u16, body: &str, clock: Option<ClockOffset>) -> Option<Self> {
        let lower_case = body.to_ascii_lowercase();
        let is_page = lower_case.starts_with("<!doctype html") || lower_case.starts_with("<html");
        match (status, clock) {
            (401, _) if body.contains("it has no Sekali-Signature") => Some(Self::NotForHandlers),
            (400 | 401 | 403, Some(ClockOffset(seconds))) => Some(Self::Clock(Some(seconds))),
            _ => Self::of_status(status, is_page),
        }
    }

    fn of_status(status: u16, is_page: bool) -> Option<Self> {
        Some(match status {
            200..=299 | 401 | 403 if is_page => Self::LoginPage(status),
            300..=399 => Self::Redirect(status),
            401 | 403 | 407 => Self::AccessDenied(status),
            404 | 405 => Self::WrongPath(status),
            408 | 429 => Self::Busy(status),
            413 => Self::TooLarge,
            502..=504 => Self::Gateway(status),
            500.. => Self::ServerError(status),
            _ => return None,
        })
    }

    /// Classifies a library's refusal. All libraries use the same wording.
    fn of_refusal(refusal: &str) -> Self {
        if refusal.starts_with("the signature is wrong") {
            Self::OtherSecret
        } else if refusal.starts_with("the signature has expired") {
            let (_, offset) = ClockOffset::split_off(refusal);
            Self::Clock(offset.map(|ClockOffset(seconds)| seconds))
        } else if refusal.starts_with("it has no Sekali-Signature") {
            Self::NotForHandlers
        } else {
            Self::LibraryRefuses
        }
    }

    fn missing_table(error: &str) -> Option<Self> {
        let table = LIBRARY_TABLES.iter().find(|table| error.contains(*table))?;
        let is_missing = NO_SUCH_TABLE.iter().any(|words| error.contains(words));
        is_missing.then_some(Self::MissingTable(table))
    }

    /// Classifies an error of the operating system. The clients of brokers pass its wording on too.
    fn of_system(error: &str) -> Option<Self> {
        Some(if error.contains("Connection refused") {
            Self::ConnectionRefused
        } else if error.contains("failed to lookup address") || error.contains("has no address") {
            Self::UnknownHost
        } else {
            return None;
        })
    }

    /// Returns whether the requests do not get to the application at all.
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::ConnectionRefused
                | Self::UnknownHost
                | Self::PrivateAddress
                | Self::ConnectionFailed
                | Self::Tls
                | Self::Gateway(_)
        )
    }

    /// Returns whether `destinations test` would fail for this cause too.
    /// A test is one small request, and runs no handler.
    pub fn fails_tests(&self) -> bool {
        self.is_unreachable()
            || matches!(
                self,
                Self::OtherSecret
                    | Self::Clock(_)
                    | Self::NotForHandlers
                    | Self::LibraryRefuses
                    | Self::LoginPage(_)
                    | Self::AccessDenied(_)
                    | Self::Redirect(_)
                    | Self::WrongPath(_)
                    | Self::NotFromHandlers(_)
            )
    }

    /// Returns what the operator should do about it.
    pub fn advice(&self) -> &'static str {
        match self {
            Self::ConnectionRefused => "start it, or correct the host and port in its url",
            Self::UnknownHost => "correct the host in its url, or this machine's DNS",
            Self::PrivateAddress => {
                "set allow_private = true if Sekali is meant to send to a \
                private address"
            }
            Self::ConnectionFailed => {
                "check whether a firewall blocks the connection, whether the url needs https, \
                 and whether the destination's process crashes"
            }
            Self::Tls => {
                "check that its certificate is valid for this host name, and that its port \
                 expects https"
            }
            Self::Timeout(_) => {
                "find out what the application waits for, such as a lock or another service, or \
                 raise `timeout`"
            }
            Self::OtherSecret => {
                "give the application and Sekali the same secret, and make sure that no \
                 middleware changes the request body"
            }
            Self::Clock(_) => "synchronize both clocks with NTP",
            Self::NotForHandlers => {
                "set kind = \"app\" in the destination, or format = \"app\" in the forward, and \
                 make sure that no proxy removes that header"
            }
            Self::LibraryRefuses => {
                "read the reason in the application's answer. The application may be set up for \
                 another destination, or its Sekali library may be too old"
            }
            Self::MissingTable(_) => {
                "run the application's migrations; the library's command `sekali-app schema` \
                 prints the tables that it needs"
            }
            Self::NoReceipts => "read the application's log, and check its database",
            Self::LoginPage(_) => {
                "check the path in its url, and exempt that route from logins and CSRF checks"
            }
            Self::AccessDenied(_) => {
                "check its secret. Then exempt its route from logins and CSRF checks, or send a \
                 token with the setting `headers`"
            }
            Self::Redirect(_) => {
                "exempt its route from logins, or correct its url if https or a trailing slash \
                 is missing"
            }
            Self::WrongPath(_) => "correct the path in its url, or add a route for POST there",
            Self::TooLarge => "raise the size limit of its web server or proxy",
            Self::Busy(_) => "raise its rate limit, or send it fewer requests at once",
            Self::Gateway(_) => {
                "check that the application behind the proxy runs, and answers within the proxy's timeout"
            }
            Self::ServerError(_) => "read the application's log",
            Self::NotFromHandlers(_) => {
                "check that its url points to the route that serves the handlers, and that the \
                 application allows that host name"
            }
            Self::HandlerFails(_) => "correct the handler",
            Self::HandlerRejects(_) => {
                "fix what the handler objects to, or give up on the event with `sekali events \
                 dismiss`"
            }
            Self::TaskFails => {
                "correct that task or handler; a retry runs only what has not \
                finished"
            }
        }
    }
}

impl fmt::Display for FailureCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ConnectionRefused => f.write_str("the connection is refused"),
            Self::UnknownHost => f.write_str("DNS does not know its host"),
            Self::PrivateAddress => f.write_str("its host has a private address"),
            Self::ConnectionFailed => f.write_str("the connection fails or ends before an answer"),
            Self::Tls => f.write_str("the TLS handshake fails"),
            Self::Timeout(handlers) if handlers.is_empty() => {
                f.write_str("it accepts requests, but does not answer within the timeout")
            }
            Self::Timeout(handlers) => {
                let names = handlers.join(" or ");
                write!(f, "the handler {names} does not finish within the timeout")
            }
            Self::OtherSecret => {
                f.write_str("it uses a different secret, and refuses the signature with 401")
            }
            Self::Clock(Some(seconds)) => write!(f, "its clock is {} Sekali's", offset(*seconds)),
            Self::Clock(None) => f.write_str("its clock and Sekali's differ by more than 300 s"),
            Self::NotForHandlers => f.write_str("its handlers get no Sekali-Signature header"),
            Self::LibraryRefuses => f.write_str("it refuses the requests"),
            Self::MissingTable(table) => write!(f, "its database lacks the table {table}"),
            Self::NoReceipts => f.write_str("it cannot record handled events in its database"),
            Self::LoginPage(status) => {
                write!(f, "it answers {status} with a login page or other web page")
            }
            Self::AccessDenied(status) => write!(f, "it denies access with {status}"),
            Self::Redirect(status) => write!(f, "it answers with a redirect ({status})"),
            Self::WrongPath(status) => write!(f, "it has no such route ({status})"),
            Self::TooLarge => f.write_str("it refuses the request as too large (413)"),
            Self::Busy(status) => write!(f, "it is overloaded ({status})"),
            Self::Gateway(status) => write!(f, "it or its proxy answers {status}"),
            Self::ServerError(status) => write!(f, "it fails with {status}"),
            Self::NotFromHandlers(status) => {
                write!(
                    f,
                    "it answers {status}, but the answer does not come from its Sekali \
                    handlers"
                )
            }
            Self::HandlerFails(Some(name)) => write!(f, "the handler {name} fails"),
            Self::HandlerFails(None) => f.write_str("a handler fails"),
            Self::HandlerRejects(Some(name)) => write!(f, "the handler {name} rejects the event"),
            Self::HandlerRejects(None) => f.write_str("a handler rejects the event"),
            Self::TaskFails => f.write_str(
                "the handlers' writes are committed, but a task or `after` handler fails",
            ),
        }
    }
}

/// Returns the start of an error as a handler's name, if it is one word.
/// Anything longer is not a name, and may quote data.
fn handler_name(start: Option<&str>) -> Option<String> {
    start
        .filter(|start| !start.contains(char::is_whitespace))
        .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_only_resemble_a_cause_have_none() {
        let refused = "connection failed: Connection refused (os error 111)";
        for (reason, error, cause) in [
            (
                Reason::ForwardFailed,
                refused,
                Some(FailureCause::ConnectionRefused),
            ),
            (Reason::EffectFailed, refused, None),
            (
                Reason::ForwardFailed,
                "could not read the order of events: Connection refused",
                None,
            ),
            (
                Reason::HandlerFailed,
                "send_mail failed: OSError: Connection refused",
                Some(FailureCause::HandlerFails(Some("send_mail".to_owned()))),
            ),
            (
                Reason::MessageRefused,
                "check rejected the event: Connection refused",
                Some(FailureCause::HandlerRejects(Some("check".to_owned()))),
            ),
            (
                Reason::DestinationUnavailable,
                "the application answered 500: 'the application answered 404'",
                Some(FailureCause::ServerError(500)),
            ),
            (Reason::MessageRefused, "the application answered 4ü", None),
            (
                Reason::DestinationUnavailable,
                "connection failed: failed to lookup address information: Name or service not known",
                Some(FailureCause::UnknownHost),
            ),
        ] {
            assert_eq!(FailureCause::of(reason, error), cause, "{error}");
        }
    }
}
