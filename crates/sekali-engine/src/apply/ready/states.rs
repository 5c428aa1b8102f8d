//! Readies a write whose effect has `states`.
//!
//! The event's report is added to its row's. That gives each column the origin that it should have:
//!
//! | the columns that differ from that | the event                                      |
//! | --------------------------------- | ---------------------------------------------- |
//! | all get the event's own values    | is written like any other                      |
//! | none, and it is not shown         | is only recorded                               |
//! | some get other events' values     | writes the payment attempt that is now the best |

use std::sync::Arc;

use sekali_db::{Cell, Conn};
use sekali_model::error::Failure;
use sekali_model::order::EffectOrder;
use sekali_model::order::row::RowChange;
use sekali_model::order::shared::{Origin, SharedRow};
use sekali_model::order::states::{Report, Reports};
use sekali_model::reason::{Reason, Status};

use super::refill::take;
use super::rows::{Draft, RowValues};
use super::{NotReady, Readying, Result};
use crate::apply::decide::Decision;
use crate::apply::order::{EventRef, Judged, RowRequest};
use crate::apply::steps::IfAbsent;
use crate::sources::effect::{NoRow, PlannedRow, RowId, StateRule};
use crate::store::origins::was_requeued;
use crate::store::{find_event_seq, recent_events};

/// A column, and the event whose value it should get. Without one it is reset, because only another payment attempt had a value.
type Change<'e> = (&'e str, Option<Arc<Origin>>);

impl<'e, 's: 'e> Readying<'e, '_, 's> {
    /// Decides a write by its row's reports, or as usual if its effect has no `states`. Returns `None` if nothing is left to do.
    pub(super) async fn judge_by_states(
        &mut self,
        conn: &mut Conn<'_>,
        values: RowValues<'_, 'e>,
        planned: &PlannedRow,
        request: &RowRequest<'_, 'e>,
        decision: &mut Decision<'e>,
    ) -> Result<Option<Judged<'e>>> {
        let own = planned
            .state
            .as_ref()
            .and_then(|_| planned.report(self.order.own(), self.prepared.is_timed()));
        let (Some(id), Some(rule), Some(own)) = (values.id, &values.row.states, own) else {
            return Ok(Some(self.order.judge(conn, self.ledger, request).await?));
        };
        if !self.ledger.is_stored(conn).await? {
            return Err(NotReady::LacksGrant(format!(
                "{}: states needs the table webhook_origins; run this release's grants, then redrive",
                values.effect.name()
            )));
        }
        let mut row = self.order.row(conn, self.ledger, id).await?;
        let mut known: Vec<Arc<Origin>> = row
            .reports
            .0
            .iter()
            .map(|report| report.origin.clone())
            .collect();
        if known.is_empty() {
            known = self.learn_reports(conn, id, rule, &mut row).await?;
        }
        let was_reset =
            |other: &Origin| own.origin.has_entity_of(other) && other.epoch < own.origin.epoch;
        row.reports.0.retain(|report| !was_reset(&report.origin));
        let newer = self
            .newer_reports(conn, rule, &own, &row.reports, decision)
            .await?;
        let is_newer = |origin: &Origin| newer.iter().any(|newer| newer.is(origin));
        let is_known = |origin: &Origin| known.iter().any(|known| known.is(origin));
        row.reports
            .insert(own.clone(), |other| !is_newer(&other.origin));

