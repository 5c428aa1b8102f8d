//! Reads and dismisses the fields that have vanished or changed their shape.

use std::collections::BTreeMap;
use std::time::Duration;

use sekali_db::error::Result;
use sekali_db::{Conn, Transaction};

use super::state::{FieldState, ShapeChange};
use super::store::{CURSOR, ReadFieldStates, save};
use crate::watch::cursor::cancel_rounds;

/// The problems of one source's fields, by their configured paths.
/// Each is listed once, however many event types have it.
#[derive(Debug, Default)]
pub struct FieldProblems {
    /// When the first sampled event without the field arrived.
    pub(crate) vanished: BTreeMap<String, i64>,
    pub(crate) changed: BTreeMap<String, ShapeChange>,
}

/// Reads the problems of fields, by source.
pub struct ReadFieldProblems;

impl Transaction for ReadFieldProblems {
    type Output = BTreeMap<String, FieldProblems>;
    const STEP: &'static str = "read the missing fields";

    fn within(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let mut by_source = Self::Output::new();
        for ((source, _), fields) in ReadFieldStates::Alerting.run(conn).await? {
            let problems = by_source.entry(source).or_default();
            for (field, state) in fields {
                if let Some(since) = state.vanished_since() {
                    let first = problems.vanished.entry(field.clone()).or_insert(since);
                    *first = since.min(*first);
                }
                if let Some(change) = state.change() {
                    let first = problems.changed.entry(field).or_insert(change);
                    first.since = change.since.min(first.since);
                }
            }
        }
        Ok(by_source)
    }
}

/// A mapped field that was always there, and that new events lack.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VanishedField {
    /// The source's id.
    pub source: String,
    /// The configured path, with its fallbacks. It contains no data from a sender.
    pub field: String,
    /// When the first sampled event without it arrived, in milliseconds UTC.
    pub since: i64,
}

/// Reads the vanished fields. Each is listed once per source, however many event types lack it.
#[derive(Clone, Copy, Debug)]
pub struct ReadVanishedFields;

impl Transaction for ReadVanishedFields {
    type Output = Vec<VanishedField>;
    const STEP: &'static str = ReadFieldProblems::STEP;

    fn within(&self) -> Duration {
        ReadFieldProblems.within()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let mut all = Vec::new();
        for (source, problems) in ReadFieldProblems.run(conn).await? {
            all.extend(
                problems
                    .vanished
                    .into_iter()
                    .map(|(field, since)| VanishedField {
                        source: source.clone(),
                        field,
                        since,
                    }),
            );
        }
        Ok(all)
    }
}

/// What can be wrong with a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldFault {
    /// The sender no longer sends it.
    Vanished,
    /// It has another shape.
    Changed,
}

/// Accepts one fault for all fields of a source that have it.
pub struct DismissFields {
    /// The id of the source.
    pub source: String,
    /// The fault to accept.
    pub fault: FieldFault,
}

impl Transaction for DismissFields {
    type Output = ();
    const STEP: &'static str = "dismiss the problems of fields";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        cancel_rounds(conn, CURSOR).await?;
        let mut states = ReadFieldStates::Alerting.run(conn).await?;
        states.retain(|(source, _), _| *source == self.source);
        let dismiss = match self.fault {
            FieldFault::Vanished => FieldState::dismiss_absence,
            FieldFault::Changed => FieldState::dismiss_change,
        };
        states
            .values_mut()
            .flat_map(BTreeMap::values_mut)
            .for_each(dismiss);
        save(conn, &states).await
    }
}
