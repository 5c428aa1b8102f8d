//! Lists the handlers of each application.
//! No finding is an error, because `doctor` may run before the application does.

use std::collections::BTreeMap;

use sekali_model::text::time;
use sekali_status::handlers::{HandlerLine, HandlerOverview, HandlerState};

use super::{DoctorFinding, passed, warned};

/// Lists an application's handlers, and the event types that have no handler.
///
/// `has_answered` says whether the application has just passed its test.
pub(super) fn findings(overview: &HandlerOverview, has_answered: bool) -> Vec<DoctorFinding> {
    let id = &overview.id;
    let mut findings = Vec::new();

    if overview.listed_at.is_none() && has_answered {
        findings.push(passed(format!(
            "{id} has not listed its handlers, so Sekali knows only the handlers that were \
             named in answers to events"
        )));
    } else if overview.listed_at.is_some() && overview.handlers.is_empty() {
        findings.push(warned(
            format!("{id} has no handlers"),
            "make sure that the application imports the module that registers its handlers",
        ));
    }

    for line in &overview.handlers {
        let text = format!("{id}: {}", describe(line));
        findings.push(match line.state {
            HandlerState::Active => passed(text),
            HandlerState::Missing => warned(text, "this handler no longer handles an event type \
                that it used to run for"),
            HandlerState::UnknownSource => warned(text, "the config file has no source with that id"),
            HandlerState::NotSent => warned(
                text,
                "its source sends no events to an application; add an effect with kind = \"message\"",
            ),
        });
    }

    // A type without a handler is a warning only if a handler names a similar type.
    // The other types share one line for each source.
    let mut by_source = BTreeMap::<&str, Vec<&str>>::new();
    for unmatched in &overview.unmatched {
        let (source, event_type) = (&unmatched.source, &unmatched.event_type);
        match &unmatched.similar {
            Some(similar) => findings.push(warned(
                format!("{id}: no handler has ever matched {event_type} of {source}"),
                &format!("a handler names {similar}, which may be a typo of it"),
            )),
            None => by_source.entry(source).or_default().push(event_type),
        }
    }
    findings.extend(by_source.into_iter().map(|(source, types)| {
        passed(format!(
            "{id}: no handler has ever matched these types of {source}: {}",
            types.join(", ")
        ))
    }));
    findings
}

fn describe(line: &HandlerLine) -> String {
    let HandlerLine {
        source,
        name,
        types,
        unused_types,
        ..
    } = line;
    let kind = line
        .kind
        .map_or_else(String::new, |kind| format!("{kind} "));
    let last_run = line.ran_at.map_or_else(
        || "has never run".to_owned(),
        |at| format!("last ran at {}", time(at)),
    );

    let text = format!(
        "handler {name} ({kind}{} of {source}) {last_run}",
        types.join(", ")
    );
    if unused_types.is_empty() {
        text
    } else {
        format!(
            "{text}; no event has ever matched {}",
            unused_types.join(", ")
        )
    }
}
