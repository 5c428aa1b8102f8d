//! The PostgreSQL schema that holds Sekali's tables, which `store.schema` names.
//!
//! It is called a namespace here, as in PostgreSQL's catalogue, because "the schema" is what
//! migrations change.
//!
//! Without the key, a new installation gets the namespace `sekali`, and is found there again.
//!
//! An *installation* is one complete set of Sekali's tables, views and functions. A [`survey`]
//! finds every installation in a database, and the module `network::placement` creates or moves
//! one.
//!
//! Statements do not name the namespace. They find it through the session's [search
//! path](search_path). The namespace comes last on that path, so the user's names resolve as they
//! do without it. It comes first in admission's sessions, and if another table would hide one of
//! Sekali's. A constraint on `webhook_schema` ([`PLACED`]) marks an installation that
//! `store.schema` has placed.
//!
//! A new installation knows no event, so it would apply every sender's retry again. Creating one is
//! therefore refused in two cases: `store.schema` is set and any other installation exists, or
//! another installation was placed by `store.schema`. Installations that are separated only by
//! their roles' search paths are allowed.

use crate::database::Database;
use crate::error::{Error, Result};
use crate::settings::{OtherTables, StoreSettings};

pub(crate) mod location;
pub(crate) mod private;
pub(crate) mod search_path;
pub(crate) mod survey;

/// The setting's name in errors.
pub(crate) const KEY: &str = "store.schema";
/// PostgreSQL silently cuts off a longer name.
const MAX_NAME_LEN: usize = 63;
/// The name of the constraint on `webhook_schema` that marks an installation as placed by
/// `store.schema`. Every role can see a constraint, and every dump keeps it. `grants-postgres.sql`
/// looks for it too.
pub(crate) const PLACED: &str = "placed_by_store_schema";

/// The comment of each table of a mirror. The grants scripts look for it too.
pub const MIRROR_MARK: &str = "A mirror. Only Sekali writes this table.";

/// Refuses settings that cannot work, without connecting.
pub(crate) fn check_settings(settings: &StoreSettings) -> Result<()> {
    let name = settings.postgres_schema.as_deref();
    if let Database::Postgres(_) = settings.database {
        return name.map_or(Ok(()), check_name);
    }

    let setting = match settings.other_tables {
        OtherTables::Refuse if name.is_none() => return Ok(()),
        OtherTables::Refuse => KEY,
        OtherTables::Ignore => "--second-set",
        OtherTables::MoveFrom(_) => "--move-from",
    };
    let problem = "schemas are only supported for PostgreSQL; remove this setting";
    Err(Error::config(setting, problem))
}

pub(crate) fn check_name(name: &str) -> Result<()> {
    let is_word = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if !is_word || !(1..=MAX_NAME_LEN).contains(&name.len()) {
        let problem =
            format!("{name:?} is not a valid name; use 1 to {MAX_NAME_LEN} letters, digits and _");
        return Err(Error::config(KEY, problem));
    }

    if name.starts_with("pg_") || name == "information_schema" {
        return Err(Error::config(
            KEY,
            format!("{name} is reserved by PostgreSQL; choose another name"),
        ));
    }
    Ok(())
}

/// Names one of Sekali's tables for a connection that has no [search path](search_path).
pub(crate) fn qualified(namespace: Option<&str>, table: &str) -> String {
    match namespace {
        Some(namespace) => format!("{}.{table}", identifier(namespace)),
        None => table.to_owned(),
    }
}

pub(crate) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes text as a SQL literal. These modules bind no parameters, because a prepared statement
/// would stay in a pooler's session.
pub(crate) fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}
