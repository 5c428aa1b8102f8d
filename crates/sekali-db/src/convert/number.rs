//! Converts values for columns of numbers and booleans.

use std::ops::RangeInclusive;

use super::cell::Cell;
use super::column_type::Vendor;
use super::conversion::Conversion;
use super::rounding::is_rounded;

pub(super) fn to_integer(cell: &Cell, text: &str, range: &RangeInclusive<i128>) -> Conversion {
    match cell {
        Cell::Bool(_) => return Conversion::Fits,
        Cell::Int(value) if range.contains(&(*value).into()) => return Conversion::Fits,
        _ => {}
    }

    // PostgreSQL accepts other notations, such as `0x1F`.
    let Some((digits, exponent)) = split_decimal(text.trim()) else {
        return Conversion::Doubtful;
    };
    // A negative exponent means that the number has a fraction, which MySQL would round.
    let Ok(exponent) = u32::try_from(exponent) else {
        return Conversion::Refused("it is not a whole number");
    };

    let value = digits
        .parse::<i128>()
        .ok()
        .and_then(|digits| digits.checked_mul(10_i128.checked_pow(exponent)?));
    match value.filter(|value| range.contains(value)) {
        Some(value) => Conversion::Becomes(
            value
                .try_into()
                .map_or_else(|_| Cell::Raw(value.to_string()), Cell::Int),
        ),
        None => Conversion::Doubtful,
    }
}

/// Returns whether a number has more than `scale` digits after its point, apart from final zeros.
pub(super) fn has_more_decimals(text: &str, scale: i32) -> bool {
    split_decimal(text.trim()).is_some_and(|(_, exponent)| -exponent > i64::from(scale).max(0))
}

pub(super) fn is_number(text: &str) -> bool {
    split_decimal(text.trim()).is_some()
}

/// Writes a number without an exponent and without needless zeros.
pub(super) fn plain_decimal(text: &str) -> Option<String> {
    shift_decimal(text, 0)
}

/// Divides a number by ten to the power of `places`, exactly. The result has at least that many
/// decimals: `1990` and 2 give `19.90`. Returns `None` if the text is not a number, or if the
/// result would be too long.
pub fn shift_decimal(text: &str, places: u8) -> Option<String> {
    const MAX_ZEROS: u64 = 1000;
    let (digits, exponent) =
        split_decimal(text.trim()).filter(|(_, exponent)| exponent.unsigned_abs() <= MAX_ZEROS)?;

    let sign = if digits.starts_with('-') { "-" } else { "" };
    let digits = digits.trim_start_matches(['+', '-', '0']);
    let zeros = "0".repeat(usize::try_from(exponent).unwrap_or(0));
    let decimals = usize::from(places) + usize::try_from(-exponent).unwrap_or(0);
    let all = format!("{:0>1$}", format!("{digits}{zeros}"), decimals + 1);
    let (whole, fraction) = all.split_at(all.len() - decimals);
    let point = if fraction.is_empty() { "" } else { "." };
    Some(format!("{sign}{whole}{point}{fraction}"))
}

/// Splits a number into its digits without trailing zeros and their power of ten: `-1.50e3` is
/// `-15` and 2.
fn split_decimal(text: &str) -> Option<(String, i64)> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    // This checks the syntax. The float's value is not used.
    if !mantissa.parse::<f64>().is_ok_and(f64::is_finite) {
        return None;
    }

    let exponent: i32 = exponent.parse().ok()?;
    let all = format!("{whole}{fraction}");
    let digits = all.trim_end_matches('0');
    if digits.trim_start_matches(['+', '-']).is_empty() {
        return Some(("0".to_owned(), 0));
    }
    let shift = i64::try_from(whole.len()).ok()? - i64::try_from(digits.len()).ok()?;
    Some((digits.to_owned(), i64::from(exponent) + shift))
}

/// Checks a value for a decimal or float column.
/// The value is never rewritten, so its digits stay as they were sent.
pub(super) fn to_number(cell: &Cell, text: &str, whole_digits: i32, vendor: Vendor) -> Conversion {
    let is_in_range = text
        .parse::<f64>()
        .is_ok_and(|number| number.abs() < 10_f64.powi(whole_digits));
    if matches!(cell, Cell::Bool(_))
        || (is_in_range && !(vendor == Vendor::Sqlite && is_rounded(text)))
    {
        Conversion::Fits
    } else {
        Conversion::Doubtful
    }
}

pub(super) fn parse_boolean(text: &str) -> Option<bool> {
    match &*text.trim().to_ascii_lowercase() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Some(true),
        "false" | "f" | "no" | "n" | "off" | "0" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::shift_decimal;

    #[test]
    fn a_shift_loses_no_digit() {
        for (text, places, expected) in [
            ("1990", 2, "19.90"),
            ("-5", 3, "-0.005"),
            ("0", 2, "0.00"),
            ("500", 0, "500"),
            ("12.5", 2, "0.125"),
            ("1e3", 2, "10.00"),
            ("92233720368547758079", 2, "922337203685477580.79"),
        ] {
            assert_eq!(shift_decimal(text, places).as_deref(), Some(expected));
        }
        assert_eq!(shift_decimal("12 EUR", 2), None);
    }
}
