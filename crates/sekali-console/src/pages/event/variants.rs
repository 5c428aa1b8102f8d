//! An event's variants: how each differs from the event, and the forms that accept or dismiss it.

use maud::{Markup, html};
use sekali_engine::store::VariantRow;
use sekali_status::display::differences::{Difference, differences};
use sekali_status::reports::EventHistory;

use super::body_link;
use super::folding::foldable;
use crate::auth::Visitor;
use crate::pages::components::{at, form_key, table, text, why};
use crate::pages::effect_choice::{chosen_effects, confirm_repeats, effect_fields};
use crate::pages::handler::{PageError, SubmittedForm};
use crate::state::ConsoleState;

/// The most differences that are shown between two bodies.
const MAX_DIFFERENCES: usize = 200;

/// Accepts a variant with the effects that the form has chosen, and returns its event's number.
pub(super) async fn accept(
    console: &ConsoleState,
    form: &SubmittedForm,
    history: &EventHistory,
    variant: i64,
) -> Result<i64, PageError> {
    let mut preview = console.preview_variant(history, variant)?;
    let mut effects = None;
    if !preview.effects.is_empty() {
        let names = chosen_effects(form)?;
        preview.keep_only(&names);
        effects = Some(names);
    }

    confirm_repeats(form, &preview, &format!("/events/{}", history.event.seq))?;
    let actor = form.actor();
    Ok(console.accept(&actor, history, variant, effects).await?)
}

/// Lists the event's variants. Their differences and bodies are shown only if `is_open`.
pub(super) fn list(
    console: &ConsoleState,
    visitor: &Visitor,
    history: &EventHistory,
    is_open: bool,
) -> Markup {
    html! {
        @for variant in &history.variants {
            section.card {
                h2 { "Variant: " (history.variant_words(variant)) }
                p {
                    "Times received: " (variant.seen) ", last " (at(variant.last_at)) "; "
                    (variant.decision.as_deref().unwrap_or("not reviewed yet"))
                }
                @if history.is_repeat(variant) {
                    p {
                        "It arrived as " code { (variant.event_id) } ", with the signed content of this event. "
                        "Accept it if the sender shows that a value changed back. Otherwise it may be a captured request."
                    }
                }
                @if variant.body.is_some() && variant.body == history.body {
                    p { "The two bodies are equal." }
                } @else if is_open {
                    (content(console, history, variant))
                } @else if visitor.person.reads_bodies {
                    (body_link(history, "Show the differences", "#variants"))
                }
                @if variant.decision.is_none() && visitor.is_operator() {
                    (forms(console, visitor, history, variant))
                }
            }
        }
    }
}

fn content(console: &ConsoleState, history: &EventHistory, variant: &VariantRow) -> Markup {
    let source = &history.event.source;
    let Some(body) = &variant.body else {
        return html! { p { "Its body is no longer stored." } };
    };

    // Comparing large bodies is slow, and must not block deliveries on this thread.
    let found = history.body.as_ref().map(|original| {
        let redact = |body: &[u8]| console.redacted_body(source, body);
        tokio::task::block_in_place(|| differences([original, body], redact, MAX_DIFFERENCES))
    });
    let row = |Difference { place, values }: &Difference| {
        Vec::from_iter([place].into_iter().chain(values).map(text))
    };
    html! {
        @match found.as_deref() {
            None => p { "The original's body is no longer stored." },
            Some([]) => p { "The bodies have the same values. They differ only in their layout." },
            Some(found) => div.differences {
                (table("Differences", &["Path", "Original", "Variant"], &Vec::from_iter(found.iter().map(row))))
                @if found.len() == MAX_DIFFERENCES { p.about { "These are the first " (MAX_DIFFERENCES) "." } }
            },
        }
        details { summary { "The variant's body" } (foldable(&console.shown_body(source, body))) }
    }
}

fn forms(
    console: &ConsoleState,
    visitor: &Visitor,
    history: &EventHistory,
    variant: &VariantRow,
) -> Markup {
    let action = |act: &str| format!("/events/{}/{act}", history.event.seq);
    let hidden =
        || html! { (form_key(visitor)) input type="hidden" name="variant" value=(variant.id); };
    html! {
        @match console.preview_variant(history, variant.id) {
            Ok(preview) => form.inline method="post" action=(action("accept")) {
                (hidden()) (effect_fields(&preview))
                (why(&format!("why-accept-{}", variant.id), false))
                button { "Accept as a separate event" }
            },
            Err(problem) => p.about { "It cannot be accepted: " (problem.detail) },
        }
        form.inline method="post" action=(action("dismiss")) {
            (hidden())
            (why(&format!("why-dismiss-{}", variant.id), false))
            button { "Dismiss" }
        }
    }
}
