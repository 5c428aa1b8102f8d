//! Two events of one entity that neither version nor time nor rank puts in order.
//!
//! Most senders' clocks tick in seconds, and several events of one thing share one. First the sender is asked: a value that
//! rises from event to event, or what an event says it changed. Where he says nothing, the source's [`Tie`] decides. Whatever it
//! was stands beside the decision.

use std::cmp::Ordering;

use bytes::Bytes;
use sekali_verify::{Change, Json, Sequence};

use super::prepare::Prepared;
use crate::db::Conn;
use crate::error::Result;
use crate::event::{Claimed, EntityKey};
use crate::headers;
use crate::mapping::Lookup;
use crate::order::tick::{Changed, Rising};
use crate::order::{EqualVersion, Position, Standing, Tie, TieRule, is_tied, stand};
use crate::reason::Reason;
use crate::source::Source;
use crate::store::{find_event, last_before, number_of};

/// An event that is held against where its entity stands.
pub(super) struct Placed<'p> {
    pub(super) source: &'p Source,
    pub(super) key: &'p EntityKey,
    pub(super) seq: i64,
    pub(super) position: &'p Position,
    /// Whether it is a variant that an operator accepted. Such an event is never ignored for its equal version.
    pub(super) is_accepted_variant: bool,
}

impl<'p> Placed<'p> {
    pub(super) fn of(prepared: &'p Prepared, key: &'p EntityKey) -> Self {
        let event = &prepared.event;
        Self {
            source: &prepared.source,
            key,
            seq: event.seq,
            position: &event.position,
            is_accepted_variant: event.bypasses_equal_version,
        }
    }

    /// Compares an event with the last one of its entity; where they are at the same place, it also says what decided.
    pub(super) async fn stand(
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
        match last.filter(|last| is_tied(rules, self.position, last, equal)) {
            None => Ok((stand(rules, self.position, last, equal), None)),
            Some(last) => {
                let (standing, rule) = self.decide(conn, &last.event_id).await?;
                Ok((standing, Some(rule)))
            }
        }
    }

    async fn decide(&self, conn: &mut Conn<'_>, last: &str) -> Result<(Standing, TieRule)> {
        let said = match &self.source.mapping.sequence {
            None => None,
            Some(Sequence::Rises(places)) if self.is_id(&places.0) => {
                let (event, last) = (Rising::read(&self.position.event_id), Rising::read(last));
                event
                    .zip(last)
                    .and_then(|(event, last)| event.compare(last))
            }
            Some(sequence) => self.sender_says(conn, sequence, last).await?,
        };
        let (ordering, reason, rule) = match (said, self.source.tie) {
            (Some(said), _) => (said, Reason::EarlierInSequence, TieRule::Sequence),
            (None, Tie::Id) => {
                let ordering = self.position.event_id.as_bytes().cmp(last.as_bytes());
                (ordering, Reason::LowerEventId, TieRule::Id)
            }
            (None, Tie::Arrival) => {
                // One that is not kept any more came long ago.
                let last = number_of(conn, self.key, last).await?.unwrap_or(0);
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

    /// Tells whether the value that rises is the event's id, which is known without its payload.
    fn is_id(&self, places: &[sekali_verify::Place]) -> bool {
        let ids = self.source.mapping.id_places();
        places
            .first()
            .is_some_and(|place| ids.first() == Some(place))
    }

    /// Reads both events, and what was before them if that is needed, for what their sender says about their order.
    async fn sender_says(
        &self,
        conn: &mut Conn<'_>,
        sequence: &Sequence,
        last: &str,
    ) -> Result<Option<Ordering>> {
        let last = match number_of(conn, self.key, last).await? {
            Some(last) => find_event(conn, last).await?,
            None => None,
        };
        let Some((event, last)) = find_event(conn, self.seq).await?.zip(last) else {
            return Ok(None);
        };
        let change = match sequence {
            Sequence::Rises(_) => {
                let (event, last) = (self.rising(event), self.rising(last));
                return Ok(event
                    .zip(last)
                    .and_then(|(event, last)| event.compare(last)));
            }
            Sequence::Follows(change) => change,
        };
        let said = self.compare(change, (&event, &last), None);
        let (None, Some(at)) = (said, self.position.occurred_at) else {
            return Ok(said);
        };
        let base = match last_before(conn, self.key, at).await? {
            Some(base) => find_event(conn, base).await?,
            None => None,
        };
        Ok(base.and_then(|base| self.compare(change, (&event, &last), Some(&base))))
    }

    fn rising(&self, event: Claimed) -> Option<Rising> {
        self.look(&event, |lookup| {
            let value = lookup.scalar(self.source.mapping.rising()).ok().flatten()?;
            Rising::read(value.as_text())
        })
    }

    fn compare(
        &self,
        change: &Change,
        (event, last): (&Claimed, &Claimed),
        base: Option<&Claimed>,
    ) -> Option<Ordering> {
        self.look(event, |event| {
            self.look(last, |last| {
                let (event, last) = (changed(&event, change), changed(&last, change));
                match base {
                    None => event.compare(last, None),
                    Some(base) => self.look(base, |base| {
                        event.compare(last, Some(changed(&base, change)))
                    }),
                }
            })
        })
    }

    fn look<T>(&self, event: &Claimed, read: impl FnOnce(Lookup<'_>) -> T) -> T {
        let body = Bytes::from(event.body.clone().unwrap_or_default());
        let mapping = &self.source.mapping;
        mapping.look(&headers::read(&event.headers), &body, read)
    }
}

fn changed<'v>(lookup: &Lookup<'v>, change: &Change) -> Changed<'v> {
    let at = |pointer| -> Option<&'v Json<'v>> { lookup.view.json()?.get(pointer).ok()? };
    Changed {
        previous: at(&change.previous),
        current: at(&change.current),
    }
}
