//! The tables and columns of a mirror, and the values that an object gives them.
//!
//! A value that its column cannot hold becomes NULL, and never another value. The column `data`
//! still has it.

use jiff::civil::{DateTime, date};
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// The longest id that every database can index, in bytes.
const MAX_KEY_LEN: usize = 255;
const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

/// One table of a mirror. Each also has the columns `id` and `data`.
#[derive(Debug)]
pub struct MirrorTable {
    /// Its name, such as `stripe_customers`.
    pub name: String,
    /// Whether it has the objects of connected accounts, and so the column `account`.
    pub is_connected: bool,
    /// Set if its rows are the elements of a list inside another object.
    pub part: Option<PartOf>,
    /// Its other columns.
    pub columns: Vec<MirrorColumn>,
    /// How many of them a table from the SQL of 0.1.5 has. It is 0 if there was no such table.
    pub generated_columns: usize,
}

/// How the rows of a table belong to another object.
#[derive(Debug)]
pub struct PartOf {
    /// The column that has the id of that object.
    pub column: String,
    /// The pointer to the array inside that object.
    pub at: String,
}

/// A column, written as its name, its type and its paths: `paid_at time /transitions/paid_at`.
///
/// The first path that has a value counts, since API versions differ. The default path is the
/// column's name. A step such as `id=primary_id` takes the element of an array whose `id` equals
/// the object's `primary_id`.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "String")]
pub struct MirrorColumn {
    /// Its name.
    pub name: String,
    /// Its type.
    pub kind: ColumnKind,
    paths: Vec<Vec<String>>,
}

/// The type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ColumnKind {
    /// The id of another object. The column has an index.
    Id,
    /// Text of any length.
    Text,
    /// A whole number of 64 bits.
    Integer,
    /// A number with decimals.
    Decimal,
    /// True or false.
    Boolean,
    /// A point in time.
    Time,
}

/// How a provider writes times.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum TimeFormat {
    Seconds,
    Milliseconds,
    /// RFC 3339.
    Text,
}

impl TryFrom<String> for MirrorColumn {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let mut words = text.split(' ');
        let name = words.next().unwrap_or_default().to_owned();
        let kind = serde_json::from_value(words.next().into()).map_err(|_| text.clone())?;

        let steps = |path: &str| path.split('/').skip(1).map(str::to_owned).collect();
        let mut paths: Vec<Vec<String>> = words.map(steps).collect();
        if paths.is_empty() {
            paths.push(vec![name.clone()]);
        }
        Ok(Self { name, kind, paths })
    }
}

impl MirrorColumn {
    /// Returns the column's value as text. A boolean is 0 or 1, and a time is as the provider
    /// wrote it.
    pub fn value(&self, object: &Value) -> Option<String> {
        let found = self.paths.iter().find_map(|path| follow(object, path))?;
        match (self.kind, found) {
            // An expanded reference is the object itself.
            (ColumnKind::Id, _) => Some(key(found.get("id").unwrap_or(found).as_str()?)),
            (ColumnKind::Boolean, _) => Some(u8::from(found.as_bool()?).to_string()),
            (ColumnKind::Integer, _) => Some(scalar(found)?.parse::<i64>().ok()?.to_string()),
            (ColumnKind::Decimal, _) => scalar(found).filter(|text| is_plain_decimal(text)),
            (ColumnKind::Text | ColumnKind::Time, _) => scalar(found),
        }
    }
}

impl TimeFormat {
    /// Converts a time to UTC, as in `2026-01-02 03:04:05.000000`.
    /// Returns `None` outside the years 1000 to 9999, which is what MySQL can store.
    pub(super) fn to_utc(self, written: &str) -> Option<String> {
        let since_epoch = match self {
            Self::Seconds => SignedDuration::from_secs(written.parse().ok()?),
            Self::Milliseconds => SignedDuration::from_millis(written.parse().ok()?),
            Self::Text => {
                // A `Timestamp` ends a day before the year 9999 does.
                let in_utc = written.strip_suffix('Z').and_then(|text| text.parse().ok());
                match in_utc {
                    Some(time) => EPOCH.duration_until(time),
                    None => written.parse::<Timestamp>().ok()?.as_duration(),
                }
            }
        };
        let time = EPOCH.checked_add(since_epoch).ok()?;
        if time.year() < 1000 {
            return None;
        }
        Some(format!("{} {:.6}", time.date(), time.time()))
    }

