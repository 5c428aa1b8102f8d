//! The settings that a reload cannot change.

use toml::{Table, Value};

/// The settings that are read only at startup.
const STARTUP_ONLY: &[&str] = &[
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

/// Lists the settings that differ between two files and need a restart.
pub(super) fn needs_restart(new: &str, former: &str) -> Vec<&'static str> {
    let read = |text: &str| text.parse::<Table>().unwrap_or_default();
    let (new, former) = (read(new), read(former));
    let has_console = |table: &Table| table.contains_key("admin");
    let differs = |setting: &&&str| {
        find(&new, setting) != find(&former, setting)
            || (**setting == "admin.listen" && has_console(&new) != has_console(&former))
    };
    STARTUP_ONLY.iter().filter(differs).copied().collect()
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
    fn only_startup_settings_need_a_restart() {
        let former = "[server]\nlisten = \"127.0.0.1:1\"\n[store]\nurl = \"sqlite:a.db\"\n";
        assert_eq!(needs_restart(former, former), [""; 0]);
        let new = "[server]\nlisten = \"127.0.0.1:2\"\nmax_body = \"1MiB\"\n[store]\n[log]\nformat = \"json\"\n";
        assert_eq!(
            needs_restart(new, former),
            ["server.listen", "store", "log"]
        );
        let with_console = format!("{former}[admin]\n");
        assert_eq!(needs_restart(&with_console, former), ["admin.listen"]);
    }
}
