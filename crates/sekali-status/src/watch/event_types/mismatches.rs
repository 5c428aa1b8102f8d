//! Keeps track of the events that a worker has marked as not matching their effects. No index covers those marks.

use std::collections::BTreeMap;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind};
use sekali_engine::store::details;
use sekali_model::reason::{Detail, Status};

use super::{Dismissal, Dismissals, EventTypeStats};

/// The most marked events that a source's statistics keep.
const MAX_MARKED: usize = 1_000;
/// The most unfinished events that the statistics keep, to check them again later.
const MAX_OPEN_CANDIDATES: usize = 5_000;

/// How one event fails to match.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Mismatch {
    /// What the event lacks, worded to follow "the event had".
    pub(crate) lack: &'static str,
    /// The dismissal that accepts all such events of this type.
    pub(crate) dismissal: Dismissal,
}

fn mismatch(detail: Detail, event_type: String) -> Option<Mismatch> {
    let lack = match detail {
        Detail::NoColumns => "none of the mapped fields",
        Detail::NoState => "no state",
        Detail::NoTime => "no time",
        Detail::UnknownForm => "no type in the usual place",
        _ => return None,
    };
    let dismissal = Dismissal::Mismatch {
        event_type,
        detail: detail.code().to_owned(),
    };
    Some(Mismatch { lack, dismissal })
}

static STATES: Select = Select::new(
    "seq, event_type, processing_status, status_reason, processed_at, next_attempt_at, status_detail, status_detail_at",
    "webhook_inbox",
    "seq = {0}",
    &[Kind::Int],
);

impl EventTypeStats {
    /// Reads the candidates again, since a worker or a replay may have run them, and collects the marked ones in `mismatches`. Only
    /// marked and unfinished events stay candidates.
    pub(super) async fn detect_mismatches(
        &mut self,
        conn: &mut Conn<'_>,
        dismissed: Option<&Dismissals>,
    ) -> Result<()> {
        if self.suspects.is_empty() {
            return Ok(());
        }

        let mut rows = ValueRows::with_capacity(1, self.suspects.len());
        for seq in &self.suspects {
            rows.push([(*seq).into()]);
        }
        let found = conn.select_all(&STATES, &rows, |_, row| {
            let (seq, event_type): (i64, String) = (row.get("seq")?, row.get("event_type")?);
            let is_open = may_run(row.get("processing_status")?);
            let mismatch = details::of_event(row)?.and_then(|detail| mismatch(detail, event_type));
            Ok((seq, (is_open, mismatch)))
        });
        let found = BTreeMap::from_iter(found.await.step("read which events match their effects")?);

        // Go from the newest to the oldest, so that the limits drop the oldest events.
        self.suspects.clear();
        for (seq, (is_open, mismatch)) in found.into_iter().rev() {
            if is_open && self.suspects.len() < MAX_OPEN_CANDIDATES {
                self.suspects.push(seq);
            } else if let Some(mismatch) = mismatch
                && self.mismatches.len() < MAX_MARKED
                && dismissed.is_none_or(|all| !all.contains(&mismatch.dismissal))
            {
                self.mismatches.insert(seq, mismatch);
            }
        }
        self.suspects.extend(self.mismatches.keys());
        Ok(())
    }
}

/// Returns whether a worker may still mark an event.
pub(super) fn may_run(status: Option<Status>) -> bool {
    status.is_some_and(|status| status.is_pending() || status == Status::DeadLetter)
}
