//! Readies the rows of a list, and deletes the rows that left one.
//!
//! A row that a list wrote exists as long as its newest upsert is not older than the newest list of its parent. Take a parent
//! whose lists arrive in this order:
//!
//! | event | has    | `a`                         | `b`                          |
//! | ----- | ------ | --------------------------- | ---------------------------- |
//! | `e1`  | `a`    | created                     |                              |
//! | `e3`  | `b`    | deleted: `e1` is older      | created                      |
//! | `e2`  | `a, b` | stays away: `e2` is older   | gets the columns `e3` lacked |
//!
//! Deleting the parent counts as an empty list.

use std::sync::Arc;

use foldhash::{HashMap, HashMapExt as _};
use futures_util::future::BoxFuture;
use sekali_db::{Cell, Conn};
use sekali_model::error::Failure;
use sekali_model::order::EffectOrder;
use sekali_model::order::row::RowChange;
use sekali_model::order::shared::{Origin, SharedRow};
use sekali_model::reason::Reason;

use super::rows::{Draft, Place, Placed, RowOutcome, RowValues};
use super::{NotReady, Readying, Result};
use crate::apply::decide::Decision;
use crate::apply::order::{Judged, ListId, ListTarget, RowRequest};
use crate::apply::steps::{RowWrite, Step};
use crate::sources::effect::{Effect, PlannedList, RowId};

const LEFT_OVER: &str = "the list's key, parent or path has changed, so rows that left it may be left over; run sekali rebuild";

impl<'e, 's: 'e> Readying<'e, '_, 's> {
    pub(super) async fn list(
        &mut self,
        conn: &mut Conn<'_>,
        effect: &'e Effect,
        list: &'e PlannedList,
        target: &ListTarget<'e>,
        decision: &mut Decision<'e>,
    ) -> Result<()> {
        let row = &*target.form.upsert;
        let Some(table) = self.tables.get(&target.id.table) else {
            return Ok(());
        };
        if !self.ledger.is_stored(conn).await? {
            return Err(NotReady::LacksGrant(format!(
                "{}: each needs the grants on webhook_origins; run the grants script of this version",
                effect.name()
            )));
        }
        let order = effect.order();
        let request = RowRequest {
            table: row.write.table(),
            id: None,
            order,
            change: RowChange::Upsert,
            columns: &list.effect.row().given(None),
        };
        let by_entity = self.order.judge_by_entity(&request);
        // Before the rows had origins, a newer event of the entity may have had the list.
        if !by_entity.extent.decides_presence && !self.order.follows_unrecorded(request.table) {
            decision.skip(None);
            return Ok(());
        }
        let mut rows = distinct(effect, list, target)?;
        let deleted_parent = self.deleted_parent(conn, effect, list).await?;
        let newer = self.newer_list(conn, order, &target.id).await?;
        // If the delete is newer, the rows go on to leave the list. One of them may still be stored under its former parent.
        if let Some(parent) = deleted_parent.as_ref().filter(|_| newer.is_none()) {
            decision.lacks_deleted_row(parent);
            return Ok(());
        }
        self.order.record(by_entity, true);
        let stored = self.order.list(conn, self.ledger, &target.id).await?;
        if stored.key != row.key.shape.columns && !stored.rows.is_empty() {
            decision.note(LEFT_OVER.to_owned());
        }
        let mut changed = 0;
        if newer.is_none() && !list.is_cut_short {
            changed += self.replace_list(conn, effect, &target.id, &rows).await?;
        }
        self.ask_for_deleted(conn, effect, list).await?;
        let place = Place {
            list: Some(&target.id),
            parents: &target.parents,
        };
        let mut lacking = None;
        for id in target.rows.iter().flatten() {
            let Some(cells) = rows.remove(id) else {
                continue;
            };
            let request = RowRequest {
                id: Some(id),
                columns: &row.given(Some(cells)),
                ..request
            };
            let judged = self
                .order
                .judge_shared(conn, self.ledger, id, &request)
                .await?;
            if judged
                .row()
                .and_then(|row| row.child.list.as_ref())
                .is_some_and(|name| table.list(name).is_none())
            {
                decision.note(LEFT_OVER.to_owned());
            }
            let values = RowValues {
                effect,
                row,
                table,
                cells,
                id: Some(id),
            };
            match self
                .write_row(conn, values, judged, place, decision)
                .await?
            {
                RowOutcome::Written => changed += 1,
                RowOutcome::Superseded => {}
                RowOutcome::LacksDeleted(table) => lacking = Some(table),
            }
        }
        if let Some(parent) = deleted_parent.filter(|_| changed == 0) {
            decision.lacks_deleted_row(&parent);
            return Ok(());
        }
        match newer {
            Some(newer) if changed == 0 => decision.skip(Some((&newer, order))),
            _ => decision.count_rows(changed),
        }
        if let Some(table) = lacking {
            decision.note(format!(
                "rows were left out, because the row in {table} that they look up was deleted"
            ));
        } else if list.is_cut_short {
            decision.note("the provider cut the list short, so no row was deleted".to_owned());
        }
        Ok(())
    }

