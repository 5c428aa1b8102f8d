//! Conversions for JSON, array and set columns.

use sekali_verify::Json;
use serde::de::IgnoredAny;

use super::Converter;
use super::cell::Cell;
use super::column_type::ColumnType;
use super::conversion::Conversion;

pub(super) fn to_json(cell: &Cell, text: &str) -> Conversion {
    let is_json = || serde_json::from_str::<IgnoredAny>(text).is_ok();
    match cell {
        Cell::Keep | Cell::Default | Cell::Null | Cell::Bool(_) | Cell::Int(_) => {
            Conversion::Becomes(Cell::Raw(text.to_owned()))
        }
        // `jsonb` refuses some escapes, such as that of NUL.
        Cell::Raw(_) if text.contains("\\u") && is_json() => Conversion::Doubtful,
        Cell::Raw(_) if is_json() => Conversion::Fits,
        // Some providers send a JSON document inside a string.
        // Other strings stay strings, even a postcode that is valid JSON.
        Cell::Text(_) if text.trim_start().starts_with(['{', '[']) && is_json() => Conversion::Fits,
        Cell::Text(_) | Cell::Raw(_) => {
            Conversion::Becomes(Cell::Raw(serde_json::Value::from(text).to_string()))
        }
    }
}

pub(super) fn to_set(text: &str) -> Conversion {
    let member = |item: &Json<'_>| {
        Cell::from_json(item)?
            .into_text()
            .filter(|member| !member.contains(','))
    };
    match Json::parse(text.as_bytes()) {
        Ok(Json::Array(items)) => match items.iter().map(member).collect::<Option<Vec<_>>>() {
            Some(members) => Conversion::Becomes(Cell::Text(members.join(","))),
            None => Conversion::Doubtful,
        },
        // The value is bound as text. MySQL looks up numeric text among the set's members first,
        // but reads a number as a bit mask.
        _ => Conversion::Becomes(Cell::Text(text.to_owned())),
    }
}

impl Converter<'_> {
    pub(super) fn array(self, text: &str, element: &ColumnType) -> Conversion {
        match Json::parse(text.as_bytes()) {
            Ok(Json::Array(items)) => match self.array_literal(&items, element) {
                Some(literal) => Conversion::Becomes(Cell::Raw(literal)),
                None => Conversion::Refused("one of its elements does not fit"),
            },
            Ok(Json::Object(members)) if members.is_empty() => Conversion::Fits,
            // This may be PostgreSQL's own array syntax, such as `{a,b}`.
            Err(_) if text.trim_start().starts_with(['{', '[']) => Conversion::Doubtful,
            _ => Conversion::Refused("it is not a list"),
        }
    }

    fn array_literal(self, items: &[Json<'_>], element: &ColumnType) -> Option<String> {
        let items: Option<Vec<String>> = items
            .iter()
            .map(|item| self.array_item(item, element))
            .collect();
        Some(format!("{{{}}}", items?.join(",")))
    }

    fn array_item(self, item: &Json<'_>, element: &ColumnType) -> Option<String> {
        let cell = match (item, element) {
            (Json::Array(inner), _) if *element != ColumnType::Json => {
                return self.array_literal(inner, element);
            }
            (Json::Bool(value), ColumnType::Text { .. }) => Cell::Text(value.to_string()),
            _ => Cell::from_json(item)?,
        };

        let cell = match self.convert(&cell, element) {
            Conversion::Fits | Conversion::Doubtful => cell,
            Conversion::Becomes(converted) => converted,
            Conversion::Refused(_) => return None,
        };

        Some(match cell.as_value().to_text() {
            Some(text) => format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
            None => "NULL".to_owned(),
        })
    }
}