    /// Converts a time to the text that an effect also writes on SQLite.
    /// RFC 3339 stays as it is, and a Unix time becomes `2026-01-02 03:04:05`.
    pub(super) fn to_text(self, written: &str) -> Option<String> {
        let in_utc = self.to_utc(written)?;
        Some(match self {
            Self::Text => written.to_owned(),
            Self::Seconds | Self::Milliseconds => {
                in_utc.trim_end_matches('0').trim_suffix('.').to_owned()
            }
        })
    }
}

/// Returns an id as the tables store it. One that is too long for an index ends in its hash, so it
/// stays unique and still joins.
pub(super) fn key(id: &str) -> String {
    if id.len() <= MAX_KEY_LEN {
        return id.to_owned();
    }
    let start = &id[..id.floor_char_boundary(MAX_KEY_LEN / 2)];
    format!("{start}…{}", hex::encode(Sha256::digest(id)))
}

/// Returns the value at a path, unless it is null.
fn follow<'v>(object: &'v Value, path: &[String]) -> Option<&'v Value> {
    let mut value = object;
    for step in path {
        value = match (value, step.split_once('=')) {
            (Value::Array(all), Some((own, wanted))) => {
                let wanted = object.get(wanted)?;
                all.iter().find(|one| one.get(own) == Some(wanted))?
            }
            (Value::Array(all), None) => all.get(step.parse::<usize>().ok()?)?,
            _ => value.get(step)?,
        };
    }
    Some(value).filter(|value| !value.is_null())
}

/// Returns a string, a number or a boolean as text.
pub(super) fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Returns whether a number fits `decimal(38, 18)` without rounding.
fn is_plain_decimal(text: &str) -> bool {
    let unsigned = text.trim_prefix('-');
    let (whole, decimals) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
    let has_digits = |part: &str, max_len| {
        (1..=max_len).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit())
    };
    has_digits(whole, 20) && has_digits(decimals, 18)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_value_that_does_not_fit_is_null() {
        for (column, value, expected) in [
            ("a integer", json!("-2000"), Some("-2000")),
            ("a integer", json!(u64::MAX), None),
            ("a integer", json!(1.5), None),
            ("a decimal", json!(12.5), Some("12.5")),
            ("a decimal", json!("NaN"), None),
            ("a boolean", json!("no"), None),
            ("a text", json!({ "b": 1 }), None),
            ("a id", json!({ "id": "cus_1" }), Some("cus_1")),
            (
                "b text /a/old /a/new",
                json!({ "old": null, "new": "x" }),
                Some("x"),
            ),
        ] {
            let column = MirrorColumn::try_from(column.to_owned()).unwrap();
            let found = column.value(&json!({ "a": value }));
            assert_eq!(found.as_deref(), expected, "{column:?}");
        }
    }

    #[test]
    fn a_time_keeps_its_unit_however_large_it_is() {
        for (format, written, expected) in [
            (
                TimeFormat::Seconds,
                "253402300799",
                Some("9999-12-31 23:59:59.000000"),
            ),
            (TimeFormat::Seconds, "253402300800", None),
            (
                TimeFormat::Seconds,
                "-1",
                Some("1969-12-31 23:59:59.000000"),
            ),
            (
                TimeFormat::Milliseconds,
                "1500",
                Some("1970-01-01 00:00:01.500000"),
            ),
            (
                TimeFormat::Text,
                "9999-12-31T23:59:59Z",
                Some("9999-12-31 23:59:59.000000"),
            ),
            (
                TimeFormat::Text,
                "2026-01-02T10:00:00.5+07:00",
                Some("2026-01-02 03:00:00.500000"),
            ),
            (TimeFormat::Text, "0001-01-01T00:00:00Z", None),
        ] {
            assert_eq!(format.to_utc(written).as_deref(), expected, "{written}");
        }
    }

    #[test]
    fn a_time_as_text_has_no_needless_zeros() {
        let text = |written| TimeFormat::Milliseconds.to_text(written).unwrap();
        assert_eq!(text("10000"), "1970-01-01 00:00:10");
        assert_eq!(text("10120"), "1970-01-01 00:00:10.12");
    }

    #[test]
    fn long_ids_stay_apart() {
        let [one, other] = ["a", "b"].map(|end| key(&("é".repeat(200) + end)));
        assert!(one != other && one.len() <= MAX_KEY_LEN, "{one}");
    }
}