    /// Returns the event that had a list, unless this one is newer.
    async fn newer_list(
        &mut self,
        conn: &mut Conn<'_>,
        order: EffectOrder,
        id: &ListId,
    ) -> Result<Option<Arc<Origin>>> {
        let Some(newest) = self.order.list(conn, self.ledger, id).await?.newest.clone() else {
            return Ok(None);
        };
        let is_older = self.taken_lists.contains(id)
            || self
                .order
                .overwrites(conn, self.ledger, order, &newest)
                .await?;
        Ok((!is_older).then_some(newest))
    }

    /// Makes the event the newest of a list, and deletes the rows that it lacks. Returns their number.
    async fn replace_list(
        &mut self,
        conn: &mut Conn<'_>,
        effect: &'e Effect,
        id: &ListId,
        rows: &HashMap<&RowId, &[Cell]>,
    ) -> Result<u64> {
        let own = self.order.own();
        self.taken_lists.insert(id.clone());
        let list = self.order.list(conn, self.ledger, id).await?;
        list.newest = Some(own);
        let leaving: Vec<RowId> = self
            .ledger
            .members(id, list)
            .filter(|member| !rows.contains_key(member))
            .collect();
        for member in &leaving {
            list.rows.remove(&member.values);
        }
        self.ledger.lock(conn, &leaving, Vec::new()).await?;
        let mut deleted = 0;
        for member in leaving {
            let mut row = self.order.row(conn, self.ledger, &member).await?;
            // A row that has moved to another parent is that parent's business.
            if self
                .tables
                .get(&id.table)
                .and_then(|table| ListId::of_child(table, &row.child))
                .as_ref()
                == Some(id)
            {
                let placed = self
                    .place(conn, effect, (&member, Some(id)), &mut row, true)
                    .await?;
                deleted += u64::from(matches!(placed, Placed::Left { .. }));
                self.order.set_row(member, row);
            }
        }
        Ok(deleted)
    }

