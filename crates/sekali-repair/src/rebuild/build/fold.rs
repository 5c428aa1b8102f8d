//! Folds all writes of one row, including those whose values only the table has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sekali_engine::apply::side_paths::stored::{ChangedRows, OpaqueWrite};
use sekali_model::event::EntityKey;
use sekali_order::rebuild::{WriteWithoutValues, fold};
use sekali_order::{Origin, PaymentHistory, RowChange, RowId, SharedRow, TableWrite};

use crate::rebuild::RebuildJob;
use crate::rebuild::history::{EntityHistories, KnownEvent};
use crate::rebuild::index::EventIndexByRow;
use crate::rebuild::values::{EventWrite, RebuiltRow, RebuiltValues, StoredRowEvent, computed};

/// A row with the events that may have written it.
pub(super) struct RowHistory {
    pub(super) id: RowId,
    /// The entity whose own row it is, or may be as far as that is known yet.
    pub(super) owner: Option<EntityKey>,
    /// By `seq`.
    pub(super) events: BTreeMap<i64, KnownEvent>,
    /// The row's order before the rebuild.
    pub(super) stored: SharedRow,
}

/// A row with the newest write of each column.
pub(super) struct FoldedHistory<'r> {
    pub(super) row: &'r RowHistory,
    pub(super) folded: RebuiltRow<'r>,
    /// The upsert that creates the row after `--until`, if no earlier event has created it.
    pub(super) later_upsert: Option<EventWrite<'r>>,
    /// Whether writes were left out because they are only guessed.
    pub(super) had_guesses: bool,
}

impl FoldedHistory<'_> {
    /// Returns whether a column's newest write belongs to an event that cannot be read.
    pub(super) fn has_lost_values(&self, job: &RebuildJob) -> bool {
        let columns = job.written().columns.iter();
        let mut newest = columns.filter_map(|column| self.folded.of_column(column));
        newest.any(|write| {
            let known = self.row.events.get(&write.origin.seq);
            known.is_some_and(|known| known.writes.is_none())
        })
    }
}

impl RowHistory {
    pub(super) fn new(id: RowId, owner: Option<EntityKey>) -> Self {
        Self {
            id,
            owner,
            events: BTreeMap::new(),
            stored: SharedRow::default(),
        }
    }

    pub(super) fn add<'e>(&mut self, events: impl IntoIterator<Item = &'e KnownEvent>) {
        let by_seq = events
            .into_iter()
            .map(|known| (known.origin.seq, known.clone()));
        self.events.extend(by_seq);
    }

    /// Returns the `seq` of each event that the stored order names.
    pub(super) fn stored_events(&self) -> BTreeSet<i64> {
        let payments = self.stored.payments.0.iter().map(|update| &update.origin);
        let origins = self.stored.origins.events().chain(payments);
        origins.map(|origin| origin.seq).collect()
    }

    pub(super) fn fold(
        &self,
        job: &RebuildJob,
        index: &EventIndexByRow,
        history: &EntityHistories<'_>,
    ) -> FoldedHistory<'_> {
        // `later` has the writes after `--until`.
        let (mut writes, later): (Vec<_>, Vec<_>) = self
            .events
            .values()
            .flat_map(|known| known.row_events(&self.id, job.keeps_newer))
            .partition(|write| job.includes(&write.origin));
        if job.keeps_newer {
            writes.extend(self.unreadable_origins(job, history));
            let unnamed = index.unnamed.iter();
            writes.extend(
                unnamed.map(|(origin, write)| kept(Arc::new(origin.clone()), write, false)),
            );
        }

        let had_guesses = job.scope.drop_guesses(&mut writes);
        let folded = fold(
            writes,
            &job.written().columns,
            self.unreadable_payment_updates(job, history),
            &self.stored.list_position,
            &history.ranks,
        );
        FoldedHistory {
            row: self,
            later_upsert: later_upsert(&folded, &later),
            folded,
            had_guesses,
        }
    }

    /// Returns the payment updates that a row has recorded from events whose payloads are gone.
    /// They still count in the fold.
    ///
    /// Example: attempt `a` is paid, and its event is pruned. Then attempt `b` expires. Without the
    /// recorded update of `a`, `b` would win, and the rebuild would mark a paid order as expired.
    fn unreadable_payment_updates(
        &self,
        job: &RebuildJob,
        history: &EntityHistories<'_>,
    ) -> PaymentHistory {
        let mut updates = self.stored.payments.clone();
        updates.0.retain(|update| {
            job.written().has_states
                && job.includes(&update.origin)
                && !history.is_readable(update.origin.seq)
        });
        updates
    }

    /// Returns a write without values for each stored origin whose event is pruned, erased, pending
    /// again or a dead letter.
    ///
    /// Example: an order is written as `paid`, then as `sent`, and the second event is erased. The
    /// stored origin still names that event, so the column keeps `sent` and does not go back to
    /// `paid`.
    fn unreadable_origins(
        &self,
        job: &RebuildJob,
        history: &EntityHistories<'_>,
    ) -> Vec<StoredRowEvent<'static>> {
        let origins = &self.stored.origins;
        let is_unreadable = |origin: &&Arc<Origin>| !history.is_readable(origin.seq);
        let write = |origin: &Arc<Origin>, change, columns| StoredRowEvent {
            origin: origin.clone(),
            values: RebuiltValues::Kept(WriteWithoutValues {
                write: TableWrite { change, columns },
                is_unordered: false,
                is_certain: true,
            }),
        };

        let change = if origins.is_deleted {
            RowChange::Delete
        } else {
            RowChange::Upsert
        };
        let presence = origins
            .presence
            .as_ref()
            .filter(is_unreadable)
            .map(|origin| write(origin, change, Vec::new()));

        let ordered_columns = &job.written().columns;
        let columns = ordered_columns.iter().filter_map(|column| {
            let origin = origins.of_column(column).filter(is_unreadable)?;
            Some(write(origin, RowChange::Update, vec![column.clone()]))
        });
        presence.into_iter().chain(columns).collect()
    }
}

