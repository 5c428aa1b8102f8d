//! Reads what a replay has to know about stored events: their states, and which effects have run.

use std::mem;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, from_row};
use sekali_model::facts::AllowedEffects;
use sekali_model::reason::{Reason, Status};
use sekali_model::replayed::StateBeforeReplay;
use sekali_sources::{Effect, Sources};

use crate::detail_columns;
use crate::store::attempts::{RecordedDecision, decode_decisions};
use crate::store::details;
use crate::store::redrive::{StoredState, stored_state};

const STEP: &str = "read the events to replay";

/// A stored event with its past.
#[derive(Clone, Debug)]
pub(super) struct EventPast {
    pub(super) seq: i64,
    pub(super) source: String,
    pub(super) event_type: String,
    pub(super) state: StoredState,
    /// The state as a replay would save it, without its lists of effects.
    pub(super) before: StateBeforeReplay,
    pub(super) allowed_effects: AllowedEffects,
    pub(super) has_payload: bool,
    pub(super) is_overtaken: bool,
    pub(super) is_accepted_variant: bool,
    /// Its place among its entity's events. `None` if no confirmation depends on that.
    pub(super) place: Option<PlaceInEntity>,
    /// Whether an operator has dismissed it or its messages, and has not replayed it since.
    pub(super) is_dismissed: bool,
    /// The names of the effects that have run for it. `None` if its attempts are pruned.
    pub(super) ran: Option<Vec<String>>,
    /// The names of the effects that an attempt has run or skipped for it.
    pub(super) considered: Vec<String>,
    /// Whether any attempt has applied it.
    pub(super) was_applied: bool,
    /// Its stored messages, including those of a replay to a destination, which runs no effect.
    pub(super) messages: Vec<PastMessage>,
}

/// Whether an event is the newest of its entity. An ordered effect skips one that is not.
#[derive(Clone, Copy, Debug)]
pub(super) enum PlaceInEntity {
    /// No other event is newer.
    Newest,
    /// Another event is the newest.
    Superseded,
    /// The entity was reset, and has had no event since.
    Reset,
}

/// A message that an event has had.
#[derive(Clone, Debug)]
pub(super) struct PastMessage {
    pub(super) destination: String,
    pub(super) effect: String,
    /// Whether it is a dead letter, or was discarded.
    pub(super) is_given_up: bool,
}

static EVENTS: Select = Select::new(
    concat!(
        "i.event_id, i.attempts, ",
        detail_columns!(),
        ", i.response, i.http_status, i.overtaken_at, i.source, i.event_type, i.allowed_effects, \
         p.seq as payload_seq, i.bypass_equal"
    ),
    "webhook_inbox i left join webhook_payloads p on p.seq = i.seq",
    "i.seq = {0}",
    &[Kind::Int],
);

static ENTITIES: Select = Select::new(
    "e.last_event_id, e.reset_at",
    "webhook_inbox i left join webhook_entities e \
     on e.source = i.source and e.scope = i.scope and e.entity_type = i.entity_type and e.entity_id = i.entity_id",
    "i.seq = {0}",
    &[Kind::Int],
);

static ATTEMPTS: Select = Select::new(
    "id, attempt, status, reason, decisions",
    "webhook_attempts",
    "inbox_seq = {0}",
    &[Kind::Int],
);

static MESSAGES: Select = Select::new(
    "destination, effect, processing_status",
    "webhook_outbox",
    "inbox_seq = {0}",
    &[Kind::Int],
);

/// One row of an event's history.
struct HistoryRow {
    id: i64,
    is_operator_note: bool,
    status: Option<Status>,
    reason: Option<Reason>,
    decisions: Vec<RecordedDecision>,
}

