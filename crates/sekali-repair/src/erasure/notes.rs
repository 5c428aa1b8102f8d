//! Removes ids from texts that only mention them: the audit log, replays, and the notes that say
//! why another event was late.

use std::collections::BTreeSet;
use std::time::Duration;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, NamedRow, Store, Transaction, Value};
use sekali_engine::store::erasures::ErasureKey;
use sekali_model::erased::MIN_NAME_LEN;
use sekali_model::event::EntityKey;

use super::plan::EventToErase;
use super::words::Words;
use super::{BATCH_LEN, SCAN_TIMEOUT};
use crate::corrections::overwrite_deleted;

/// A table with texts that may mention an id.
struct NotesTable {
    table: &'static str,
    key: &'static str,
    read_key: fn(&NamedRow<'_>) -> Result<NoteId, DbError>,
    columns: &'static [&'static str],
    /// An SQL condition that skips the rows which cannot mention an id.
    condition: &'static str,
}

/// What operators have written or asked for.
static OF_OPERATORS: [NotesTable; 2] = [
    NotesTable {
        table: "webhook_audit",
        key: "id",
        read_key: |row| row.get("id").map(NoteId::Number),
        columns: &["subject", "why"],
        condition: "true",
    },
    NotesTable {
        table: "webhook_replays",
        key: "id",
        read_key: |row| row.get("id").map(NoteId::Text),
        columns: &["reason", "filter", "payload_filter"],
        condition: "true",
    },
];

/// The notes on events. That of a late event names the newer event, which may be about another
/// entity.
static OF_EVENTS: [NotesTable; 2] = [
    NotesTable {
        table: "webhook_attempts",
        key: "id",
        read_key: |row| row.get("id").map(NoteId::Number),
        columns: &["decisions", "message"],
        condition: "message is not null or decisions like '%note%'",
    },
    NotesTable {
        table: "webhook_inbox",
        key: "seq",
        read_key: |row| row.get("seq").map(NoteId::Number),
        columns: &["error_message"],
        condition: "error_message is not null",
    },
];

/// Replaces `words`, the ids of the entities, and those ids of their events that get a mask, with
/// `[erased]`.
pub(super) async fn scrub_notes(
    store: &Store,
    key: &ErasureKey,
    entities: &BTreeSet<EntityKey>,
    events: &[EventToErase],
    words: &BTreeSet<String>,
) -> Result<()> {
    let is_masked = |event: &&EventToErase| {
        entities.contains(&event.about)
            && key.event_of(&event.about, &event.event_id) != event.event_id
    };
    let event_ids: Vec<&str> = events
        .iter()
        .filter(is_masked)
        .map(|event| &*event.event_id)
        .collect();

    let all = entities
        .iter()
        .map(|entity| &*entity.entity_id)
        .chain(words.iter().map(String::as_str))
        .chain(event_ids.iter().copied());
    scrub(store, &OF_OPERATORS, all.collect()).await?;

    // In the notes on events, only email addresses and event ids are replaced.
    // Any other text might also be a word of the JSON in `decisions`.
    let addresses = words
        .iter()
        .map(String::as_str)
        .filter(|word| word.contains('@'));
    scrub(store, &OF_EVENTS, addresses.chain(event_ids).collect()).await
}

async fn scrub(store: &Store, tables: &'static [NotesTable], mut ids: Vec<&str>) -> Result<()> {
    ids.retain(|id| id.len() >= MIN_NAME_LEN);
    if ids.is_empty() {
        return Ok(());
    }
    let edits = store
        .read(FindNotes {
            tables,
            words: Words::new(ids.into_iter())?,
        })
        .await?;
    for edits in edits.chunks(BATCH_LEN) {
        store.write(EditNotes(edits.to_vec())).await?;
    }
    Ok(())
}

#[derive(Clone)]
enum NoteId {
    Number(i64),
    Text(String),
}

#[derive(Clone)]
struct NoteEdit {
    notes: &'static NotesTable,
    column: &'static str,
    id: NoteId,
    text: String,
}

struct FindNotes {
    tables: &'static [NotesTable],
    words: Words,
}

impl Transaction for FindNotes {
    type Output = Vec<NoteEdit>;
    const STEP: &'static str = "find the notes that mention an id";

    fn within(&self) -> Duration {
        SCAN_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let mut edits = Vec::new();
        for notes in self.tables {
            let NotesTable {
                table,
                key,
                columns,
                condition,
                ..
            } = notes;
            let sql = format!(
                "select {key}, {} from {table} where {condition}",
                columns.join(", ")
            );

            conn.query(&sql, &[], |row| {
                for column in *columns {
                    let text = row.get::<Option<String>>(column)?;
                    if let Some(text) = text.and_then(|text| self.words.scrub(&text)) {
                        edits.push(NoteEdit {
                            notes,
                            column,
                            id: (notes.read_key)(row)?,
                            text,
                        });
                    }
                }
                Ok(())
            })
            .await
            .step(Self::STEP)?;
        }
        Ok(edits)
    }
}

struct EditNotes(Vec<NoteEdit>);

impl Transaction for EditNotes {
    type Output = ();
    const STEP: &'static str = "remove an id from notes";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        overwrite_deleted(conn).await?;
        for NoteEdit {
            notes: NotesTable { table, key, .. },
            column,
            id,
            text,
        } in &self.0
        {
            let id = match id {
                NoteId::Number(id) => Value::Int(*id),
                NoteId::Text(id) => Value::Text(id),
            };
            conn.execute(
                &format!("update {table} set {column} = ? where {key} = ?"),
                &[Value::Text(text), id],
            )
            .await
            .step(Self::STEP)?;
        }
        Ok(())
    }
}
