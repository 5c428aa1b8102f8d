//! The files that users have copied from a release keep working.

use std::path::Path;

use super::{FOLDER, LAST};
use crate::forwarded::APPLICATION_SECRET;
use crate::payments;
use crate::support::Start;

#[test]
fn released_configurations_pass_the_strict_check() {
    let examples = Path::new(FOLDER).join(LAST).join("examples");
    for example in examples.read_dir().unwrap() {
        let folder = example.unwrap().path();
        let read = |file| std::fs::read_to_string(folder.join(file));
        let checked = Start::new("")
            .file("sekali.toml", read("sekali.toml").unwrap())
            .file("schema.sql", read("schema.sql").unwrap_or_default())
            .file("events.jsonl", "")
            .env("GATEWAY_WEBHOOK_SECRET", payments::SECRET)
            .env("ACCOUNTS_SECRET", APPLICATION_SECRET)
            .env("APPLICATION_SECRET", APPLICATION_SECRET)
            .env("SEKALI_APP_SECRET", APPLICATION_SECRET)
            .command(&["check", "--strict"])
            .output()
            .unwrap();
        assert!(checked.status.success(), "{folder:?}: {checked:?}");
    }
}