/// Reads these events, oldest first. Those that are pruned are left out.
pub(super) async fn read_pasts(
    conn: &mut Conn<'_>,
    seqs: &[i64],
    sources: &Sources,
) -> Result<Vec<EventPast>> {
    if seqs.is_empty() {
        return Ok(Vec::new());
    }
    let keys: ValueRows<'_> = seqs.iter().copied().collect();

    let rows = conn.select_all(&ATTEMPTS, &keys, |index, row| {
        let history_row = HistoryRow {
            id: row.get("id")?,
            is_operator_note: row.get::<i64>("attempt")? == 0,
            status: row.get("status")?,
            reason: row.get("reason")?,
            decisions: decode_decisions(seqs[index], &row.get::<String>("decisions")?),
        };
        Ok((index, history_row))
    });
    let mut rows = rows.await.step(STEP)?;
    rows.sort_unstable_by_key(|(_, row)| row.id);
    let mut histories = Vec::from_iter(seqs.iter().map(|_| Vec::new()));
    for (index, row) in rows {
        histories[index].push(row);
    }

    let rows = conn.select_all(&MESSAGES, &keys, |index, row| {
        let status: Option<Status> = row.get("processing_status")?;
        let is_given_up = matches!(status, Some(Status::DeadLetter | Status::Discarded));
        let message =
            from_row!(row => PastMessage { destination, effect, is_given_up: is_given_up });
        Ok((index, message))
    });
    let mut messages = vec![Vec::new(); seqs.len()];
    for (index, message) in rows.await.step(STEP)? {
        messages[index].push(message);
    }

    let events = conn.select_all(&EVENTS, &keys, |index, row| {
        let history = &histories[index];
        let state = stored_state(row)?;
        let status = state.status.unwrap_or(Status::Received);
        let processed_at_ms: Option<i64> = row.get("processed_at")?;
        let was_applied =
            status == Status::Processed || history.iter().any(HistoryRow::has_applied);

        Ok(EventPast {
            seq: seqs[index],
            before: StateBeforeReplay {
                status,
                reason: state.reason,
                detail: details::of_event(row)?,
                message: row.get("error_message")?,
                attempts: state.attempts,
                processed_at_ms,
                response: row.get::<Option<Vec<u8>>>("response")?.map(hex::encode),
                http_status: row.get("http_status")?,
                lacked_effects: Vec::new(),
                new_effects: Vec::new(),
            },
            is_overtaken: status == Status::DeadLetter
                && processed_at_ms.is_some()
                && processed_at_ms == row.get("overtaken_at")?,
            source: row.get("source")?,
            event_type: row.get("event_type")?,
            allowed_effects: row.get::<Option<_>>("allowed_effects")?.unwrap_or_default(),
            has_payload: row.get::<Option<i64>>("payload_seq")?.is_some(),
            is_accepted_variant: row.get("bypass_equal")?,
            place: None,
            is_dismissed: status == Status::Discarded || ends_with_dismissal(history),
            ran: effects_that_ran(was_applied, history),
            considered: history
                .iter()
                .flat_map(|row| &row.decisions)
                .map(|decision| decision.effect.clone())
                .collect(),
            was_applied,
            messages: mem::take(&mut messages[index]),
            state,
        })
    });
    let mut events = events.await.step(STEP)?;
    events.sort_unstable_by_key(|event| event.seq);
    read_places(conn, &mut events, sources).await?;
    Ok(events)
}

/// Reads whether each event is its entity's newest, if that decides whether a replay would repeat
/// an effect that needs a confirmation.
///
/// Few sources have such an effect. The other events skip this read, because it is the only one
/// that jumps around in its table. All others follow the order of `seq`.
async fn read_places(
    conn: &mut Conn<'_>,
    events: &mut [EventPast],
    sources: &Sources,
) -> Result<()> {
    let needs_place = |event: &&mut EventPast| {
        sources.get(&event.source).is_some_and(|source| {
            let mut effects = source.effects_for(&event.event_type);
            effects.any(|effect| effect.is_ordered() && effect.needs_confirmation())
        })
    };
    let mut events = Vec::from_iter(events.iter_mut().filter(needs_place));
    let keys: ValueRows<'_> = events.iter().map(|event| event.seq).collect();

    let read = conn.select_all(&ENTITIES, &keys, |index, row| {
        let event = &mut events[index];
        let last_event_id: Option<String> = row.get("last_event_id")?;
        event.place = Some(if row.get::<Option<i64>>("reset_at")?.is_some() {
            PlaceInEntity::Reset
        } else if last_event_id.is_some_and(|id| id != event.state.event_id) {
            PlaceInEntity::Superseded
        } else {
            PlaceInEntity::Newest
        });
        Ok(())
    });
    read.await.step(STEP).map(drop)
}

impl EventPast {
    /// Lists the messages that an effect would write again.
    /// An event reaches an application once, whichever effects name it.
    pub(super) fn messages_of(&self, effect: &Effect) -> impl Iterator<Item = &PastMessage> {
        self.messages.iter().filter(move |message| {
            effect.destination() == Some(&message.destination)
                && (effect.is_for_app() || effect.name() == message.effect)
        })
    }
}

impl HistoryRow {
    fn has_applied(&self) -> bool {
        !self.is_operator_note && self.status == Some(Status::Processed)
    }
}

/// Returns whether an operator has dismissed the event's messages, and no replay has sent it since.
fn ends_with_dismissal(history: &[HistoryRow]) -> bool {
    let is_dismissal = |row: &HistoryRow| row.reason == Some(Reason::DiscardedByOperator);
    let Some(dismissal) = history.iter().rposition(is_dismissal) else {
        return false;
    };

    // Only the note of a replay to a destination has a status that is not pending.
    // Any other replay may have run only effects that write rows.
    let has_sent = |row: &HistoryRow| {
        row.reason == Some(Reason::Replayed) && row.status.is_some_and(Status::is_applied)
    };
    let was_applied_before = history[..dismissal].iter().any(HistoryRow::has_applied);
    was_applied_before && !history[dismissal..].iter().any(has_sent)
}

/// Returns the names of the effects that have done something for an event, if that is known.
fn effects_that_ran(was_applied: bool, history: &[HistoryRow]) -> Option<Vec<String>> {
    // Attempts are pruned oldest first. If a replay comes before any attempt, the first is gone.
    let is_replay = |row: &&HistoryRow| row.reason == Some(Reason::Replayed);
    let first = history
        .iter()
        .find(|row| !row.is_operator_note || is_replay(row));
    if was_applied && first.is_none_or(|row| row.is_operator_note) {
        return None;
    }

    let names = history
        .iter()
        .filter(|row| row.has_applied())
        .flat_map(|row| &row.decisions)
        .filter(|decision| decision.has_run())
        .map(|decision| decision.effect.clone());
    Some(names.collect())
}
