//! Reads how long a server asks its client to wait. Callers apply their own caps.

use std::time::Duration;

use jiff::fmt::rfc2822;
use sekali_verify::{NumberUnit, parse_any};

/// The earliest Unix time, which is in 2001. A smaller number is a delay.
const EARLIEST_MS: i64 = 1_000_000_000_000;

/// The forms that a value may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    /// Whole seconds or an HTTP date, as in RFC 9110.
    Standard,
    /// Also fractions, Unix times and ISO 8601, as in the rate limit headers of providers.
    Lenient,
}

/// Parses the value of `Retry-After` or a similar header. A time in the past means no delay.
///
/// The value may be a point in time on the server's clock. It is therefore compared with the
/// response's `date` header, and with `now_ms` only if that header is missing or invalid.
pub fn parse(value: &str, date: Option<&str>, now_ms: i64, syntax: Syntax) -> Option<Duration> {
    let value = value.trim();
    let is_seconds = !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit());
    if syntax == Syntax::Standard && is_seconds {
        return Some(Duration::from_secs(value.parse().unwrap_or(u64::MAX)));
    }

    let value_ms = milliseconds(value, syntax)?;
    let is_delay = syntax == Syntax::Lenient && value_ms < EARLIEST_MS;
    let delay_ms = if is_delay {
        value_ms
    } else {
        let server_now_ms = date.and_then(|date| milliseconds(date.trim(), syntax));
        value_ms - server_now_ms.unwrap_or(now_ms)
    };
    Some(Duration::from_millis(delay_ms.try_into().unwrap_or(0)))
}

fn milliseconds(text: &str, syntax: Syntax) -> Option<i64> {
    match (rfc2822::parse(text), syntax) {
        (Ok(date), _) => Some(date.timestamp().as_millisecond()),
        (Err(_), Syntax::Lenient) => Some(parse_any(text, NumberUnit::Auto, None)? / 1_000_000),
        (Err(_), Syntax::Standard) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Wed, 21 Oct 2015 07:28:00 GMT.
    const NOW_MS: i64 = 1_445_412_480_000;

    #[test]
    fn each_syntax_reads_its_forms() {
        for (value, standard_ms, lenient_ms) in [
            (" 7 ", Some(7000), Some(7000)),
            ("Wed, 21 Oct 2015 07:29:00 GMT", Some(60_000), Some(60_000)),
            ("Wed, 21 Oct 2015 07:20:00 GMT", Some(0), Some(0)),
            ("1.5", None, Some(1500)),
            ("2015-10-21T07:28:10Z", None, Some(10_000)),
            ("1445412490", Some(1_445_412_490_000), Some(10_000)),
            ("-5", None, None),
            ("", None, None),
        ] {
            let delays = [Syntax::Standard, Syntax::Lenient]
                .map(|syntax| Some(parse(value, None, NOW_MS, syntax)?.as_millis()));
            assert_eq!(delays, [standard_ms, lenient_ms], "{value}");
        }
    }

    #[test]
    fn a_time_is_relative_to_the_date_of_the_response() {
        for (date, seconds) in [("Wed, 21 Oct 2015 07:27:00 GMT", 120), ("today", 60)] {
            let delay = parse(
                "Wed, 21 Oct 2015 07:29:00 GMT",
                Some(date),
                NOW_MS,
                Syntax::Standard,
            );
            assert_eq!(delay, Some(Duration::from_secs(seconds)), "{date}");
        }
    }
}
