//! Searches everything that Sekali has stored about events for a text, ignoring case and the usual encodings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use percent_encoding::percent_decode_str;
use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction};
use sekali_engine::store::payloads::StoredBody;
use sekali_model::event::EntityKey;

use super::SCAN_TIMEOUT;
use super::kept::ReadKept;
use super::plan::{StoredEvent, entity_of, is_absent_or_masked};

const STEP: &str = "search for a text";

/// How many rows one query reads.
const PAGE_LEN: usize = 200;

/// A table that has content of events.
struct Place {
    /// Its rows, as `t`.
    from: &'static str,
    id: &'static str,
    /// The event's number.
    seq: &'static str,
    texts: &'static [&'static str],
    /// Selects its bytes as [`StoredBody`] reads them.
    body: &'static str,
}

const NO_BODY: &str = "null as body";

static PLACES: [Place; 6] = [
    Place {
        from: "webhook_payloads t",
        id: "seq",
        seq: "t.seq",
        texts: &["headers", "context"],
        body: "t.body, t.encoding, t.raw_bytes",
    },
    Place {
        from: "webhook_inbox t",
        id: "seq",
        seq: "t.seq",
        texts: &[
            "event_id",
            "entity_id",
            "source_url",
            "producer",
            "error_message",
        ],
        body: "t.response as body, null as encoding",
    },
    Place {
        from: "webhook_variants t",
        id: "id",
        seq: "t.inbox_seq",
        texts: &["event_id", "headers"],
        body: "t.body, null as encoding",
    },
    Place {
        from: "webhook_attempts t",
        id: "id",
        seq: "t.inbox_seq",
        texts: &["message"],
        body: NO_BODY,
    },
    Place {
        from: "webhook_outbox t",
        id: "seq",
        seq: "t.inbox_seq",
        texts: &["topic", "error_message"],
        body: "t.body, null as encoding",
    },
    Place {
        from: "webhook_outbox_attempts t join webhook_outbox o on o.seq = t.message_seq",
        id: "id",
        seq: "o.inbox_seq",
        texts: &["message"],
        body: NO_BODY,
    },
];

/// What holds a text.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Found {
    /// The entities, each with the number of its events that hold the text. That is 0 if only the entity's id does.
    pub entities: BTreeMap<EntityKey, usize>,
    /// The events that have no entity.
    pub other_events: Vec<StoredEvent>,
    /// The numbers of the kept requests.
    pub kept_requests: Vec<i64>,
}

/// Reads all stored content, and finds what holds `text`. `progress` gets the number of rows so far.
pub async fn search(store: &Store, text: &str, progress: impl Fn(usize)) -> Result<Found> {
    let text: Arc<str> = text.to_lowercase().into();
    let (mut seqs, mut rows) = (BTreeSet::new(), 0);
    for place in &PLACES {
        let mut after = Some(0);
        while let Some(from) = after {
            let page = store
                .read(SearchPage {
                    place,
                    after: from,
                    text: text.clone(),
                })
                .await?;
            after = page.last().map(|(id, _)| *id);
            rows += page.len();
            seqs.extend(page.into_iter().filter_map(|(_, seq)| seq));
            progress(rows);
        }
    }
    let mut found = store
        .read(Resolve {
            seqs: seqs.into_iter().collect(),
            text: text.clone(),
        })
        .await?;
    let kept = store.read(ReadKept).await?;
    found.kept_requests = kept
        .iter()
        .filter(|request| holds(&request.content, &text))
        .map(|request| request.id)
        .collect();
    Ok(found)
}

struct SearchPage {
    place: &'static Place,
    after: i64,
    text: Arc<str>,
}

impl Transaction for SearchPage {
    /// The id of each row, with its event if it holds the text.
    type Output = Vec<(i64, Option<i64>)>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let Place {
            from,
            id,
            seq,
            texts,
            body,
        } = self.place;
        let sql = format!(
            "select t.{id} as row_id, {seq} as event_seq, t.{}, {body} from {from} where t.{id} > ? order by t.{id} limit {PAGE_LEN}",
            texts.join(", t.")
        );
        conn.query(&sql, &[self.after.into()], |row| {
            let mut content = if *body == NO_BODY {
                Vec::new()
            } else {
                StoredBody::read_bytes(row)?.unwrap_or_default()
            };
            for name in *texts {
                content.push(b'\n');
                content.extend(row.get::<Option<String>>(name)?.unwrap_or_default().bytes());
            }
            Ok((
                row.get("row_id")?,
                Some(row.get("event_seq")?).filter(|_| holds(&content, &self.text)),
            ))
        })
        .await
        .step(STEP)
    }
}