impl KnownEvent {
    pub(super) fn writes_row(&self, id: &RowId) -> bool {
        self.writes
            .as_ref()
            .is_some_and(|writes| writes.rows.contains_key(id))
    }

    /// Lists the event's writes to a row.
    /// Only with `keeps_newer` do they include its statements, transitions and handlers.
    fn row_events(&self, id: &RowId, keeps_newer: bool) -> Vec<StoredRowEvent<'_>> {
        let guess = |write| StoredRowEvent {
            origin: self.origin.clone(),
            values: RebuiltValues::Kept(WriteWithoutValues {
                write,
                is_unordered: false,
                is_certain: false,
            }),
        };

        // An event that cannot be read may have written anything.
        let Some(event) = self.writes.as_deref() else {
            return if keeps_newer {
                vec![guess(TableWrite::ANYTHING)]
            } else {
                Vec::new()
            };
        };

        let writes = event.rows.get(id).into_iter().flatten();
        let mut all: Vec<_> = writes
            .map(|write| StoredRowEvent {
                origin: self.origin.clone(),
                values: computed(event, write),
            })
            .collect();

        // A write by other key columns may have found the same row. It gets its values when the row
        // is rebuilt under that key. Here it only keeps older events from overwriting them.
        //
        // Example: one event writes a user's name by `id`, and a newer one by `email`.
        // Under `id`, the name is left alone.
        if all.is_empty() {
            let by_other_key = event
                .rows
                .iter()
                .filter(|(other, _)| other.shape != id.shape)
                .flat_map(|(_, writes)| writes);
            for write in by_other_key {
                let change = if write.effect.change() == RowChange::Delete {
                    RowChange::Delete
                } else {
                    RowChange::Update
                };
                let given = write.effect.given(Some(&write.cells));
                let columns = given.into_iter().map(str::to_owned).collect();
                all.push(guess(TableWrite { change, columns }));
            }
        }

        if !keeps_newer || !self.has_run {
            return all;
        }

        // A write without values is certain only if it names this very row.
        // If it names another row by the same key columns, it has not changed this one.
        for write in &event.opaque {
            match &write.changed_rows {
                ChangedRows::Row(row) if row == id => {
                    all.push(kept(self.origin.clone(), write, true))
                }
                ChangedRows::Row(row) if row.shape == id.shape => {}
                ChangedRows::Row(_) | ChangedRows::Entity | ChangedRows::Table => {
                    all.push(kept(self.origin.clone(), write, false))
                }
            }
        }
        all
    }
}

/// Returns the upsert that creates a row, if only events after `--until` do.
/// As of that time, the row is absent.
///
/// Example: order `b` is created at 10:06.
/// A rebuild until 10:03 takes the key from that upsert, and deletes the row.
fn later_upsert<'w>(
    folded: &RebuiltRow<'_>,
    later: &[StoredRowEvent<'w>],
) -> Option<EventWrite<'w>> {
    if folded.presence().is_some() {
        return None;
    }
    let mut computed = later.iter().filter_map(|write| write.values.computed());
    computed.find(|(_, write)| write.effect.write.kind().inserts())
}

/// Describes a statement, transition or handler to the fold.
/// The columns that it wins keep what the table has.
fn kept(origin: Arc<Origin>, write: &OpaqueWrite, is_certain: bool) -> StoredRowEvent<'static> {
    StoredRowEvent {
        origin,
        values: RebuiltValues::Kept(WriteWithoutValues {
            write: write.write.clone(),
            is_unordered: write.is_unordered,
            is_certain,
        }),
    }
}
