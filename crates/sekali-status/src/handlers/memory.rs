//! Records what an application's answers have shown about its handlers. It does no I/O.
//!
//! Each fact is the latest time at which something was seen. So two records merge by taking the
//! later times, and it does not matter which node saw an answer, or which node writes first.
//!
//! The records are stored as JSON, so the names of their fields must not change.

use std::collections::{BTreeMap, BTreeSet};

use sekali_model::handled::{HandlerKind, HandlerReport, HandlerResults, Registration};
use sekali_model::limits::MAX_KEY_BYTES;
use sekali_model::pattern::matches_pattern;
use sekali_model::timings;
use sekali_sources::app::similar_pattern;
use serde::{Deserialize, Serialize};

use super::missed::{Additions, MissedPeriod};
use crate::watch::traffic::HOUR_MS;

/// The most event types that are remembered for a source.
/// There is a limit because senders choose the types.
const MAX_TYPES: usize = 250;
/// A handler may write outside its transaction for only some events, so one clean run proves
/// nothing. It counts as fixed once it runs this long after its last such write.
const OUTSIDE_WRITE_LASTS_MS: i64 = HOUR_MS;

/// A handler that has kept appearing and disappearing for this long counts as missing, since a
/// rolling deploy would be over.
pub(super) const LONGEST_DEPLOY_MS: i64 = 10 * 60_000;
/// A handler counts as steady again after this long without being absent from an answer.
const STEADY_AFTER_MS: i64 = 60_000;

/// What is known about one application. All times are in milliseconds UTC.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ApplicationRecord {
    pub(super) listing: Option<HandlerListing>,
    named_sources: Option<NamedSources>,
    /// The sources that have sent events to the application.
    pub(super) sources: BTreeMap<String, SourceRecord>,
    /// The unknown sources that an operator has dismissed.
    dismissed_sources: BTreeSet<String>,
    additions: Additions,
}

/// The application's latest list of its handlers. A receiver need not send one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct HandlerListing {
    pub(super) at: i64,
    pub(super) handlers: Vec<Registration>,
    strict: bool,
}

/// The sources that the application last said it has handlers for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct NamedSources {
    at: i64,
    ids: BTreeSet<String>,
}

/// What is known about the handlers for one source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SourceRecord {
    /// When an answer last showed that the source has handlers.
    had_handlers_at: i64,
    pub(super) types: BTreeMap<String, EventTypeRecord>,
    /// When each handler last wrote outside its event's transaction.
    beside: BTreeMap<String, i64>,
    /// The handlers for which an operator has dismissed such writes.
    dismissed_beside: BTreeSet<String>,
}

/// What is known about the handlers for one event type.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct EventTypeRecord {
    /// When the application last finished an event of the type.
    pub(super) seen_at: i64,
    /// When an answer or a list last showed all handlers of the type.
    checked_at: i64,
    /// Whether any event of the type had a handler.
    pub(super) has_matched: bool,
    /// A handler's pattern that almost matched the last event, and so may be a typo.
    similar: Option<String>,
    pub(super) handlers: BTreeMap<String, HandlerRecord>,
    /// The events that had no handler, while one may have had a typo.
    mistyped: Option<MistypedEvents>,
    /// In a node's record, its answers about all handlers, by the handlers that they name. Only the
    /// stored record knows which other handlers they should have named.
    #[serde(skip)]
    answers: BTreeMap<BTreeSet<String>, AnsweredEvents>,
}

/// Events without a handler, whose answers named a similar type or only other sources.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct MistypedEvents {
    events: AnsweredEvents,
    /// Those patterns and sources.
    names: BTreeSet<String>,
}

/// The events whose answers named the same handlers.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct AnsweredEvents {
    /// When the oldest arrived. It may have waited in a backlog.
    since: i64,
    /// When the last was answered.
    until: i64,
}

impl AnsweredEvents {
    fn add(&mut self, other: Self) {
        self.since = self.since.min(other.since);
        self.until = self.until.max(other.until);
    }
}