        let shown = row.reports.shown().unwrap_or(&own).clone();
        let changes = changes(&row, &shown, &values.table.columns, is_known);
        let is_own =
            |(_, origin): &Change<'_>| origin.as_ref().is_some_and(|origin| origin.is(&own.origin));
        if shown.attempt == own.attempt && changes.iter().all(is_own) {
            self.order.set_row(id.clone(), row);
            let overwrites = |origin: &Origin| is_known(origin).then(|| !is_newer(origin));
            return Ok(Some(
                self.order
                    .judge_overruled(conn, self.ledger, id, request, overwrites)
                    .await?,
            ));
        }
        if changes.is_empty() {
            decision.count_rows(0);
            decision.note(format!(
                "the row shows a better payment attempt, that of the event {}",
                shown.origin.position.event_id
            ));
        } else if self
            .show(conn, values, id, &shown, &changes, decision)
            .await?
        {
            changes
                .into_iter()
                .for_each(|(column, origin)| row.origins.set_column(column, origin));
            let origins = &mut row.origins;
            for origin in [&mut origins.newest, &mut origins.presence] {
                if origin.as_deref().is_none_or(is_known) {
                    *origin = Some(shown.origin.clone());
                }
            }
        }
        row.waiting.remove(&own.origin.seq);
        self.order.set_row(id.clone(), row);
        Ok(None)
    }

    /// Lists the events of the same payment attempt that are newer than this one.
    async fn newer_reports(
        &mut self,
        conn: &mut Conn<'_>,
        rule: &StateRule,
        own: &Report,
        reports: &Reports,
        decision: &mut Decision<'e>,
    ) -> Result<Vec<Arc<Origin>>> {
        let mut newer = Vec::new();
        for other in reports
            .of(&own.attempt)
            .filter(|other| !other.origin.is(&own.origin))
        {
            let by_state = rule
                .states
                .follows(own, other, self.prepared.source.own_order);
            if by_state == Some(false) {
                decision.precedes_by_state(&other.origin);
            }
            let follows = match by_state {
                Some(follows) => follows,
                None => {
                    self.order
                        .overwrites(conn, self.ledger, EffectOrder::LatestWins, &other.origin)
                        .await?
                }
            };
            newer.extend((!follows).then(|| other.origin.clone()));
        }
        Ok(newer)
    }

    /// Adds the reports of the events that were applied before the effect had `states`, and returns those events.
    async fn learn_reports(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
        rule: &StateRule,
        row: &mut SharedRow,
    ) -> Result<Vec<Arc<Origin>>> {
        let mut seqs = Vec::new();
        for origin in row.origins.events() {
            seqs.extend(find_event_seq(conn, &origin.entity, &origin.position.event_id).await?);
        }
        let own = self.order.own();
        if self
            .ledger
            .entities
            .get(&own.entity)
            .is_some_and(|state| state.position.is_some())
        {
            let events = recent_events(conn, &own.entity).await?.into_iter();
            let applied = events.filter(|event| {
                matches!(
                    event.status,
                    Some(Status::Processed | Status::IgnoredOutOfOrder)
                )
            });
            seqs.extend(applied.map(|event| event.seq));
        }
        seqs.sort_unstable();
        seqs.dedup();
        let mut learned = Vec::new();
        for seq in seqs.into_iter().filter(|seq| *seq != own.seq) {
            let past = self.past.read(conn, self.ledger.sources, seq).await?;
            if let Some(report) = past.as_ref().and_then(|past| past.report(id)) {
                learned.push(report.origin.clone());
                row.reports.insert(report.clone(), |other| {
                    let by_state =
                        rule.states
                            .follows(report, other, self.prepared.source.own_order);
                    by_state.unwrap_or_else(|| report.origin.is_after(&other.origin))
                });
            }
        }
        Ok(learned)
    }

    /// Adds the step that writes another payment attempt than the row has. Returns `false` if it leaves the row as it is.
    async fn show(
        &mut self,
        conn: &mut Conn<'_>,
        values: RowValues<'_, 'e>,
        id: &RowId,
        shown: &Report,
        changes: &[Change<'e>],
        decision: &mut Decision<'e>,
    ) -> Result<bool> {
        let (row, write) = (values.row, values.table.widened(values.row));
        let is_ordered = |name: &String| values.table.columns.contains(name);
        let cells = write.columns().names().enumerate().map(|(index, name)| {
            let is_reset = changes.iter().any(|(column, _)| column == name);
            match (index < write.key_len() || !is_ordered(name), is_reset) {
                (true, _) => row.cell(values.cells, name),
                (false, true) => Cell::Default,
                (false, false) => Cell::Keep,
            }
        });
        let cells: Vec<Cell> = cells.collect();
        let lookups: Vec<_> = write
            .columns()
            .names()
            .map(|name| row.lookup(name).cloned())
            .collect();
        let mut draft = Draft {
            write,
            unresolved: crate::apply::lookups::unresolved(&lookups, &cells),
            cells: cells.into(),
            if_absent: (row.change() == RowChange::Update).then_some(
                if row.no_row == NoRow::Wait {
                    IfAbsent::Wait
                } else {
                    IfAbsent::Skip
                },
            ),
            keeps_version: false,
            is_guarded: false,
        };
        let event_id = &shown.origin.position.event_id;
        for (column, origin) in changes {
            let Some(origin) = origin else { continue };
            match self
                .past
                .find(conn, self.ledger.sources, &EventRef::of(origin))
                .await?
            {
                Some(past) if past.value(id, column).is_some() => {
                    take(&mut draft, column, &past, id)
                }
                _ if !origin.is(&shown.origin) => {}
                _ if was_requeued(conn, self.prepared.event.seq).await? => {
                    decision.count_rows(0);
                    decision.note(format!("the row was left as it is, because the payload of {event_id} is no longer stored"));
                    return Ok(false);
                }
                _ => {
                    let problem = format!(
                        "the row should now show the payment attempt of the event {event_id}, whose payload is no longer stored; correct \
                         the row by hand, then redrive this event, which will leave the row as it is"
                    );
                    return Err(refused(values, Reason::PayloadMissing, &problem));
                }
            }
        }
        if let Some(table) = self.drop_deleted(conn, values.effect, &mut draft).await? {
            decision.lacks_deleted_row(&table);
            return Ok(false);
        }
        decision.count_rows(1);
        decision.note(format!(
            "the row now shows the payment attempt of the event {event_id}"
        ));
        self.add(conn, values, draft).await?;
        if self.is_careful && row.change() == RowChange::Upsert {
            self.touched.insert(id.clone(), true);
        }
        Ok(true)
    }
}

/// Lists the columns whose origins differ from those of the payment attempt that the row should show.
///
/// `is_known` returns whether an event has reported a state. What any other event wrote is only replaced by a newer one.
fn changes<'e>(
    row: &SharedRow,
    shown: &Report,
    columns: &'e [String],
    is_known: impl Fn(&Origin) -> bool,
) -> Vec<Change<'e>> {
    let change = |column: &'e String| {
        let wanted = row.reports.origin_of(&shown.attempt, column);
        let differs = match (wanted, row.origins.of_column(column)) {
            (Some(wanted), Some(own)) => !wanted.is(own) && (is_known(own) || wanted.is_after(own)),
            (None, Some(own)) => is_known(own),
            (wanted, None) => wanted.is_some(),
        };
        differs.then(|| (&**column, wanted.cloned()))
    };
    columns.iter().filter_map(change).collect()
}

fn refused(values: RowValues<'_, '_>, reason: Reason, problem: &str) -> NotReady {
    NotReady::Refused(Failure {
        reason,
        message: format!("{}: {problem}", values.effect.name()),
        is_permanent: true,
        retry_after: None,
    })
}
