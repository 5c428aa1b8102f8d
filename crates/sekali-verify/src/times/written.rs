//! Parses textual dates and times.

use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase};

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// A date and a time of day as a provider wrote them, with or without an offset.
///
/// ```
/// use sekali_verify::WrittenTime;
///
/// let time = WrittenTime::parse("2026-01-02 03:04:05 +0700").unwrap();
/// assert_eq!(time.to_utc(None).unwrap(), "2026-01-01 20:04:05");
/// assert_eq!(time.date(), "2026-01-02");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrittenTime {
    local: DateTime,
    offset_seconds: Option<i32>,
}

impl WrittenTime {
    /// Parses RFC 2822 or RFC 3339. The latter may have a space instead of `T` or before the
    /// offset, and may omit the seconds. Its offset may also be `+0700`, `+07`, `UTC`, `GMT` or
    /// absent.
    pub fn parse(text: &str) -> Option<Self> {
        Self::parse_iso(text).or_else(|| {
            let zoned = jiff::fmt::rfc2822::parse(text).ok()?;
            // RFC 2822 treats unknown zone names, such as WIB, as UTC. Refuse them instead.
            let is_known = zoned.offset().seconds() != 0
                || text.rsplit(' ').next().and_then(parse_offset).is_some();
            is_known.then(|| Self {
                local: zoned.datetime(),
                offset_seconds: Some(zoned.offset().seconds()),
            })
        })
    }

    fn parse_iso(text: &str) -> Option<Self> {
        // The text must start like `2026-01-02T03:04`.
        let [
            _,
            _,
            _,
            _,
            b'-',
            _,
            _,
            b'-',
            _,
            _,
            b'T' | b't' | b' ',
            _,
            _,
            b':',
            _,
            _,
            rest @ ..,
        ] = text.as_bytes()
        else {
            return None;
        };

        let has_seconds = rest.starts_with(b":");
        let (clock, rest) = text.split_at_checked(if has_seconds { 19 } else { 16 })?;
        let (fraction, offset) = super::split_fraction(rest)?;
        Some(Self {
            local: text[..clock.len() + fraction.len()].parse().ok()?,
            offset_seconds: match offset.trim_start() {
                "" => None,
                offset => Some(parse_offset(offset)?),
            },
        })
    }

    /// Reads a Unix time: seconds below 100 000 000 000, and milliseconds from there on.
    /// It may have a sign and a fraction.
    pub fn parse_unix(text: &str) -> Option<Self> {
        let (sign, digits) = text
            .strip_prefix('-')
            .map_or((1, text), |digits| (-1, digits));
        let nanoseconds = sign * super::parse_number(digits, super::NumberUnit::Auto)?;
        let since_epoch = SignedDuration::new(
            (nanoseconds / 1_000_000_000).try_into().ok()?,
            (nanoseconds % 1_000_000_000).try_into().ok()?,
        );
        Some(Self {
            local: EPOCH.checked_add(since_epoch).ok()?,
            offset_seconds: Some(0),
        })
    }

    /// Returns whether the time has an explicit offset.
    pub fn has_offset(&self) -> bool {
        self.offset_seconds.is_some()
    }

    /// Returns the date as it was written, like `2026-01-02`.
    pub fn date(&self) -> String {
        self.local.date().to_string()
    }

    /// Formats the time in UTC for SQL, like `2026-01-02 03:04:05.5`. A time without an offset uses
    /// `default_offset`, such as `+07:00` or `Africa/Cairo`. Returns `None` if both are missing, or
    /// if the time is after the year 9999.
    pub fn to_utc(&self, default_offset: Option<&str>) -> Option<String> {
        let utc = self.utc(default_offset)?;
        Some(format!("{} {}", utc.date(), utc.time()))
    }

    pub(super) fn nanoseconds(&self, default_offset: Option<&str>) -> Option<i128> {
        Some(self.utc(default_offset)?.duration_since(EPOCH).as_nanos())
    }

    fn utc(&self, default_offset: Option<&str>) -> Option<DateTime> {
        let seconds = self
            .offset_seconds
            .or_else(|| parse_offset(default_offset?))
            .or_else(|| offset_in(default_offset?, self.local))?;
        self.local
            .checked_sub(SignedDuration::from_secs(seconds.into()))
            .ok()
    }
}

/// Finds a time zone by its name.
/// Only the built-in rules count, so that nodes agree whatever files their systems have.
pub(crate) fn find_zone(name: &str) -> Option<TimeZone> {
    let zone = TimeZoneDatabase::bundled().get(name).ok()?;
    (!zone.is_unknown()).then_some(zone)
}

/// Returns a zone's offset at a local time, in seconds.
///
/// A local time that is skipped or repeated by a change of the clocks gets the offset from before
/// the change, as in RFC 5545. A repeated hour is thus read as its first occurrence, so it is never
/// in the future.
fn offset_in(zone: &str, local: DateTime) -> Option<i32> {
    let offset = match find_zone(zone)?.to_ambiguous_timestamp(local).offset() {
        AmbiguousOffset::Unambiguous { offset } => offset,
        AmbiguousOffset::Gap { before, .. } | AmbiguousOffset::Fold { before, .. } => before,
    };
    Some(offset.seconds())
}

/// Reads an offset, in seconds.
fn parse_offset(text: &str) -> Option<i32> {
    let (sign, digits) = match *text.as_bytes() {
        _ if ["Z", "z", "UT", "UTC", "GMT"].contains(&text) => return Some(0),
        [sign, a, b] => (sign, [a, b, b'0', b'0']),
        [sign, a, b, c, d] | [sign, a, b, b':', c, d] => (sign, [a, b, c, d]),
        _ => return None,
    };

    let number = digits.iter().try_fold(0, |number, digit| {
        digit
            .is_ascii_digit()
            .then(|| number * 10 + i32::from(digit - b'0'))
    })?;
    let (hours, minutes) = (number / 100, number % 100);
    if hours > 25 || minutes >= 60 {
        return None;
    }
    let seconds = hours * 3600 + minutes * 60;

    match sign {
        b'+' => Some(seconds),
        b'-' => Some(-seconds),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_give_one_instant() {
        for text in [
            "2026-01-02T03:04:00Z",
            "2026-01-02t03:04z",
            "2026-01-02 03:04:00 UTC",
            "2026-01-02 10:04:00 +0700",
            "2026-01-02 10:04:00+07",
            "2026-01-01T23:34:00.000-03:30",
            "2026-01-02 10:04:00",
            "Fri, 02 Jan 2026 03:04:00 GMT",
            "Fri, 02 Jan 2026 10:04:00 +0700",
        ] {
            let utc = WrittenTime::parse(text).and_then(|time| time.to_utc(Some("+07:00")));
            assert_eq!(utc.as_deref(), Some("2026-01-02 03:04:00"), "{text}");
        }
    }

    #[test]
    fn an_unknown_zone_is_not_taken_for_utc() {
        for text in [
            "Fri, 02 Jan 2026 10:04:00 WIB",
            "2026-01-02 10:04:00 WIB",
            "2026-01-02 10:04:00+0760",
            "2026-01-02 10:0é",
        ] {
            assert_eq!(WrittenTime::parse(text), None, "{text}");
        }
    }
}
