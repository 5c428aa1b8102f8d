//! Compares an event with another event of its entity, even if the two are tied.
//!
//! Two events are tied if they have the same version, time and rank. Most senders' timestamps are
//! in whole seconds, so that is common. The first of these rules that applies breaks a tie, and the
//! attempt row records which one did:
//!
//! | rule                  | applies if                                                             | the newer event has   |
//! | --------------------- | ---------------------------------------------------------------------- | --------------------- |
//! | [`TieRule::Sequence`] | the sender's own information shows an order                            | the later place there |
//! | [`TieRule::Id`]       | the source has `tie = "id"`, no import is involved, the event is timed | the higher event id   |
//! | [`TieRule::Arrival`]  | always                                                                 | the later arrival     |
//!
//! The sender's own information is a rising event id, a rising value in the payload, or the
//! previous values that an event reports.
//!
//! An import is an event that Sekali has made from an object in the provider's API. It is tied with
//! any event of the same version, and of the sender's own information only a rising value applies
//! to it.
//!
//! Example: `evt_b` and then `evt_a` arrive with the same time. If their payloads have the sequence
//! numbers 9 and 10, `evt_a` is newer. Without such numbers, `evt_a` is stale with `tie = "id"`,
//! and newer with `tie = "arrival"`.

use std::cmp::Ordering;

use sekali_model::event::EntityKey;
use sekali_model::order::{EqualVersion, Position, Tie, TieRule};
use sekali_model::reason::Reason;

use super::chain::linked_events;
use crate::event::OrderEvent;
use crate::rules::compare::{Freshness, compare, is_tied, is_tied_import};
use crate::rules::tick::SequenceValue;
use crate::schema::{SenderSequence, SourceRules};
use crate::snapshot::facts::{EventSummary, Facts};
use crate::snapshot::missing::Result;

/// An event, reduced to what is needed to compare it with other events of its entity.
pub(crate) struct PositionedEvent<'a> {
    source: &'a SourceRules<'a>,
    key: &'a EntityKey,
    /// The event's number in the inbox, which rises with each arrival.
    seq: i64,
    position: &'a Position,
    is_accepted_variant: bool,
    /// Whether the sender gave the event neither a version nor a time.
    /// Such an event is tied with every other event.
    is_untimed: bool,
}

impl<'a> PositionedEvent<'a> {
    /// Prepares the event that is being decided.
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

    /// Prepares an event from its entity's history.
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

    /// Returns the position that the entity has after this event. `last` is its position before.
    ///
    /// That is usually the event's own position. An untimed event takes the version and time of
    /// `last`, so that it directly follows that event.
    pub(crate) fn position_after(&self, last: Option<&Position>) -> Position {
        match last {
            Some(last) if self.is_untimed && last.is_placed() => self.position.behind(last),
            _ => self.position.clone(),
        }
    }

    /// Returns whether the event is newer than the one at `other`. No event is newer than itself.
    pub(crate) fn is_newer(&self, other: &Position, facts: &Facts<'_>) -> Result<bool> {
        let (freshness, _) = self.compare(Some(other), facts)?;
        Ok(freshness == Freshness::Newer)
    }

    /// Compares the event with the one at `last`.
    /// If the two are tied, also returns the rule that broke the tie.
    pub(crate) fn compare(
        &self,
        last: Option<&Position>,
        facts: &Facts<'_>,
    ) -> Result<(Freshness, Option<TieRule>)> {
        let Some(last) = last else {
            return Ok((Freshness::Newer, None));
        };

        // With `EqualVersion::Ignore`, an event whose version its entity already has is stale, and
        // is not tied. But an operator who accepts a variant wants it to be considered, so its
        // time, its rank and the tie-breakers decide.
        let equal_version = if self.is_accepted_variant {
            EqualVersion::TieBreak
        } else {
            self.source.equal_version
        };

        // An import and another event count as tied as soon as they have the same version, whatever
        // their times are.
        let rules = self.source.rules;
        let are_tied = self.is_untimed
            || is_tied_import(self.position, last)
            || is_tied(rules, self.position, last, equal_version);
        if !are_tied {
            let freshness = compare(rules, self.position, Some(last), equal_version);
            return Ok((freshness, None));
        }

        // An untimed event or an import that is applied again is tied with itself.
        if last.event_id == self.position.event_id {
            return Ok((Freshness::Stale(Reason::AlreadyApplied), None));
        }

        let (ordering, rule) = self.break_tie(last, facts)?;
        let freshness = if ordering == Ordering::Greater {
            Freshness::Newer
        } else {
            Freshness::Stale(match rule {
                TieRule::Sequence => Reason::EarlierInSequence,
                TieRule::Id => Reason::LowerEventId,
                TieRule::Arrival => Reason::EarlierArrival,
            })
        };
        Ok((freshness, Some(rule)))
    }

