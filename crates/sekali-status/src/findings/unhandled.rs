//! Tracks the objects that show a change for which no event has run. An import finds them.
//!
//! An object stops being a problem when the lost events arrive after all, the provider's log rules
//! them out, or an operator dismisses it. Repairing its row changes nothing, and neither does an
//! event about a later change.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Delete, Insert, OnConflict, Select, Update, ValueRows};
use sekali_db::{Conn, Kind, NamedRow, Transaction, Value, from_row};
use sekali_engine::store::entities::{OF_ENTITY, columns, key_rows};
use sekali_model::event::EntityKey;
use sekali_model::reason::Status;
use serde::{Deserialize, Serialize};

use serde_json::json;

use super::sent::{ReadSentOrQueued, SentEvent, date_by_notices};
use crate::json_column;

const STEP: &str = "look for events that were never handled";

/// The values of the column `dismissed`.
const OPEN: i64 = 0;
const SETTLED_BY_HAND: i64 = 1;
const EXPLAINED_BY_LOG: i64 = 2;

/// An object whose events were lost.
pub struct UnhandledObject {
    /// Its entity.
    pub entity: EntityKey,
    /// What was lost.
    pub lost: LostEvents,
    /// The entity's last event when the loss was found, or 0. It counts only without `known`.
    after_seq: i64,
    /// From when it counts, in milliseconds UTC. Until then, the webhook may be on its way.
    pub(crate) found_at: i64,
}

/// The events that an object has lost.
#[derive(Clone, Debug, Default)]
pub struct LostEvents {
    /// All of these have to arrive.
    pub awaited: Vec<AwaitedEvent>,
    /// The numbers of its events that were stored and ran nothing.
    /// Such an event counts as arriving when it is replayed.
    pub ignored: Vec<i64>,
    /// The numbers of the events with an awaited type that it had when the loss was found. Any
    /// other one counts as arriving. `None` if they were not recorded.
    pub known: Option<Vec<i64>>,
    /// Whether the handler that the shop had before Sekali may have booked them.
    pub may_be_booked: bool,
}

/// What has become of an object's lost events.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LossState {
    Open,
    /// A notice about the object is stored, and its fetch may bring them.
    AwaitsFetch,
    Arrived,
}

/// One lost event. The serialized names are stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedEvent {
    /// It has one of these types.
    pub types: Vec<String>,
    /// A digest of what it has changed, which tells it from a later loss of the same type.
    /// It is 0 if it was not recorded.
    pub digest: i64,
    /// Set if the provider's API shows the very event, so that an import can run it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shown: Option<ShownEvent>,
}

/// A lost event that the provider's API has shown, as it shows the status of a Midtrans order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShownEvent {
    /// The id that its webhook would have had.
    pub event_id: String,
    /// Whether `import --unfinished` has found it. A full import may not ask for its object.
    pub is_unfinished: bool,
    /// Whether `event_id` is only the name of its state, because the API lacks the webhook's id.
    #[serde(default)]
    pub is_by_state: bool,
}

impl AwaitedEvent {
    /// Returns whether an event of the same entity can be this one.
    ///
    /// Example: the refund `tx:partial_refund:200` is lost, and `tx:partial_refund:200@80.00`
    /// arrives. Both have the time of the payment, so only the id tells them apart.
    fn may_be(&self, event: &SentEvent) -> bool {
        let is_same_state = |shown: &ShownEvent| {
            shown.is_by_state || around_code(&shown.event_id) == around_code(&event.event_id)
        };
        self.types.contains(&event.event_type) && self.shown.as_ref().is_none_or(is_same_state)
    }
}

/// Returns the parts of an event's id before and after its code. One state can have several codes.
fn around_code(id: &str) -> (&str, &str) {
    let id = id.split('#').next().unwrap_or(id);
    let (main, suffix) = id.split_once('@').unwrap_or((id, ""));
    (main.rsplit_once(':').map_or(main, |(stem, _)| stem), suffix)
}

impl LostEvents {
    /// Lists those that an import can run.
    pub fn shown(&self) -> impl Iterator<Item = &ShownEvent> {
        self.awaited.iter().filter_map(|lost| lost.shown.as_ref())
    }

    fn from_row(row: &NamedRow<'_>) -> Result<Self, DbError> {
        Ok(Self {
            awaited: json_column::read(row, "awaited")?,
            ignored: json_column::read(row, "ignored_seqs")?,
            known: json_column::read(row, "known_seqs")?,
            may_be_booked: row.get("may_be_booked")?,
        })
    }

