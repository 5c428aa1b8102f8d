//! The stored error of a request that an application did not accept.
//!
//! The health checks parse these errors to name a cause, also long after they were stored. So each
//! one is formatted and parsed here, and its wording must not change.

use std::fmt;

use crate::limits::MAX_MESSAGE_BYTES;
use crate::reason::Reason;

/// What an error calls a handler whose name is unknown.
const APPLICATION: &str = "the application";
const TIMEOUT: &str = "the application took longer than ";
const ANSWERED: &str = "the application answered ";
const NOT_FROM_HANDLERS: &str = ", but not from its handlers; ";
const WEB_PAGE: &str = "it sent a web page; ";
const REFUSED: &str = "the application refused the request: ";
const NO_RECEIPTS: &str = "the application cannot write its receipts: ";
const REJECTED: &str = " rejected the event: ";
const FAILED: &str = " failed: ";
const PRIVATE_ADDRESS: &str = "the host resolves to a private address";
const TLS: &str = "TLS handshake failed";
const CONNECTION: &str = "connection failed";
const CLOCK: &str = "; the application's clock is ";

/// Follows a handler's error if other handlers have committed. Their names come next.
pub const ALREADY_RAN: &str = "; already ran";

/// Adds the names of the handlers that have committed to an error. If the result is too long to
/// store, the error is cut, and not the names. Support needs those to know that a payment was
/// credited.
pub fn with_committed(mut error: String, handlers: &[String]) -> String {
    /// Hiding a short private value makes a text longer.
    const SPARE_BYTES: usize = 50;
    if handlers.is_empty() {
        return error;
    }

    let committed = format!("{ALREADY_RAN} {}", handlers.join(", "));
    let room = MAX_MESSAGE_BYTES.saturating_sub(committed.len() + SPARE_BYTES);
    error.truncate(error.floor_char_boundary(room.max(MAX_MESSAGE_BYTES / 4)));
    error + &committed
}

/// Returns the names that [`with_committed`] has added to an error, separated by commas.
pub fn committed_in(error: &str) -> Option<&str> {
    Some(error.rsplit_once(ALREADY_RAN)?.1.trim())
}

/// Why an application did not accept a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestError<'t> {
    /// The host's address is private, and that is not allowed.
    PrivateAddress,
    /// The TLS handshake failed. The underlying error may follow.
    Tls,
    /// No connection could be opened, or it broke. The underlying error may follow.
    Connection,
    /// No answer came within this time.
    Timeout(&'t str),
    /// The application answered with a status that is not a success.
    Answered {
        /// Its status.
        status: u16,
        /// The start of its body, which may be empty.
        body: &'t str,
        /// The application's clock, if its answer shows that it is far off.
        clock: Option<ClockOffset>,
    },
    /// A request for handlers got an answer that does not come from one of Sekali's libraries.
    NotFromHandlers {
        /// Its status.
        status: u16,
        /// Whether it is a web page.
        is_page: bool,
        /// What to check.
        advice: &'t str,
    },
    /// The library refused the request, with this message.
    Refused(&'t str),
    /// The library cannot use its database, because of this error.
    NoReceipts(&'t str),
    /// A handler rejected the event permanently.
    Rejected {
        /// Its name, if that is known.
        handler: Option<&'t str>,
        /// Its reason.
        message: &'t str,
    },
    /// A handler failed.
    Failed {
        /// Its name, if that is known.
        handler: Option<&'t str>,
        /// Its error.
        message: &'t str,
    },
}

impl<'t> RequestError<'t> {
    /// Parses an error that is stored with this reason.
    ///
    /// The text alone can be ambiguous, because users name their handlers. Only the reason shows
    /// whether "connection failed" is about the network or about a handler called `connection`.
    pub fn parse(reason: Reason, error: &'t str) -> Option<Self> {
        let named = |handler: &'t str| Some(handler).filter(|name| *name != APPLICATION);

        if let Some(answer) = error.strip_prefix(ANSWERED) {
            Self::parse_answer(answer)
        } else if let Some(limit) = error.strip_prefix(TIMEOUT) {
            Some(Self::Timeout(limit))
        } else if let Some(refusal) = error.strip_prefix(REFUSED) {
            Some(Self::Refused(refusal))
        } else if let Some(problem) = error.strip_prefix(NO_RECEIPTS) {
            Some(Self::NoReceipts(problem))
        } else if reason == Reason::HandlerFailed {
            let (handler, message) = error.split_once(FAILED)?;
            Some(Self::Failed {
                handler: named(handler),
                message,
            })
        } else if reason == Reason::MessageRefused {
            let (handler, message) = error.split_once(REJECTED)?;
            Some(Self::Rejected {
                handler: named(handler),
                message,
            })
        } else if error.starts_with(PRIVATE_ADDRESS) {
            Some(Self::PrivateAddress)
        } else if error.starts_with(TLS) {
            Some(Self::Tls)
        } else {
            error.starts_with(CONNECTION).then_some(Self::Connection)
        }
    }

    /// Parses the rest of an error that starts with [`ANSWERED`].
    /// That rest starts with the status code.
    fn parse_answer(answer: &'t str) -> Option<Self> {
        let (status, rest) = answer.split_at_checked(3)?;
        let status = status.parse().ok()?;
        if let Some(rest) = rest.strip_prefix(NOT_FROM_HANDLERS) {
            let after_page = rest.strip_prefix(WEB_PAGE);
            return Some(Self::NotFromHandlers {
                status,
                is_page: after_page.is_some(),
                advice: after_page.unwrap_or(rest),
            });
        }

        // A long error is truncated when it is stored, and then lacks its closing quote.
        let (rest, clock) = ClockOffset::split_off(rest);
        let quoted = rest.strip_prefix(": '").unwrap_or_default();
        let body = quoted.trim_suffix('\'');
        Some(Self::Answered {
            status,
            body,
            clock,
        })
    }
}

impl fmt::Display for RequestError<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::PrivateAddress => write!(
                f,
                "{PRIVATE_ADDRESS}; set allow_private if that is intended"
            ),
            Self::Tls => f.write_str(TLS),
            Self::Connection => f.write_str(CONNECTION),
            Self::Timeout(limit) => write!(f, "{TIMEOUT}{limit}"),
            Self::Answered {
                status,
                body,
                clock,
            } => {
                write!(f, "{ANSWERED}{status}")?;
                if !body.is_empty() {
                    write!(f, ": '{body}'")?;
                }
                clock.map_or(Ok(()), |clock| clock.fmt(f))
            }
            Self::NotFromHandlers {
                status,
                is_page,
                advice,
            } => {
                let page = if is_page { WEB_PAGE } else { "" };
                write!(f, "{ANSWERED}{status}{NOT_FROM_HANDLERS}{page}{advice}")
            }
            Self::Refused(refusal) => write!(f, "{REFUSED}{refusal}"),
            Self::NoReceipts(problem) => write!(f, "{NO_RECEIPTS}{problem}"),
            Self::Rejected { handler, message } => {
                write!(f, "{}{REJECTED}{message}", handler.unwrap_or(APPLICATION))
            }
            Self::Failed { handler, message } => {
                write!(f, "{}{FAILED}{message}", handler.unwrap_or(APPLICATION))
            }
        }
    }
}

