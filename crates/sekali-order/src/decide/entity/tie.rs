//! Compares an event with another of its entity, even if both have the same version, time and rank.
//!
//! Most senders' timestamps are in seconds, so ties are common. The sender's own information comes first: an increasing
//! value, or the previous values that an event reports. Without it, the source's [`Tie`] decides. The attempt row
//! records which rule was used.

use std::cmp::Ordering;

use sekali_model::event::EntityKey;
use sekali_model::order::{EqualVersion, Position, Tie, TieRule};
use sekali_model::reason::Reason;

use super::chain::chain;
use crate::event::OrderEvent;
use crate::rules::compare::{Freshness, compare, is_tied, is_tied_import};
use crate::rules::tick::SequenceValue;
use crate::schema::{SenderSequence, SourceRules};
use crate::snapshot::facts::{EventSummary, Facts};
use crate::snapshot::missing::Result;

/// An event that is to be compared with others of its entity.
pub(crate) struct PositionedEvent<'a> {
    source: &'a SourceRules<'a>,
    key: &'a EntityKey,
    seq: i64,
    position: &'a Position,
    is_accepted_variant: bool,
    /// Whether it has neither a version nor a time, and so is tied with every event.
    is_untimed: bool,
}

impl<'a> PositionedEvent<'a> {
    pub(crate) fn of(event: &'a OrderEvent<'_>) -> Self {
        Self {
            source: &event.source,
            key: &event.entity,
            seq: event.seq,
            position: &event.position,
            is_accepted_variant: event.is_accepted_variant,
            is_untimed: event.remapped.is_untimed,
        }
    }

    /// Takes an event from its entity's history.
    pub(crate) fn of_stored(
        source: &'a SourceRules<'_>,
        key: &'a EntityKey,
        event: &'a EventSummary,
    ) -> Self {
        Self {
            source,
            key,
            seq: event.seq,
            position: &event.position,
            is_accepted_variant: event.is_accepted_variant,
            is_untimed: !event.position.is_placed() && source.has_untimed,
        }
    }

    /// Returns the entity's position after this event, given its position `last` before.
    pub(crate) fn position_after(&self, last: Option<&Position>) -> Position {
        match last {
            Some(last) if self.is_untimed && last.is_placed() => self.position.behind(last),
            _ => self.position.clone(),
        }
    }

    pub(crate) fn is_newer(&self, other: &Position, facts: &Facts<'_>) -> Result<bool> {
        Ok(self.compare(Some(other), facts)?.0 == Freshness::Newer)
    }

    /// Compares the event with `last`. Also returns the tie-breaker, if one was needed.
    pub(crate) fn compare(
        &self,
        last: Option<&Position>,
        facts: &Facts<'_>,
    ) -> Result<(Freshness, Option<TieRule>)> {
        let equal = if self.is_accepted_variant {
            EqualVersion::TieBreak
        } else {
            self.source.equal_version
        };
        let rules = self.source.rules;
        let Some(tied) = last.filter(|last| {
            self.is_untimed
                || is_tied_import(self.position, last)
                || is_tied(rules, self.position, last, equal)
        }) else {
            return Ok((compare(rules, self.position, last, equal), None));
        };
        if tied.event_id == self.position.event_id {
            return Ok((Freshness::Stale(Reason::AlreadyApplied), None));
        }
        let (ordering, rule) = self.break_tie(tied, facts)?;
        let standing = match (ordering, rule) {
            (Ordering::Greater, _) => Freshness::Newer,
            (_, TieRule::Sequence) => Freshness::Stale(Reason::EarlierInSequence),
            (_, TieRule::Id) => Freshness::Stale(Reason::LowerEventId),
            (_, TieRule::Arrival) => Freshness::Stale(Reason::EarlierArrival),
        };
        Ok((standing, Some(rule)))
    }

    fn break_tie(&self, tied: &Position, facts: &Facts<'_>) -> Result<(Ordering, TieRule)> {
        let other = &*tied.event_id;
        // An imported object has neither previous values nor an id of the sender's.
        let are_sent = !self.position.is_import() && !tied.is_import();
        let has_sequence =
            are_sent || matches!(self.source.sequence, Some(SenderSequence::RisingValue));
        if has_sequence && let Some(ordering) = self.by_sequence(other, facts)? {
            Ok((ordering, TieRule::Sequence))
        } else if self.source.tie == Tie::Id && are_sent && !self.is_untimed {
            Ok((self.position.event_id.as_str().cmp(other), TieRule::Id))
        } else {
            // A pruned event arrived long ago.
            let other = facts.seq_of(self.key, other)?.unwrap_or(0);
            Ok((self.seq.cmp(&other), TieRule::Arrival))
        }
    }

    /// Orders the event and another by the sender's own information, if that shows their order.
    fn by_sequence(&self, other: &str, facts: &Facts<'_>) -> Result<Option<Ordering>> {
        let ids = [&*self.position.event_id, other];
        let [own, theirs] = match self.source.sequence {
            None => return Ok(None),
            Some(SenderSequence::RisingId) => ids.map(SequenceValue::read),
            Some(SenderSequence::RisingValue) => {
                let payloads = [facts.payload(self.seq)?, facts.payload_of(self.key, other)?];
                payloads.map(|payload| payload?.sequence)
            }
            Some(SenderSequence::Follows(..)) => {
                let chain = chain(self.source, self.key, self.position, facts)?;
                return match ids
                    .map(|id| chain.iter().position(|event| event.position.event_id == id))
                {
                    [Some(own), Some(theirs)] => Ok(Some(own.cmp(&theirs))),
                    _ => Ok(self
                        .has_lost_to_erased(other, facts)?
                        .then_some(Ordering::Less)),
                };
            }
        };
        Ok(own
            .zip(theirs)
            .and_then(|(own, theirs)| own.compare(theirs)))
    }

    /// Returns whether the event lost a tie in an earlier attempt, and the body of `other` has been erased or pruned.
    fn has_lost_to_erased(&self, other: &str, facts: &Facts<'_>) -> Result<bool> {
        let mut attempts = facts.attempts(self.seq)?.iter();
        Ok(
            attempts.any(|attempt| attempt.reason == Some(Reason::EarlierInSequence))
                && facts
                    .payload_of(self.key, other)?
                    .is_none_or(|payload| !payload.has_body),
        )
    }
}
