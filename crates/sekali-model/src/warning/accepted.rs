//! The `[check]` table: the errors and warnings that a user has looked at and accepts.

use std::fmt;

use serde::de::value::{self, MapAccessDeserializer, StrDeserializer};
use serde::{Deserialize, Deserializer, de};

use super::{Severity, Warning, WarningCode};

/// The codes that Sekali no longer reports. A file may still list them.
const REMOVED_CODES: &[&str] = &[
    "cannot_import",
    "database_tls",
    "handlers_on_old_revision",
    "implicit_final",
    "implicit_header_encoding",
    "implicit_no_row",
    "implicit_order",
    "incomplete_list",
    "keys_kept_longer",
    "long_apply_budget",
    "loose_key",
    "missing_column_grant",
    "missing_grant",
    "no_source",
    "old_revision",
    "order_lost",
    "repeating_in_tenant",
    "shared_idempotency_key",
    "short_lease",
    "undeclared_pooler",
    "unfinished_upgrade",
    "unparsed_statement",
    "unreadable_path",
    "unused_concurrency",
    "unwatched_handlers",
    "unwatched_sources",
];

/// The `[check]` table.
#[derive(Clone, Debug, Default, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Accepted {
    /// The errors and warnings that the user has accepted.
    accept: Vec<AcceptEntry>,
}

impl Accepted {
    /// Parses entries as `check.accept` has them, such as `wrong_units:upsert invoices`.
    pub fn parse<'e>(entries: impl IntoIterator<Item = &'e str>) -> Result<Self, value::Error> {
        let accept = entries.into_iter().map(AcceptEntry::from_text);
        Ok(Self {
            accept: accept.collect::<Result<_, _>>()?,
        })
    }

    /// Returns whether the user has accepted an error or a warning.
    pub fn accepts(&self, warning: &Warning) -> bool {
        self.accepts_code(warning.code, warning.effect.as_deref())
    }

    /// Returns whether the user has accepted a code, either everywhere or for this effect.
    pub fn accepts_code(&self, code: WarningCode, effect: Option<&str>) -> bool {
        if code.spec().severity == Severity::Error {
            return false;
        }
        self.accept.iter().any(|entry| {
            let covers_effect = match entry.effect.as_deref() {
                None => !code.is_accepted_by_effect(),
                named => named == effect,
            };
            entry.code == Some(code) && covers_effect
        })
    }

    /// Returns the warnings that are not accepted. If there are errors that are not, it fails with
    /// a line for each.
    pub fn enforce(&self, mut found: Vec<Warning>) -> Result<Vec<Warning>, String> {
        found.retain(|warning| !self.accepts(warning));

        let errors = found.iter().filter(|warning| warning.is_error);
        let mut lines = Vec::from_iter(errors.map(Warning::with_hint));
        lines.dedup();
        if lines.is_empty() {
            Ok(found)
        } else {
            Err(lines.join("\n"))
        }
    }
}

/// `"code"` accepts every warning of a kind.
/// `"code:effect"` and `{ code = …, effect = … }` accept those about one effect.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(schema_with = "entry_schema"))]
struct AcceptEntry {
    /// `None` for one of the [`REMOVED_CODES`].
    code: Option<WarningCode>,
    effect: Option<String>,
}

/// An entry that is written as a table.
#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct EntryTable {
    #[cfg_attr(feature = "schema", schemars(with = "WarningCode"))]
    code: String,
    effect: Option<String>,
}

impl AcceptEntry {
    fn new<E: de::Error>(code: &str, effect: Option<String>) -> Result<Self, E> {
        let code = if REMOVED_CODES.contains(&code) {
            None
        } else {
            Some(WarningCode::deserialize(StrDeserializer::<E>::new(code))?)
        };
        Ok(Self { code, effect })
    }

    fn from_text<E: de::Error>(text: &str) -> Result<Self, E> {
        match text.split_once(':') {
            Some((code, effect)) => Self::new(code, Some(effect.trim().to_owned())),
            None => Self::new(text, None),
        }
    }
}

impl<'de> Deserialize<'de> for AcceptEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(EntryVisitor)
    }
}

#[cfg(feature = "schema")]
fn entry_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({ "anyOf": [
        generator.subschema_for::<WarningCode>(),
        { "type": "string", "pattern": "^[a-z0-9_]+:" },
        { "type": "string", "pattern": format!("^({})$", REMOVED_CODES.join("|")) },
        generator.subschema_for::<EntryTable>(),
    ] })
}

struct EntryVisitor;

impl<'de> de::Visitor<'de> for EntryVisitor {
    type Value = AcceptEntry;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the code of a warning, or \"code:effect\"")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<AcceptEntry, E> {
        AcceptEntry::from_text(text)
    }

    fn visit_map<A: de::MapAccess<'de>>(self, map: A) -> Result<AcceptEntry, A::Error> {
        let table = EntryTable::deserialize(MapAccessDeserializer::new(map))?;
        AcceptEntry::new(&table.code, table.effect)
    }
}