/// How many seconds an application's clock is ahead.
/// Sekali and the libraries both append it to an error's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockOffset(pub i64);

impl ClockOffset {
    /// Splits an error into its start and the offset at its end, if it has one.
    pub fn split_off(error: &str) -> (&str, Option<Self>) {
        let split = error.rsplit_once(CLOCK);
        match split.and_then(|(start, end)| Some((start, Self::parse(end)?))) {
            Some((start, offset)) => (start, Some(offset)),
            None => (error, None),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let (seconds, direction) = text.split_once(" s ")?;
        let seconds = i64::from(seconds.parse::<u32>().ok()?);
        match direction {
            "ahead" => Some(Self(seconds)),
            "behind" => Some(Self(-seconds)),
            _ => None,
        }
    }
}

impl fmt::Display for ClockOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let direction = if self.0 < 0 { "behind" } else { "ahead" };
        write!(f, "{CLOCK}{} s {direction}", self.0.abs())
    }
}

#[cfg(test)]
mod tests {
    use super::RequestError::*;
    use super::*;
    use crate::reason::Reason::{DestinationUnavailable as Down, HandlerFailed, MessageRefused};

    /// These texts are stored data, so they never change.
    #[test]
    fn an_error_is_read_as_it_was_written() {
        let answered = |status, body, clock| Answered {
            status,
            body,
            clock,
        };
        let foreign = |is_page| NotFromHandlers {
            status: 200,
            is_page,
            advice: "check",
        };
        let rejected = |handler| Rejected {
            handler,
            message: "it failed: no",
        };
        let failed = |handler| Failed {
            handler,
            message: "it failed: no",
        };
        #[rustfmt::skip]
        let cases = [
            (Down, PrivateAddress, "the host resolves to a private address; set allow_private if that is intended"),
            (Down, Tls, "TLS handshake failed"),
            (Down, Connection, "connection failed"),
            (Down, Timeout("10s"), "the application took longer than 10s"),
            (Down, answered(503, "", None), "the application answered 503"),
            (MessageRefused, answered(400, "'id' is wrong", None), "the application answered 400: ''id' is wrong'"),
            (Down, answered(401, "no", Some(ClockOffset(-400))), "the application answered 401: 'no'; the application's clock is 400 s behind"),
            (Down, answered(403, "", Some(ClockOffset(301))), "the application answered 403; the application's clock is 301 s ahead"),
            (Down, foreign(true), "the application answered 200, but not from its handlers; it sent a web page; check"),
            (HandlerFailed, foreign(false), "the application answered 200, but not from its handlers; check"),
            (Down, Refused("the signature is wrong"), "the application refused the request: the signature is wrong"),
            (Down, NoReceipts("no such table"), "the application cannot write its receipts: no such table"),
            (MessageRefused, rejected(Some("pay")), "pay rejected the event: it failed: no"),
            (MessageRefused, rejected(None), "the application rejected the event: it failed: no"),
            (HandlerFailed, failed(Some("connection")), "connection failed: it failed: no"),
            (HandlerFailed, failed(None), "the application failed: it failed: no"),
        ];
        for (reason, error, stored) in cases {
            assert_eq!(error.to_string(), stored);
            assert_eq!(RequestError::parse(reason, stored), Some(error));
        }
    }
}
