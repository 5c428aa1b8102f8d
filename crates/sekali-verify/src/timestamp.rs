//! Parses signed timestamps and checks them against the tolerance window.
//!
//! The window is checked only after the signature has been verified.
//! This module knows nothing of headers or schemes, and no input can cause an overflow.

use std::fmt;

use bytes::Bytes;
use thiserror::Error;

use crate::problem::TimestampProblem;
use crate::scheme::TimeUnit;
use crate::times::parse_time;

/// 18 digits fit in 64 bits. A longer number is not a plausible time in any supported unit.
const MAX_DIGITS: usize = 18;

/// One year. If a time is further from now than this, a wrong unit is more likely than a late
/// delivery.
const PLAUSIBLE_MS: i128 = 366 * 24 * 60 * 60 * 1000;

/// How far a signed time may be from the current time. Both limits are inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The maximum age, in milliseconds.
    pub past_ms: i64,
    /// The maximum lead over the receiver's clock, in milliseconds.
    pub future_ms: i64,
}

/// Why a signed time is outside the window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StaleReason {
    /// The time is too old.
    Expired,
    /// The time is too far in the future.
    InFuture,
}

impl StaleReason {
    /// Returns the stable reason code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Expired => "timestamp_expired",
            Self::InFuture => "timestamp_in_future",
        }
    }
}

impl fmt::Display for StaleReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "the signed timestamp is older than the source allows",
            Self::InFuture => {
                "the signed timestamp is further in the future than the source allows"
            }
        })
    }
}

/// A parsed signed time and its distance from the current time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SignedTime {
    pub(crate) signed_at_ms: i64,
    /// The signature's age. It is negative if the signed time is in the future.
    pub(crate) drift_ms: i64,
    /// `None` if the time is within the window.
    pub(crate) stale: Option<StaleReason>,
}

/// Parses a timestamp and checks it against the window.
///
/// The window limits how long a captured request can be replayed. A time outside of it is not an
/// error here, because the caller may still answer such a request as a duplicate of a known event.
///
/// Example: the window is five minutes, and it is 12:00:00.
/// A request signed at 11:55:00 is fresh, and one signed at 11:54:59 is [`StaleReason::Expired`].
pub(crate) fn read(
    text: &[u8],
    unit: TimeUnit,
    window: Window,
    now_ms: i64,
) -> Result<SignedTime, TimestampProblem> {
    // With 128 bits, neither the unit conversion nor the subtraction can overflow.
    let wide_now_ms = i128::from(now_ms);
    let (signed_at_ms, number) = match unit {
        TimeUnit::UnixSeconds => {
            let seconds = parse_digits(text)?;
            (seconds * 1000, Some(seconds))
        }
        TimeUnit::UnixMillis => {
            let millis = parse_digits(text)?;
            (millis, Some(millis))
        }
        TimeUnit::Rfc3339 => (parse_rfc3339_ms(text)?, None),
    };

    let age_ms = wide_now_ms - signed_at_ms;
    let stale = if age_ms > i128::from(window.past_ms) {
        Some(StaleReason::Expired)
    } else if -age_ms > i128::from(window.future_ms) {
        Some(StaleReason::InFuture)
    } else {
        None
    };

    // A wrong unit needs another remedy than a wrong clock, so it has its own error.
    //
    // Example: the scheme expects seconds, and the sender writes 1767225600000.
    // In seconds that is thousands of years ahead, but in milliseconds it is the start of 2026.
    let is_implausible = stale.is_some() && age_ms.abs() > PLAUSIBLE_MS;
    if is_implausible
        && let Some(number) = number
        && is_plausible_in_any_unit(number, wide_now_ms)
    {
        return Err(TimestampProblem::Unit);
    }

    let signed_at_ms = i64::try_from(signed_at_ms).map_err(|_| TimestampProblem::OutOfRange)?;
    Ok(SignedTime {
        signed_at_ms,
        drift_ms: now_ms.saturating_sub(signed_at_ms),
        stale,
    })
}

/// Returns whether the text parses as a timestamp. It need not be verified.
pub(crate) fn is_readable(text: &[u8], unit: TimeUnit) -> bool {
    match unit {
        TimeUnit::UnixSeconds | TimeUnit::UnixMillis => parse_digits(text).is_ok(),
        TimeUnit::Rfc3339 => parse_rfc3339_ms(text).is_ok(),
    }
}

fn parse_rfc3339_ms(text: &[u8]) -> Result<i128, TimestampProblem> {
    let time_ns = std::str::from_utf8(text)
        .ok()
        .and_then(parse_time)
        .ok_or(TimestampProblem::NotATime)?;
    Ok(i128::from(time_ns.div_euclid(1_000_000)))
}

fn parse_digits(text: &[u8]) -> Result<i128, TimestampProblem> {
    if text.is_empty() || !text.iter().all(u8::is_ascii_digit) {
        return Err(TimestampProblem::NotANumber);
    }
    if text.len() > MAX_DIGITS {
        return Err(TimestampProblem::OutOfRange);
    }
    Ok(text
        .iter()
        .fold(0, |number, digit| number * 10 + i128::from(digit - b'0')))
}