/// What is known about one handler and one type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HandlerRecord {
    /// When the handler was last known to match the type.
    matched_at: i64,
    ran_at: Option<i64>,
    losses: Option<LossPeriod>,
    /// When an event last ran without the handler, after the handler had run for the type.
    bypassed_at: Option<i64>,
    /// When the oldest such event arrived. Old records lack it.
    bypassed_since: Option<i64>,
}

/// A period in which a handler was repeatedly absent from answers, with no gap longer than
/// [`STEADY_AFTER_MS`].
///
/// The time of the last match cannot show this. If only one of two processes has the handler, it
/// has always run a moment ago, and still misses half of the events.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct LossPeriod {
    first_at: i64,
    last_at: i64,
}

impl LossPeriod {
    /// Joins two periods. If the handler was steady between them, only the later period counts.
    fn join(self, other: Self) -> Self {
        let (earlier, later) = if self.last_at <= other.last_at {
            (self, other)
        } else {
            (other, self)
        };
        if later.first_at - earlier.last_at > STEADY_AFTER_MS {
            return later;
        }
        Self {
            first_at: earlier.first_at.min(later.first_at),
            ..later
        }
    }

    fn outlast_a_deploy(self) -> bool {
        self.last_at - self.first_at >= LONGEST_DEPLOY_MS
    }
}

impl HandlerRecord {
    fn matched(matched_at: i64) -> Self {
        Self {
            matched_at,
            ..Self::default()
        }
    }

    fn add_losses(&mut self, losses: Option<LossPeriod>) {
        self.losses = self
            .losses
            .into_iter()
            .chain(losses)
            .reduce(LossPeriod::join);
    }

    fn add_bypass(&mut self, events: AnsweredEvents) {
        self.bypassed_since = Some(self.bypassed_since.unwrap_or(i64::MAX).min(events.since));
        self.bypassed_at = self.bypassed_at.max(Some(events.until));
    }

    fn clear_bypass(&mut self) {
        (self.bypassed_since, self.bypassed_at) = (None, None);
    }

    /// Returns whether the handler is gone, or keeps disappearing.
    /// `checked_at` is when all handlers of the type were last shown.
    fn is_missing(self, checked_at: i64, now_ms: i64) -> bool {
        let is_gone = self.matched_at < checked_at
            && now_ms - self.matched_at >= timings::HANDLER_MISSING_AFTER.ms();
        let keeps_disappearing = |losses: LossPeriod| {
            losses.outlast_a_deploy() && now_ms - losses.last_at <= STEADY_AFTER_MS
        };
        is_gone || self.losses.is_some_and(keeps_disappearing)
    }
}

/// A handler that has run for a type, and no longer handles it.
#[derive(Debug, PartialEq)]
pub(crate) struct MissingHandler<'m> {
    pub(crate) source: &'m str,
    pub(crate) event_type: &'m str,
    pub(crate) handler: &'m str,
    /// When the handler was last known to match the type.
    pub(crate) matched_at: i64,
    pub(crate) ran_at: i64,
}

/// A handler that writes outside its event's transaction.
pub(crate) struct OutsideWriter<'m> {
    pub(crate) source: &'m str,
    pub(crate) handler: &'m str,
    /// When it last did so, in milliseconds UTC.
    pub(crate) at: i64,
}

impl ApplicationRecord {
    /// Adds what an answer says about the application as a whole: its handlers, or the sources that
    /// it has handlers for.
    pub(super) fn observe_listing(&mut self, report: &HandlerReport, now_ms: i64) {
        let ids = match &report.handlers {
            Some(handlers) => {
                self.listing = Some(HandlerListing {
                    at: now_ms,
                    handlers: handlers.clone(),
                    strict: report.strict,
                });
                handlers
                    .iter()
                    .map(|handler| handler.source.clone())
                    .collect()
            }
            None if report.sources.is_empty() => return,
            None => report.sources.iter().cloned().collect(),
        };
        self.named_sources = Some(NamedSources { at: now_ms, ids });
    }