    /// Adds the earlier events that an operator may have booked, so that no import runs them.
    ///
    /// Example: an order's first invoice was paid, and booked by hand. Then the webhook of its
    /// second invoice is lost. If that finding replaced the first, the payment would run again.
    fn keep_left_to_operator(&mut self, earlier: &Self, is_dismissed: bool) {
        for event in &earlier.awaited {
            let kept = AwaitedEvent {
                shown: None,
                ..event.clone()
            };
            if (is_dismissed || event.shown.is_none()) && !self.awaited.contains(&kept) {
                self.awaited.push(kept);
            }
        }
    }

    /// Returns whether `other` has no lost event that these lack.
    fn cover(&self, other: &Self) -> bool {
        let is_known = |event: &AwaitedEvent| {
            self.awaited.iter().any(|own| {
                let has_same_type = own.types.iter().any(|name| event.types.contains(name));
                has_same_type && (own.digest == event.digest || own.digest == 0)
            })
        };
        other.awaited.iter().all(is_known)
    }
}

impl UnhandledObject {
    /// Returns whether an event of its entity, with a type and a time in milliseconds UTC, may be
    /// one of those that were lost.
    pub fn may_have_lost(&self, event_type: &str, at_ms: i64) -> bool {
        let mut types = self.lost.awaited.iter().flat_map(|lost| &lost.types);
        at_ms <= self.found_at && types.any(|own| own == event_type)
    }

    /// Returns whether such an event was left to an operator, since no import could run it.
    pub fn has_left_to_operator(&self, event_type: &str, at_ms: i64) -> bool {
        let mut not_shown = self.lost.awaited.iter().filter(|lost| lost.shown.is_none());
        at_ms <= self.found_at
            && not_shown.any(|lost| lost.types.iter().any(|own| own == event_type))
    }

    fn state(&self, events: &[SentEvent]) -> LossState {
        if self.is_settled_by(events) {
            LossState::Arrived
        } else if events.iter().any(|event| event.awaits_fetch) {
            LossState::AwaitsFetch
        } else {
            LossState::Open
        }
    }

    /// Returns whether all of its lost events are among the entity's events by now.
    fn is_settled_by(&self, events: &[SentEvent]) -> bool {
        let has_arrived = |event: &&SentEvent| {
            let is_given_up = event.was_refused || event.status == Some(Status::Discarded);
            let is_replayed = self.lost.ignored.contains(&event.seq)
                && event.status != Some(Status::IgnoredUnmatched);
            // Events do not commit in the order of their numbers, so a new one may have a low
            // number.
            let is_new = match &self.lost.known {
                Some(known) => !known.contains(&event.seq),
                None => event.seq > self.after_seq,
            };
            !is_given_up && !event.awaits_fetch && (is_new || is_replayed)
        };
        // An event about a later change is not the lost one.
        //
        // Example: a partial refund is lost on Monday, and a second one arrives on Friday.
        // The ledger still lacks the first.
        let is_from_before =
            |event: &&SentEvent| event.occurred_at_ns <= Some(self.found_at * 1_000_000);

        let arrived = Vec::from_iter(events.iter().filter(has_arrived).filter(is_from_before));
        let awaited = &self.lost.awaited;
        !awaited.is_empty()
            && awaited
                .iter()
                .all(|lost| arrived.iter().any(|event| lost.may_be(event)))
    }
}

/// What an import has found about one object.
pub struct UnhandledFinding {
    /// The object's entity.
    pub entity: EntityKey,
    /// The entity's last event, or 0.
    pub after_seq: i64,
    /// What was lost.
    pub lost: LostEvents,
    /// Whether the provider's log shows that nothing had to run. The finding is then stored as
    /// dismissed, so that it does not become a problem when the log has forgotten that.
    pub is_explained: bool,
}

/// Records what an import has found.
pub struct SaveUnhandled {
    /// The objects.
    pub findings: Vec<UnhandledFinding>,
    /// For how long a new finding does not count, in milliseconds.
    pub grace_ms: i64,
    /// Whether a finding keeps the earlier ones of its entity that were left to an operator.
    /// That is needed if an entity has several objects, and an import could run their events.
    pub keeps_earlier: bool,
}

