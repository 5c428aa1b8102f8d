//! Names the migrations that `init` writes for Rails.
//!
//! A template's own date would be older than the project's schema. `db:schema:load` would then mark
//! the migration as run, and its tables would never be created.

use std::fs;
use std::path::{Path, PathBuf};

use jiff::Timestamp;

/// Returns the path in `folder` for a template such as `20260101000000_create_billing_tables.rb`.
///
/// That is the migration of the same name if the project has one, since Rails refuses a second.
/// Otherwise its version is the present time, or follows the newest version, as Rails' own do.
pub(super) fn place(folder: &Path, template: &str, now_ms: i64) -> PathBuf {
    let now = Timestamp::from_millisecond(now_ms).unwrap_or_default();
    let name = template.trim_start_matches(|letter: char| letter.is_ascii_digit());
    let mut version: u64 = now
        .strftime("%Y%m%d%H%M%S")
        .to_string()
        .parse()
        .unwrap_or_default();

    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let file = entry.file_name().to_string_lossy().into_owned();
        let Some((digits, rest)) = file.find('_').map(|at| file.split_at(at)) else {
            continue;
        };
        if rest == name {
            return entry.path();
        }
        if let Ok(other) = digits.parse::<u64>() {
            version = version.max(other.saturating_add(1));
        }
    }
    folder.join(format!("{version}{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_migration_follows_the_others_and_is_written_once() {
        let folder = tempfile::tempdir().unwrap();
        let now: Timestamp = "2027-03-04T05:06:07Z".parse().unwrap();
        let create = |template: &str| {
            let path = place(folder.path(), template, now.as_millisecond());
            fs::write(&path, "").unwrap();
            path.file_name().unwrap().to_str().unwrap().to_owned()
        };
        assert_eq!(create("1_create_a.rb"), "20270304050607_create_a.rb");
        assert_eq!(create("2_create_b.rb"), "20270304050608_create_b.rb");
        assert_eq!(create("1_create_a.rb"), "20270304050607_create_a.rb");
    }
}
