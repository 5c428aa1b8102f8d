//! Groups the commands in `sekali --help` by what a user wants to do. clap can only list them under one heading.

use std::fmt::Write as _;

use clap::Command;

/// Each heading with its commands, as in `docs/reference/commands.md`. A test keeps the list complete.
const GROUPS: [(&str, &[&str]); 7] = [
    (
        "Set up",
        &[
            "init",
            "check",
            "migrate",
            "providers",
            "import-keys",
            "token",
            "completions",
        ],
    ),
    ("Test", &["test", "storm"]),
    (
        "Run",
        &[
            "serve", "reload", "status", "doctor", "prune", "backup", "restore",
        ],
    ),
    (
        "Try and debug",
        &["demo", "send", "listen", "verify", "handshakes"],
    ),
    (
        "Events",
        &["events", "replays", "reconcile", "refusals", "sources"],
    ),
    (
        "Entities and your tables",
        &["entities", "import", "rebuild"],
    ),
    ("Destinations and messages", &["destinations", "messages"]),
];

/// Replaces the list of commands in the help of `cli` with a grouped one.
pub(super) fn grouped(cli: Command) -> Command {
    let header = *cli.get_styles().get_header();
    let literal = *cli.get_styles().get_literal();
    let names = cli.get_subcommands().map(Command::get_name);
    let width = names.map(str::len).max().unwrap_or_default();

    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "{header}{heading}:{header:#}");
        for command in names.iter().filter_map(|name| cli.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            let _ = writeln!(template, "  {literal}{name:width$}{literal:#}  {about}");
        }
        template.push('\n');
    }

    let _ = write!(template, "{header}Options:{header:#}\n{{options}}");
    cli.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn the_help_lists_every_command_once() {
        let help = grouped(Cli::command()).render_help().to_string();
        for command in Cli::command().get_subcommands() {
            let start = format!("  {} ", command.get_name());
            let lines = help.lines().filter(|line| line.starts_with(&start));
            assert_eq!(lines.count(), 1, "add {start}to GROUPS:\n{help}");
        }
        let listed: usize = GROUPS.iter().map(|(_, names)| names.len()).sum();
        assert_eq!(listed, Cli::command().get_subcommands().count());
        assert!(help.contains("Options:\n  -h, --help"), "{help}");
    }
}
