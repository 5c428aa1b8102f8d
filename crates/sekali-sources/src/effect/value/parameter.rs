//! Reads the value of an SQL parameter, and converts it to the parameter's type.

use sekali_db::{Cell, ParameterKind};
use sekali_model::error::Failure;

use crate::effect::ParameterDefinition;
use crate::effect::value::{AsCell, AsJson, ValueProblem, ValueReader};

impl ParameterDefinition {
    /// Reads the value. If it is looked up, the type applies to the result, so the caller converts
    /// that with [`Self::convert`].
    pub(crate) fn read(&self, reader: &ValueReader<'_, '_>, name: &str) -> Result<Cell, Failure> {
        let is_looked_up = self.value.lookup.is_some();
        let found = if self.kind() == ParameterKind::Json && !is_looked_up {
            reader.value(&self.value, AsJson, false)
        } else {
            reader.value(&self.value, AsCell, false)
        };
        match found.map_err(|problem| self.failure(name, problem))? {
            found if is_looked_up => Ok(found),
            found => self.convert(found, name, reader.lookup.times.offset.as_deref()),
        }
    }

    /// Converts a value to the parameter's type.
    pub(crate) fn convert(
        &self,
        cell: Cell,
        name: &str,
        time_offset: Option<&str>,
    ) -> Result<Cell, Failure> {
        let kind = self.kind();
        // Empty text becomes null only for optional parameters, since null would turn
        // `balance + :amount` into null.
        let is_blank = self.value.optional
            && !matches!(kind, ParameterKind::Text | ParameterKind::Json)
            && cell.to_text().is_some_and(|text| text.is_empty());
        if cell == Cell::Null || is_blank {
            return Ok(Cell::Null);
        }
        // A looked-up value without a declared type has the type of the column that it came from.
        if self.kind.is_none() && self.value.lookup.is_some() {
            return Ok(cell);
        }
        typed(&cell, kind, time_offset).ok_or_else(|| {
            let problem = format!("the value is not a valid {}: {cell}", kind.name());
            self.failure(name, ValueProblem::invalid(problem))
        })
    }

    fn failure(&self, name: &str, problem: ValueProblem) -> Failure {
        problem.of(&format!("parameter {name}"), &self.value.from)
    }
}

fn typed(cell: &Cell, kind: ParameterKind, time_offset: Option<&str>) -> Option<Cell> {
    let text = cell.to_text()?;
    match kind {
        ParameterKind::Text | ParameterKind::Json => Some(Cell::Text(text.into_owned())),
        ParameterKind::Integer => text.parse().ok().map(Cell::Int),
        ParameterKind::Decimal => is_decimal(&text).then(|| Cell::Text(text.into_owned())),
        ParameterKind::Boolean => match &*text {
            "true" | "1" => Some(Cell::Int(1)),
            "false" | "0" => Some(Cell::Int(0)),
            _ => None,
        },
        ParameterKind::Timestamp => time(cell, time_offset).map(Cell::Text),
    }
}

/// Returns whether the text is a number without an exponent.
fn is_decimal(text: &str) -> bool {
    let digits = text.trim_prefix('-');
    let (whole, part) = digits.split_once('.').unwrap_or((digits, "0"));
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number(whole) && is_number(part)
}

/// Formats a time in UTC with six fractional digits, so that it also sorts correctly as text.
fn time(cell: &Cell, offset: Option<&str>) -> Option<String> {
    let at: jiff::Timestamp = match cell.to_time() {
        Some(time) => format!("{}Z", time.to_utc(offset)?).parse().ok()?,
        // The rest of ISO 8601, such as `20260102T030405Z`.
        None => cell.to_text()?.parse().ok()?,
    };
    Some(at.strftime("%Y-%m-%d %H:%M:%S%.6f").to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_converted_to_their_declared_type() {
        use ParameterKind::{Boolean, Decimal, Integer, Text, Timestamp};
        let text = |text: &str| Cell::Text(text.to_owned());
        for (kind, cell, expected) in [
            (Text, Cell::Int(7), Some(text("7"))),
            (Text, Cell::Bool(true), Some(text("true"))),
            (Integer, text("150000"), Some(Cell::Int(150_000))),
            (Integer, text("1.5"), None),
            (Integer, Cell::Bool(true), None),
            (Decimal, text("19.90"), Some(text("19.90"))),
            (Decimal, Cell::Int(-3), Some(text("-3"))),
            (Decimal, text("1e3"), None),
            (Decimal, text("."), None),
            (Boolean, Cell::Bool(false), Some(Cell::Int(0))),
            (Boolean, text("yes"), None),
            (
                Timestamp,
                Cell::Int(0),
                Some(text("1970-01-01 00:00:00.000000")),
            ),
            (
                Timestamp,
                Cell::Int(1_796_083_200_123),
                Some(text("2026-12-01 00:00:00.123000")),
            ),
            (
                Timestamp,
                text("2026-12-01T07:00:00+07:00"),
                Some(text("2026-12-01 00:00:00.000000")),
            ),
            (
                Timestamp,
                text("2026-12-01 07:00:00 +0700"),
                Some(text("2026-12-01 00:00:00.000000")),
            ),
            (Timestamp, text("20260102"), None),
            (Timestamp, text("tomorrow"), None),
        ] {
            assert_eq!(typed(&cell, kind, None), expected, "{kind:?} {cell:?}");
        }
    }
}
