//! Computes what a stored event writes with the current effects, and compares that with those rows
//! and their stored order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Cell, Conn, Store, Transaction};
use sekali_engine::apply::side_paths::stored::{
    ChangedRows, ComputedWrite, OwnerCache, SnapshotLoader, TableEvent,
};
use sekali_model::order::EffectOrder;
use sekali_model::reason::Status;
use sekali_order::{Origin, RowChange, RowId, SharedRow};
use sekali_sources::{Effect, RowKey, Source, Sources, WrittenTable};

use super::candidates::RenameCandidate;

const STEP: &str = "compare an event with the stored order";
/// How many rows of one event are compared in each table.
const MAX_ROWS: usize = 3;

/// A part of a table's order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OrderPart {
    /// The whole order of the rows with these key columns, including their payment attempts.
    Rows { key: String },
    /// Which rows the list with this name has.
    List { name: Arc<str> },
    /// Which event wrote a column.
    Column { name: String },
}

/// A part of a table's order from which a source's events are missing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MissingOrderPart {
    pub(super) source: Arc<str>,
    /// The table as the effects name it.
    pub(super) table: String,
    pub(super) part: OrderPart,
}

/// Whether the table has what an event writes.
/// If it does not, the effect or the column is new, and no order was lost.
///
/// If samples disagree, the greatest value counts, so the order of the variants matters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TableEvidence {
    /// The event gives the column no value or null, and a new column looks the same.
    Unsure,
    Lacks,
    Has,
}

/// What probing the candidates has found.
pub(super) struct RenameFindings {
    pub(super) losses: Vec<MissingOrderPart>,
    /// Each pair of a source and a [table](RenameCandidate::table) for which no candidate has both
    /// a body and an entity.
    pub(super) unread: Vec<(Arc<str>, Option<String>)>,
}

/// Probes each distinct candidate, and combines the evidence.
pub(super) async fn run(
    store: &Store,
    sources: &Sources,
    candidates: Vec<RenameCandidate>,
) -> RenameFindings {
    let mut is_read = BTreeMap::<_, bool>::new();
    let (mut found, mut seen) = (BTreeMap::new(), BTreeSet::new());
    let owners = OwnerCache::default();

    for candidate in candidates {
        if !seen.insert((
            candidate.origin.seq,
            candidate.table.clone(),
            candidate.may_hide_columns,
        )) {
            continue;
        }

        let source_and_table = (
            candidate.origin.entity.source.clone(),
            candidate.table.clone(),
        );
        let probe = RenameProbe {
            sources: sources.clone(),
            owners: owners.clone(),
            candidate,
            proven: with_evidence(&found, |evidence| evidence == TableEvidence::Has),
        };
        // A damaged event, or an effect that does not match its table, is reported as another
        // problem. Go on with the other events.
        let Ok(gaps) = store.read(probe).await else {
            continue;
        };

        *is_read.entry(source_and_table).or_default() |= gaps.is_some();
        for (loss, evidence) in gaps.into_iter().flatten() {
            let best = found.entry(loss).or_insert(evidence);
            *best = evidence.max(*best);
        }
    }

    is_read.retain(|_, is_read| !*is_read);
    RenameFindings {
        losses: with_evidence(&found, |evidence| evidence != TableEvidence::Lacks),
        unread: is_read.into_keys().collect(),
    }
}

fn with_evidence(
    found: &BTreeMap<MissingOrderPart, TableEvidence>,
    wanted: impl Fn(TableEvidence) -> bool,
) -> Vec<MissingOrderPart> {
    let found = found.iter().filter(|(_, evidence)| wanted(**evidence));
    found.map(|(loss, _)| loss.clone()).collect()
}

/// Examines one event.
struct RenameProbe {
    sources: Sources,
    owners: OwnerCache,
    candidate: RenameCandidate,
    /// The losses that need no further evidence.
    proven: Vec<MissingOrderPart>,
}

/// A part of a row's order that lacks the event.
struct OrderGap<'e> {
    key: &'e RowKey,
    id: &'e RowId,
    part: OrderPart,
    /// For a column, whether the event gives it a value other than null.
    has_value: bool,
}