/// Finds the entities of events, and those whose id holds the text. An entity outlives its events.
struct Resolve {
    seqs: Vec<i64>,
    text: Arc<str>,
}

impl Transaction for Resolve {
    type Output = Found;
    const STEP: &'static str = STEP;

    fn within(&self) -> Duration {
        SCAN_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Found> {
        const ENTITIES: &str = "select source, scope, entity_type, entity_id from webhook_entities";
        let mut found = Found::default();
        conn.query(ENTITIES, &[], |row| {
            let id: String = row.get("entity_id")?;
            if !is_absent_or_masked(&id) && holds(id.as_bytes(), &self.text) {
                found.entities.insert(entity_of(row)?, 0);
            }
            Ok(())
        })
        .await
        .step(STEP)?;
        for event in StoredEvent::by_seq(conn, &self.seqs).await? {
            match event.entity() {
                Some(entity) => *found.entities.entry(entity).or_default() += 1,
                None => found.other_events.push(event),
            }
        }
        Ok(found)
    }
}

/// Returns whether content holds a text, which must be in lower case.
pub(super) fn holds(content: &[u8], text: &str) -> bool {
    readings(content)
        .iter()
        .any(|reading| reading.to_lowercase().contains(text))
}

/// Returns content as it is, and with JSON's escapes, percent-encoding and base64 undone.
pub(super) fn readings(content: &[u8]) -> Vec<String> {
    let mut readings = vec![String::from_utf8_lossy(content).into_owned()];
    // A form may have JSON in a field, and JSON may have base64 of more JSON.
    for decode in [
        without_percents,
        without_escapes,
        from_base64,
        without_escapes,
    ] {
        let decoded: Vec<String> = readings
            .iter()
            .filter_map(|reading| decode(reading))
            .collect();
        readings.extend(decoded);
    }
    readings
}

fn without_percents(text: &str) -> Option<String> {
    let is_form = text.contains('%') || (text.contains('+') && text.contains('='));
    is_form.then(|| {
        percent_decode_str(&text.replace('+', " "))
            .decode_utf8_lossy()
            .into_owned()
    })
}

fn without_escapes(text: &str) -> Option<String> {
    let mut parts = text.split('\\');
    let mut units: Vec<u16> = parts
        .next()
        .filter(|first| first.len() < text.len())?
        .encode_utf16()
        .collect();
    for part in parts {
        let unit = part
            .strip_prefix('u')
            .and_then(|rest| u16::from_str_radix(rest.get(..4)?, 16).ok());
        units.extend(unit);
        units.extend(part[unit.map_or(0, |_| 5)..].encode_utf16());
    }
    Some(String::from_utf16_lossy(&units))
}

fn from_base64(text: &str) -> Option<String> {
    let runs = text
        .split(|character: char| !character.is_ascii_alphanumeric() && !"+/-_".contains(character));
    let decode = |run: &str| {
        String::from_utf8(
            STANDARD_NO_PAD
                .decode(run.replace('-', "+").replace('_', "/"))
                .ok()?,
        )
        .ok()
    };
    let decoded: Vec<String> = runs
        .filter(|run| run.len() >= 12)
        .filter_map(decode)
        .collect();
    (!decoded.is_empty()).then(|| decoded.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_found_in_any_case_and_encoding() {
        for content in [
            r#"{"to": "Zoë+x@Example.test"}"#,
            r#"{"to": "zo\u00eb+x\u0040example.test"}"#,
            "to=zo%C3%AB%2Bx%40example.test&n=1",
            "payload=%7B%22to%22%3A%22zo%5Cu00eb%2Bx%40example.test%22%7D",
            &format!(
                r#"{{"data": "{}=="}}"#,
                STANDARD_NO_PAD.encode(r#"{"to": "zo\u00eb+x@example.test"}"#)
            ),
        ] {
            assert!(holds(content.as_bytes(), "zoë+x@example.test"), "{content}");
            assert!(
                !holds(content.as_bytes(), "zoe+x@example.test"),
                "{content}"
            );
        }
    }
}
