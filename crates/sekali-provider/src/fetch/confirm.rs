//! Confirms events that are not wholly signed. An event runs only if the API shows the same order
//! and amount, and either the same state or one that follows it.

use sekali_db::error::Result;
use sekali_engine::admit::identify::announced_event;
use sekali_engine::apply::side_paths::fetcher::FetchResult;
use sekali_model::event::{ClaimedEvent, InitialState, NewEvent};
use sekali_model::pattern::matches_pattern;
use sekali_sources::objects::Confirmation;
use sekali_verify::Settings;
use serde_json::Value;

use super::{ClaimedNotices, ObjectFetch, admitted, not_read};
use crate::api::envelope::FetchedObject;
use crate::api::item::ResponseItem;
use crate::api::objects::ObjectAnswer;
use crate::api::state::ReadPruned;

impl ObjectFetch<'_> {
    pub(super) async fn confirm(
        &mut self,
        rules: &Confirmation,
        notices: &ClaimedNotices<'_>,
    ) -> Result<Vec<FetchResult>> {
        let outcome = match self.reader.one(&self.kind, &notices[0].1.id).await? {
            ObjectAnswer::Found(reads) => {
                let mut outcomes = Vec::new();
                for (notice, _) in notices {
                    outcomes.push(self.confirm_one(rules, notice, &reads[0]).await?);
                }
                return Ok(outcomes);
            }
            ObjectAnswer::Unknown => FetchResult::Unconfirmed(
                "the API does not know this transaction; the notification may be forged, or \
                 api.url may be for the wrong mode (test or live)"
                    .to_owned(),
            ),
            ObjectAnswer::Refused(status, error) => not_read(status, &error),
        };
        Ok(vec![outcome; notices.len()])
    }

    /// Compares one notice with the object that the API shows, and admits what the API confirms.
    async fn confirm_one(
        &self,
        rules: &Confirmation,
        notice: &ClaimedEvent,
        read: &FetchedObject,
    ) -> Result<FetchResult> {
        let (claimed, current) = match (
            announced_event(self.source, notice, self.store.clock().now_ms()),
            read.own_event(),
        ) {
            (Ok(claimed), Ok(current)) => (claimed, current),
            (Err(problem), _) | (_, Err(problem)) => return Ok(FetchResult::Refused(problem)),
        };

        let body = claimed.body.clone();
        let both = [
            ResponseItem::parse(&body).unwrap_or(ResponseItem::NONE),
            read.item(),
        ];
        if let Some(field) = rules
            .same
            .iter()
            .find(|field| !is_same(both.map(|item| item.at(field))))
        {
            return Ok(FetchResult::Refused(format!(
                "the API has another {field} than this notification, so it may be forged"
            )));
        }

        // An unusable event would take the id of the genuine one, and one with a later time would
        // win over the states that follow it.
        let is_usable = claimed.initial_state == InitialState::Due;
        let time_order = claimed
            .position
            .occurred_at
            .cmp(&current.position.occurred_at);
        if self.is_same_event(&claimed, &current) {
            // Anyone may have changed an unsigned field, so the API's version is admitted if the
            // two differ.
            let event = if is_usable && time_order.is_eq() && self.agrees(both) {
                claimed
            } else {
                current
            };
            return Ok(admitted(&self.admit(vec![event]).await?));
        }

        if !has_passed(rules, both) {
            return Ok(FetchResult::Unconfirmed(format!(
                "the API has the state {}, which does not confirm this notification; it may be \
                 forged",
                current.event_type
            )));
        }
        if !is_usable || time_order.is_gt() {
            let problem = "the notification is unusable, or is dated later than a newer state that \
                           the API has, so it may be forged";
            return Ok(FetchResult::Refused(problem.to_owned()));
        }

        let pruned_ms = self.store.read(ReadPruned(self.source.id.clone())).await?;
        let mut events = vec![claimed];
        // The newer state runs all effects only if it cannot have run before.
        // Otherwise it only writes rows.
        if read.earliest_ms() >= pruned_ms.max(self.fetcher.start_ms) {
            events.push(current);
        } else {
            self.write_rows(read).await?;
        }
        Ok(admitted(&self.admit(events).await?))
    }

    /// Returns whether two events have the same id, apart from the code in it.
    fn is_same_event(&self, one: &NewEvent, other: &NewEvent) -> bool {
        let [one_parts, other_parts] = [one, other].map(|event| {
            self.source
                .sender
                .around_code(&event.event_type, &event.event_id)
        });
        one.event_id == other.event_id || (one_parts.is_some() && one_parts == other_parts)
    }

    /// Returns whether an event has the answer's value in each field that both have.
    fn agrees(&self, [claimed, answer]: [ResponseItem<'_>; 2]) -> bool {
        let is_volatile = |name: &String| {
            self.kind
                .object
                .volatile
                .iter()
                .any(|field| field.tokens() == std::slice::from_ref(name))
        };
        let (Some(claimed), Some(answer)) = (claimed.members(), answer.members()) else {
            return false;
        };
        answer.iter().all(|(name, value)| {
            is_volatile(name)
                || claimed.get(name).is_none_or(|claimed_value| {
                    is_same([Some(ResponseItem(claimed_value)), Some(ResponseItem(value))])
                })
        })
    }
}

/// Returns whether two values are equal.
/// `10000.00` and `10000` are the same amount, but `007` and `7` are different ids.
fn is_same(both: [Option<ResponseItem<'_>>; 2]) -> bool {
    let [one, other] = both.map(|item| {
        let text = item?.text();
        if text.contains('.') && text.parse::<f64>().is_ok() {
            return Some(Value::from(
                text.trim_end_matches('0').trim_end_matches('.'),
            ));
        }
        Some(if text.starts_with(['{', '[']) {
            serde_json::from_str(&text).unwrap_or_else(|_| text.into())
        } else {
            text.into()
        })
    });
    one == other
}

/// Returns whether the API's state follows the claimed one.
/// `both` has the claimed object, and then the API's.
fn has_passed(rules: &Confirmation, both: [ResponseItem<'_>; 2]) -> bool {
    let state = |item: ResponseItem<'_>| {
        rules
            .state
            .iter()
            .find_map(|template| item.expand(template, &Settings::default()))
    };
    let [Some(claimed), Some(current)] = both.map(state) else {
        return false;
    };
    let earlier = rules
        .followed_by
        .iter()
        .filter(|(pattern, _)| matches_pattern(pattern, &claimed));

    // A state can only follow itself if its total has grown, as with a second partial refund.
    let [claimed_total, current_total] =
        both.map(|item| rules.total.as_ref().map_or(0.0, |at| item.amount(at)));
    let has_grown = if claimed == current {
        claimed_total < current_total
    } else {
        claimed_total <= current_total
    };
    has_grown
        && earlier
            .flat_map(|(_, later)| later)
            .any(|pattern| matches_pattern(pattern, &current))
}