impl Transaction for RenameProbe {
    /// `None` if the event has no body or no entity.
    type Output = Option<Vec<(MissingOrderPart, TableEvidence)>>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const EVENT: &str = "select event_type, processing_status from webhook_inbox i join webhook_payloads p on p.seq = i.seq \
            where i.seq = ? and entity_id <> ''";
        let (origin, mut found) = (&self.candidate.origin, Vec::new());
        let values = [origin.seq.into()];
        let event = conn.query_one(EVENT, &values, |row| {
            Ok((
                row.get::<String>("event_type")?,
                row.get::<Option<Status>>("processing_status")?,
            ))
        });
        let Some((event_type, status)) = event.await.step(STEP)? else {
            return Ok(None);
        };

        // A rebuild restores only processed events of a configured source, so any other event is no
        // evidence.
        let (Some(Status::Processed), Some(source)) =
            (status, self.sources.get(&origin.entity.source))
        else {
            return Ok(Some(found));
        };

        let keys = source.effects_for(&event_type).filter_map(Effect::key);
        let tables: BTreeSet<&String> = keys
            .map(|key| &key.shape.table)
            .filter(|table| {
                self.candidate
                    .table
                    .as_ref()
                    .is_none_or(|renamed| renamed == *table)
            })
            .collect();

        let mut loader = SnapshotLoader::new(&self.sources, &self.owners, 0);
        for table in tables {
            let event = TableEvent::read(conn, &mut loader, source, origin.seq, table).await?;
            let (Some(event), Some(written)) = (event, self.sources.tables().get(table)) else {
                continue;
            };
            for gap in self
                .gaps(conn, &mut loader, source, &event, written)
                .await?
            {
                let loss = MissingOrderPart {
                    source: source.id.clone(),
                    table: gap.key.table().to_owned(),
                    part: gap.part.clone(),
                };
                if !self.proven.contains(&loss) {
                    found.push((loss, gap.evidence(conn).await?));
                }
            }
        }
        Ok(Some(found))
    }
}

