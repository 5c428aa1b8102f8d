//! Events that are looked at again: with their bodies, and with how they and their entities stand.

use std::collections::HashMap;

use serde::Deserialize;

use super::entities::columns;
use super::leases::event;
use super::reports::history::MAX_BYTES;
use crate::db::{Conn, Transaction, Value};
use crate::model::error::{Result, StepContext as _};
use crate::model::event::{ClaimedEvent, EntityKey};
use crate::model::reason::Status;

/// Finds the number of an event by its id.
pub(crate) async fn number_of(
    conn: &mut Conn<'_>,
    key: &EntityKey,
    event_id: &str,
) -> Result<Option<i64>> {
    const BY_ID: &str =
        "select seq from webhook_inbox where source = ? and scope = ? and event_id = ?";
    let id = [&*key.source, &key.scope, event_id].map(Value::Text);
    conn.fetch_one(BY_ID, &id, |row| row.int(0))
        .await
        .step("find an event by its id")
}

/// Reads an event with its body, wherever it stands; `None` where it is not kept any more.
pub(crate) async fn find_event(conn: &mut Conn<'_>, seq: i64) -> Result<Option<ClaimedEvent>> {
    Ok(event(conn, seq).await?.map(|(_, event)| event))
}

/// An event that nobody holds for this.
pub(crate) struct PastEvent {
    pub(crate) event: ClaimedEvent,
    pub(crate) status: Status,
    /// Whether its entity stands at another event.
    pub(crate) is_passed: bool,
}

/// Reads events, as many of the first as fit into the memory that is meant for that.
pub(crate) struct ReadPast {
    pub(crate) seqs: Vec<i64>,
}

const STANDS_AT: &str = "select last_event_id from webhook_entities \
    where source = ? and scope = ? and entity_type = ? and entity_id = ?";

impl Transaction for ReadPast {
    /// The events, and how many of the numbers were looked at.
    type Output = (Vec<PastEvent>, usize);
    const STEP: &'static str = "read events to replay";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<(Vec<PastEvent>, usize)> {
        let (mut events, mut bytes, mut looked_at) = (Vec::new(), 0, 0);
        for seq in &self.seqs {
            if bytes >= MAX_BYTES {
                break;
            }
            looked_at += 1;
            let Some((status, event)) = event(conn, *seq).await? else {
                continue;
            };
            bytes += event.body.as_ref().map_or(0, Vec::len);
            events.push(PastEvent {
                is_passed: is_passed(conn, &event).await?,
                event,
                status,
            });
        }
        Ok((events, looked_at))
    }
}

/// Reads which effects some events had, by the number of each event. Of one whose attempts are gone nothing is known.
pub(crate) struct ReadHad {
    pub(crate) seqs: Vec<i64>,
}

/// The effects that ran, by name. If the event was late, each has the columns that it wrote.
pub(crate) type AppliedEffects = HashMap<String, Option<Vec<String>>>;

/// What an attempt says about an effect, as far as that matters here.
#[derive(Deserialize)]
struct StoredDecision {
    effect: String,
    decision: String,
    columns: Option<Vec<String>>,
}

impl Transaction for ReadHad {
    type Output = HashMap<i64, AppliedEffects>;
    const STEP: &'static str = "read which effects events had";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const DECISIONS: &str = "select decisions from webhook_attempts where inbox_seq = ? and status = 'processed' \
            order by id desc limit 50";
        let mut had = HashMap::new();
        for seq in &self.seqs {
            let event = [(*seq).into()];
            let told = conn
                .fetch(DECISIONS, &event, |row| row.text(0))
                .await
                .step(Self::STEP)?
                .into_iter()
                .flat_map(|text| serde_json::from_str::<Vec<StoredDecision>>(&text));
            let applied = told.flatten().filter(|told| told.decision == "applied");
            had.insert(
                *seq,
                applied.map(|told| (told.effect, told.columns)).collect(),
            );
        }
        Ok(had)
    }
}

async fn is_passed(conn: &mut Conn<'_>, event: &ClaimedEvent) -> Result<bool> {
    let Some(entity) = event.entity() else {
        return Ok(false);
    };
    let entity = columns(&entity);
    let last = conn
        .fetch_one(STANDS_AT, &entity, |row| row.opt_text(0))
        .await
        .step(ReadPast::STEP)?
        .flatten();
    Ok(last.is_some_and(|last| last != event.position.event_id))
}
