//! The lists of commands: a short one in `sekali --help`, and a complete one in
//! `sekali help --all`.
//!
//! No command is hidden from clap, so each keeps its own help, its completion and the suggestions
//! after a typo.

use std::fmt::Write as _;

use clap::{Args, Command};
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;

mod examples;

pub(super) use examples::with_examples;

/// The commands that `sekali --help` describes, in the order in which people need them.
const MAIN: [&str; 13] = [
    "demo",
    "init",
    "check",
    "serve",
    "send",
    "test",
    "import-keys",
    "import",
    "status",
    "events",
    "doctor",
    "explain",
    "reload",
];

pub(super) const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  failure; see the error message
  2  invalid arguments
  3  something that you named, such as an event, was not found
  4  conflict, such as a database that is already served, or an event that is
     already finished

`status` exits with 1 if there is a problem. `test` and `storm` exit with 1 if
they found a fault, and with 2 if any error kept them from running. It is not
an error if the reader of the output closes the pipe, as `head` does.";

/// Each heading with its commands. A test keeps the list complete.
pub(super) const GROUPS: [(&str, &[&str]); 7] = [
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
            "help",
        ],
    ),
    ("Test", &["test", "storm"]),
    (
        "Run",
        &[
            "serve", "reload", "status", "doctor", "explain", "prune", "backup", "restore",
        ],
    ),
    (
        "Try and debug",
        &["demo", "send", "listen", "verify", "handshakes"],
    ),
    (
        "Events",
        &[
            "events",
            "replays",
            "reconcile",
            "refresh",
            "refusals",
            "sources",
        ],
    ),
    (
        "Entities and your tables",
        &["entities", "import", "rebuild"],
    ),
    ("Destinations and messages", &["destinations", "messages"]),
];

#[derive(Debug, Args)]
pub(crate) struct HelpArgs {
    /// The command to explain, such as `events list`
    #[arg(conflicts_with = "all")]
    command: Vec<String>,
    /// Describe every command, and the exit codes
    #[arg(long)]
    all: bool,
}

impl HelpArgs {
    /// Prints what `sekali COMMAND --help` prints, which is a usage error if there is no such
    /// command.
    pub(super) fn run(self, cli: Command) -> u8 {
        let cli = if self.all { complete(cli) } else { short(cli) };
        let words = self.command.iter().map(String::as_str);
        let line = ["sekali"].into_iter().chain(words).chain(["--help"]);
        match cli.try_get_matches_from(line) {
            Err(usage) if usage.use_stderr() => usage.exit(),
            Err(help) => output::write(|_| help.print()),
            Ok(_) => {}
        }
        DONE
    }
}

/// Gives `cli` a help that describes the main commands, and only names the others.
pub(super) fn short(cli: Command) -> Command {
    let header = *cli.get_styles().get_header();
    let mut others = Vec::from_iter(cli.get_subcommands().map(Command::get_name));
    others.retain(|name| !MAIN.contains(name) && *name != "help");
    others.sort_unstable();

    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{}\
         {header}Other commands:{header:#} {}\n\n\
         `sekali help COMMAND` explains one, and `sekali help --all` describes them all.",
        list(&cli, "Commands", &MAIN),
        others.join(", ")
    );
    cli.help_template(template)
}

/// Gives `cli` a help that describes all commands, grouped by what a user wants to do.
fn complete(cli: Command) -> Command {
    let header = *cli.get_styles().get_header();
    let lists = String::from_iter(GROUPS.map(|(heading, names)| list(&cli, heading, names)));
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{lists}\
         {header}Options:{header:#}\n{{options}}\n\n{EXIT_CODES}"
    );
    cli.help_template(template)
}

/// Returns a heading, a line for each of these commands, and an empty line.
fn list(cli: &Command, heading: &str, names: &[&str]) -> String {
    let header = *cli.get_styles().get_header();
    let literal = *cli.get_styles().get_literal();
    let all_names = cli.get_subcommands().map(Command::get_name);
    let width = all_names.map(str::len).max().unwrap_or_default();

    let mut text = format!("{header}{heading}:{header:#}\n");
    for command in names.iter().filter_map(|name| cli.find_subcommand(name)) {
        let name = command.get_name();
        let about = command.get_about().cloned().unwrap_or_default();
        let _ = writeln!(text, "  {literal}{name:width$}{literal:#}  {about}");
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn the_complete_help_lists_every_command_once() {
        let help = complete(Cli::command()).render_help().to_string();
        for command in Cli::command().get_subcommands() {
            let start = format!("  {} ", command.get_name());
            let lines = help.lines().filter(|line| line.starts_with(&start));
            assert_eq!(lines.count(), 1, "add {start}to GROUPS:\n{help}");
        }
        let listed: usize = GROUPS.iter().map(|(_, names)| names.len()).sum();
        assert_eq!(listed, Cli::command().get_subcommands().count());
        assert!(help.contains("Options:\n  -h, --help"), "{help}");
    }

    #[test]
    fn the_short_help_names_every_command_on_a_small_screen() {
        let help = short(Cli::command()).render_long_help().to_string();
        let rows = help.lines().map(|line| line.len().div_ceil(80).max(1));
        assert!(rows.sum::<usize>() <= 24, "{help}");

        let described = help.lines().filter_map(|line| line.strip_prefix("  "));
        let described = described.filter_map(|line| line.split(' ').next());
        assert_eq!(Vec::from_iter(described), MAIN);
        let words = Vec::from_iter(help.split([' ', ',', '\n']));
        for command in Cli::command().get_subcommands() {
            assert!(words.contains(&command.get_name()), "{help}");
        }
    }
}