    /// Adds the answer to an event.
    pub(super) fn observe(&mut self, handled: HandlerResults<'_>, now_ms: i64) {
        let report = handled.report;
        self.observe_listing(report, now_ms);
        let source = self.sources.entry(handled.source.to_owned()).or_default();
        let beside = report.beside.iter().map(|name| (name.clone(), now_ms));
        source.beside.extend(beside);

        // The answer to a failed attempt does not name all handlers, and its `ran` may be left from
        // an earlier attempt.
        if !handled.is_done {
            return;
        }
        if report.sources.is_empty() {
            source.had_handlers_at = now_ms;
        }
        if handled.event_type.len() <= MAX_KEY_BYTES {
            let of_type = source.types.entry(handled.event_type.to_owned());
            of_type.or_default().observe(handled, now_ms);
            source.limit_types();
        }
    }

    /// Merges in another record of the same application.
    pub(super) fn merge(&mut self, other: Self) {
        for listing in self.listing.iter().chain(&other.listing) {
            self.additions.note(&listing.handlers, listing.at);
        }

        let listings = self.listing.take().into_iter().chain(other.listing);
        self.listing = listings.max_by_key(|listing| listing.at);
        let named = self
            .named_sources
            .take()
            .into_iter()
            .chain(other.named_sources);
        self.named_sources = named.max_by_key(|named| named.at);

        for (id, incoming) in other.sources {
            self.sources
                .entry(id)
                .or_default()
                .merge(incoming, &self.additions);
        }
        if let Some(listing) = &self.listing {
            let senders = BTreeSet::from_iter(self.sources.keys().cloned());
            for (id, source) in &mut self.sources {
                source.apply_listing(id, listing);
                source.find_corrected(listing, &senders);
            }
        }
    }