    /// Orders the event and a tied one, and returns the rule that decided.
    /// `Greater` means that this event is newer.
    fn break_tie(&self, other: &Position, facts: &Facts<'_>) -> Result<(Ordering, TieRule)> {
        let other_id = other.event_id.as_str();

        // An imported object reports no previous values, and its event id is not the sender's.
        // Only a rising value in its payload can be compared.
        let involves_import = self.position.is_import() || other.is_import();
        let has_rising_value = matches!(self.source.sequence, Some(SenderSequence::RisingValue));
        if (!involves_import || has_rising_value)
            && let Some(ordering) = self.compare_by_sequence(other_id, facts)?
        {
            return Ok((ordering, TieRule::Sequence));
        }

        // The id is arbitrary, but gives the same result in every order of arrival. An untimed
        // event is tied with all events, however old they are, so only its arrival can place it.
        if self.source.tie == Tie::Id && !involves_import && !self.is_untimed {
            let ordering = self.position.event_id.as_str().cmp(other_id);
            return Ok((ordering, TieRule::Id));
        }

        // If the other event is pruned, it arrived long ago, and this event wins.
        let other_seq = facts.seq_of(self.key, other_id)?.unwrap_or(0);
        Ok((self.seq.cmp(&other_seq), TieRule::Arrival))
    }

    /// Orders the event and a tied one by the sender's own information.
    ///
    /// Returns `None` if that shows no order: the source has no such information, or a value is
    /// missing, unreadable or equal.
    fn compare_by_sequence(&self, other_id: &str, facts: &Facts<'_>) -> Result<Option<Ordering>> {
        match self.source.sequence {
            None => Ok(None),
            Some(SenderSequence::RisingId) => Ok(compare_values(
                SequenceValue::read(&self.position.event_id),
                SequenceValue::read(other_id),
            )),
            Some(SenderSequence::RisingValue) => {
                let payload = facts.payload(self.seq)?;
                let other_payload = facts.payload_of(self.key, other_id)?;
                Ok(compare_values(
                    payload.and_then(|payload| payload.sequence),
                    other_payload.and_then(|payload| payload.sequence),
                ))
            }
            Some(SenderSequence::Follows(..)) => self.compare_by_chain(other_id, facts),
        }
    }

    /// Orders the event and a tied one by the previous values that the entity's tied events report.
    ///
    /// Example: `x` renames a customer from Ada to Bea, and `y` from Bea to Cy.
    /// `x` is older, even if it arrives after `y`.
    fn compare_by_chain(&self, other_id: &str, facts: &Facts<'_>) -> Result<Option<Ordering>> {
        let chain = linked_events(self.source, self.key, self.position, facts)?;
        let index_of = |id: &str| chain.iter().position(|event| event.position.event_id == id);
        if let Some(index) = index_of(&self.position.event_id)
            && let Some(other_index) = index_of(other_id)
        {
            return Ok(Some(index.cmp(&other_index)));
        }

        // The chain needs the payloads. An event that has lost by it must not win later, only
        // because a payload is gone.
        //
        // Example: `x` above arrives after `y`, and is stale. Then the body of `y` is erased, and
        // an operator replays `x`. If nothing links the two any more, `tie = "arrival"` would let
        // `x` win. This rule keeps it stale.
        if self.has_lost_to_erased(other_id, facts)? {
            return Ok(Some(Ordering::Less));
        }
        Ok(None)
    }

    /// Returns whether an earlier attempt found the event stale by the sender's sequence, and the
    /// other event's body is gone.
    fn has_lost_to_erased(&self, other_id: &str, facts: &Facts<'_>) -> Result<bool> {
        let has_lost_before = facts
            .attempts(self.seq)?
            .iter()
            .any(|attempt| attempt.reason == Some(Reason::EarlierInSequence));
        if !has_lost_before {
            return Ok(false);
        }

        let other_payload = facts.payload_of(self.key, other_id)?;
        Ok(other_payload.is_none_or(|payload| !payload.has_body))
    }
}

/// Compares two places in a sender's sequence.
/// Returns `None` if one is missing, or if they are equal or of different kinds.
fn compare_values(value: Option<SequenceValue>, other: Option<SequenceValue>) -> Option<Ordering> {
    value?.compare(other?)
}
