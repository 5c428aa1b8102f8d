//! Records which mapped fields each type of event has had.
//! A row holds all fields of one source and event type.

use std::collections::BTreeMap;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, NamedRow, Transaction, Value};
use serde::Serialize;

use super::state::{FieldPresence, FieldState, ShapeState};

/// A source and an event type.
pub(super) type TypeKey = (String, String);

/// The fields of one event type, by their configured paths.
pub(super) type FieldStates = BTreeMap<String, FieldState>;

/// Parses the fields of a row. An unreadable column counts as empty, and is learned again.
fn parse(row: &NamedRow<'_>) -> Result<FieldStates, DbError> {
    let states: BTreeMap<String, FieldPresence> =
        serde_json::from_str(&row.get::<String>("states")?).unwrap_or_default();
    let shapes = row.get::<Option<String>>("shapes")?.unwrap_or_default();
    let shapes: BTreeMap<String, Option<ShapeState>> =
        serde_json::from_str(&shapes).unwrap_or_default();
    let with_shape = |(field, presence): (String, FieldPresence)| {
        let shape = shapes.get(&field).copied().flatten();
        (field, FieldState { presence, shape })
    };
    Ok(states.into_iter().map(with_shape).collect())
}

/// Returns one part of each field's state, as a JSON object.
fn to_json<T: Serialize>(fields: &FieldStates, part: impl Fn(&FieldState) -> T) -> String {
    let parts: BTreeMap<_, _> = fields
        .iter()
        .map(|(field, state)| (field, part(state)))
        .collect();
    serde_json::json!(parts).to_string()
}

/// The name of the cursor in `webhook_cursors`.
pub(crate) const CURSOR: &str = "webhook_fields";
pub(super) const STEP: &str = "record which fields events had";

/// The facts that decide whether a round has work.
#[derive(Default)]
pub(super) struct FieldProgress {
    /// The last `seq` that a round has covered.
    pub(super) cursor: i64,
    pub(super) last_seq: i64,
    /// The event types that have a vanished or changed field.
    pub(super) alerting: BTreeMap<TypeKey, FieldStates>,
}

/// Reads the [`FieldProgress`]. It uses only one statement, since idle nodes run it too.
pub(super) struct ReadFieldProgress;

impl Transaction for ReadFieldProgress {
    type Output = FieldProgress;
    const STEP: &'static str = "look for events whose fields are unchecked";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<FieldProgress> {
        // If `max` were part of the join, PostgreSQL could read the whole index for it.
        const PROGRESS: &str = "select (select last_id from webhook_cursors where name = ?) as cursor_seq, \
            (select max(seq) from webhook_inbox) as last_seq, f.source, f.event_type, f.states, f.shapes \
            from (select 1 as one) o left join webhook_fields f on f.vanished > 0 or f.reshaped > 0";
        let mut progress = FieldProgress::default();
        conn.query(PROGRESS, &[CURSOR.into()], |row| {
            progress.cursor = row.get::<Option<i64>>("cursor_seq")?.unwrap_or(0);
            progress.last_seq = row.get::<Option<i64>>("last_seq")?.unwrap_or(0);
            if let Some(source) = row.get("source")? {
                progress
                    .alerting
                    .insert((source, row.get("event_type")?), parse(row)?);
            }
            Ok(())
        })
        .await
        .step(Self::STEP)?;
        Ok(progress)
    }
}

/// Reads the states of all event types, or of those with a problem.
pub(super) enum ReadFieldStates {
    All,
    Alerting,
}

impl Transaction for ReadFieldStates {
    type Output = BTreeMap<TypeKey, FieldStates>;
    const STEP: &'static str = "read which fields events had";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        // The row without a type belongs to `event_types`.
        let sql = match self {
            Self::All => {
                "select source, event_type, states, shapes from webhook_fields where event_type <> ''"
            }
            Self::Alerting => {
                "select source, event_type, states, shapes from webhook_fields where vanished > 0 or reshaped > 0"
            }
        };
        let rows = conn
            .query(sql, &[], |row| {
                Ok(((row.get("source")?, row.get("event_type")?), parse(row)?))
            })
            .await
            .step(Self::STEP)?;
        Ok(rows.into_iter().collect())
    }
}

/// Lists the first and last events of each source and type in a range of `seq`, oldest first.
pub(super) struct ListSamples {
    pub(super) after: i64,
    pub(super) last: i64,
    /// How many to list from each end.
    pub(super) per_end: i64,
}

impl Transaction for ListSamples {
    type Output = Vec<(TypeKey, i64)>;
    const STEP: &'static str = "sample new events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const SAMPLES: &str = "select source, event_type, seq from (select source, event_type, seq, \
            row_number() over (partition by source, event_type order by seq) as place, \
            count(*) over (partition by source, event_type) as total \
            from webhook_inbox where seq > ? and seq <= ? and (allowed_effects is null or origin = 'reconciled')) i \
            where place <= ? or place + ? > total order by seq";
        let values = [self.after, self.last, self.per_end, self.per_end].map(Value::Int);
        conn.query(SAMPLES, &values, |row| {
            Ok((
                (row.get("source")?, row.get("event_type")?),
                row.get("seq")?,
            ))
        })
        .await
        .step(Self::STEP)
    }
}

static STATES: Insert = Insert::new(
    "webhook_fields",
    &[
        ("source", Kind::Key),
        ("event_type", Kind::Key),
        ("states", Kind::Text),
        ("vanished", Kind::Int),
        ("shapes", Kind::Text),
        ("reshaped", Kind::Int),
    ],
    OnConflict::Update {
        key: "source, event_type",
        columns: &["states", "vanished", "shapes", "reshaped"],
    },
);

/// Writes the states of these event types, and deletes those without fields.
pub(super) async fn save(
    conn: &mut Conn<'_>,
    changed: &BTreeMap<TypeKey, FieldStates>,
) -> Result<()> {
    const DELETE: &str = "delete from webhook_fields where source = ? and event_type = ?";
    let texts: Vec<_> = changed
        .values()
        .map(|fields| {
            (
                to_json(fields, |state| state.presence),
                to_json(fields, |state| state.shape),
            )
        })
        .collect();

    let mut rows = ValueRows::with_capacity(6, texts.len());
    for (((source, event_type), fields), (states, shapes)) in changed.iter().zip(&texts) {
        let key = [Value::Text(source), Value::Text(event_type)];
        if fields.is_empty() {
            conn.execute(DELETE, &key).await.step(STEP)?;
        } else {
            let vanished = fields
                .values()
                .filter_map(FieldState::vanished_since)
                .count();
            let reshaped = fields.values().filter_map(FieldState::change).count();
            rows.push_both(
                key,
                [
                    Value::Text(states),
                    Value::Int(vanished as i64),
                    Value::Text(shapes),
                    Value::Int(reshaped as i64),
                ],
            );
        }
    }

    conn.change(BulkWrite::insert(&STATES, rows))
        .await
        .step(STEP)
        .map(drop)
}