    /// Lists the handlers that have run for a type, but no longer get its events.
    pub(crate) fn missing(&self, now_ms: i64) -> Vec<MissingHandler<'_>> {
        let mut missing = Vec::new();
        for (source, record) in &self.sources {
            for (event_type, of_type) in &record.types {
                missing.extend(of_type.handlers.iter().filter_map(|(handler, seen)| {
                    Some(MissingHandler {
                        source,
                        event_type,
                        handler,
                        matched_at: seen.matched_at,
                        ran_at: seen
                            .ran_at
                            .filter(|_| seen.is_missing(of_type.checked_at, now_ms))?,
                    })
                }));
            }
        }
        missing
    }

    /// Returns a handler's pattern that almost matches a type. If the list of handlers is newer
    /// than the type's last event, the list decides, because the pattern may have been corrected
    /// since.
    pub(crate) fn typo_of(&self, source: &str, event_type: &str) -> Option<String> {
        let of_type = self.sources.get(source)?.types.get(event_type)?;
        match &self.listing {
            Some(listing) if listing.at > of_type.seen_at => {
                let handlers = listing
                    .handlers
                    .iter()
                    .filter(|handler| handler.source == source);
                let patterns: Vec<_> = handlers.flat_map(|handler| handler.types.clone()).collect();
                similar_pattern(&patterns, event_type).cloned()
            }
            _ => of_type.similar.clone(),
        }
    }

    /// Lists the periods that handlers have missed, unless a handler has not been seen since.
    pub(crate) fn missed_periods(&self) -> Vec<MissedPeriod> {
        let mut periods = Vec::new();
        for (source, record) in &self.sources {
            for (event_type, of_type) in &record.types {
                periods.extend(of_type.handlers.iter().filter_map(|(handler, seen)| {
                    let until = seen.bypassed_at?;
                    (seen.matched_at >= seen.bypassed_since.unwrap_or(until)).then(|| {
                        MissedPeriod {
                            source: source.clone(),
                            event_type: event_type.clone(),
                            handler: handler.clone(),
                            since: seen.bypassed_since,
                            until,
                        }
                    })
                }));
            }
        }
        periods
    }

    /// Forgets a period, unless it has changed since it was read.
    pub(super) fn settle(&mut self, period: &MissedPeriod) {
        let source = self.sources.get_mut(&period.source);
        let of_type = source.and_then(|source| source.types.get_mut(&period.event_type));
        if let Some(seen) = of_type.and_then(|of_type| of_type.handlers.get_mut(&period.handler))
            && (seen.bypassed_since, seen.bypassed_at) == (period.since, Some(period.until))
        {
            seen.clear_bypass();
        }
    }

    /// Returns whether the application has listed a handler as one that runs after the commit.
    pub(crate) fn is_after_handler(&self, name: &str) -> bool {
        let mut listed = self.listing.iter().flat_map(|listing| &listing.handlers);
        listed.any(|handler| handler.name == name && handler.kind == HandlerKind::After)
    }

    /// Lists the handlers that write outside their event's transaction, unless an operator has
    /// dismissed that.
    pub(crate) fn beside(&self) -> Vec<OutsideWriter<'_>> {
        let mut found = Vec::new();
        for (source, record) in &self.sources {
            let open = record.beside.iter().filter(|(handler, at)| {
                let is_fixed = record.ran_at(handler) > Some(*at + OUTSIDE_WRITE_LASTS_MS);
                !is_fixed && !record.dismissed_beside.contains(*handler)
            });
            found.extend(open.map(|(handler, &at)| OutsideWriter {
                source,
                handler,
                at,
            }));
        }
        found
    }

    /// Lists the sources that have handlers and are not configured, with the time of that report.
    pub(crate) fn unknown_sources(&self, exists: impl Fn(&str) -> bool) -> Vec<(&str, i64)> {
        // A receiver without a list names its sources only when it gets an event of a source that
        // it has no handlers for. Once that source has handlers, it stops naming any. So the list
        // is outdated if an unlisted source has had handlers since.
        let is_current = |named: &&NamedSources| {
            let mut sources = self.sources.iter();
            sources.all(|(id, source)| named.ids.contains(id) || source.had_handlers_at <= named.at)
        };
        let Some(named) = self.named_sources.as_ref().filter(is_current) else {
            return Vec::new();
        };
        let open = named.ids.difference(&self.dismissed_sources);
        open.filter(|id| !exists(id))
            .map(|id| (&**id, named.at))
            .collect()
    }

    /// Ends the problems of the handler or the unknown source with this name.
    /// Returns whether there were any.
    pub(super) fn dismiss(&mut self, name: &str, exists: impl Fn(&str) -> bool) -> bool {
        let before = self.clone();
        if before
            .unknown_sources(exists)
            .iter()
            .any(|(id, _)| *id == name)
        {
            self.dismissed_sources.insert(name.to_owned());
        }

        for beside in before
            .beside()
            .iter()
            .filter(|writer| writer.handler == name)
        {
            let source = self.sources.entry(beside.source.to_owned()).or_default();
            source.dismissed_beside.insert(name.to_owned());
        }

        // A missing handler is forgotten altogether. One that is back only loses the period that it
        // has missed.
        for of_type in self
            .sources
            .values_mut()
            .flat_map(|source| source.types.values_mut())
        {
            let is_kept = |handler: &String, seen: &mut HandlerRecord| {
                handler != name
                    || seen.matched_at >= of_type.checked_at
                        && !seen.losses.is_some_and(LossPeriod::outlast_a_deploy)
            };
            of_type.handlers.retain(is_kept);
            if let Some(seen) = of_type.handlers.get_mut(name) {
                seen.clear_bypass();
            }
        }

        *self != before
    }
}

impl SourceRecord {
    /// Returns when a handler last ran, for any type.
    pub(super) fn ran_at(&self, handler: &str) -> Option<i64> {
        let types = self.types.values();
        types
            .filter_map(|of_type| of_type.handlers.get(handler)?.ran_at)
            .max()
    }

