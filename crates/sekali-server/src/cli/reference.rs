//! Generates the manual's pages of commands, keys, warnings, problems and codes.
//!
//! After a change to a declaration, run `SEKALI_WRITE_DOCS=1 cargo test --tests reference::`.

use std::fmt::Write as _;

use clap::{Command, CommandFactory as _};
use sekali_node::config::template;
use sekali_testkit::generated::{assert_current, table};

use super::explain::explanation::{self, Explanation, Subject};
use super::{Cli, help};

#[test]
fn the_page_of_commands_has_their_help() {
    let mut page = String::from(
        "# Commands\n\n\
         *This page is generated from the help that `sekali COMMAND --help` prints.*\n",
    );

    let mut cli = help::with_examples(Cli::command()).term_width(100);
    cli.build();
    for (heading, names) in help::GROUPS {
        let _ = write!(page, "\n## {heading}\n");
        for name in names {
            add_help(&mut page, "sekali", cli.find_subcommand(name).unwrap());
        }
    }

    let _ = write!(
        page,
        "\n## Exit codes\n\n```text\n{}\n```\n",
        help::EXIT_CODES
    );
    assert_current("commands.md", &page);
}

fn add_help(page: &mut String, parent: &str, command: &Command) {
    let path = format!("{parent} {}", command.get_name());
    if command.has_subcommands() {
        for inner in command.get_subcommands().filter(|sub| !sub.is_hide_set()) {
            add_help(page, &path, inner);
        }
        return;
    }

    // Every command has `--help` and `--version`, so the page leaves them out.
    let mut command = command.clone().mut_args(|arg| {
        let is_common = ["help", "version"].contains(&arg.get_id().as_str());
        let is_hidden = arg.is_hide_set() || is_common;
        arg.hide(is_hidden)
    });
    let help = command.render_long_help().to_string();
    let lines = Vec::from_iter(help.trim_end().lines().map(str::trim_end));
    let _ = write!(page, "\n### {path}\n\n```text\n{}\n```\n", lines.join("\n"));
}

#[test]
fn the_page_of_keys_has_the_template() {
    let mut page = String::from(
        "# Keys\n\n\
         *This page is generated from the commented config file that `sekali init -` prints.*\n\n\
         It lists every key of [the config file](configuration.md). `sekali explain KEY` prints \
         one of them.\n\n\
         ## Top level\n\n",
    );
    page += &keys_of("");

    for found in template::tables() {
        let path = &found.path;
        let header = if found.is_repeated {
            format!("[[{path}]]")
        } else {
            format!("[{path}]")
        };
        let _ = write!(page, "\n## `{header}`\n\n");
        if !found.meaning.is_empty() {
            let _ = write!(page, "{}.\n\n", found.meaning);
        }
        page += &keys_of(path);
    }
    assert_current("keys.md", &page);
}

fn keys_of(path: &str) -> String {
    let keys = template::keys().into_iter().filter(|key| key.table == path);
    let rows = keys.map(|key| {
        let name = format!("`{}`", key.name);
        let value = format!("`{}`", key.value);
        match key.default {
            None => [name, value, format!("{}.", key.meaning)],
            Some(default) => {
                let meaning = format!("{}. Example: {value}", key.meaning);
                [name, default.to_owned(), meaning]
            }
        }
    });
    table(["key", "default", "meaning"], rows)
}

#[test]
fn the_page_of_warnings_has_their_declarations() {
    let introduction = "# Errors and warnings\n\n\
        *This page is generated from the texts that `sekali explain CODE` prints.*\n\n\
        These are the findings of `sekali check` that end with a code in square brackets. \
        [Configuration](configuration.md#errors-and-warnings) says what they stop, and how to \
        accept one.\n";
    let mut warnings = explanations(Subject::Warning);
    warnings.sort_by(|one, other| one.name.cmp(&other.name));
    assert_current("warnings.md", &sections(introduction, &warnings));
}

#[test]
fn the_page_of_problems_has_their_declarations() {
    let introduction = "# Problems\n\n\
        *This page is generated from the texts that `sekali explain CODE` prints.*\n\n\
        A [problem](monitoring.md#problems) is a condition that needs an operator. `sekali status` \
        shows its code in square brackets. The most urgent problems come first.\n";
    let problems = explanations(Subject::Problem);
    assert_current("problems.md", &sections(introduction, &problems));
}

fn explanations(subject: Subject) -> Vec<Explanation> {
    let mut all = explanation::all();
    all.retain(|found| found.subject == subject);
    all
}

fn sections(introduction: &str, explanations: &[Explanation]) -> String {
    let mut page = introduction.to_owned();
    for Explanation { name, text, .. } in explanations {
        let _ = write!(page, "\n## `{name}`\n\n{text}\n");
    }
    page
}

#[test]
fn the_page_of_codes_has_their_declarations() {
    const SECTIONS: [(Subject, &str, &str); 5] = [
        (
            Subject::Outcome,
            "Outcomes",
            "An outcome says how Sekali [answered](sources.md#answers) one request of a sender.",
        ),
        (
            Subject::Result,
            "Results",
            "A result says what became of an event, in its effects, handlers and messages \
             together. `sekali events list --result` filters by it.",
        ),
        (
            Subject::State,
            "Event states",
            "A state covers only the transaction that applies an event, and not the messages that \
             are sent afterwards. Each message has a state of its own. The state is called \
             `status` in JSON and in options.",
        ),
        (
            Subject::Reason,
            "Reasons",
            "A reason says why a delivery was refused, or why an event or message waits, was \
             ignored or has failed.",
        ),
        (
            Subject::Detail,
            "Details",
            "A detail tells apart the cases that have the same reason. Commands print it in \
             parentheses after the reason, and JSON has it in `status_detail`. Later releases may \
             add details.",
        ),
    ];
    let mut page = String::from(
        "# Codes\n\n\
         *This page is generated from the texts that `sekali explain CODE` prints.*\n\n\
         A code is spelled the same in answers, commands, logs, metrics and tables, and its \
         meaning never changes.\n",
    );

    let codes = explanation::codes();
    for (subject, heading, introduction) in SECTIONS {
        let rows = codes.iter().filter(|code| code.subject == subject);
        let rows = rows.map(|code| {
            let name = format!("`{}`", code.name);
            [name, code.meaning.to_owned(), code.advice.to_owned()]
        });
        let table = table(["code", "meaning", "what to do"], rows);
        let _ = write!(page, "\n## {heading}\n\n{introduction}\n\n{table}");
    }
    assert_current("codes.md", &page);
}
