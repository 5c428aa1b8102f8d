//! Reads stored events and the effects that they had, without leasing them.
//! Used for replays, for example.

use std::collections::{BTreeMap, HashMap};

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, Transaction, from_row};
use sekali_model::error::chain;
use sekali_model::event::{ClaimedEvent, EntityKey};
use sekali_model::fingerprint::payload_hash;
use sekali_model::headers;
use sekali_model::reason::{Reason, Status};
use sekali_order::{EntityState, EventRef};

use super::attempts::{RecordedDecision, decode_decisions};
use super::entities::{decode_origins, read_entities};
use super::leases::read_unleased;
use super::origins::find_admissions;

/// A batch ends once its bodies reach this size. The last body may exceed the limit.
pub const MAX_BODY_BYTES: usize = 16 << 20;

/// Returns the `seq` of the event with this id. `key` supplies the source and the tenant.
pub async fn find_event_seq(
    conn: &mut Conn<'_>,
    key: &EntityKey,
    event_id: &str,
) -> Result<Option<i64>> {
    let found = find_admissions(conn, &[EventRef::new(key, event_id)]).await?;
    Ok(found.into_iter().flatten().next().map(|found| found.seq))
}

/// Returns the entity and status of each event that is still stored, by `seq`.
/// If an event has no entity, the id in its key is empty.
pub async fn find_entities(
    conn: &mut Conn<'_>,
    seqs: impl IntoIterator<Item = i64>,
) -> Result<HashMap<i64, (EntityKey, Option<Status>)>> {
    static ENTITY: Select = Select::new(
        "seq, source, scope, entity_type, entity_id, processing_status",
        "webhook_inbox",
        "seq = {0}",
        &[Kind::Int],
    );
    let seqs = ValueRows::from_iter(seqs);
    let found = conn.select_all(&ENTITY, &seqs, |_, row| {
        let seq = row.get("seq")?;
        let key = from_row!(row => EntityKey {
            source: row.get::<String>("source")?.into(),
            scope, entity_type, entity_id,
        });
        Ok((seq, (key, row.get("processing_status")?)))
    });
    Ok(found.await.step("read events")?.into_iter().collect())
}

/// Reads one event like [`EventPages`]. Returns `None` if it was pruned.
pub async fn find_event(conn: &mut Conn<'_>, seq: i64) -> Result<Option<ClaimedEvent>> {
    let page = EventPages::new(&[seq]).next(conn).await?;
    Ok(page.and_then(|mut events| events.pop()))
}

/// Reads events with their bodies, regardless of status, in pages of at most [`MAX_BODY_BYTES`].
pub struct EventPages<'s> {
    unread: &'s [i64],
}

impl<'s> EventPages<'s> {
    const MAX_LEN: usize = 500;

    /// Starts at the first of these sequence numbers.
    pub fn new(seqs: &'s [i64]) -> Self {
        Self { unread: seqs }
    }

    /// Reads the next events, without those that were pruned. Returns `None` after the last page.
    ///
    /// A damaged body is logged and left out, so that it cannot influence the decision about
    /// another event.
    pub async fn next(&mut self, conn: &mut Conn<'_>) -> Result<Option<Vec<ClaimedEvent>>> {
        if self.unread.is_empty() {
            return Ok(None);
        }
        let most = &self.unread[..self.unread.len().min(Self::MAX_LEN)];
        let (page, rest) = self.unread.split_at(page_len(conn, most).await?);
        self.unread = rest;

        let mut events = Vec::with_capacity(page.len());
        for (_, mut event) in read_unleased(conn, page).await? {
            if is_damaged(&event) {
                tracing::error!(
                    target: "sekali::store",
                    event = "event.body_damaged",
                    seq = event.seq,
                    "a stored body is damaged, so events of the same time may be applied in the wrong order; restore it from a backup"
                );
                event.body = None;
            }
            events.push(event);
        }
        Ok(Some(events))
    }
}

