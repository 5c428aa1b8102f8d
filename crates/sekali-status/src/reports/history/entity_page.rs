//! An entity's events, one page at a time, and the events that set its columns.

use std::cmp::Reverse;
use std::collections::HashMap;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_engine::store::entities::columns;
use sekali_engine::store::past::find_event_seq;
use sekali_engine::store::{EntityState, decode_origins, read_entity};
use sekali_model::event::EntityKey;

use serde_json::Value as Json;

use super::{EntityHistory, EventRow, GapRow, event_columns, event_row};
use crate::reports::results::fill_results;

/// Pages are short because the console reads the body of each event.
const PAGE_LEN: usize = 25;

/// Reads a page of an entity's events, by version and then by arrival, latest first.
#[derive(Clone, Debug)]
pub struct ReadEntityPage {
    entity: EntityKey,
    before: (i64, i64),
}

/// A page of an entity's events.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EntityPage {
    /// The entity, the events of this page, and the gap below each of them.
    pub history: EntityHistory,
    /// The state that each event moved the state machine to, by `seq`.
    pub states: HashMap<i64, String>,
    /// The first event of the next page.
    pub older: Option<EventRow>,
    /// The cursor for the next page: a version and a `seq`.
    pub next: Option<(i64, i64)>,
}

impl ReadEntityPage {
    /// Creates the query. `before` is [`EntityPage::next`] of the previous page.
    pub fn new(entity: EntityKey, before: Option<(i64, i64)>) -> Self {
        Self {
            entity,
            before: before.unwrap_or((i64::MAX, i64::MAX)),
        }
    }

    /// Lists the version and `seq` of the page's events, and of the first event of the next page.
    /// It needs two queries, because MySQL does not use an index to compare pairs.
    async fn positions(&self, conn: &mut Conn<'_>) -> Result<Vec<(i64, i64)>> {
        let (version, seq) = (Value::Int(self.before.0), Value::Int(self.before.1));
        let mut found = Vec::new();
        for (range, bounds) in [
            (
                "source_version = ? and seq < ? order by seq desc",
                vec![version, seq],
            ),
            (
                "source_version < ? order by source_version desc, seq desc",
                vec![version],
            ),
        ] {
            let sql = format!(
                "select source_version, seq from webhook_positions where source = ? and scope = ? \
                 and entity_type = ? and entity_id = ? and {range} limit {}",
                PAGE_LEN + 1
            );
            let values = [columns(&self.entity).to_vec(), bounds].concat();
            found.extend(
                conn.query(&sql, &values, |row| {
                    Ok((row.get("source_version")?, row.get("seq")?))
                })
                .await
                .step(Self::STEP)?,
            );
        }

        found.truncate(PAGE_LEN + 1);
        Ok(found)
    }
}

impl Transaction for ReadEntityPage {
    type Output = EntityPage;
    const STEP: &'static str = "read an entity's events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<EntityPage> {
        let key = &self.entity;
        let state = read_entity(conn, key).await?;
        let positions = self.positions(conn).await?;
        if positions.is_empty() && state == EntityState::default() {
            return Err(Error::NotFound {
                what: "entity",
                name: key.entity_id.clone(),
            });
        }

        let seqs: Vec<i64> = positions.iter().map(|(_, seq)| *seq).collect();
        let states = states(conn, &seqs).await?;
        let mut events = events_by_seq(conn, &seqs).await?;
        let older = events.pop_if(|event| seqs.get(PAGE_LEN) == Some(&event.seq));
        events.sort_by_key(|event| Reverse((event.source_version, event.occurred_at, event.seq)));

        let gaps = positions
            .windows(2)
            .map(|pair| (pair[1].0, pair[0].0))
            .filter(|(lower, higher)| *lower >= 0 && higher - lower > 1)
            .map(|(lower, higher)| GapRow {
                from: lower + 1,
                to: higher - 1,
            })
            .collect();

        Ok(EntityPage {
            history: EntityHistory {
                source: key.source.to_string(),
                scope: key.scope.clone(),
                entity_type: key.entity_type.clone(),
                entity_id: key.entity_id.clone(),
                version: state.position.as_ref().and_then(|at| at.version),
                occurred_at: state.position.as_ref().and_then(|at| at.occurred_at),
                last_event_id: state.position.map(|at| at.event_id),
                deleted: state.is_deleted,
                state: state.machine_state,
                events,
                gaps,
            },
            states,
            older,
            next: (positions.len() > PAGE_LEN).then(|| positions[PAGE_LEN - 1]),
        })
    }
}

fn seq_rows(seqs: &[i64]) -> ValueRows<'static> {
    let mut rows = ValueRows::with_capacity(1, seqs.len());
    for seq in seqs {
        rows.push([Value::Int(*seq)]);
    }
    rows
}

/// Reads events in the order of `seqs`.
pub(crate) async fn events_by_seq(conn: &mut Conn<'_>, seqs: &[i64]) -> Result<Vec<EventRow>> {
    static EVENTS: Select =
        Select::new(event_columns!(), "webhook_inbox", "seq = {0}", &[Kind::Int]);
    let mut events = conn
        .select_all(&EVENTS, &seq_rows(seqs), |index, row| {
            Ok((index, event_row(row)?))
        })
        .await
        .step("read events")?;
    events.sort_by_key(|(index, _)| *index);
    let mut events: Vec<_> = events.into_iter().map(|(_, event)| event).collect();
    fill_results(conn, &mut events).await?;
    Ok(events)
}

/// Reads the state to which each event moved the state machine, from the decisions of its attempts.
async fn states(conn: &mut Conn<'_>, seqs: &[i64]) -> Result<HashMap<i64, String>> {
    static DECISIONS: Select = Select::new(
        "decisions",
        "webhook_attempts",
        "inbox_seq = {0} and status = 'processed'",
        &[Kind::Int],
    );
    let attempts = conn
        .select_all(&DECISIONS, &seq_rows(seqs), |index, row| {
            Ok((seqs[index], row.get::<String>("decisions")?))
        })
        .await
        .step(ReadEntityPage::STEP)?;
    let reached = |(seq, text): (i64, String)| {
        let decisions: Vec<Json> = serde_json::from_str(&text).ok()?;
        let state = decisions
            .iter()
            .filter(|effect| effect["decision"] != "ignored")
            .find_map(|effect| effect["step"][1].as_str())?;
        Some((seq, state.to_owned()))
    };
    Ok(attempts.into_iter().filter_map(reached).collect())
}

/// Reads an entity's state, and the `seq` of each stored event that is the origin of a column.
pub(crate) struct ReadOrigins(pub(crate) EntityKey);

impl Transaction for ReadOrigins {
    type Output = (EntityState, Vec<i64>);
    const STEP: &'static str = "find the events that set an entity's columns";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let state = read_entity(conn, &self.0).await?;
        let origins = decode_origins(&self.0, &state)?;
        let mut seqs = Vec::new();
        for origin in origins.events() {
            seqs.extend(find_event_seq(conn, &self.0, &origin.event_id).await?);
        }
        Ok((state, seqs))
    }
}
