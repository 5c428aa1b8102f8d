//! Records which mapped fields each type of event has had. A row holds all fields of one source and event type.

use std::collections::BTreeMap;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, Rows};
use sekali_db::{Conn, Kind, Transaction, Value};
use serde::{Deserialize, Serialize};

use crate::traffic::move_cursor;

/// What the sampled events have shown about a field. The serialized names are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Presence {
    /// It was present in this many events in a row.
    Present(u32),
    /// It was always there, but the last few events lacked it.
    Absent { events: u32, since: i64 },
    /// It has been absent for long enough to alert.
    Vanished { since: i64 },
    /// It comes and goes.
    Irregular,
}

/// A source and an event type.
pub(crate) type TypeKey = (String, String);

/// The fields of one event type, by their configured paths.
pub(crate) type FieldStates = BTreeMap<String, Presence>;

/// An unreadable row is learned again.
fn parse(json: &str) -> FieldStates {
    serde_json::from_str(json).unwrap_or_default()
}

fn vanished(fields: &FieldStates) -> impl Iterator<Item = (&String, i64)> {
    fields
        .iter()
        .filter_map(|(field, presence)| match presence {
            Presence::Vanished { since } => Some((field, *since)),
            _ => None,
        })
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
    const STEP: &'static str = "read the missing fields";

    fn within(&self) -> Duration {
        Duration::from_secs(10)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const VANISHED: &str = "select source, states from webhook_fields where vanished > 0";
        let rows = conn
            .query(VANISHED, &[], |row| {
                Ok((
                    row.get::<String>("source")?,
                    parse(&row.get::<String>("states")?),
                ))
            })
            .await
            .step(Self::STEP)?;
        let mut earliest = BTreeMap::new();
        for (source, fields) in rows {
            for (field, since) in vanished(&fields) {
                let first = earliest
                    .entry((source.clone(), field.clone()))
                    .or_insert(since);
                *first = since.min(*first);
            }
        }
        Ok(earliest
            .into_iter()
            .map(|((source, field), since)| VanishedField {
                source,
                field,
                since,
            })
            .collect())
    }
}

/// The name of the cursor in `webhook_cursors`.
const CURSOR: &str = "webhook_fields";

/// The facts that decide whether a round has work.
#[derive(Default)]
pub(crate) struct FieldProgress {
    /// The last `seq` that a round has covered.
    pub(crate) cursor: i64,
    pub(crate) last_seq: i64,
    /// The event types that have a vanished field.
    pub(crate) alerting: BTreeMap<TypeKey, FieldStates>,
}

/// Uses one statement, since idle nodes run it too.
pub(crate) struct ReadFieldProgress;

impl Transaction for ReadFieldProgress {
    type Output = FieldProgress;
    const STEP: &'static str = "look for events whose fields are unchecked";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<FieldProgress> {
        const PROGRESS: &str = "select (select last_id from webhook_cursors where name = ?) as cursor_seq, i.last_seq, \
            f.source, f.event_type, f.states \
            from (select max(seq) as last_seq from webhook_inbox) i left join webhook_fields f on f.vanished > 0";
        let mut progress = FieldProgress::default();
        conn.query(PROGRESS, &[CURSOR.into()], |row| {
            progress.cursor = row.get::<Option<i64>>("cursor_seq")?.unwrap_or(0);
            progress.last_seq = row.get::<Option<i64>>("last_seq")?.unwrap_or(0);
            if let Some(source) = row.get("source")? {
                progress.alerting.insert(
                    (source, row.get("event_type")?),
                    parse(&row.get::<String>("states")?),
                );
            }
            Ok(())
        })
        .await
        .step(Self::STEP)?;
        Ok(progress)
    }
}

pub(crate) struct ReadFieldStates;

impl Transaction for ReadFieldStates {
    type Output = BTreeMap<TypeKey, FieldStates>;
    const STEP: &'static str = "read which fields events had";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const ALL: &str = "select source, event_type, states from webhook_fields";
        let rows = conn
            .query(ALL, &[], |row| {
                Ok((
                    (row.get("source")?, row.get("event_type")?),
                    parse(&row.get::<String>("states")?),
                ))
            })
            .await
            .step(Self::STEP)?;
        Ok(rows.into_iter().collect())
    }
}

/// Lists the first and last events of each source and type in a range of `seq`, oldest first.
pub(crate) struct ListSamples {
    pub(crate) after: i64,
    pub(crate) last: i64,
    /// How many to list from each end.
    pub(crate) per_end: i64,
}

impl Transaction for ListSamples {
    type Output = Vec<(TypeKey, i64)>;
    const STEP: &'static str = "sample new events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const SAMPLES: &str = "select source, event_type, seq from (select source, event_type, seq, \
            row_number() over (partition by source, event_type order by seq) as place, \
            count(*) over (partition by source, event_type) as total \
            from webhook_inbox where seq > ? and seq <= ?) i where place <= ? or place + ? > total order by seq";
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

/// Saves a round, unless another node has covered its events.
pub(crate) struct SaveFieldStates {
    pub(crate) old_cursor: i64,
    pub(crate) new_cursor: i64,
    /// An event type without fields is deleted.
    pub(crate) changed: BTreeMap<TypeKey, FieldStates>,
}

static STATES: Insert = Insert::new(
    "webhook_fields",
    &[
        ("source", Kind::Key),
        ("event_type", Kind::Key),
        ("states", Kind::Text),
        ("vanished", Kind::Int),
    ],
    OnConflict::Update {
        key: "source, event_type",
        columns: &["states", "vanished"],
    },
);

impl Transaction for SaveFieldStates {
    type Output = ();
    const STEP: &'static str = "record which fields events had";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const DELETE: &str = "delete from webhook_fields where source = ? and event_type = ?";
        if !move_cursor(conn, CURSOR, self.old_cursor, self.new_cursor).await? {
            return Ok(());
        }
        let texts: Vec<String> = self
            .changed
            .values()
            .map(|fields| serde_json::json!(fields).to_string())
            .collect();
        let mut rows = Rows::with_capacity(4, texts.len());
        for (((source, event_type), fields), text) in self.changed.iter().zip(&texts) {
            let key = [Value::Text(source), Value::Text(event_type)];
            if fields.is_empty() {
                conn.execute(DELETE, &key).await.step(Self::STEP)?;
            } else {
                rows.push_both(
                    key,
                    [
                        Value::Text(text),
                        Value::Int(vanished(fields).count() as i64),
                    ],
                );
            }
        }
        conn.change(BulkWrite::insert(&STATES, rows))
            .await
            .step(Self::STEP)
            .map(drop)
    }
}
