//! Compares two config files for a reload: whether they differ at all, and whether they differ in
//! settings that need a restart.

use sha2::{Digest as _, Sha256};
use toml::{Table, Value};

use super::Config;
use super::references::references;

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

/// Lists the settings that differ between two configurations and need a restart.
pub(super) fn needs_restart(new: &Config, former: &Config) -> Vec<&'static str> {
    let documents = [new, former].map(Config::document);
    // A setting with the same text may still have changed, because `env_file` can give its variable
    // another value.
    let has_changed =
        |name: &str| new.resolver.variable(name).ok() != former.resolver.variable(name).ok();
    let differs = |setting: &&str| {
        let [now, before] = documents.each_ref().map(|document| find(document, setting));
        now != before
            || now.is_some_and(|value| references("env:", value).into_iter().any(has_changed))
            || (*setting == "admin.listen" && new.admin.is_some() != former.admin.is_some())
    };
    STARTUP_ONLY.iter().copied().filter(differs).collect()
}

/// Returns a digest of a file's settings. Comments and layout do not change it.
pub(crate) fn digest_of(text: &str) -> String {
    digest_without(text, &[])
}

/// Returns a digest of the settings that all nodes of a cluster usually share.
pub(super) fn shared_digest_of(text: &str) -> String {
    digest_without(text, &[STARTUP_ONLY, &["worker.count"]].concat())
}

fn digest_without(text: &str, settings: &[&str]) -> String {
    let canonical = text.parse::<Table>().map(|mut table| {
        for setting in settings {
            match setting.split_once('.') {
                Some((name, key)) => table
                    .get_mut(name)
                    .and_then(Value::as_table_mut)
                    .and_then(|inner| inner.remove(key)),
                None => table.remove(*setting),
            };
        }

        // A table that had only removed settings must give the same digest as a file without that
        // table.
        table.retain(|_, value| {
            settings.is_empty() || !value.as_table().is_some_and(Table::is_empty)
        });

        let mut json = serde_json::json!(table);
        json.sort_all_objects();
        json.to_string()
    });
    hex::encode(&Sha256::digest(canonical.as_deref().unwrap_or(text))[..6])
}

fn find<'d>(document: &'d Value, setting: &str) -> Option<&'d Value> {
    setting.split('.').try_fold(document, Value::get)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_ignores_layout_and_the_shared_one_also_addresses() {
        let one = "[server]\nlisten = \"127.0.0.1:1\"\n[[source]]\nid = \"a\"\nunsigned = true\n";
        let reordered =
            "source = [{ unsigned = true, id = 'a' }] # ours\r\nserver.listen = '127.0.0.1:1'\r\n";
        let other_node = one.replace(":1", ":2");
        assert_eq!(digest_of(one), digest_of(reordered));
        assert_ne!(digest_of(one), digest_of(&other_node));
        assert_eq!(shared_digest_of(one), shared_digest_of(&other_node));
        assert_ne!(
            shared_digest_of(one),
            shared_digest_of(&one.replace("\"a\"", "\"b\""))
        );
    }

    #[test]
    fn only_startup_settings_need_a_restart() {
        let parse = |text: &str| Config::parse(text, "sekali.toml").unwrap();
        let needs_restart = |new: &str, former: &str| needs_restart(&parse(new), &parse(former));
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