static SAVE: Insert = Insert::new(
    "webhook_unhandled",
    &[
        ("source", Kind::Key),
        ("scope", Kind::Key),
        ("entity_type", Kind::Key),
        ("entity_id", Kind::Key),
        ("after_seq", Kind::Int),
        ("awaited", Kind::Text),
        ("ignored_seqs", Kind::Text),
        ("known_seqs", Kind::Text),
        ("may_be_booked", Kind::Int),
        ("found_at", Kind::Int),
        ("dismissed", Kind::Int),
    ],
    OnConflict::Update {
        key: "source, scope, entity_type, entity_id",
        columns: &[
            "after_seq",
            "awaited",
            "ignored_seqs",
            "known_seqs",
            "may_be_booked",
            "found_at",
            "dismissed",
        ],
    },
);

impl Transaction for SaveUnhandled {
    /// Whether a problem is new.
    type Output = bool;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        let now_ms = conn.now_ms().await.step(STEP)?;
        let entities = Vec::from_iter(self.findings.iter().map(|own| own.entity.clone()));
        let mut stored = StoredLoss::read(conn, &entities).await?;

        // An entity may have several findings. Each is merged with the result of the one before.
        let mut has_new_problem = false;
        let mut changed = BTreeMap::new();
        for finding in &self.findings {
            let earlier = stored.get(&finding.entity);
            let found_at = match earlier {
                // A dismissal holds for what was lost at that time.
                Some(old) if old.is_dismissed && old.lost.cover(&finding.lost) => continue,
                // The log has explained something else than this problem.
                Some(old)
                    if !old.is_dismissed
                        && finding.is_explained
                        && !finding.lost.cover(&old.lost) =>
                {
                    continue;
                }
                Some(old) if old.lost.cover(&finding.lost) => old.found_at,
                Some(_) | None => {
                    has_new_problem |= !finding.is_explained;
                    now_ms + self.grace_ms
                }
            };

            let mut lost = finding.lost.clone();
            if self.keeps_earlier
                && let Some(old) = earlier
            {
                lost.keep_left_to_operator(&old.lost, old.is_dismissed);
            }
            let texts = [json!(lost.awaited), json!(lost.ignored), json!(lost.known)];
            changed.insert(
                &finding.entity,
                (finding, texts.map(|json| json.to_string())),
            );
            let is_dismissed = finding.is_explained;
            stored.insert(
                &finding.entity,
                StoredLoss {
                    lost,
                    found_at,
                    is_dismissed,
                },
            );
        }

        let mut rows = ValueRows::with_capacity(11, changed.len());
        for (entity, (finding, [awaited, ignored, known])) in &changed {
            let loss = &stored[entity];
            let state = if finding.is_explained {
                EXPLAINED_BY_LOG
            } else {
                OPEN
            };
            rows.push_both(
                columns(entity),
                [
                    finding.after_seq.into(),
                    Value::Text(awaited),
                    Value::Text(ignored),
                    Value::Text(known),
                    i64::from(loss.lost.may_be_booked).into(),
                    loss.found_at.into(),
                    state.into(),
                ],
            );
        }
        conn.change(BulkWrite::insert(&SAVE, rows))
            .await
            .step(STEP)?;
        Ok(has_new_problem)
    }
}

/// What is recorded about the lost events of an entity.
struct StoredLoss {
    lost: LostEvents,
    found_at: i64,
    is_dismissed: bool,
}

impl StoredLoss {
    /// Reads the records of those entities that have one.
    async fn read<'k>(
        conn: &mut Conn<'_>,
        entities: &'k [EntityKey],
    ) -> Result<BTreeMap<&'k EntityKey, Self>> {
        static STORED: Select = Select::new(
            "awaited, ignored_seqs, known_seqs, may_be_booked, found_at, dismissed",
            "webhook_unhandled",
            OF_ENTITY,
            &[Kind::Key; 4],
        );
        let keys = key_rows(entities);
        let stored = conn.select_all(&STORED, &keys, |index, row| {
            let loss = Self {
                lost: LostEvents::from_row(row)?,
                found_at: row.get("found_at")?,
                is_dismissed: row.get::<i64>("dismissed")? != OPEN,
            };
            Ok((&entities[index], loss))
        });
        Ok(stored.await.step(STEP)?.into_iter().collect())
    }
}

/// Reads a source's objects whose events are still lost, and that are not dismissed.
pub struct ReadUnhandled(pub Arc<str>);

