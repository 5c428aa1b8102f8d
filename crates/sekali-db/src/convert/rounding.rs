//! Detects numbers that lose digits as a float.

/// The number of significant digits that a float always preserves.
const FLOAT_DIGITS: usize = 15;

/// Returns whether the text is a number that would lose precision as a float.
pub(crate) fn is_rounded(text: &str) -> bool {
    let text = text.trim();
    let is_number = |text: &str| text.bytes().all(|byte| b"0123456789+-.eE".contains(&byte));
    if !is_number(text) || text.parse::<i64>().is_ok() {
        return false;
    }
    let Ok(number) = text.parse::<f64>() else {
        return false;
    };
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
    let digits = mantissa.replace(['+', '-', '.'], "");
    digits.trim_matches('0').len() > FLOAT_DIGITS || number.is_infinite()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_float_would_change_is_rounded() {
        for text in [
            "12345678901234567890.12",
            "9223372036854775808",
            "-0.1234567890123456",
            "1e400",
        ] {
            assert!(is_rounded(text), "{text}");
        }
        for text in [
            "9223372036854775807",
            "150000.000000000000000000",
            "0.1",
            "1e2",
            "2026-12-01T00:00:00.123456789Z",
            "1234567890123456789012 cows",
            "-",
            "",
        ] {
            assert!(!is_rounded(text), "{text}");
        }
    }
}
