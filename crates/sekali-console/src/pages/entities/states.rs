//! An entity's states over time. Consecutive events with the same state are one item, and missing
//! versions are a gap.
//!
//! The state comes from the entity's state machine. If there is none, it is the value of a column
//! named `status` or `state`. If there is no such column either, it is the event type.

use maud::{Markup, html};
use sekali_model::private::HIDDEN;
use sekali_model::reason::Status;
use sekali_model::text::counted;
use sekali_status::reports::{ColumnChange, EntityPage, EventRow, GapRow};

use crate::pages::components::{at, shown_status};

enum StateItem<'p> {
    Gap(&'p GapRow),
    State {
        /// `None` for events that were not applied and have no item before them to join, such as
        /// right after a gap.
        name: Option<&'p str>,
        /// Oldest first, and never empty.
        events: Vec<&'p EventRow>,
    },
}

fn is_applied(event: &EventRow) -> bool {
    shown_status(&event.status, event.reason.as_deref()) == Status::Processed.code()
}

/// Returns the state that an event changed the entity to.
fn new_state<'p>(page: &'p EntityPage, changes: &'p [ColumnChange], seq: i64) -> Option<&'p str> {
    if !page.states.is_empty() {
        return page.states.get(&seq).map(String::as_str);
    }
    changes
        .iter()
        .find(|change| change.event_seq == seq && matches!(&*change.column, "status" | "state"))
        .map(|change| change.after.as_deref().unwrap_or("no state"))
        .filter(|state| *state != HIDDEN)
}

/// Groups the page's events, oldest first.
fn items<'p>(page: &'p EntityPage, changes: &'p [ColumnChange]) -> Vec<StateItem<'p>> {
    let mut items = Vec::new();
    let mut gaps = page.history.gaps.iter().rev().peekable();
    let mut state = page
        .older
        .as_ref()
        .and_then(|event| new_state(page, changes, event.seq));

    for event in page.history.events.iter().rev() {
        while let Some(gap) = gaps.next_if(|gap| Some(gap.to) < event.source_version) {
            items.push(StateItem::Gap(gap));
        }

        state = new_state(page, changes, event.seq).or(state);
        let fallback = if event.event_type == "unknown" {
            "applied"
        } else {
            event.event_type.as_str()
        };
        let reached = is_applied(event).then_some(state.unwrap_or(fallback));

        // An event that was not applied, or that left the state as it was, joins the previous item.
        match items.last_mut() {
            Some(StateItem::State { name, events }) if reached.is_none() || reached == *name => {
                events.push(event)
            }
            _ => items.push(StateItem::State {
                name: reached,
                events: vec![event],
            }),
        }
    }
    items
}

fn versions(from: i64, to: i64) -> String {
    if from == to {
        format!("version {from}")
    } else {
        format!("versions {from} to {to}")
    }
}

fn state_item(name: Option<&str>, events: &[&EventRow]) -> Markup {
    let (first, last) = (events[0], events[events.len() - 1]);
    let not_applied = events.iter().filter(|event| !is_applied(event)).count();
    html! {
        li class=(name.map_or("quiet", |_| "accent")) {
            p {
                a href={ "/events/" (first.seq) } { strong { (name.unwrap_or("not applied")) } } " "
                (at(first.occurred_at.map_or(first.received_at, |ns| ns.div_euclid(1_000_000))))
            }
            p.about {
                (counted(events.len(), "event"))
                @if name.is_some() && not_applied > 0 { " (" (not_applied) " not applied)" }
                @if let Some((from, to)) = first.source_version.zip(last.source_version) { ", " (versions(from, to)) }
            }
        }
    }
}

pub(super) fn states(page: &EntityPage, changes: &[ColumnChange]) -> Markup {
    html! {
        ol.timeline {
            @for item in items(page, changes).into_iter().rev() {
                @match item {
                    StateItem::Gap(gap) => {
                        li.gap { strong { "Missing " (versions(gap.from, gap.to)) } ": never received, or no longer stored" }
                    }
                    StateItem::State { name, events } => { (state_item(name, &events)) }
                }
            }
        }
    }
}