    fn merge(&mut self, other: Self, additions: &Additions) {
        self.had_handlers_at = self.had_handlers_at.max(other.had_handlers_at);
        for (handler, at) in other.beside {
            let latest = self.beside.entry(handler).or_default();
            *latest = at.max(*latest);
        }
        for (event_type, incoming) in other.types {
            let of_type = self.types.entry(event_type.clone()).or_default();
            of_type.merge(incoming, |handler| {
                additions.expected_from(handler, &event_type)
            });
        }
        self.limit_types();
    }

    /// Treats a list of handlers as an answer about every known type.
    /// So a missing handler is noticed before the next event of its type arrives.
    fn apply_listing(&mut self, id: &str, listing: &HandlerListing) {
        for (event_type, of_type) in &mut self.types {
            of_type.checked_at = of_type.checked_at.max(listing.at);
            for handler in listing
                .handlers
                .iter()
                .filter(|handler| handler.matches(id, event_type))
            {
                of_type.observe_handler(&handler.name, HandlerRecord::matched(listing.at));
            }
            let is_of_interest = |_: &String, seen: &mut HandlerRecord| {
                seen.ran_at.is_some() || seen.matched_at >= of_type.checked_at
            };
            of_type.handlers.retain(is_of_interest);
        }

        // A newer list ends the problem of a write outside the transaction, if it is `strict` or no
        // longer has the handler.
        let is_listed = |name: &str| {
            listing
                .handlers
                .iter()
                .any(|handler| handler.source == id && handler.name == name)
        };
        self.beside
            .retain(|name, at| *at >= listing.at || !listing.strict && is_listed(name));
    }

    /// Decides whether each type's first handlers have missed the events that had none. `senders`
    /// are the sources that have sent events to the application.
    ///
    /// Example: a handler for the source `strpie` is corrected to `stripe`. So a name leaves the
    /// list that no event ever had. If a handler is only added, the earlier events were not its
    /// job.
    fn find_corrected(&mut self, listing: &HandlerListing, senders: &BTreeSet<String>) {
        let arrived = Vec::from_iter(self.types.keys().cloned());
        let was_typo = |name: &String| {
            let mut handlers = listing.handlers.iter();
            !handlers.any(|handler| handler.source == *name || handler.types.contains(name))
                && !senders.contains(name)
                && !arrived
                    .iter()
                    .any(|event_type| matches_pattern(name, event_type))
        };

        for of_type in self
            .types
            .values_mut()
            .filter(|own| !own.handlers.is_empty())
        {
            if let Some(mistyped) = of_type
                .mistyped
                .take_if(|own| listing.at > own.events.until)
                && mistyped.names.iter().any(was_typo)
            {
                of_type
                    .handlers
                    .values_mut()
                    .for_each(|seen| seen.add_bypass(mistyped.events));
            }
        }
    }

    /// Forgets types until [`MAX_TYPES`] are left.
    /// Types without a handler go first, and the oldest first among equals.
    fn limit_types(&mut self) {
        while self.types.len() > MAX_TYPES {
            let types = self.types.iter();
            let least =
                types.min_by_key(|(_, of_type)| (!of_type.handlers.is_empty(), of_type.seen_at));
            let name = least.map(|(name, _)| name.clone()).unwrap_or_default();
            self.types.remove(&name);
        }
    }
}

