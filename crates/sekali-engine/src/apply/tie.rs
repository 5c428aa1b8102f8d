//! Orders two events of one entity that have the same version, time and rank.
//!
//! Most senders' timestamps are in seconds, so ties are common. The sender's own information comes first: an increasing
//! value, or the previous values that an event reports. Without it, the source's [`Tie`] decides. The attempt row
//! records which rule was used.

use std::cmp::Ordering;

use bytes::Bytes;
use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::EntityKey;
use sekali_model::headers;
use sekali_model::order::tick::SequenceValue;
use sekali_model::order::{EqualVersion, Position, Standing, Tie, TieRule, compare, is_tied};
use sekali_model::reason::Reason;
use sekali_verify::{Sequence, ValueSource};

use super::chain::chain;
use super::prepare::Prepared;
use crate::sources::source::Source;
use crate::store::{EventSummary, find_event, find_event_seq, read_attempts};

/// An event that is to be compared with its entity's position.
pub struct PositionedEvent<'p> {
    /// The event's source.
    source: &'p Source,
    /// Its entity.
    key: &'p EntityKey,
    /// Its number in the inbox.
    seq: i64,
    /// Its position among the entity's events.
    position: &'p Position,
    /// Whether it is a variant that an operator accepted. Such an event is never ignored for its equal version.
    is_accepted_variant: bool,
    /// Whether it has neither a version nor a time, and so is tied with every event.
    is_untimed: bool,
}

impl<'p> PositionedEvent<'p> {
    pub(super) fn of(prepared: &'p Prepared, key: &'p EntityKey) -> Self {
        let event = &prepared.event;
        Self {
            source: &prepared.source,
            key,
            seq: event.seq,
            position: &event.position,
            is_accepted_variant: event.bypasses_equal_version,
            is_untimed: prepared.remapped.is_untimed,
        }
    }

    /// Takes an event from its entity's history.
    pub fn of_stored(source: &'p Source, key: &'p EntityKey, event: &'p EventSummary) -> Self {
        Self {
            source,
            key,
            seq: event.seq,
            position: &event.position,
            is_accepted_variant: event.is_accepted_variant,
            is_untimed: !event.position.is_placed() && source.mapping.rules.have_untimed(),
        }
    }

    /// Returns the entity's position after this event, given its position `last` before.
    pub fn position_after(&self, last: Option<&Position>) -> Position {
        match last {
            Some(last) if self.is_untimed && last.is_placed() => self.position.behind(last),
            _ => self.position.clone(),
        }
    }

    /// Compares the event with `last`. Also returns the tie-breaker, if one was needed.
    pub async fn compare(
        &self,
        conn: &mut Conn<'_>,
        last: Option<&Position>,
    ) -> Result<(Standing, Option<TieRule>)> {
        let equal = if self.is_accepted_variant {
            EqualVersion::TieBreak
        } else {
            self.source.equal_version
        };
        let rules = self.source.rules;
        match last.filter(|last| self.is_untimed || is_tied(rules, self.position, last, equal)) {
            Some(last) if last.event_id == self.position.event_id => {
                Ok((Standing::Stale(Reason::AlreadyApplied), None))
            }
            None => Ok((compare(rules, self.position, last, equal), None)),
            Some(last) => {
                let (standing, rule) = self.break_tie(conn, &last.event_id).await?;
                Ok((standing, Some(rule)))
            }
        }
    }

    async fn break_tie(&self, conn: &mut Conn<'_>, last: &str) -> Result<(Standing, TieRule)> {
        let by_sequence = match &self.source.mapping.sequence {
            None => None,
            Some(Sequence::Rises(rising)) if self.is_id(&rising.0) => {
                let (event, last) = (
                    SequenceValue::read(&self.position.event_id),
                    SequenceValue::read(last),
                );
                event
                    .zip(last)
                    .and_then(|(event, last)| event.compare(last))
            }
            Some(Sequence::Rises(_)) => {
                let last = find_event_seq(conn, self.key, last).await?;
                let (event, last) = (
                    self.sequence_value(conn, Some(self.seq)).await?,
                    self.sequence_value(conn, last).await?,
                );
                event
                    .zip(last)
                    .and_then(|(event, last)| event.compare(last))
            }
            Some(Sequence::Follows(_)) => {
                let chain = chain(conn, self.source, self.key, self.position).await?;
                let [own, theirs] = [&self.position.event_id, last]
                    .map(|id| chain.iter().position(|event| event.position.event_id == id));
                match own.zip(theirs) {
                    Some((own, theirs)) => Some(own.cmp(&theirs)),
                    None => self
                        .has_lost_to_erased(conn, last)
                        .await?
                        .then_some(Ordering::Less),
                }
            }
        };
        let (ordering, reason, rule) = match (by_sequence, self.source.tie) {
            (Some(by_sequence), _) => (by_sequence, Reason::EarlierInSequence, TieRule::Sequence),
            (None, Tie::Id) if !self.is_untimed => {
                let ordering = self.position.event_id.as_bytes().cmp(last.as_bytes());
                (ordering, Reason::LowerEventId, TieRule::Id)
            }
            (None, _) => {
                // A pruned event arrived long ago.
                let last = find_event_seq(conn, self.key, last).await?.unwrap_or(0);
                (
                    self.seq.cmp(&last),
                    Reason::EarlierArrival,
                    TieRule::Arrival,
                )
            }
        };
        Ok(match ordering {
            Ordering::Greater => (Standing::Newer, rule),
            _ => (Standing::Stale(reason), rule),
        })
    }

    /// Returns whether the event lost a tie in an earlier attempt, and the body of `last` has been erased or pruned.
    async fn has_lost_to_erased(&self, conn: &mut Conn<'_>, last: &str) -> Result<bool> {
        let attempts = read_attempts(conn, self.seq).await?;
        if attempts
            .iter()
            .all(|attempt| attempt.reason != Some(Reason::EarlierInSequence))
        {
            return Ok(false);
        }
        Ok(match find_event_seq(conn, self.key, last).await? {
            Some(seq) => find_event(conn, seq)
                .await?
                .is_none_or(|event| event.body.is_none()),
            None => true,
        })
    }

    /// Returns whether the increasing value is the event id, which needs no read of the payload.
    fn is_id(&self, rising: &[ValueSource]) -> bool {
        let ids = self.source.mapping.id_places();
        rising
            .first()
            .is_some_and(|source| ids.first() == Some(source))
    }

    /// Reads the increasing value from a stored event.
    async fn sequence_value(
        &self,
        conn: &mut Conn<'_>,
        seq: Option<i64>,
    ) -> Result<Option<SequenceValue>> {
        let Some(seq) = seq else { return Ok(None) };
        let mapping = &self.source.mapping;
        Ok(find_event(conn, seq).await?.and_then(|event| {
            mapping.sequence_value(&headers::read(&event.headers), &Bytes::from(event.body?))
        }))
    }
}