impl Transaction for ReadUnhandled {
    type Output = Vec<UnhandledObject>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let objects = not_dismissed(conn, &self.0).await?;
        if objects.is_empty() {
            return Ok(Vec::new());
        }

        let now_ms = conn.now_ms().await.step(STEP)?;
        let open = objects
            .into_iter()
            .filter(|(object, state)| *state == LossState::Open && object.found_at <= now_ms);
        Ok(open.map(|(object, _)| object).collect())
    }
}

/// Reads the objects of a source that an operator has settled by hand.
pub struct ReadSettledByHand(pub Arc<str>);

impl Transaction for ReadSettledByHand {
    type Output = Vec<UnhandledObject>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        read_objects(conn, &self.0, SETTLED_BY_HAND).await
    }
}

/// Reads the objects of a source that are reported, or are about to be. Their events may have
/// arrived since.
pub struct ReadReported(pub Arc<str>);

impl Transaction for ReadReported {
    type Output = Vec<UnhandledObject>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        read_objects(conn, &self.0, OPEN).await
    }
}

async fn read_objects(
    conn: &mut Conn<'_>,
    source: &Arc<str>,
    state: i64,
) -> Result<Vec<UnhandledObject>> {
    const OBJECTS: &str = "select scope, entity_type, entity_id, after_seq, awaited, ignored_seqs, known_seqs, may_be_booked, found_at from webhook_unhandled \
        where source = ? and dismissed = ? order by scope, entity_type, entity_id";

    conn.query(OBJECTS, &[Value::Text(source), state.into()], |row| {
        let entity = from_row!(row => EntityKey {
            source: source.clone(),
            scope, entity_type, entity_id,
        });
        Ok(UnhandledObject {
            entity,
            after_seq: row.get("after_seq")?,
            lost: LostEvents::from_row(row)?,
            found_at: row.get("found_at")?,
        })
    })
    .await
    .step(STEP)
}

/// Lists a source's objects that are not dismissed, each with what has become of its events.
async fn not_dismissed(
    conn: &mut Conn<'_>,
    source: &Arc<str>,
) -> Result<Vec<(UnhandledObject, LossState)>> {
    let objects = read_objects(conn, source, OPEN).await?;

    let mut states = Vec::new();
    for batch in objects.chunks(500) {
        let read = ReadSentOrQueued(batch.iter().map(|object| object.entity.clone()).collect());
        let mut events = read.run(conn).await?;
        date_by_notices(conn, &read.0, &mut events).await?;
        states.extend(
            batch
                .iter()
                .zip(events)
                .map(|(object, events)| object.state(&events)),
        );
    }
    Ok(objects.into_iter().zip(states).collect())
}

/// Deletes the objects whose events have arrived.
/// Otherwise they would count as unhandled again once those events are pruned.
pub async fn forget_handled(conn: &mut Conn<'_>, source: &str) -> Result<()> {
    let mut objects = not_dismissed(conn, &source.into()).await?;
    objects.retain(|(_, state)| *state == LossState::Arrived);
    let entities = Vec::from_iter(objects.into_iter().map(|(object, _)| object.entity));
    forget(conn, &entities).await
}

/// Dismisses a source's unhandled objects. Each is reported again if it loses another event.
pub struct DismissUnhandled(pub String);

impl Transaction for DismissUnhandled {
    type Output = ();
    const STEP: &'static str = "dismiss a problem";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        static DISMISS: Update = Update::new(
            "webhook_unhandled",
            "dismissed = 1",
            OF_ENTITY,
            &[Kind::Key; 4],
        );
        // Only the objects that are reported now, because the operator has seen no others.
        let objects = ReadUnhandled(self.0.as_str().into()).run(conn).await?;
        let entities = Vec::from_iter(objects.into_iter().map(|object| object.entity));
        let dismissed = conn
            .change(BulkWrite::update(&DISMISS, key_rows(&entities)))
            .await;
        dismissed.step(Self::STEP).map(drop)
    }
}

/// Deletes the records of these entities' lost events.
pub async fn forget(conn: &mut Conn<'_>, entities: &[EntityKey]) -> Result<()> {
    static DELETE: Delete = Delete::new("webhook_unhandled", OF_ENTITY, &[Kind::Key; 4]);
    conn.change(BulkWrite::delete(&DELETE, key_rows(entities)))
        .await
        .step(STEP)
        .map(drop)
}
