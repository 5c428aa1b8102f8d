//! Prints the progress, the differences and the verdict of an import.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use sekali_model::text::{counted, shell_word, time};
use sekali_provider::import::{Difference, DifferenceKind, Progress, Report};
use sekali_terminal::output;
use sekali_terminal::output::Spinner;
use serde_json::json;

use super::ImportArgs;

/// How many differences of each kind and table are shown without `--all`.
const MAX_SHOWN: u64 = 10;
/// How many characters of a value are shown.
const MAX_VALUE_LEN: usize = 60;

const EARLIER_HANDLER: &str = "warning: that runs their ledgers and handlers. If an earlier handler has applied some of them, \
    they would count twice, so look without --fill first";

pub(super) struct Printer<'a> {
    args: &'a ImportArgs,
    spinner: Spinner,
    shown: Mutex<Shown>,
}

#[derive(Default)]
struct Shown {
    counts: BTreeMap<(String, DifferenceKind), u64>,
    /// Text is printed at once, and JSON at the end.
    for_json: Vec<Difference>,
}

impl<'a> Printer<'a> {
    pub(super) fn new(args: &'a ImportArgs) -> Self {
        Self {
            args,
            spinner: Spinner::new("reading the objects"),
            shown: Mutex::default(),
        }
    }

    pub(super) fn show(&self, progress: Progress) {
        let wait = match progress {
            Progress::Found(difference) => return self.show_difference(difference),
            Progress::Compared(objects, rows) => {
                return self.spinner.show(
                    format!(
                        "{} compared, {} written",
                        counted(objects, "object"),
                        counted(rows, "row")
                    ),
                    false,
                );
            }
            Progress::WaitingForOtherRun => {
                "waiting for another import of this source, or up to 15 s for one that was stopped"
                    .to_owned()
            }
            Progress::Provider(progress) => {
                return self.spinner.show(progress.to_string(), progress.is_wait());
            }
            Progress::SecondLook(count) => format!(
                "waiting to read {} again, since webhooks may be on their way",
                counted(count, "object")
            ),
        };
        self.spinner.show(wait, true);
    }

    fn show_difference(&self, difference: Difference) {
        let mut shown = self.shown.lock().unwrap_or_else(PoisonError::into_inner);
        let count = shown
            .counts
            .entry((difference.place().to_owned(), difference.kind))
            .or_default();
        *count += 1;
        if *count > MAX_SHOWN && !self.args.all {
            return;
        }
        if self.args.json {
            shown.for_json.push(difference);
        } else {
            self.spinner.print(&describe(&difference));
        }
    }

    pub(super) fn finish(self, report: &Report) -> anyhow::Result<()> {
        let Self {
            args,
            spinner,
            shown,
        } = self;
        drop(spinner);
        let shown = shown.into_inner().unwrap_or_else(PoisonError::into_inner);
        if args.json {
            let mut all = json!(report);
            all["ok"] = json!(report.found() == report.written() && report.incomplete.is_none());
            all["found"] = json!(report.found());
            all["written"] = json!(report.written());
            all["differences"] = json!(shown.for_json);
            return output::json(&all);
        }
        if !args.all && shown.counts.values().any(|count| *count > MAX_SHOWN) {
            output::line("… and more; --all shows every one");
        }
        print_counts(report);
        notes(args, report)
            .iter()
            .for_each(|note| output::line(note));
        output::line(&verdict(args, report));
        Ok(())
    }
}

fn describe(difference: &Difference) -> String {
    let value = |value: &Option<String>| match value {
        Some(text) if text.chars().count() > MAX_VALUE_LEN => {
            format!("{:?}…", String::from_iter(text.chars().take(MAX_VALUE_LEN)))
        }
        Some(text) => format!("{text:?}"),
        None => "null".to_owned(),
    };
    let columns = difference.columns.iter().map(|one| {
        format!(
            "{} is {}, the provider has {}",
            one.column,
            value(&one.stored),
            value(&one.provider)
        )
    });
    let head = format!(
        "{} {}: {}",
        difference.place(),
        difference.id,
        difference.kind
    );
    Vec::from_iter(
        [head]
            .into_iter()
            .chain(columns)
            .chain(difference.problem.clone()),
    )
    .join("; ")
}

fn print_counts(report: &Report) {
    let rows = Vec::from_iter(report.all_counts().map(|(place, kind, count)| {
        let columns = Vec::from_iter(
            count
                .columns
                .iter()
                .map(|(name, rows)| format!("{name} ({rows})")),
        );
        vec![
            place.to_owned(),
            kind.to_string(),
            count.found.to_string(),
            count.written.to_string(),
            columns.join(", "),
        ]
    }));
    if !rows.is_empty() {
        output::line("");
        output::table(
            &["table", "difference", "found", "written", "columns"],
            rows,
        );
        output::line("");
    }
}

