//! Writes the command that runs one case again.

use std::path::PathBuf;

use sekali_model::text::shell_word;

use super::Storm;
use super::cases::{Kind, StormCase};
use super::probe::Probe;
use crate::trial::has_password;

/// How often a race is repeated, because it does not show every time.
const RACES: u8 = 10;

/// Returns the storm's own command, for one case or for all. It confirms the reset, since the storm has left rows behind. It has no password.
pub(super) fn command(storm: &Storm, probe: &Probe, case: Option<&StormCase>) -> String {
    let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
    let database = storm.database.as_ref().map(|url| {
        if has_password(url) {
            "env:DATABASE_URL".to_owned()
        } else {
            url.clone()
        }
    });
    let is_race =
        case.is_some_and(|case| matches!(case.kind, Kind::Twins | Kind::Burst | Kind::Cut));
    let single = [
        ("config", path(&storm.config.config)),
        ("source", storm.source.clone()),
        ("preset", storm.preset.clone()),
        ("secret", storm.secret.clone()),
        ("scenario", storm.samples.scenario.clone()),
        ("public-url", storm.public_url.clone()),
        ("ca-file", path(&storm.ca_file)),
        ("database", database),
        ("reset", storm.reset.clone()),
        ("reset-command", storm.reset_command.clone()),
        ("check", storm.check.clone()),
        ("check-command", storm.check_command.clone()),
        ("destroy", Some(probe.name.clone())),
        (
            "within",
            Some(storm.within.clone()).filter(|within| within != "5s"),
        ),
        ("seed", (storm.seed != 0).then(|| storm.seed.to_string())),
    ];
    let settings = storm
        .settings
        .iter()
        .map(|(name, value)| ("setting", Some(format!("{name}={value}"))));
    let sets = storm
        .samples
        .set
        .iter()
        .map(|set| ("set", Some(set.to_string())));
    let headers = storm.samples.headers.iter().map(|(name, value)| {
        (
            "header",
            Some(format!(
                "{name}:{}",
                String::from_utf8_lossy(value.as_bytes())
            )),
        )
    });
    let chosen = [
        ("only", case.map(|case| case.name.clone())),
        ("times", is_race.then(|| RACES.to_string())),
    ];
    let mut words = vec!["sekali storm".to_owned(), shell_word(&storm.url)];
    words.extend(
        storm
            .files
            .iter()
            .map(|file| shell_word(&file.display().to_string())),
    );
    words.extend(storm.as_written.then(|| "--as-written".to_owned()));
    for (option, value) in single
        .into_iter()
        .chain(settings)
        .chain(sets)
        .chain(headers)
        .chain(chosen)
    {
        words.extend(value.map(|value| {
            let separator = if value.starts_with('-') { '=' } else { ' ' };
            format!("--{option}{separator}{}", shell_word(&value))
        }));
    }
    if storm.files.iter().any(|file| file.as_os_str() == "-") {
        words.push("# with the same events on standard input".to_owned());
    }
    words.join(" ")
}
