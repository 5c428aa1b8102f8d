//! Lets an operator choose the effects of a replay or an accepted variant, and asks before one of
//! them adds, sends or calls a handler a second time.

use std::collections::BTreeMap;

use maud::{Markup, html};
use sekali_model::text::counted;
use sekali_status::reports::{EffectCount, ReplayPreview};

use super::components::form_key;
use super::handler::{PageError, SubmittedForm};
use crate::problem::Problem;

/// The start of the name of each effect's checkbox.
const FIELD_PREFIX: &str = "effect:";

/// Renders a checkbox for each effect.
///
/// Only an effect that writes rows, and has not run for some of the events, is chosen in advance.
/// One that has run would overwrite what the application has changed since.
pub(super) fn effect_fields(preview: &ReplayPreview) -> Markup {
    html! {
        @if !preview.effects.is_empty() {
            fieldset.effects {
                legend { "Effects to run" }
                @for effect in &preview.effects {
                    @let is_chosen = !effect.needs_confirmation && effect.lacking > 0;
                    label {
                        input type="checkbox" name={ (FIELD_PREFIX) (effect.name) } value="true" checked[is_chosen];
                        " " strong { (effect.name) } " " (consequence(effect))
                    }
                }
            }
        }
    }
}

fn consequence(effect: &EffectCount) -> Markup {
    let lacking = counted(effect.lacking, "event");
    html! {
        @if effect.repeats > 0 {
            span.status.odd { "runs a second time for " (counted(effect.repeats, "event")) }
        } @else if effect.lacking > 0 {
            span.about { "has not run for " (lacking) }
        } @else if effect.needs_confirmation {
            span.about { "is skipped, because newer events have run it" }
        } @else {
            span.about { "has run, and overwrites what your application has changed since" }
        }
    }
}

/// Returns the names of the effects that a form has chosen. Fails if it has chosen none.
pub(super) fn chosen_effects(form: &SubmittedForm) -> Result<Vec<String>, Problem> {
    let names = form.fields.keys();
    let names = names.filter_map(|field| field.strip_prefix(FIELD_PREFIX));
    let mut names = Vec::from_iter(names.map(str::to_owned));
    if names.is_empty() {
        return Err(Problem::invalid(
            "Nothing was done. Go back, and choose at least one effect.",
        ));
    }
    names.sort_unstable();
    Ok(names)
}

/// Returns a question, unless nothing is repeated, or the form has confirmed exactly these repeats
/// and has a reason. `back` is the page to which a refusal leads.
pub(super) fn confirm_repeats(
    form: &SubmittedForm,
    preview: &ReplayPreview,
    back: &str,
) -> Result<(), PageError> {
    let repeats = preview.repeats();
    let summary = repeats.join("; ");
    let why = form.get("why");
    let is_confirmed = form.get("confirmed").as_ref() == Some(&summary) && why.is_some();
    if repeats.is_empty() || is_confirmed {
        return Ok(());
    }

    let mut kept = BTreeMap::from_iter(&form.fields);
    kept.retain(|name, _| !["why", "confirmed"].contains(&name.as_str()));
    Err(PageError::Question(html! {
        h1 { "Run these effects a second time?" }
        section.card {
            p.problem role="alert" { "Whatever they add, send or call is done twice. That cannot be undone." }
            ul { @for repeat in &repeats { li { strong { (repeat) } } } }
            form.inline method="post" action=(form.path) {
                (form_key(&form.visitor))
                @for (name, value) in kept { input type="hidden" name=(name) value=(value); }
                input type="hidden" name="confirmed" value=(summary);
                label for="why-confirmed" { "Reason" }
                input #why-confirmed name="why" maxlength="500" required pattern=r".*\S.*" value=[why];
                button.primary { "Run them again" }
                " " a.button href=(back) { "Cancel" }
            }
        }
    }))
}
