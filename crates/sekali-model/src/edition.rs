//! The line `edition = 2`. It selects no defaults.
//!
//! Stored events were applied under defaults that the database does not record. A file with this
//! line had today's. So the line lets an older database be migrated, and keeps the revision that
//! its presets had.

use serde::Deserialize;

/// The only valid value of `edition`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(schema_with = "edition_schema"))]
#[serde(try_from = "i64")]
pub struct Edition;

/// Where operators read what to do about a file without the line.
pub const UPGRADE_STEP: &str =
    "the step \"Keep your file's behaviour\" on the manual's page \"Upgrade\"";

#[cfg(feature = "schema")]
fn edition_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({ "type": "integer", "enum": [2] })
}

impl TryFrom<i64> for Edition {
    type Error = String;

    fn try_from(number: i64) -> Result<Self, String> {
        match number {
            2 => Ok(Self),
            1 => Err(format!(
                "the defaults of edition 1 are gone; follow {UPGRADE_STEP}"
            )),
            _ => Err(format!("there is no edition {number}; remove this line")),
        }
    }
}