/// Returns how many of `seqs` to read at once: up to the one whose body reaches [`MAX_BODY_BYTES`].
pub async fn page_len(conn: &mut Conn<'_>, seqs: &[i64]) -> Result<usize> {
    static SIZE: Select = Select::new(
        "coalesce(raw_bytes, length(body)) as body_bytes",
        "webhook_payloads",
        "seq = {0}",
        &[Kind::Int],
    );
    if seqs.len() <= 1 {
        return Ok(seqs.len());
    }

    let seqs: ValueRows<'_> = seqs.iter().copied().collect();
    let sizes = conn.select_each(&SIZE, &seqs, |row| row.get::<Option<i64>>("body_bytes"));
    let sizes = sizes.await.step("read the sizes of bodies")?;

    let mut bytes: i64 = 0;
    let fitting = sizes.into_iter().take_while(|size| {
        let has_room = bytes < MAX_BODY_BYTES as i64;
        bytes = bytes.saturating_add(size.iter().flatten().sum());
        has_room
    });
    Ok(fitting.count())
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
    fn new(
        status: Status,
        mut event: ClaimedEvent,
        entities: &BTreeMap<EntityKey, EntityState>,
    ) -> Self {
        let mut is_superseded = false;
        let mut damage = None;
        if let Some((key, state)) = event.entity().and_then(|key| entities.get_key_value(&key)) {
            let origins = decode_origins(key, state);
            damage = origins.as_ref().err().map(|error| chain(error));

            // No sender has sent an imported object.
            // So if one set the position, the sender's newest event counts instead.
            let latest = match &state.position {
                Some(position) if position.is_import() => {
                    origins.ok().and_then(|origins| origins.last_sent)
                }
                position => position.clone(),
            };
            is_superseded = latest.is_some_and(|latest| latest.event_id != event.position.event_id);
        }

        if is_damaged(&event) {
            event.body = None;
            damage = Some(Reason::PayloadDamaged.sentence().to_owned());
        }

        Self {
            event,
            status,
            is_superseded,
            damage,
        }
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
        let consumed = page_len(conn, &self.seqs).await?;
        let found = read_unleased(conn, &self.seqs[..consumed]).await?;
        let keys = Vec::from_iter(found.iter().filter_map(|(_, event)| event.entity()));
        let entities = read_entities(conn, keys.into_iter()).await?;

        let complete = |(status, event)| UnleasedEvent::new(status, event, &entities);
        Ok((found.into_iter().map(complete).collect(), consumed))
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
        let applied = |decisions: Vec<RecordedDecision>| {
            let ran = decisions.into_iter().filter(RecordedDecision::has_run);
            ran.map(|stored| (stored.effect, stored.columns)).collect()
        };
        let decisions = read_decisions(conn, &self.seqs).await?.into_iter();
        Ok(self
            .seqs
            .iter()
            .copied()
            .zip(decisions.map(applied))
            .collect())
    }
}

/// Reads the names of the effects that an event's attempts have run or skipped.
pub(crate) async fn read_considered_effects(conn: &mut Conn<'_>, seq: i64) -> Result<Vec<String>> {
    let decisions = read_decisions(conn, &[seq]).await?.into_iter().flatten();
    Ok(decisions.map(|decision| decision.effect).collect())
}

/// Reads, for each event, the decisions of the attempts that applied it, newest first.
async fn read_decisions(conn: &mut Conn<'_>, seqs: &[i64]) -> Result<Vec<Vec<RecordedDecision>>> {
    static DECISIONS: Select = Select::new(
        "id, inbox_seq, decisions",
        "webhook_attempts",
        "inbox_seq = {0} and status = 'processed'",
        &[Kind::Int],
    );
    let seqs: ValueRows<'_> = seqs.iter().copied().collect();
    let attempts = conn.select_each(&DECISIONS, &seqs, |row| {
        let id: i64 = row.get("id")?;
        let seq = row.get("inbox_seq")?;
        Ok((id, decode_decisions(seq, &row.get::<String>("decisions")?)))
    });

    let newest_first = |mut attempts: Vec<(i64, Vec<RecordedDecision>)>| {
        attempts.sort_by_key(|(id, _)| std::cmp::Reverse(*id));
        attempts.into_iter().flat_map(|(_, all)| all).collect()
    };
    let attempts = attempts.await.step(ReadAppliedEffects::STEP)?;
    Ok(attempts.into_iter().map(newest_first).collect())
}
