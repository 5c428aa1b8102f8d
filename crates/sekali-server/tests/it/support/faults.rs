//! Makes the writes to a table fail in a way that is retried.
//! The table still fits its effects, so no event is held.

use super::Kind;

/// Returns the statements that make inserts and updates fail. `kind` is `None` for SQLite.
pub(crate) fn break_writes(kind: Option<Kind>, table: &str) -> String {
    let trigger = |change: &str| {
        let body = match kind {
            None => "begin select abs(-9223372036854775808); end",
            Some(Kind::Postgres) => "for each row execute function out_of_order()",
            Some(Kind::MySql(_)) => {
                "for each row signal sqlstate 'HY000' \
                 set mysql_errno = 1105, message_text = 'out of order'"
            }
        };
        format!("create trigger broken_{table}_{change} before {change} on {table} {body};")
    };
    let triggers = trigger("insert") + &trigger("update");
    if kind != Some(Kind::Postgres) {
        return triggers;
    }

    let function = "create or replace function out_of_order() returns trigger language plpgsql as \
                    $$ begin raise exception 'out of order' using errcode = '38000'; end $$;";
    format!("{function}{triggers}")
}

/// Returns the statements that undo [`break_writes`].
pub(crate) fn mend_writes(kind: Option<Kind>, table: &str) -> String {
    let on = if kind == Some(Kind::Postgres) {
        format!(" on {table}")
    } else {
        String::new()
    };
    format!("drop trigger broken_{table}_insert{on}; drop trigger broken_{table}_update{on};")
}
