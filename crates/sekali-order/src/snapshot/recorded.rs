//! Says which parts of a plan's row have a recorded origin.
//! A part without one may be overwritten by any event, however old.
//!
//! An import asks that for the rows that it finds right, and stores an event that only becomes
//! their origin. The answers come from the entities and entries that a batch locks anyway, so they
//! cost no query for each row.

use sekali_model::order::Position;

use super::Snapshot;
use super::missing::Result;
use crate::event::{OrderEvent, Plan, PlanAction, RowPlan};
use crate::ids::RowId;
use crate::rules::row::{RowChange, RowOrigins};

/// The part of a plan's rows that has no recorded origin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum UnrecordedPart {
    /// There is none, or none that an event could become the origin of without a write.
    #[default]
    Nothing,
    /// The values of these columns.
    Columns(Vec<String>),
    /// Whether the row exists. That is all that a plan decides if it deletes, or has only a key.
    Presence,
}

impl UnrecordedPart {
    /// Returns the part for a plan that writes `columns`, and none of whose rows has an origin.
    fn all(columns: &[&str]) -> Self {
        if columns.is_empty() {
            Self::Presence
        } else {
            Self::Columns(columns.iter().map(|&name| name.to_owned()).collect())
        }
    }
}

/// An event that is an origin of something that a plan writes.
struct RecordedWrite<'s> {
    /// `None` if the event concerns the whole plan: it wrote the list, decided whether the row
    /// exists, or is of another payment attempt.
    column: Option<&'s str>,
    position: Position,
}

impl<'s> Snapshot<'s> {
    /// Returns the part of a plan's rows that has no recorded origin.
    /// The snapshot must have the plan's [locks](Self::locks).
    pub fn unrecorded(&self, plan: &Plan<'s>) -> Result<UnrecordedPart> {
        let writes = self.recorded_writes(plan)?;
        if writes.iter().any(|write| write.column.is_none()) {
            return Ok(UnrecordedPart::Nothing);
        }

        Ok(match &plan.action {
            PlanAction::Row(row) if decides_only_presence(row) => UnrecordedPart::Presence,
            PlanAction::Row(row) => {
                let mut columns = row.values.columns.clone();
                columns.retain(|name| writes.iter().all(|write| write.column != Some(name)));
                if columns.is_empty() {
                    UnrecordedPart::Nothing
                } else {
                    UnrecordedPart::all(&columns)
                }
            }
            // A list that is cut short never becomes the newest, so each import would record it
            // again.
            PlanAction::List(list) => match &list.values {
                Some(values) if !values.is_cut_short => UnrecordedPart::all(&list.columns),
                _ => UnrecordedPart::Nothing,
            },
            PlanAction::Statements(_) | PlanAction::Transition(_) | PlanAction::Run { .. } => {
                UnrecordedPart::Nothing
            }
        })
    }

    /// Returns whether the rows that an import [found right](Plan::is_found_right) may be left as
    /// they are.
    ///
    /// The plan has only parts that had no origin at the comparison. If a webhook is the origin of
    /// one now, it came in between, and the row may no longer be right. The event then writes like
    /// any imported object.
    ///
    /// Example: an import finds a cancelled subscription right. Before it records that, an old
    /// update makes the row active. The import's event is newer, and cancels the row again.
    pub(crate) fn is_still_right(&self, event: &OrderEvent<'s>, plan: &Plan<'s>) -> Result<bool> {
        let writes = self.recorded_writes(plan)?;
        let is_replayed = writes
            .iter()
            .any(|write| write.position.event_id == event.position.event_id);
        Ok(is_replayed || writes.iter().all(|write| write.position.is_import()))
    }

    fn recorded_writes(&self, plan: &Plan<'s>) -> Result<Vec<RecordedWrite<'s>>> {
        match &plan.action {
            PlanAction::Row(row) => match &row.values.id {
                Some(id) => self.recorded_writes_of_row(row, id),
                None => Ok(Vec::new()),
            },
            PlanAction::List(list) => {
                let newest = match &list.values {
                    Some(values) => self.list(&values.id)?.newest.as_deref(),
                    None => None,
                };
                Ok(Vec::from_iter(newest.map(|origin| RecordedWrite {
                    column: None,
                    position: origin.position.clone(),
                })))
            }
            PlanAction::Statements(_) | PlanAction::Transition(_) | PlanAction::Run { .. } => {
                Ok(Vec::new())
            }
        }
    }

    fn recorded_writes_of_row(
        &self,
        plan: &RowPlan<'s>,
        id: &RowId,
    ) -> Result<Vec<RecordedWrite<'s>>> {
        let mut writes = Vec::new();
        let mut add = |column, position: Option<&Position>| {
            writes.extend(position.map(|position| RecordedWrite {
                column,
                position: position.clone(),
            }));
        };

        for origins in self.stored_positions(id)? {
            if decides_only_presence(plan) {
                add(None, origins.presence.as_ref());
            } else {
                for &column in &plan.values.columns {
                    add(Some(column), origins.of_column(column));
                }
            }
        }

        // A payment update counts even if it has not become an origin. Among several attempts, only
        // `states` can say which one the row should show, and that may take a write.
        if let Some((_, own)) = &plan.states
            && let Some(row) = self.entries.row(id)
        {
            for update in &row.payments.0 {
                let position = Some(&update.origin.position);
                if update.attempt != own.attempt {
                    add(None, position);
                }
                for &column in &plan.values.columns {
                    if update.gives_value(column) {
                        add(Some(column), position);
                    }
                }
            }
        }
        Ok(writes)
    }

    /// Returns a row's origins as its entry and its owner store them.
    /// Merging the two would take the events' numbers from the inbox.
    fn stored_positions(&self, id: &RowId) -> Result<Vec<RowOrigins<Position>>> {
        let mut all = Vec::new();
        if let Some(row) = self.entries.row(id) {
            all.push(row.origins.map(|origin| Some(origin.position.clone())));
        }
        if let Some(owner) = self.owner_with_entity_only_writes(id, None)? {
            let row = owner.row();
            all.push(row.map(|&index| owner.origins.events().get(index).cloned()));
        }
        Ok(all)
    }
}

fn decides_only_presence(plan: &RowPlan<'_>) -> bool {
    match plan.effect.change {
        RowChange::Delete => true,
        RowChange::Upsert | RowChange::Replace => plan.values.columns.is_empty(),
        RowChange::Update => false,
    }
}