impl RenameProbe {
    /// Lists the parts of the stored order that should know the event, but do not.
    async fn gaps<'e>(
        &self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        source: &'e Source,
        event: &'e TableEvent,
        table: &WrittenTable,
    ) -> Result<Vec<OrderGap<'e>>> {
        let mut gaps = Vec::new();
        if event.is_unusable {
            return Ok(gaps);
        }

        for (id, writes) in event.rows.iter().take(MAX_ROWS) {
            if writes
                .iter()
                .any(|write| write.effect.change() == RowChange::Delete)
            {
                continue;
            }

            let row = loader.peek(conn, id).await?;
            for write in writes {
                let key = &write.effect.key;
                gaps.extend(self.missing(&row, id, write).into_iter().map(|part| {
                    let has_value = match &part {
                        OrderPart::Column { name } => {
                            write.effect.cell(&write.cells, name).to_text().is_some()
                        }
                        OrderPart::Rows { .. } | OrderPart::List { .. } => false,
                    };
                    OrderGap {
                        key,
                        id,
                        part,
                        has_value,
                    }
                }));
            }

            if self.candidate.may_hide_columns && event.opaque.is_empty() {
                gaps.extend(
                    self.hidden_columns(&row, writes, table)
                        .into_iter()
                        .map(|part| OrderGap {
                            key: &writes[0].effect.key,
                            id,
                            part,
                            has_value: false,
                        }),
                );
            }
        }

        // An effect's own SQL statements have no values to compare, but they take part in the order
        // of the row that they name.
        for write in event.opaque.iter().filter(|write| !write.is_unordered) {
            let effect = source
                .effects
                .iter()
                .find(|effect| effect.name() == write.effect);
            if let ChangedRows::Row(id) = &write.changed_rows
                && let Some(effect) = effect.filter(|effect| effect.statements().is_some())
                && let Some(key) = effect.key().filter(|key| key.shape == id.shape)
            {
                let row = loader.peek(conn, id).await?;
                let parts = self.missing_origins(&row, id, &write.write.among(&table.columns));
                gaps.extend(parts.into_iter().map(|part| OrderGap {
                    key,
                    id,
                    part,
                    has_value: false,
                }));
            }
        }
        Ok(gaps)
    }

    /// Lists the parts of a row's order that do not know a write.
    fn missing(&self, row: &SharedRow, id: &RowId, write: &ComputedWrite) -> Vec<OrderPart> {
        let given = write.effect.given(Some(&write.cells));
        if let Some(report) = &write.payment_update {
            // The row may show another payment attempt, so only its payment history says whether it
            // knows this one.
            if row.payments.of_attempt(&report.attempt).next().is_none() {
                return vec![rows(id)];
            }
            let unknown = given
                .into_iter()
                .filter(|name| row.payments.origin_of(&report.attempt, name).is_none());
            return unknown.map(column).collect();
        }

        let mut parts = self.missing_origins(row, id, &given);
        if let Some(name) = &write.list
            && !parts.contains(&rows(id))
            && self
                .sources
                .tables()
                .schema
                .list_of(&id.shape.table, &row.list_position)
                .is_none()
        {
            parts.push(OrderPart::List { name: name.clone() });
        }
        parts
    }

    fn missing_origins(&self, row: &SharedRow, id: &RowId, columns: &[&str]) -> Vec<OrderPart> {
        if self.is_missing_from(id, row.origins.newest.as_ref()) {
            return vec![rows(id)];
        }
        let unknown = columns
            .iter()
            .filter(|name| self.is_missing_from(id, row.origins.of_column(name)));
        unknown.map(|name| column(name)).collect()
    }

    /// Returns whether the candidate should be the origin in place of `stored`. If so, `stored` is
    /// a late event that has already overwritten the candidate, or it is left from before a rename
    /// that was undone.
    fn is_missing_from(&self, id: &RowId, stored: Option<&Arc<Origin>>) -> bool {
        let Some(stored) = stored else {
            return true;
        };

        let origin = &self.candidate.origin;
        let mut effects = self.sources.iter().flat_map(|source| &source.effects);
        let may_go_by_arrival = effects.any(|effect| {
            effect.order() == EffectOrder::None
                && effect
                    .key()
                    .is_some_and(|key| key.shape.table == id.shape.table)
        });

        // Only the payloads can break a tie, so equal times prove nothing. And if an effect has
        // `order = "none"`, the later arrival wins, so an older event may rightly be the origin.
        origin.time_ns > stored.time_ns
            && origin.is_newer(stored)
            && (!may_go_by_arrival || origin.seq > stored.seq)
    }

    /// Lists the columns that count as written by the event, although it has no value for them.
    fn hidden_columns(
        &self,
        row: &SharedRow,
        writes: &[ComputedWrite],
        table: &WrittenTable,
    ) -> Vec<OrderPart> {
        let is_hidden = |name: &&String| {
            let origin = row.origins.of_column(name);
            origin.is_some_and(|origin| origin.is(&self.candidate.origin))
                && writes
                    .iter()
                    .all(|write| write.effect.cell(&write.cells, name) == Cell::Keep)
        };
        table
            .columns
            .iter()
            .filter(is_hidden)
            .map(|name| column(name))
            .collect()
    }
}

fn rows(id: &RowId) -> OrderPart {
    OrderPart::Rows {
        key: id.shape.columns.clone(),
    }
}

fn column(name: &str) -> OrderPart {
    OrderPart::Column {
        name: name.to_owned(),
    }
}

impl OrderGap<'_> {
    async fn evidence(&self, conn: &mut Conn<'_>) -> Result<TableEvidence> {
        let column = match &self.part {
            OrderPart::Column { name } => Some(&**name),
            OrderPart::Rows { .. } | OrderPart::List { .. } => None,
        };
        let stored = self
            .key
            .read_stored(conn, self.id, column)
            .await
            .step(STEP)?;
        Ok(match (stored, column) {
            (Some(_), None) => TableEvidence::Has,
            (None, None) => TableEvidence::Lacks,
            (Some(Cell::Null) | None, Some(_)) if self.has_value => TableEvidence::Lacks,
            (Some(Cell::Null) | None, Some(_)) => TableEvidence::Unsure,
            (Some(_), Some(_)) => TableEvidence::Has,
        })
    }
}
