//! `sekali explain`: prints what a code or a key means, and what to do.
//!
//! It needs no config file, database or network, and has no text of its own. `explanation` collects
//! the texts from the declarations, so they always match the installed version.

use std::collections::BTreeSet;
use std::fmt::Display;

use clap::Args;
use sekali_db::GRANT_SCRIPTS;
use sekali_db::error::Error;
use sekali_model::text::spelling::nearest_within;
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;

pub(super) mod explanation;
mod markdown;

use explanation::{Explanation, Subject};

/// The longest line, even in a wider terminal.
const MAX_WIDTH: usize = 100;
/// How many names an error suggests.
const MAX_SUGGESTIONS: usize = 8;

#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    /// A code, such as `no_unique_key`, or a key, such as `retention.keys`. Without it, all names
    /// are listed
    #[arg(conflicts_with = "schema")]
    name: Option<String>,
    /// Print the JSON Schema of the config file, with which editors complete and check it
    #[arg(long)]
    schema: bool,
}

impl ExplainArgs {
    pub(crate) fn run(&self) -> anyhow::Result<u8> {
        let width = output::terminal_width().map_or(MAX_WIDTH, |width| width.min(MAX_WIDTH));
        if self.schema {
            output::json(&sekali_node::config::json_schema())?;
        } else if let Some(name) = &self.name {
            output::lines(explain(name, width)?.trim_end());
        } else {
            output::lines(&list_names(width));
        }
        Ok(DONE)
    }
}

/// Returns the line that follows a list of warnings or problems, given the first code in it.
pub(super) fn hint(code: impl Display) -> String {
    format!("To learn more about a code in brackets, run for example `sekali explain {code}`.")
}

/// Returns every name that `explain` takes in full, in alphabetical order.
pub(super) fn names() -> Vec<String> {
    let explained = explanation::all().into_iter().map(|found| found.name);
    let scripts = GRANT_SCRIPTS.map(|script| script.name.to_owned());
    Vec::from_iter(BTreeSet::from_iter(explained.chain(scripts)))
}

/// Returns the text for a name. A name can have several meanings: `field_missing` is both a problem
/// and a reason.
fn explain(typed: &str, width: usize) -> anyhow::Result<String> {
    if let Some(script) = GRANT_SCRIPTS.iter().find(|script| script.name == typed) {
        return Ok(script.sql.to_owned());
    }

    let name = normalize(typed);
    let all = explanation::all();
    let found = Vec::from_iter(all.iter().filter(|known| known.answers_to(&name)));
    if found.is_empty() {
        let not_found = Error::NotFound {
            what: "code or key",
            name: format!("{typed}; {}", suggest(&name, &all)),
        };
        return Err(not_found.into());
    }

    let texts = found.iter().map(|explanation| render(explanation, width));
    Ok(Vec::from_iter(texts).join("\n\n\n"))
}

/// Accepts a name as people copy it: `[no_unique_key]` from a message, `[[source]]` from a file,
/// `event_id_as_key:log` from `check.accept`, or `stalled.raised` from an alert.
fn normalize(typed: &str) -> String {
    let bare = typed.trim().trim_matches(['[', ']', '(', ')', '`', '"']);
    let code = bare.split_once(':').map_or(bare, |(code, _effect)| code);
    let code = match code.rsplit_once('.') {
        Some((problem, "raised" | "continued" | "resolved")) => problem,
        _ => code,
    };
    code.to_lowercase().replace(['-', ' '], "_")
}

/// Says what to try after an unknown name: the names that contain it, or else the nearest one.
fn suggest(name: &str, all: &[Explanation]) -> String {
    const LIST: &str = "`sekali explain` lists all names";
    let names = BTreeSet::from_iter(all.iter().map(|known| known.name.as_str()));

    // Almost every name contains one or two given letters.
    let contains_it = |known: &&str| name.len() > 2 && known.contains(name);
    let mut similar = Vec::from_iter(names.iter().copied().filter(contains_it));
    if similar.is_empty() {
        // A key may be typed without its table, and misspelt too.
        let last_parts = names.iter().filter_map(|known| known.rsplit('.').next());
        let spellings = names.iter().copied().chain(last_parts);
        similar.extend(nearest_within(name.len() / 4, name, spellings));
    }

    match similar.len() {
        0 => LIST.to_owned(),
        1..=MAX_SUGGESTIONS => format!("did you mean {}?", similar.join(", ")),
        _ => format!(
            "did you mean {}? {LIST}",
            similar[..MAX_SUGGESTIONS].join(", ")
        ),
    }
}

fn render(explanation: &Explanation, width: usize) -> String {
    let Explanation {
        name,
        subject,
        text,
    } = explanation;
    let noun = subject.noun();
    format!("{name} ({noun})\n\n{}", markdown::to_text(text, width))
}

fn list_names(width: usize) -> String {
    let all = explanation::all();
    let mut text = String::new();
    for subject in Subject::ALL {
        let of_subject = all.iter().filter(|known| known.subject == subject);
        let names = BTreeSet::from_iter(of_subject.map(|known| known.name.as_str()));
        // There are hundreds of keys, and each table's explanation lists its own.
        let is_listed = |name: &&str| subject != Subject::Key || !name.contains('.');
        let listed = Vec::from_iter(names.into_iter().filter(is_listed)).join(", ");
        text += &format!("{}: {listed}\n\n", subject.heading());
    }

    let scripts = GRANT_SCRIPTS.map(|script| script.name).join(", ");
    text += &format!("Scripts that create the database roles: {scripts}\n\n");
    text += "`sekali explain NAME` explains one. For a table, it lists the keys.";
    markdown::to_text(&text, width)
}
