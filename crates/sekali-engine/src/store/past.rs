//! Reads stored events and the effects that they had, without leasing them.
//! Used for replays, for example.

use std::collections::HashMap;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value, from_row};
use sekali_model::error::chain;
use sekali_model::event::{ClaimedEvent, EntityKey};
use sekali_model::fingerprint::payload_hash;
use sekali_model::headers;
use sekali_model::reason::{Reason, Status};

use super::attempts::{RecordedDecision, decode_decisions};
use super::entities::{decode_origins, read_entity};
use super::leases::read_unleased;

/// A batch ends once its bodies reach this size. The last body may exceed the limit.
pub const MAX_BODY_BYTES: usize = 16 << 20;

/// Returns the `seq` of the event with this id. `key` supplies the source and the tenant.
pub async fn find_event_seq(
    conn: &mut Conn<'_>,
    key: &EntityKey,
    event_id: &str,
) -> Result<Option<i64>> {
    const BY_ID: &str =
        "select seq from webhook_inbox where source = ? and scope = ? and event_id = ?";
    let id = [&*key.source, &key.scope, event_id].map(Value::Text);
    conn.query_value::<i64>(BY_ID, &id)
        .await
        .step("find an event by its id")
}

/// Returns an event's entity and status. If the event has no entity, the id in the key is empty.
pub async fn find_entity(
    conn: &mut Conn<'_>,
    seq: i64,
) -> Result<Option<(EntityKey, Option<Status>)>> {
    const ENTITY: &str = "select source, scope, entity_type, entity_id, processing_status from webhook_inbox where seq = ?";
    let values = [seq.into()];
    let found = conn.query_one(ENTITY, &values, |row| {
        let key = from_row!(row => EntityKey {
            source: row.get::<String>("source")?.into(),
            scope, entity_type, entity_id,
        });
        Ok((key, row.get("processing_status")?))
    });
    found.await.step("read an event")
}

/// Reads an event and its body, regardless of status. Returns `None` if it was pruned.
///
/// A damaged body is logged and left out, so that it cannot influence the decision about another
/// event.
pub async fn find_event(conn: &mut Conn<'_>, seq: i64) -> Result<Option<ClaimedEvent>> {
    let Some((_, mut event)) = read_unleased(conn, seq).await? else {
        return Ok(None);
    };
    if is_damaged(&event) {
        tracing::error!(
            target: "sekali::store",
            event = "event.body_damaged",
            seq,
            "a stored body is damaged, so events of the same time may be applied in the wrong order; restore it from a backup"
        );
        event.body = None;
    }
    Ok(Some(event))
}

/// Returns whether the body lacks the hash with which it arrived, or the headers cannot be decoded.
fn is_damaged(event: &ClaimedEvent) -> bool {
    let body = event.body.as_deref();
    body.is_some_and(|body| event.payload_hash != payload_hash(body))
        || headers::decode(&event.headers).is_none()
}

/// A stored event, read without a lease.
pub struct UnleasedEvent {
    /// The event, with its body unless that is damaged.
    pub event: ClaimedEvent,
    /// The event's status.
    pub status: Status,
    /// Whether another event set the entity's current position.
    pub(crate) is_superseded: bool,
    /// What is wrong with the event's body, or with the stored order of its entity.
    pub(crate) damage: Option<String>,
}

impl UnleasedEvent {
    /// Completes an event with what its entity's row says about it, and checks it for damage.
    async fn read(conn: &mut Conn<'_>, status: Status, mut event: ClaimedEvent) -> Result<Self> {
        let mut is_superseded = false;
        let mut damage = None;
        if let Some(key) = event.entity() {
            let state = read_entity(conn, &key).await?;
            let origins = decode_origins(&key, &state);
            damage = origins.as_ref().err().map(|error| chain(error));

            // No sender has sent an imported object.
            // So if one set the position, the sender's newest event counts instead.
            let latest = match state.position {
                Some(position) if position.is_import() => {
                    origins.ok().and_then(|origins| origins.last_sent)
                }
                position => position,
            };
            is_superseded = latest.is_some_and(|latest| latest.event_id != event.position.event_id);
        }

        if is_damaged(&event) {
            event.body = None;
            damage = Some(Reason::PayloadDamaged.sentence().to_owned());
        }

        Ok(Self {
            event,
            status,
            is_superseded,
            damage,
        })
    }
}

/// Reads events in the given order until their bodies reach [`MAX_BODY_BYTES`].
pub struct ReadPast {
    /// The events' sequence numbers.
    pub seqs: Vec<i64>,
}

impl Transaction for ReadPast {
    /// The events, and how many entries of `seqs` were consumed.
    type Output = (Vec<UnleasedEvent>, usize);
    const STEP: &'static str = "read events to replay";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<(Vec<UnleasedEvent>, usize)> {
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut consumed = 0;
        for seq in &self.seqs {
            if bytes >= MAX_BODY_BYTES {
                break;
            }
            consumed += 1;
            let Some((status, event)) = read_unleased(conn, *seq).await? else {
                continue;
            };
            bytes += event.body.as_ref().map_or(0, |body| body.len());
            events.push(UnleasedEvent::read(conn, status, event).await?);
        }
        Ok((events, consumed))
    }
}

/// Reads the applied effects of each event, by `seq`.
/// The entry is empty if the event's attempts were pruned.
pub struct ReadAppliedEffects {
    /// The events' sequence numbers.
    pub seqs: Vec<i64>,
}

/// The effects that ran, by name. If the event was late, each has the columns that it wrote.
pub type AppliedEffects = HashMap<String, Option<Vec<String>>>;

impl Transaction for ReadAppliedEffects {
    type Output = HashMap<i64, AppliedEffects>;
    const STEP: &'static str = "read which effects events had";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let mut effects = HashMap::new();
        for seq in &self.seqs {
            let applied: AppliedEffects = read_decisions(conn, *seq)
                .await?
                .filter(RecordedDecision::has_run)
                .map(|stored| (stored.effect, stored.columns))
                .collect();
            effects.insert(*seq, applied);
        }
        Ok(effects)
    }
}

/// Reads the names of the effects that an event's attempts have run or skipped.
pub(crate) async fn read_considered_effects(conn: &mut Conn<'_>, seq: i64) -> Result<Vec<String>> {
    let decisions = read_decisions(conn, seq).await?;
    Ok(decisions.map(|decision| decision.effect).collect())
}

/// Reads the decisions of the attempts that applied an event, newest first.
async fn read_decisions(
    conn: &mut Conn<'_>,
    seq: i64,
) -> Result<impl Iterator<Item = RecordedDecision> + use<>> {
    const DECISIONS: &str = "select decisions from webhook_attempts where inbox_seq = ? and status = 'processed' \
        order by id desc limit 50";
    let attempts = conn.query_column::<String>(DECISIONS, &[seq.into()]).await;
    let attempts = attempts.step(ReadAppliedEffects::STEP)?.into_iter();
    Ok(attempts.flat_map(move |json| decode_decisions(seq, &json)))
}
