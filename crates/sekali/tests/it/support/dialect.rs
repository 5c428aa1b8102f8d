//! Translates the tests' SQL from SQLite's dialect to that of the store under test.
//!
//! Only what the tests use is translated: their few types, and triggers of the form
//! `create trigger NAME before|after insert|update on TABLE when CONDITION begin STATEMENT;
//! end`, in which `select raise(abort, 'why')` refuses the row, `select
//! busy()` runs for longer than any limit, and `select fail()` is an error that is retried.

use super::store_name;

/// A SQLite statement that never finishes in practice.
const COUNTS_FOR_EVER: &str = "insert into writes (entity) select max(x) \
    from (with recursive c(x) as \
    (select 1 union all select x + 1 from c limit 1000000000000) select x from c)";

/// Splits a script into statements and translates each.
pub(super) fn translated(sql: &str) -> Vec<String> {
    let store = store_name();
    let mut rest = sql.trim();
    let mut out = Vec::new();
    while !rest.is_empty() {
        let end = if rest.starts_with("create trigger") {
            rest.find("; end").map(|at| at + "; end".len())
        } else {
            rest.find(';')
        };
        let (statement, after) = rest.split_at(end.unwrap_or(rest.len()));
        rest = after.trim_start_matches(';').trim();

        out.push(match store.as_str() {
            "sqlite" => statement
                .replace("select busy()", COUNTS_FOR_EVER)
                .replace("fail()", "abs(-9223372036854775808)"),
            store => match Trigger::read(statement) {
                Some(trigger) => trigger.write(store),
                None => plain(statement, store),
            },
        });
    }
    out
}

/// Translates a query.
pub(super) fn query(sql: &str) -> String {
    match store_name().as_str() {
        "sqlite" => sql.to_owned(),
        "postgres" => sql.replace("cast(body as text)", "convert_from(body, 'UTF8')"),
        _ => sql.replace("cast(body as text)", "cast(body as char)"),
    }
}

fn plain(statement: &str, store: &str) -> String {
    if store == "postgres"
        && let Some(name) = statement.strip_prefix("drop trigger ")
    {
        // PostgreSQL needs the table's name to drop a trigger.
        return format!(
            "do $$ begin execute (select format('drop trigger {name} on %s', tgrelid::regclass) \
             from pg_trigger where tgname = '{name}'); end $$"
        );
    }

    match store {
        "postgres" => statement
            .replace(
                "n integer primary key",
                "n bigint generated always as identity primary key",
            )
            .replace("x'7b7d'", "'\\x7b7d'::bytea"),
        _ => statement
            .replace(
                "n integer primary key",
                "n bigint auto_increment primary key",
            )
            .replace(
                "text primary key",
                "varchar(255) character set utf8mb4 collate utf8mb4_bin primary key",
            ),
    }
}

struct Trigger<'t> {
    name: &'t str,
    time: &'t str,
    table: &'t str,
    condition: &'t str,
    body: &'t str,
}

impl<'t> Trigger<'t> {
    fn read(statement: &'t str) -> Option<Self> {
        let rest = statement.strip_prefix("create trigger ")?;
        let (name, rest) = rest.split_once(' ')?;
        let (time, rest) = rest.split_once(" on ")?;
        let (head, body) = rest.split_once(" begin")?;
        let (table, condition) = head.split_once(" when ").unwrap_or((head, "true"));
        Some(Self {
            name,
            time,
            table,
            condition,
            body: body.strip_suffix("; end")?.trim(),
        })
    }

    fn write(&self, store: &str) -> String {
        let Self {
            name, time, table, ..
        } = self;
        let why = self.body.split('\'').nth(1).unwrap_or_default();
        let is_refusal = self.body.starts_with("select raise");
        let is_busy = self.body == "select busy()";
        let is_failure = self.body == "select fail()";

        if store == "postgres" {
            let condition = self
                .condition
                .replace("cast(new.body as text)", "convert_from(new.body, 'UTF8')");
            let body = if is_refusal {
                format!("raise exception '{why}'")
            } else if is_busy {
                "perform pg_sleep(600)".to_owned()
            } else if is_failure {
                "raise exception 'out of order' using errcode = '38000'".to_owned()
            } else {
                self.body.to_owned()
            };
            return format!(
                "create function {name}_{table}() returns trigger language plpgsql as $$ begin \
                 if {condition} then {body}; end if; return new; end $$; \
                 create trigger {name} {time} on {table} \
                 for each row execute function {name}_{table}()"
            );
        }

        let condition = self
            .condition
            .replace("cast(new.body as text)", "cast(new.body as char)");
        let body = if is_refusal {
            format!("signal sqlstate '45000' set message_text = '{why}'")
        } else if is_busy {
            "do sleep(600)".to_owned()
        } else if is_failure {
            "signal sqlstate 'HY000' set mysql_errno = 1105, message_text = 'out of order'"
                .to_owned()
        } else {
            self.body.to_owned()
        };
        format!(
            "create trigger {name} {time} on {table} \
             for each row begin if {condition} then {body}; end if; end"
        )
    }
}
