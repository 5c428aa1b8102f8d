//! The part of a customer's page that shows the newest state.

use maud::{Markup, html};
use sekali_status::customers::states::{NewestState, StateAnswer, StateObject};

use crate::pages::components::{at, facts, name, status, text};

/// How many objects of a part are listed. Providers list the newest first.
const MAX_OBJECTS: usize = 5;

/// Renders a state with its causes and the handlers' answers.
pub(super) fn render(state: &NewestState) -> Markup {
    let read = html! {
        (at(state.read_at)) " " a href={ "/events/" (state.seq) } { "Show the whole state" }
    };
    let causes = html! {
        @for cause in &state.causes {
            div { (name(&cause.event_type)) @if let Some(id) = &cause.id { " " span.id { (id) } } }
        }
    };
    let answers = html! {
        @for answer in &state.answers { (render_answer(answer)) }
        @if state.answers.is_empty() { "It has not been sent yet." }
    };

    let labels = Vec::from_iter(state.parts.keys().map(|part| label(part)));
    let mut rows = vec![
        ("Read", read),
        ("Read because of", causes),
        ("Handlers", answers),
    ];
    let objects = state.parts.values().map(|objects| render_objects(objects));
    rows.extend(labels.iter().map(String::as_str).zip(objects));
    html! { h2 { "Newest state" } (facts(&rows)) }
}

/// Turns `checkout_sessions` into `Checkout sessions`.
fn label(part: &str) -> String {
    let mut label = part.replace('_', " ");
    if let Some(first) = label.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    label
}

fn render_answer(answer: &StateAnswer) -> Markup {
    html! {
        div {
            (status(&answer.status)) " " (name(&answer.destination))
            @if let Some(message) = &answer.message { ": " (text(message)) }
        }
        @if let Some(changes) = &answer.changes {
            @for change in changes { div { code { (text(change)) } } }
            @if changes.is_empty() { div { "Nothing has changed." } }
        }
    }
}

fn render_objects(objects: &[StateObject]) -> Markup {
    html! {
        @for object in objects.iter().take(MAX_OBJECTS) {
            div { (name(&object.id)) @if let Some(status) = &object.status { ", " (name(status)) } }
        }
        @if objects.len() > MAX_OBJECTS { div.about { "and " (objects.len() - MAX_OBJECTS) " more" } }
        @if objects.is_empty() { "none" }
    }
}
