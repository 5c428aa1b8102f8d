//! Writes the command that runs one case again.

use super::Storm;
use super::cases::{Kind, StormCase};
use super::probe::Probe;
use crate::trial::command::CommandLine;
use crate::trial::has_password;

/// How often a race is repeated, because it does not show every time.
const RACES: u8 = 10;

/// Returns the storm's own command, for one case or for all.
/// It confirms the reset, since the storm has left rows behind. It has no password.
pub(super) fn command(storm: &Storm, probe: &Probe, case: Option<&StormCase>) -> String {
    let mut command = CommandLine::storm(&storm.url, &storm.files);
    if storm.as_written {
        command.flag("as-written");
    }

    // The sender and its events.
    command.path("config", storm.config.config.as_deref());
    command.option("source", storm.source.as_ref());
    command.option("tenant", storm.tenant.as_ref());
    command.option("preset", storm.preset.as_ref());
    command.option("secret", storm.secret.as_ref());
    for (name, value) in &storm.settings {
        command.option("setting", Some(format!("{name}={value}")));
    }
    command.samples(&storm.samples);
    command.option("public-url", storm.public_url.as_ref());
    command.path("ca-file", storm.ca_file.as_deref());

    // The endpoint's data.
    let database = match storm.database.as_deref() {
        Some(url) if has_password(url) => Some("env:DATABASE_URL"),
        other => other,
    };
    command.option("database", database);
    command.option("reset", storm.reset.as_ref());
    command.option("reset-command", storm.reset_command.as_ref());
    command.option("check", storm.check.as_ref());
    command.option("check-command", storm.check_command.as_ref());
    command.option("destroy", Some(&probe.name));

    // The cases.
    if storm.within != "5s" {
        command.option("within", Some(&storm.within));
    }
    if storm.seed != 0 {
        command.option("seed", Some(storm.seed));
    }
    if let Some(case) = case {
        command.option("only", Some(&case.name));
        if matches!(case.kind, Kind::Twins | Kind::Burst | Kind::Cut) {
            command.option("times", Some(RACES));
        }
    }
    command.finish()
}
