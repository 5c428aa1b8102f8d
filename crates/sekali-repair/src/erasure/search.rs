//! Searches everything that Sekali has stored about events, and the mirrors, for a text.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction};
use sekali_engine::store::payloads::StoredBody;
use sekali_model::event::{CustomerKey, EntityKey};
use sekali_model::text::matching::SearchHits;
use sekali_sources::{Sources, hide_body_secret};

use super::SCAN_TIMEOUT;
use super::kept::ReadKept;
use super::plan::{EventToErase, entity_of, is_absent_or_masked};

const STEP: &str = "search for a text";

/// How many rows one query reads, if they may have large bodies.
const BODIES_PER_PAGE: usize = 200;
/// How many rows one query reads, if they have only short texts.
const TEXTS_PER_PAGE: usize = 2_000;

/// A table that has content of events.
struct ContentTable {
    /// The `from` clause, which names the table `t`. It has no join, because PostgreSQL would read
    /// the other table from its first row for each page.
    from: &'static str,
    id: &'static str,
    /// The event's number.
    seq: &'static str,
    texts: &'static [&'static str],
    /// Selects its bytes as [`StoredBody`] reads them.
    body: &'static str,
}

const NO_BODY: &str = "null as body";

/// The tables that are searched.
///
/// The note on an applied or late event is left out: it names the newer event, which may be another
/// person's.
static CONTENT_TABLES: [ContentTable; 6] = [
    ContentTable {
        from: "webhook_payloads t",
        id: "seq",
        seq: "t.seq",
        texts: &["headers", "context"],
        body: "t.body, t.encoding, t.raw_bytes, \
            (select i.payload_hash from webhook_inbox i where i.seq = t.seq) as payload_hash",
    },
    ContentTable {
        from: "(select seq, event_id, entity_id, customer_id, source_url, producer, response, case when processing_status \
            not in ('processed', 'ignored_out_of_order') then error_message end as error_message from webhook_inbox) t",
        id: "seq",
        seq: "t.seq",
        texts: &[
            "event_id",
            "entity_id",
            "customer_id",
            "source_url",
            "producer",
            "error_message",
        ],
        body: "t.response as body, null as encoding, null as payload_hash",
    },
    ContentTable {
        from: "webhook_variants t",
        id: "id",
        seq: "t.inbox_seq",
        texts: &["event_id", "headers"],
        body: "t.body, null as encoding, t.payload_hash",
    },
    ContentTable {
        from: "(select id, inbox_seq, case when attempt = 0 or status not in ('processed', 'ignored_out_of_order') \
            then message end as message from webhook_attempts) t",
        id: "id",
        seq: "t.inbox_seq",
        texts: &["message"],
        body: NO_BODY,
    },
    ContentTable {
        from: "webhook_outbox t",
        id: "seq",
        seq: "t.inbox_seq",
        texts: &["topic", "error_message"],
        body: "t.body, null as encoding, null as payload_hash",
    },
    ContentTable {
        from: "webhook_outbox_attempts t",
        id: "id",
        seq: "coalesce((select o.inbox_seq from webhook_outbox o where o.seq = t.message_seq), 0)",
        texts: &["message"],
        body: NO_BODY,
    },
];

/// The entities, events and requests that contain a text.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct TextMatches {
    /// The entities.
    pub entities: BTreeMap<EntityKey, FoundEntity>,
    /// The events that have no entity, by number.
    pub other_events: BTreeMap<i64, SearchHits>,
    /// The numbers of all events that hold the whole text.
    pub events: Vec<i64>,
    /// The customers who have an object in a mirror that holds the whole text.
    pub mirror_customers: BTreeSet<CustomerKey>,
    /// The kept requests, by number.
    pub kept_requests: BTreeMap<i64, SearchHits>,
    /// The events with a damaged body, which was not searched.
    pub damaged: BTreeSet<i64>,
}

/// Where an entity holds a text.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct FoundEntity {
    /// How many of its events hold it. That is 0 if only its id or its row in a mirror does.
    pub events: usize,
    /// The hits in its id and its events.
    pub hits: SearchHits,
}

struct TextQuery {
    text: String,
    secret_fields: Vec<String>,
}

impl TextQuery {
    /// Searches a body and the texts beside it.
    ///
    /// A hit is widened to its whole word, so a search for `token=f` would reveal a secret.
    /// Such words are masked.
    fn find(&self, body: &[u8], beside: &str) -> SearchHits {
        let find =
            |body: &[u8]| SearchHits::find(&[body, b"\n", beside.as_bytes()].concat(), &self.text);
        let mut hits = find(body);
        if !hits.is_empty() {
            hits.mask_all_but(&find(&hide_body_secret(
                body,
                None,
                self.secret_fields.iter(),
            )));
        }
        hits
    }
}