    /// Deletes the rows of the lists whose parent is this row, unless a newer event had them. Returns their number.
    pub(super) fn empty_lists_under<'f>(
        &'f mut self,
        conn: &'f mut Conn<'_>,
        effect: &'e Effect,
        parent: &'f RowId,
    ) -> BoxFuture<'f, Result<u64>> {
        // A row of such a list may be a parent itself.
        Box::pin(async move {
            let mut deleted = 0;
            for id in self.ledger.lists_under(conn, parent).await? {
                let order = if effect.any_row().is_some() {
                    effect.order()
                } else {
                    EffectOrder::LatestWins
                };
                if self.newer_list(conn, order, &id).await?.is_none() {
                    deleted += self
                        .replace_list(conn, effect, &id, &HashMap::new())
                        .await?;
                }
            }
            Ok(deleted)
        })
    }

    /// Records a write, and decides whether its row is in its list.
    pub(super) async fn record_child(
        &mut self,
        conn: &mut Conn<'_>,
        values: RowValues<'_, 'e>,
        mut judged: Judged<'e>,
        place: Place<'_>,
    ) -> Result<Placed> {
        let was_there = judged
            .row()
            .is_some_and(|row| row.origins.presence.is_some() && !row.origins.is_deleted);
        let is_recorded = judged.row().is_some() && self.ledger.is_stored(conn).await?;
        let mut has_moved = judged.set_parents(place.parents, &values.row.write.columns().keys);
        let decides_presence = judged.extent.decides_presence;
        let Some((id, mut row)) = self.order.record(judged, is_recorded) else {
            return Ok(Placed::Stays);
        };
        let name = place.list.map(|list| &list.name);
        if row.child.list.as_ref() != name
            && name.is_some()
            && (decides_presence || row.child.list.is_none())
        {
            (row.child.list, has_moved) = (name.cloned(), true);
        }
        let placed = if decides_presence || has_moved {
            let list = if row.child.list.as_ref() == name && row.child.parents == *place.parents {
                place.list.cloned()
            } else {
                ListId::of_child(values.table, &row.child)
            };
            self.place(
                conn,
                values.effect,
                (&id, list.as_ref()),
                &mut row,
                was_there,
            )
            .await?
        } else if row.child.has_left {
            // The row has left its list. Comparing those two events again could break their tie the other way.
            Placed::StaysAway
        } else {
            Placed::Stays
        };
        self.order.set_row(id, row);
        Ok(placed)
    }

    /// Compares a row with the list that it belongs to. Adds a step that deletes the row if it has left.
    async fn place(
        &mut self,
        conn: &mut Conn<'_>,
        effect: &'e Effect,
        (id, list_id): (&RowId, Option<&ListId>),
        row: &mut SharedRow,
        was_there: bool,
    ) -> Result<Placed> {
        let has_left = match list_id {
            Some(list_id) if !row.origins.is_deleted => {
                self.has_left(conn, effect, list_id, id, row).await?
            }
            _ => false,
        };
        match (
            std::mem::replace(&mut row.child.has_left, has_left),
            has_left,
        ) {
            (true, false) if !row.origins.is_deleted => Ok(Placed::Returns),
            (_, false) => Ok(Placed::Stays),
            (true, true) => Ok(Placed::StaysAway),
            (false, true) => {
                let list = list_id.and_then(|list| self.tables.get(&list.table)?.list(&list.name));
                if let Some(form) = list.and_then(|list| list.form_with(&id.shape.columns)) {
                    self.empty_lists_under(conn, effect, id).await?;
                    let draft = Draft::whole(
                        &form.delete,
                        &form.upsert,
                        form.upsert.key.cells(&id.values).into(),
                    );
                    let step = self.convert(conn, effect, draft, Some(id)).await?;
                    self.steps.push(Step::Row(RowWrite {
                        has_left_list: true,
                        ..step
                    }));
                    self.touched
                        .extend(self.is_careful.then(|| (id.clone(), false)));
                }
                Ok(Placed::Left { was_there })
            }
        }
    }

    /// Returns whether a list is newer than the row's newest upsert. Otherwise the list remembers the row.
    async fn has_left(
        &mut self,
        conn: &mut Conn<'_>,
        effect: &Effect,
        list_id: &ListId,
        id: &RowId,
        row: &SharedRow,
    ) -> Result<bool> {
        let order = if effect.any_row().is_some() {
            effect.order()
        } else {
            EffectOrder::LatestWins
        };
        let newest = self
            .order
            .list(conn, self.ledger, list_id)
            .await?
            .newest
            .clone();
        let own = self.order.own();
        let has_left = match (newest, &row.origins.presence) {
            (Some(newest), Some(presence)) if !newest.is(presence) => {
                if presence.is(&own) {
                    !self
                        .order
                        .overwrites(conn, self.ledger, order, &newest)
                        .await?
                } else if newest.is(&own) {
                    self.order
                        .overwrites(conn, self.ledger, order, presence)
                        .await?
                } else if order == EffectOrder::None {
                    newest.seq > presence.seq
                } else {
                    newest.is_after(presence)
                }
            }
            _ => false,
        };
        self.order.list(conn, self.ledger, list_id).await?.place(
            &id.shape.columns,
            &id.values,
            !has_left,
        );
        Ok(has_left)
    }
}

/// Returns the cells of each row. Two elements with one key must be equal, or one of them would be lost.
fn distinct<'t, 'e>(
    effect: &Effect,
    list: &'e PlannedList,
    target: &'t ListTarget<'_>,
) -> Result<HashMap<&'t RowId, &'e [Cell]>> {
    let row = &target.form.upsert;
    let mut rows = HashMap::with_capacity(list.rows.len());
    for (index, (id, cells)) in target.rows.iter().zip(&list.rows).enumerate() {
        let describe = || {
            let pairs = row
                .names()
                .zip(row.key(cells))
                .map(|(name, cell)| format!("{name} = {cell}"));
            format!(
                "element {index} of {} has the key {}",
                list.effect.from().from,
                pairs.collect::<Vec<_>>().join(", ")
            )
        };
        let Some(id) = id else {
            return Err(refusal(
                effect,
                Reason::FieldMissing,
                &format!("{}, which names no row", describe()),
            ));
        };
        let earlier = *rows.entry(id).or_insert(&cells[..]);
        if !std::ptr::eq(earlier, &cells[..])
            && row
                .ordered_columns()
                .any(|name| row.cell(earlier, name) != row.cell(cells, name))
        {
            let problem = format!(
                "{}, as an earlier one with other values has; add item:index or another field to the key",
                describe()
            );
            return Err(refusal(effect, Reason::FieldInvalid, &problem));
        }
    }
    Ok(rows)
}

fn refusal(effect: &Effect, reason: Reason, problem: &str) -> NotReady {
    NotReady::Refused(Failure {
        reason,
        message: format!("{}: {problem}", effect.name()),
        is_permanent: true,
        retry_after: None,
    })
}