impl EventTypeRecord {
    fn observe(&mut self, handled: HandlerResults<'_>, now_ms: i64) {
        let report = handled.report;
        let matched = HandlerRecord::matched(now_ms);
        for name in report.skipped.iter().chain(&report.missed) {
            self.observe_handler(name, matched);
        }

        // For a duplicate, `late` and `ran` are copied from its receipt.
        // They say nothing about the handlers that exist now.
        if !report.duplicate {
            for name in &report.late {
                self.observe_handler(name, matched);
            }
            for name in &report.ran {
                self.observe_handler(
                    name,
                    HandlerRecord {
                        ran_at: Some(now_ms),
                        ..matched
                    },
                );
            }
            if handled.is_for_all {
                self.checked_at = now_ms;
                self.note_losses();
                self.note_answer(handled, now_ms);
            }
        }

        self.seen_at = now_ms;
        self.has_matched |= report.duplicate || !self.handlers.is_empty();
        self.similar = similar_pattern(&report.types, handled.event_type).cloned();
    }

    fn note_answer(&mut self, handled: HandlerResults<'_>, now_ms: i64) {
        let report = handled.report;
        let names = report
            .finished()
            .chain(&report.skipped)
            .chain(&report.withheld);
        let event = AnsweredEvents {
            since: handled.received_at,
            // The event may have arrived at a node whose clock is ahead.
            until: now_ms.max(handled.received_at),
        };
        let names = BTreeSet::from_iter(names.cloned());

        let similar = similar_pattern(&report.types, handled.event_type);
        let suspects = BTreeSet::from_iter(report.sources.iter().chain(similar).cloned());
        if names.is_empty() && !suspects.is_empty() {
            self.add_mistyped(MistypedEvents {
                events: event,
                names: suspects,
            });
        }
        self.answers.entry(names).or_insert(event).add(event);
    }

    fn add_mistyped(&mut self, new: MistypedEvents) {
        let own = self.mistyped.get_or_insert(new.clone());
        own.events.add(new.events);
        own.names.extend(new.names);
    }

    /// Merges one observation of a handler into its record.
    fn observe_handler(&mut self, handler: &str, seen: HandlerRecord) {
        let record = self.handlers.entry(handler.to_owned()).or_default();
        record.matched_at = record.matched_at.max(seen.matched_at);
        record.ran_at = record.ran_at.max(seen.ran_at);
        record.add_losses(seen.losses);
    }

    /// Records a loss for each absent handler.
    /// A loss has the time of the last match, so a long absence counts only once.
    fn note_losses(&mut self) {
        for seen in self.handlers.values_mut() {
            let at = seen.matched_at;
            seen.add_losses((at < self.checked_at).then_some(LossPeriod {
                first_at: at,
                last_at: at,
            }));
        }
    }

