//! Compares `docs/reference/commands.md` with the parser.

use std::collections::BTreeSet;

use clap::{Arg, Command, CommandFactory as _};

/// Returns a line for each command below `parent`, with the long options that its help shows.
fn commands(path: &str, parent: &Command) -> Vec<String> {
    let visible = parent.get_subcommands().filter(|sub| !sub.is_hide_set());
    visible
        .flat_map(|command| {
            let path = format!("{path} {}", command.get_name());
            if command.has_subcommands() {
                return commands(&path, command);
            }
            let options = command
                .get_arguments()
                .filter(|argument| !argument.is_hide_set())
                .filter_map(Arg::get_long)
                .filter(|option| *option != "config");
            vec![line(&path, options)]
        })
        .collect()
}

fn line<'o>(path: &str, options: impl Iterator<Item = &'o str>) -> String {
    format!("{}: {:?}", path.trim(), options.collect::<BTreeSet<_>>())
}

#[test]
fn every_command_is_listed_with_its_options() {
    let listed: BTreeSet<String> = include_str!("../../../../docs/reference/commands.md")
        .lines()
        .filter_map(|row| row.strip_prefix("| `sekali "))
        .map(|row| {
            // The command's name ends at its first argument, which is in upper case.
            let end = row.find(|c: char| !c.is_ascii_lowercase() && !" -".contains(c));
            let options = row.rsplit('|').nth(1).unwrap().split('`');
            line(
                &row[..end.unwrap()],
                options.filter_map(|option| option.strip_prefix("--")),
            )
        })
        .collect();
    let real: BTreeSet<String> = commands("", &super::Cli::command()).into_iter().collect();
    let add: Vec<_> = real.difference(&listed).collect();
    let remove: Vec<_> = listed.difference(&real).collect();
    assert!(
        add.is_empty() && remove.is_empty(),
        "commands.md: add {add:#?}, remove {remove:#?}"
    );
}
