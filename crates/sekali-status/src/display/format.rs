//! Parses times, and describes events and decisions, for both the command line and the console.

use sekali_model::clock::Clock;
use sekali_model::facts::EventOrigin;
use sekali_verify::Span;
use serde_json::Value;

use crate::reports::EventRow;

/// Parses a timestamp, or a duration before now, into Unix milliseconds.
pub fn parse_time(text: &str) -> Result<i64, String> {
    if let Some(at_ns) = sekali_verify::parse_time(text) {
        return Ok(at_ns.div_euclid(1_000_000));
    }
    let back = text.parse::<Span>().map_err(|_| {
        "expected a time with an offset, such as 2026-12-01T08:00:00Z, \
         or an age, such as 30m, 2h or 7d"
    })?;
    let back_ms = i64::try_from(back.0.as_millis()).unwrap_or(i64::MAX);
    Ok(Clock::System.now_ms().saturating_sub(back_ms))
}

/// Returns a suffix for the status of an event that did not arrive as a webhook, such as
/// ` (imported)`.
pub fn origin_mark(event: &EventRow) -> &'static str {
    match event.origin {
        EventOrigin::Reconciled => " (reconciled)",
        EventOrigin::Imported => " (imported)",
        EventOrigin::Api => " (from the API)",
        EventOrigin::File => " (from a file)",
        _ => "",
    }
}

/// Describes an event's signature. If it has none, says why the event is trusted.
pub fn signature(event: &EventRow) -> &'static str {
    match (event.origin, event.signature_valid) {
        (EventOrigin::Reconciled, _) => {
            "none; origin = reconciled: read from the provider's API, and trusted because of TLS and the API key"
        }
        (EventOrigin::Imported, _) => {
            "none; origin = imported: only its id is known, from an earlier handler"
        }
        (EventOrigin::Api, _) => {
            "none; origin = api: an object from the provider's API, trusted because of TLS and the API key"
        }
        (EventOrigin::File, _) => "none; origin = file: an object that an operator imported",
        (_, Some(_)) => "valid",
        (_, None) => "unsigned source",
    }
}

/// Formats the stored decision about an effect, such as `applied`, `applied, changed 2 rows` or
/// `changed no row`.
pub fn decision_text(decision: &Value) -> String {
    let word = decision["decision"].as_str().unwrap_or_default();
    let counts = decision["statement_rows"]
        .as_array()
        .map(|counts| counts.iter().filter_map(Value::as_u64));
    let total = decision["rows"]
        .as_u64()
        .or_else(|| Some(counts.clone()?.sum()));
    let each: Vec<String> = counts
        .into_iter()
        .flatten()
        .map(|count| count.to_string())
        .collect();
    match total {
        _ if word == "unchanged" => "changed no row".to_owned(),
        None => word.to_owned(),
        Some(0) => format!("{word}, and its statements changed no row"),
        Some(1) if each.len() < 2 => format!("{word}, changed 1 row"),
        Some(rows) if each.len() < 2 => format!("{word}, changed {rows} rows"),
        Some(_) => format!("{word}, changed {} rows", each.join(" + ")),
    }
}

/// Formats the columns that a late event wrote, from the decision about an effect.
/// Empty if it wrote all columns or none.
pub fn columns_note(decision: &Value) -> String {
    let names = decision["columns"].as_array().into_iter().flatten();
    match names.filter_map(Value::as_str).collect::<Vec<_>>() {
        names if names.is_empty() => String::new(),
        names => format!(" (only {})", names.join(", ")),
    }
}

/// Formats bytes in decimal units, as hosting plans do.
pub fn size(bytes: f64) -> String {
    match bytes {
        ..1e7 => format!("{:.1} MB", bytes / 1e6),
        ..1e9 => format!("{:.0} MB", bytes / 1e6),
        _ => format!("{:.1} GB", bytes / 1e9),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_absolute_and_relative_times() {
        assert_eq!(parse_time("1970-01-01T00:00:01.5Z"), Ok(1500));
        assert_eq!(parse_time("1970-01-01T02:00:00+02:00"), Ok(0));
        let then = parse_time("1h").unwrap();
        let hour = Clock::System.now_ms() - then;
        assert!((3_600_000..3_660_000).contains(&hour), "{hour}");
        for text in ["", "yesterday", "2026-12-01", "2026-12-01T08:00:00", "-1h"] {
            assert!(parse_time(text).unwrap_err().contains("2h"), "{text}");
        }
    }
}