fn notes(args: &ImportArgs, report: &Report) -> Vec<String> {
    let kinds = BTreeSet::from_iter(report.all_counts().map(|(_, kind, _)| kind));
    let mut notes = Vec::from_iter(
        kinds
            .into_iter()
            .filter_map(|kind| Some(format!("{kind}: {}", advice(kind, args)?))),
    );
    notes.extend(
        report
            .skipped
            .iter()
            .map(|(why, count)| format!("skipped {count} of {why}")),
    );
    for (what, names) in [
        (
            "left out, since no imported object runs them",
            &report.left_out,
        ),
        (
            "not compared, for lack of a comparable value",
            &report.not_compared,
        ),
    ] {
        if !names.is_empty() {
            notes.push(format!(
                "{what}: {}",
                Vec::from_iter(names.iter().cloned()).join(", ")
            ));
        }
    }
    if let Some(since_ms) = report.missing_since {
        notes.push(format!(
            "{} in the provider's log never arrived; `sekali reconcile {} --fill --since {}` fills them in",
            counted(report.missing_events, "event"),
            shell_word(&report.source),
            time(since_ms / 1000 * 1000 - 1000)
        ));
        notes.push(EARLIER_HANDLER.to_owned());
    }
    if report.was_continued {
        notes.push(format!(
            "this has continued the run of {}, and includes its counts",
            time(report.began_at / 1000 * 1000)
        ));
    }
    let objects = report
        .objects
        .iter()
        .map(|(name, count)| counted(count, name));
    let requests = args
        .file
        .is_none()
        .then(|| counted(report.requests, "request"));
    notes.push(format!(
        "{}: {}",
        report.source,
        Vec::from_iter(objects.chain(requests)).join(", ")
    ));
    if args.handlers {
        let state = if args.yes {
            "queued for"
        } else {
            "would go to"
        };
        notes.push(format!(
            "{} {state} the latest handlers; the server delivers them, and `sekali events list --result waiting,failed` shows what is stuck",
            counted(report.for_handlers, "object")
        ));
    }
    notes
}

fn advice(kind: DifferenceKind, args: &ImportArgs) -> Option<&'static str> {
    Some(match kind {
        DifferenceKind::Missing | DifferenceKind::Differs | DifferenceKind::Surplus => return None,
        DifferenceKind::AttemptMissing => {
            "the row shows another attempt to pay; once this one is written, states takes it into account"
        }
        DifferenceKind::Undecided => {
            "objects do not say which came last, so the value stays; `sekali reconcile` finds a lost event, and --columns leaves the column out"
        }
        DifferenceKind::EventMissing => {
            "once it is written, the server runs all of its effects, as for the webhook"
        }
        DifferenceKind::Unhandled => {
            "its rows stay as they are until its event has run; `sekali status` has the remedy"
        }
        DifferenceKind::DeletedHere => {
            "Sekali once wrote the row; --yes --include-deleted creates it again"
        }
        DifferenceKind::NotAtProvider => {
            "the row stays, since a key of another account gets the same answer; if the object is gone, remove it yourself"
        }
        DifferenceKind::NeedsRow => "create or import that row, and run this again",
        DifferenceKind::PaidOnlyHere => {
            "the row shows a payment that the object does not, and states protects it; check it by hand"
        }
        DifferenceKind::Newer if args.file.is_some() => {
            "an event counts as newer than the file; if it is not, add --as-of"
        }
        DifferenceKind::Newer => {
            "an event is newer than the answer of the API; run this again in a moment"
        }
        DifferenceKind::Failed => "correct the cause, and run this again",
    })
}

fn verdict(args: &ImportArgs, report: &Report) -> String {
    let found = report.found();
    let writable: u64 = report
        .all_counts()
        .filter(|(_, kind, _)| kind.is_writable())
        .map(|(.., count)| count.found)
        .sum();
    let head = counted(found, "difference");
    let counts = match report.written() {
        written if args.yes => format!("{head}: {written} written, {} left", found - written),
        _ if writable == 0 => head,
        _ => format!("{head}: add --yes to write {writable}"),
    };
    match (found, &report.incomplete) {
        (0, Some(why)) => format!("differences unknown, because {why}"),
        (_, Some(why)) => format!("{counts}; there may be more, because {why}"),
        (0, None) if report.objects.is_empty() => "no unfinished rows".to_owned(),
        (0, None) if report.compared == 0 => "no rows were compared".to_owned(),
        (0, None) => "no differences".to_owned(),
        (_, None) => counts,
    }
}
