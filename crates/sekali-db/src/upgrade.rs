//! Takes over the database of an earlier version: whether to migrate it, and what SQL alone cannot
//! convert.

use crate::error::{Error, Result};
use crate::migrations::SCHEMA_VERSION;
use crate::settings::Schema;

pub(crate) mod facts;
pub(crate) mod gate;

/// Returns whether opening a store has to run migrations. Fails if the schema is newer than this
/// program, or older than `schema` allows.
pub(crate) fn should_run(schema: Schema, current: usize) -> Result<bool> {
    let problem = match schema {
        _ if current > SCHEMA_VERSION => format!(
            "the schema has version {current}, but this program only supports up to {SCHEMA_VERSION}; upgrade Sekali"
        ),
        _ if current == SCHEMA_VERSION => return Ok(false),
        Schema::Migrate => return Ok(true),
        Schema::Make => return Ok(current == 0),
        Schema::Any => return Ok(false),
        Schema::Expect if current == 0 => {
            "there are no tables yet; run `sekali serve` or `sekali migrate` to create them"
                .to_owned()
        }
        Schema::Expect => format!(
            "the schema has version {current}, this program needs {SCHEMA_VERSION}; run `sekali migrate`"
        ),
    };
    Err(Error::Conflict { problem })
}