/// Returns whether a number is near the current time in seconds, milliseconds or microseconds.
///
/// The configured unit is among those.
/// That does no harm, because the caller has already found it implausible.
fn is_plausible_in_any_unit(number: i128, now_ms: i128) -> bool {
    [number * 1000, number, number / 1000]
        .iter()
        .any(|time_ms| (now_ms - time_ms).abs() <= PLAUSIBLE_MS)
}

/// A correctly signed body whose timestamp is outside the window.
/// Use it only to recognize a known event.
#[derive(Error)]
#[error("{reason}")]
pub struct Stale {
    body: Bytes,
    signed_time: SignedTime,
    reason: StaleReason,
}

impl Stale {
    /// Wraps a body whose signature the caller has verified.
    pub(crate) fn new(body: Bytes, signed_time: SignedTime, reason: StaleReason) -> Self {
        Self {
            body,
            signed_time,
            reason,
        }
    }

    /// Returns the body as it was received.
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// Returns the signed time, in milliseconds since the Unix epoch.
    pub fn signed_at_ms(&self) -> i64 {
        self.signed_time.signed_at_ms
    }

    /// Returns the signature's age at verification. Negative if the signed time was in the future.
    pub fn drift_ms(&self) -> i64 {
        self.signed_time.drift_ms
    }

    /// Returns whether the time is too old or too far in the future.
    pub fn reason(&self) -> StaleReason {
        self.reason
    }
}

impl fmt::Debug for Stale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stale")
            .field("body_bytes", &self.body.len())
            .field("signed_time", &self.signed_time)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_767_225_600_000;
    const WINDOW: Window = Window {
        past_ms: 300_000,
        future_ms: 200_000,
    };

    fn seconds(text: &str) -> Result<SignedTime, TimestampProblem> {
        read(text.as_bytes(), TimeUnit::UnixSeconds, WINDOW, NOW)
    }

    fn millis(text: &str) -> Result<SignedTime, TimestampProblem> {
        read(text.as_bytes(), TimeUnit::UnixMillis, WINDOW, NOW)
    }

    #[test]
    fn the_limits_are_inclusive() {
        let stale = |at: i64| millis(&at.to_string()).unwrap().stale;
        assert_eq!(stale(NOW - 300_000), None);
        assert_eq!(stale(NOW - 300_001), Some(StaleReason::Expired));
        assert_eq!(stale(NOW + 200_000), None);
        assert_eq!(stale(NOW + 200_001), Some(StaleReason::InFuture));
        assert_eq!(seconds("1767225590").unwrap().drift_ms, 10_000);
    }

    #[test]
    fn only_plain_digits_are_a_time() {
        for text in [
            "",
            "abc",
            "+1767225600",
            "-1",
            "1.0",
            "1.7e9",
            "0x10",
            "NaN",
            "1 2",
            "１",
        ] {
            assert_eq!(seconds(text), Err(TimestampProblem::NotANumber), "{text:?}");
        }
    }

    #[test]
    fn written_times_are_read_to_the_millisecond() {
        let at = |text: &str| read(text.as_bytes(), TimeUnit::Rfc3339, WINDOW, NOW);
        assert_eq!(at("2025-12-31T23:59:59.9994Z").unwrap().drift_ms, 1);
        assert_eq!(at("2026-01-01T07:00:00+07:00").unwrap().drift_ms, 0);
        assert_eq!(at("2026-01-01T00:00:00"), Err(TimestampProblem::NotATime));
        assert_eq!(at("1767225600"), Err(TimestampProblem::NotATime));
    }

    #[test]
    fn a_wrong_unit_is_reported() {
        assert_eq!(seconds("1767225600000"), Err(TimestampProblem::Unit));
        assert_eq!(seconds("1767225600000000"), Err(TimestampProblem::Unit));
        assert_eq!(millis("1767225600"), Err(TimestampProblem::Unit));
        assert_eq!(millis("1767225600000000"), Err(TimestampProblem::Unit));
    }

    #[test]
    fn large_numbers_do_not_overflow() {
        assert_eq!(
            seconds("999999999999999999"),
            Err(TimestampProblem::OutOfRange)
        );
        assert_eq!(
            seconds("9999999999999999999"),
            Err(TimestampProblem::OutOfRange)
        );
        assert_eq!(
            millis("999999999999999999").unwrap().stale,
            Some(StaleReason::InFuture)
        );
        let widest = Window {
            past_ms: i64::MAX,
            future_ms: i64::MAX,
        };
        for now in [i64::MIN, 0, i64::MAX] {
            assert!(read(b"999999999999999999", TimeUnit::UnixMillis, widest, now).is_ok());
        }
        let narrowest = Window {
            past_ms: i64::MIN,
            future_ms: i64::MIN,
        };
        assert!(
            read(b"0", TimeUnit::UnixMillis, narrowest, 0)
                .unwrap()
                .stale
                .is_some()
        );
    }

    #[test]
    fn times_near_the_epoch_are_not_a_wrong_unit() {
        let signed_time = read(b"800", TimeUnit::UnixSeconds, WINDOW, 400_000).unwrap();
        assert_eq!(signed_time.stale, Some(StaleReason::InFuture));
    }
}
