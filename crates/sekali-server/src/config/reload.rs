//! Which settings a process that serves cannot change.

use toml::{Table, Value};

/// What is opened or begun once, at the start.
const AT_START: &[&str] = &[
    "server.listen",
    "server.internal_listen",
    "server.header_timeout",
    "server.max_head",
    "server.max_connections",
    "server.drain",
    "admin.listen",
    "store",
    "worker.lease",
    "lock",
    "tls",
    "log",
    "metrics",
    "trace",
];

/// Lists what differs between two files and can only change with the next start.
pub(super) fn left(new: &str, former: &str) -> Vec<&'static str> {
    let read = |text: &str| text.parse::<Table>().unwrap_or_default();
    let (new, former) = (read(new), read(former));
    let has_console = |table: &Table| table.contains_key("admin");
    let differs = |setting: &&&str| {
        find(&new, setting) != find(&former, setting)
            || (**setting == "admin.listen" && has_console(&new) != has_console(&former))
    };
    AT_START.iter().filter(differs).copied().collect()
}

fn find<'t>(table: &'t Table, setting: &str) -> Option<&'t Value> {
    match setting.split_once('.') {
        Some((name, rest)) => table.get(name)?.as_table()?.get(rest),
        None => table.get(setting),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_begun_at_the_start_is_left_for_the_next_one() {
        let former = "[server]\nlisten = \"127.0.0.1:1\"\n[store]\nurl = \"sqlite:a.db\"\n";
        assert_eq!(left(former, former), [""; 0]);
        let new = "[server]\nlisten = \"127.0.0.1:2\"\nmax_body = \"1MiB\"\n[store]\n[log]\nformat = \"json\"\n";
        assert_eq!(left(new, former), ["server.listen", "store", "log"]);
        let with_console = format!("{former}[admin]\n");
        assert_eq!(left(&with_console, former), ["admin.listen"]);
    }
}
