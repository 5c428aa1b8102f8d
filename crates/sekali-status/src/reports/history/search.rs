//! Finds entities, events, messages and replays by a part of their id.
//!
//! The start of an id is found through the indexes, however old it is. Any other part is found only
//! among the newest events. No query uses `like`, so no character is special.

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, NamedRow, Transaction, Value, from_row};
use sekali_engine::store::scan::ids::{self, prefix_upper_bound};
use sekali_model::event::EntityKey;

use super::EventRow;
use super::entity_page::events_by_seq;
use super::notices::{self, IdMatch};
use crate::reports::messages::{FindMessages, MessageRow};

/// The most matches of each kind.
const MAX_MATCHES: usize = 10;

/// The first columns of the primary key of `webhook_positions`.
const ENTITY_COLUMNS: [&str; 4] = ["entity_id", "entity_type", "source", "scope"];

/// Searches for ids.
#[derive(Clone, Debug)]
pub struct SearchIds {
    text: String,
}

/// The first matches of a search. Exact matches come first.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct IdMatches {
    /// The entities.
    pub entities: Vec<EntityKey>,
    /// The events.
    pub events: Vec<EventRow>,
    /// The messages.
    pub messages: Vec<MessageRow>,
    /// The ids of the replays.
    pub replays: Vec<String>,
    /// Whether matches were left out.
    pub has_more: bool,
    /// Whether there are too many tenants to search the older event ids of all.
    pub skipped_tenants: bool,
}

impl Transaction for SearchIds {
    type Output = IdMatches;
    const STEP: &'static str = "search for an id";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<IdMatches> {
        let number = self
            .text
            .strip_prefix('#')
            .unwrap_or(&self.text)
            .parse::<i64>()
            .ok();

        let mut entities = self.entities(conn).await.step(Self::STEP)?;
        let (by_prefix, skipped_tenants) =
            ids::first_with_prefix(conn, &self.text, MAX_MATCHES + 1).await?;
        let mut notices = notices::find_unfinished(conn, None, IdMatch::Prefix(&self.text)).await?;
        if by_prefix.is_empty() {
            notices.extend(notices::of_thin_event(conn, None, &self.text).await?);
        }
        let (recent_seqs, recent_entities) = self.recent(conn).await.step(Self::STEP)?;

        // Matches of a prefix come before those of any other part, and an event with this very
        // number comes first.
        let mut seqs = Vec::new();
        add_new(&mut seqs, by_prefix);
        add_new(&mut seqs, notices);
        add_new(&mut seqs, recent_seqs);
        add_new(&mut entities, recent_entities);
        if let Some(number) = number {
            seqs.retain(|seq| *seq != number);
            seqs.insert(0, number);
        }

        let mut events = events_by_seq(conn, &seqs).await?;
        let mut replays = self.replays(conn).await.step(Self::STEP)?;
        let messages = FindMessages(self.text.clone()).run(conn).await?;

        let has_more = entities.len().max(events.len()).max(replays.len()) > MAX_MATCHES;
        entities.truncate(MAX_MATCHES);
        events.truncate(MAX_MATCHES);
        replays.truncate(MAX_MATCHES);
        Ok(IdMatches {
            entities,
            events,
            messages,
            replays,
            has_more,
            skipped_tenants,
        })
    }
}

impl SearchIds {
    /// The number of newest events in which any part of an id is found, ignoring case.
    pub const RECENT_EVENTS: i64 = 5_000;

    /// Creates a search for a part of an id, or for an event's `#number`.
    pub fn new(text: &str) -> Self {
        Self {
            text: text.to_owned(),
        }
    }

    async fn entities(&self, conn: &mut Conn<'_>) -> Result<Vec<EntityKey>, DbError> {
        let mut found = Vec::new();
        let mut next = first_entity(conn, &[Value::Text(&self.text)], ">=").await?;
        while found.len() <= MAX_MATCHES
            && let Some(entity) = next.take()
            && entity.entity_id.starts_with(&self.text)
        {
            // Skips to the next tenant, source, type or id.
            // `distinct` would read every event of the entity.
            let key = [
                &*entity.entity_id,
                &*entity.entity_type,
                &*entity.source,
                &*entity.scope,
            ]
            .map(Value::Text);
            for len in (1..=key.len()).rev() {
                next = first_entity(conn, &key[..len], ">").await?;
                if next.is_some() {
                    break;
                }
            }
            found.push(entity);
        }
        Ok(found)
    }

    /// Searches the ids of the newest events and their entities.
    /// The databases disagree on case, so the comparison is done in Rust.
    async fn recent(&self, conn: &mut Conn<'_>) -> Result<(Vec<i64>, Vec<EntityKey>), DbError> {
        const NEWEST: &str = "select entity_id, entity_type, source, scope, event_id, seq from webhook_inbox \
            order by seq desc limit ?";
        let part = self.text.to_lowercase();
        let (mut seqs, mut entities) = (Vec::new(), Vec::new());
        conn.query(NEWEST, &[Value::Int(Self::RECENT_EVENTS)], |row| {
            if row
                .get::<String>("entity_id")?
                .to_lowercase()
                .contains(&part)
            {
                add_new(&mut entities, [entity_key(row)?]);
            }
            if row
                .get::<String>("event_id")?
                .to_lowercase()
                .contains(&part)
            {
                add_new(&mut seqs, [row.get("seq")?]);
            }
            Ok(())
        })
        .await?;
        Ok((seqs, entities))
    }

    async fn replays(&self, conn: &mut Conn<'_>) -> Result<Vec<String>, DbError> {
        const REPLAYS: &str =
            "select id from webhook_replays where id >= ? and id <= ? order by id limit ?";
        let first = self.text.to_lowercase();
        let last = prefix_upper_bound(&first);
        let values = [
            Value::Text(&first),
            Value::Text(&last),
            Value::Int(MAX_MATCHES as i64 + 1),
        ];
        conn.query_column::<String>(REPLAYS, &values).await
    }
}

/// Finds the first entity that equals `key` in all columns but the last.
/// The last column is compared with `operator`.
async fn first_entity(
    conn: &mut Conn<'_>,
    key: &[Value<'_>],
    operator: &str,
) -> Result<Option<EntityKey>, DbError> {
    let sql = format!(
        "select {} from webhook_positions where {} {operator} ? order by {} limit 1",
        ENTITY_COLUMNS.join(", "),
        ENTITY_COLUMNS[..key.len()].join(" = ? and "),
        ENTITY_COLUMNS[key.len() - 1..].join(", "),
    );
    conn.query_one(&sql, key, entity_key).await
}

fn entity_key(row: &NamedRow<'_>) -> Result<EntityKey, DbError> {
    Ok(from_row!(row => EntityKey {
        entity_id, entity_type,
        source: row.get::<String>("source")?.into(),
        scope,
    }))
}

/// Adds matches that are not listed yet.
/// It keeps one more than [`MAX_MATCHES`], which shows that matches were left out.
fn add_new<T: PartialEq>(found: &mut Vec<T>, more: impl IntoIterator<Item = T>) {
    for item in more {
        if found.len() <= MAX_MATCHES && !found.contains(&item) {
            found.push(item);
        }
    }
}