    /// `expected_from` is [`Additions::expected_from`] for this type.
    fn merge(&mut self, other: Self, expected_from: impl Fn(&str) -> Option<i64>) {
        let known = BTreeSet::from_iter(self.handlers.keys().cloned());
        if other.seen_at >= self.seen_at {
            self.seen_at = other.seen_at;
            self.similar = other.similar;
        }
        self.checked_at = self.checked_at.max(other.checked_at);
        self.has_matched |= other.has_matched;
        if let Some(mistyped) = other.mistyped {
            self.add_mistyped(mistyped);
        }
        for (handler, seen) in other.handlers {
            self.observe_handler(&handler, seen);
        }

        for (handler, seen) in &mut self.handlers {
            let Some(ran_at) = seen.ran_at else {
                continue;
            };
            // If a receiver lists no handlers, only its answers show since when it has one.
            let without_list = if known.contains(handler) { 0 } else { ran_at };
            let expected_from = expected_from(handler).unwrap_or(without_list);
            for (names, events) in &other.answers {
                if !names.contains(handler) && events.until >= expected_from {
                    seen.add_bypass(*events);
                }
            }
        }
        self.note_losses();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const LATER: i64 = HOUR_MS;

    /// Merges answers about one type, each from a different node.
    /// Asserts that it does not matter which node writes first.
    fn after(answers: &[Value]) -> ApplicationRecord {
        let of_node = |(answer, at): (&Value, i64)| {
            let handled = HandlerResults {
                destination: Some("app"),
                source: "shop",
                event_type: "paid",
                received_at: at,
                is_for_all: answer["latest_only"].is_null(),
                is_done: answer["result"].is_null(),
                report: &serde_json::from_value(answer.clone()).unwrap(),
            };
            let mut record = ApplicationRecord::default();
            record.observe(handled, answer["at"].as_i64().unwrap_or(at));
            record
        };
        let nodes: Vec<ApplicationRecord> = answers.iter().zip(1..).map(of_node).collect();
        let (mut forwards, mut backwards) =
            (ApplicationRecord::default(), ApplicationRecord::default());
        nodes.iter().for_each(|node| forwards.merge(node.clone()));
        nodes
            .into_iter()
            .rev()
            .for_each(|node| backwards.merge(node));
        assert_eq!(
            forwards.missing(LATER).len(),
            backwards.missing(LATER).len()
        );
        assert_eq!(forwards.beside().len(), backwards.beside().len());
        forwards
    }

    fn listing(source: &str, event_type: &str) -> Value {
        json!([{ "name": "pay", "kind": "each", "source": source, "types": [event_type] }])
    }

    #[test]
    fn only_an_answer_about_all_handlers_shows_that_one_is_missing() {
        let ran = json!({ "ran": ["pay", "keep"] });
        for (next, is_missing) in [
            (json!({ "ran": ["keep"] }), true),
            (
                json!({ "result": "failed", "handlers": listing("shop", "refunded") }),
                true,
            ),
            (
                json!({ "result": "failed", "handlers": listing("shop", "pa*") }),
                false,
            ),
            (json!({ "result": "failed" }), false),
            (json!({ "ran": ["keep"], "duplicate": true }), false),
            (json!({ "ran": ["keep"], "latest_only": true }), false),
            (json!({ "ran": ["keep"], "late": ["pay"] }), false),
            (json!({ "ran": ["keep"], "skipped": ["pay"] }), false),
        ] {
            let record = after(&[ran.clone(), next.clone()]);
            let has_pay = record
                .missing(LATER)
                .iter()
                .any(|missing| missing.handler == "pay");
            assert_eq!(has_pay, is_missing, "{next}");
        }
    }

    #[test]
    fn a_handler_that_only_some_processes_have_is_missing_once_a_deploy_would_be_over() {
        let is_missing = |mixed_for_ms: i64, then_ms: i64| {
            let mut record = ApplicationRecord::default();
            for at in (1..mixed_for_ms).step_by(5000) {
                record.merge(after(&[json!({ "at": at })]));
                record.merge(after(&[json!({ "ran": ["pay"], "at": at + 1 })]));
            }
            !record.missing(mixed_for_ms + then_ms).is_empty()
        };
        assert!(!is_missing(LONGEST_DEPLOY_MS / 2, 0));
        assert!(is_missing(2 * LONGEST_DEPLOY_MS, 0));
        assert!(!is_missing(2 * LONGEST_DEPLOY_MS, STEADY_AFTER_MS));
    }

    /// Plays answers as one node writes them, in batches. Returns what `pay` has missed.
    fn missed(batches: &[&[(&[&str], i64)]]) -> Vec<(Option<i64>, i64)> {
        let mut stored = ApplicationRecord::default();
        for answers in batches {
            let mut batch = ApplicationRecord::default();
            for (ran, at) in *answers {
                let of_name = |name| json!({ "name": name, "kind": "each", "source": "shop", "types": ["pa*"] });
                let listed = Vec::from_iter(ran.iter().map(of_name));
                let handled = HandlerResults {
                    destination: Some("app"),
                    source: "shop",
                    event_type: "paid",
                    received_at: at - 1,
                    is_for_all: true,
                    is_done: true,
                    report: &serde_json::from_value(json!({ "ran": ran, "handlers": listed }))
                        .unwrap(),
                };
                batch.observe(handled, *at);
            }
            stored.merge(batch);
        }
        let periods = stored.missed_periods().into_iter();
        periods.map(|period| (period.since, period.until)).collect()
    }

    #[test]
    fn a_handler_that_is_back_has_missed_a_period() {
        let (both, log): (&[&str], &[&str]) = (&["log", "pay"], &["log"]);
        assert_eq!(missed(&[&[(both, 10)], &[(log, 20)]]), []);
        assert_eq!(
            missed(&[&[(both, 10)], &[(log, 20)], &[(log, 30), (both, 40)]]),
            [(Some(19), 30)]
        );

        // The deploy that adds `pay` takes a while.
        let added: [&[_]; 2] = [&[(log, 10)], &[(both, 20), (log, 30), (both, 40)]];
        assert_eq!(missed(&added), []);
        assert_eq!(
            missed(&[added[0], added[1], &[(log, LATER), (both, LATER + 1)]]),
            [(Some(LATER - 1), LATER)]
        );
    }

    #[test]
    fn a_stored_outcome_does_not_bring_a_handler_back() {
        let (ran, none) = (json!({ "ran": ["pay"] }), json!({}));
        for (last, missing) in [
            (json!({ "ran": ["pay"], "duplicate": true }), 1),
            (json!({ "ran": ["pay"], "result": "failed" }), 1),
            (json!({ "missed": ["pay"], "duplicate": true }), 0),
            (ran.clone(), 0),
        ] {
            let record = after(&[ran.clone(), none.clone(), last.clone()]);
            assert_eq!(record.missing(LATER).len(), missing, "{last}");
        }
    }

    #[test]
    fn a_write_beside_the_transaction_outlasts_the_next_clean_run() {
        let beside = json!({ "result": "failed", "beside": ["pay"] });
        for (next, open) in [
            (
                json!({ "ran": ["pay"], "handlers": listing("shop", "*") }),
                1,
            ),
            (
                json!({ "ran": ["pay"], "at": 2 * OUTSIDE_WRITE_LASTS_MS }),
                0,
            ),
            (
                json!({ "handlers": listing("shop", "*"), "strict": true }),
                0,
            ),
            (json!({ "handlers": [] }), 0),
        ] {
            assert_eq!(
                after(&[beside.clone(), next.clone()]).beside().len(),
                open,
                "{next}"
            );
        }
    }

    #[test]
    fn a_mistyped_source_is_unknown_until_the_real_one_has_handlers() {
        let unknown = |answers: &[Value]| after(answers).unknown_sources(|id| id == "shop").len();
        let mistyped = json!({ "sources": ["shpo"] });
        assert_eq!(unknown(&[json!({ "handlers": listing("shpo", "*") })]), 1);
        assert_eq!(unknown(&[mistyped.clone(), json!({ "result": "wait" })]), 1);
        assert_eq!(unknown(&[mistyped, json!({ "ran": ["pay"] })]), 0);
    }

    #[test]
    fn a_typo_ends_with_its_handler() {
        let mistyped = json!({ "types": ["payd"] });
        for (next, typo) in [
            (json!({ "result": "failed" }), Some("payd")),
            (
                json!({ "result": "failed", "handlers": listing("shop", "piad") }),
                Some("piad"),
            ),
            (json!({ "result": "failed", "handlers": [] }), None),
        ] {
            let record = after(&[mistyped.clone(), next.clone()]);
            assert_eq!(record.typo_of("shop", "paid").as_deref(), typo, "{next}");
        }
    }

    #[test]
    fn a_flood_of_types_does_not_displace_one_with_a_handler() {
        let mut record = after(&[json!({ "ran": ["pay"] }), json!({})]);
        for number in 0..2 * MAX_TYPES {
            let handled = HandlerResults {
                destination: Some("app"),
                source: "shop",
                event_type: &number.to_string(),
                received_at: 10,
                is_for_all: true,
                is_done: true,
                report: &HandlerReport::default(),
            };
            record.observe(handled, 10);
        }
        assert_eq!(record.sources["shop"].types.len(), MAX_TYPES);
        assert_eq!(record.missing(LATER).len(), 1);
    }
}
