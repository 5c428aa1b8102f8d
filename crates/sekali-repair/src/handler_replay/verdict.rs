//! Decides from an event's receipts whether one handler has to run for it. It does no I/O.

use std::collections::BTreeSet;

use sekali_engine::apply::side_paths::resend::ResendObstacle;
use sekali_model::handled::HandlerReport;

/// What the user has said about handlers that appear in receipts, but are no longer registered.
#[derive(Clone, Debug, Default)]
pub struct FormerNames {
    /// The replayed handler's earlier names. Their events count as done.
    pub renamed_from: Vec<String>,
    /// The handlers that were removed, and did other work than the replayed one.
    pub removed: Vec<String>,
}

/// Why the handler does not run for an event of its types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeftOut {
    /// A receipt names the handler.
    Done,
    /// A receipt names one of its earlier names.
    DoneUnderFormerName,
    /// Its `when` is false.
    Skipped,
    /// The event has no receipt.
    NoReceipt,
    /// The receipt names no handler, so it is unknown what has run.
    NoNames,
    /// The answer is from a process that does not have the handler, as during a deploy.
    NotMatched,
    /// The event cannot be sent.
    Unsendable(ResendObstacle),
}

#[derive(Debug, PartialEq)]
pub(super) enum ReplayVerdict {
    /// The handler has to run. `gone` has the unregistered handlers that have had the event.
    /// One may be this handler, renamed.
    Run {
        gone: BTreeSet<String>,
    },
    /// The handler has run, and calls of tasks are pending.
    FinishCalls,
    LeftOut(LeftOut),
}

impl ReplayVerdict {
    /// Decides by the event's first receipt, and by those of its forced replays.
    pub(super) fn of(
        handler: &str,
        first: &HandlerReport,
        forced: &[HandlerReport],
        former: &FormerNames,
        is_registered: impl Fn(&str) -> bool,
    ) -> Self {
        let receipts = forced
            .iter()
            .chain([first])
            .filter(|receipt| receipt.duplicate);
        let named: BTreeSet<&String> = receipts.flat_map(HandlerReport::finished).collect();
        let is_in = |names: &[String]| names.iter().any(|name| name == handler);

        if first.has_finished(handler) && !first.pending.is_empty() {
            Self::FinishCalls
        } else if named.iter().any(|name| *name == handler) {
            Self::LeftOut(LeftOut::Done)
        } else if former.renamed_from.iter().any(|name| named.contains(name)) {
            Self::LeftOut(LeftOut::DoneUnderFormerName)
        } else if is_in(&first.skipped) {
            Self::LeftOut(LeftOut::Skipped)
        } else if !first.duplicate {
            Self::LeftOut(LeftOut::NoReceipt)
        } else if first.finished().next().is_none() {
            Self::LeftOut(LeftOut::NoNames)
        } else if !is_in(&first.missed) {
            Self::LeftOut(LeftOut::NotMatched)
        } else {
            let is_gone = |name: &&String| !is_registered(name) && !former.removed.contains(name);
            let gone = named.into_iter().filter(is_gone).cloned().collect();
            Self::Run { gone }
        }
    }
}