/// Reads all stored content, and finds what contains `text`.
/// `progress` gets the number of rows so far.
///
/// No hit shows the value of one of the `secret_fields`, or of a preset's secret fields.
pub async fn search(
    store: &Store,
    sources: &Sources,
    text: &str,
    secret_fields: Vec<String>,
    progress: impl Fn(usize),
) -> Result<TextMatches> {
    let query = Arc::new(TextQuery {
        text: text.to_owned(),
        secret_fields,
    });

    let mut events = BTreeMap::<i64, SearchHits>::new();
    let mut damaged = BTreeSet::new();
    let mut rows = 0;
    for table in &CONTENT_TABLES {
        let mut after = Some(0);
        while let Some(from) = after {
            let page = store
                .read(SearchPage {
                    table,
                    after: from,
                    query: query.clone(),
                })
                .await?;
            after = page.last().map(|row| row.id);
            rows += page.len();
            damaged.extend(page.iter().filter(|row| row.is_damaged).map(|row| row.seq));
            for row in page.into_iter().filter(|row| !row.hits.is_empty()) {
                events.entry(row.seq).or_default().merge(row.hits);
            }
            progress(rows);
        }
    }

    let mut found = store
        .read(FindEntitiesOfText {
            events,
            query: query.clone(),
        })
        .await?;
    found.damaged = damaged;

    let mut on_page = |len| {
        rows += len;
        progress(rows);
    };
    let in_mirrors = super::mirror::search(store, sources, text, &mut on_page).await?;
    for (entity, hits) in in_mirrors.entities {
        found.entities.entry(entity).or_default().hits.merge(hits);
    }
    found.mirror_customers = in_mirrors.customers;

    let kept = store.read(ReadKept).await?;
    found.kept_requests = kept
        .iter()
        .map(|request| (request.id, query.find(&request.body, &request.head)))
        .filter(|(_, hits)| !hits.is_empty())
        .collect();
    Ok(found)
}

struct SearchedRow {
    id: i64,
    /// The number of its event.
    seq: i64,
    is_damaged: bool,
    hits: SearchHits,
}

struct SearchPage {
    table: &'static ContentTable,
    after: i64,
    query: Arc<TextQuery>,
}

impl Transaction for SearchPage {
    type Output = Vec<SearchedRow>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let ContentTable {
            from,
            id,
            seq,
            texts,
            body,
        } = self.table;
        let page_len = if *body == NO_BODY {
            TEXTS_PER_PAGE
        } else {
            BODIES_PER_PAGE
        };
        let sql = format!(
            "select t.{id} as row_id, {seq} as event_seq, t.{}, {body} from {from} where t.{id} > ? order by t.{id} limit {page_len}",
            texts.join(", t.")
        );

        conn.query(&sql, &[self.after.into()], |row| {
            let stored = if *body == NO_BODY {
                None
            } else {
                StoredBody::read(row)?
            };
            let is_damaged = stored.as_ref().is_some_and(StoredBody::is_damaged);
            // A damaged body is not searched.
            // The damage may have turned another person's address into this one.
            let body = stored.and_then(StoredBody::intact).unwrap_or_default();
            let mut beside = Vec::new();
            for name in *texts {
                beside.extend(row.get::<Option<String>>(name)?);
            }
            Ok(SearchedRow {
                id: row.get("row_id")?,
                seq: row.get("event_seq")?,
                is_damaged,
                hits: self.query.find(&body, &beside.join("\n")),
            })
        })
        .await
        .step(STEP)
    }
}

/// Finds the entities of events, and those whose id holds the text. An entity outlives its events.
struct FindEntitiesOfText {
    events: BTreeMap<i64, SearchHits>,
    query: Arc<TextQuery>,
}

impl Transaction for FindEntitiesOfText {
    type Output = TextMatches;
    const STEP: &'static str = STEP;

    fn within(&self) -> Duration {
        SCAN_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<TextMatches> {
        const ENTITIES: &str = "select source, scope, entity_type, entity_id from webhook_entities";
        let mut found = TextMatches::default();
        conn.query(ENTITIES, &[], |row| {
            let id: String = row.get("entity_id")?;
            let hits = SearchHits::find(id.as_bytes(), &self.query.text);
            if !is_absent_or_masked(&id) && !hits.is_empty() {
                found
                    .entities
                    .insert(entity_of(row)?, FoundEntity { events: 0, hits });
            }
            Ok(())
        })
        .await
        .step(STEP)?;

        let seqs: Vec<i64> = self.events.keys().copied().collect();
        for event in EventToErase::by_seq(conn, &seqs).await? {
            let hits = self.events[&event.seq].clone();
            if !hits.is_partial() {
                found.events.push(event.seq);
            }
            if let Some(entity) = event.entity() {
                let entity = found.entities.entry(entity).or_default();
                entity.events += 1;
                entity.hits.merge(hits);
            } else {
                found.other_events.insert(event.seq, hits);
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hit_does_not_spell_out_a_secret() {
        let query = TextQuery {
            text: "fak".to_owned(),
            secret_fields: vec!["own".to_owned()],
        };
        for body in [
            "name=fakhri&token=fake-secret",
            r#"{"name": "fakhri", "own": "fake-secret"}"#,
        ] {
            let hits = query.find(body.as_bytes(), "");
            assert_eq!(Vec::from_iter(hits.words()), ["***", "fakhri"]);
        }
    }
}
