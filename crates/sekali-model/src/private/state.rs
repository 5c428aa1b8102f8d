//! Applies private paths, which users write for webhooks, to the objects in a customer's state.

use sekali_verify::Json;

use crate::event::CUSTOMER_STATE;

/// Returns the further paths that are private in a document, if it is a customer's state.
///
/// Stripe has a webhook's object at `/data/object`, and Paddle at `/data`. So `/data/object/email`
/// also means `/customer/email`, and `/*/*/email` for the objects in the state's lists.
pub(super) fn paths_in(json: &Json<'_>, paths: &[&[String]]) -> Vec<Vec<String>> {
    let Json::Object(members) = json else {
        return Vec::new();
    };
    let mut members = members.iter();
    if !members.any(|(name, value)| {
        name.as_str() == Some("type") && value.as_str() == Some(CUSTOMER_STATE)
    }) {
        return Vec::new();
    }

    let mut translated = Vec::new();
    for path in paths {
        let Some(in_data) = after(path, "data") else {
            continue;
        };
        for in_object in [Some(in_data), after(in_data, "object")]
            .into_iter()
            .flatten()
        {
            for start in [&["customer"][..], &["*", "*"]] {
                let start = start.iter().map(|step| (*step).to_owned());
                translated.push(start.chain(in_object.iter().cloned()).collect());
            }
        }
    }
    translated
}

/// Returns the rest of a path whose first step leads to the member `name`.
fn after<'p>(path: &'p [String], name: &str) -> Option<&'p [String]> {
    let (first, rest) = path.split_first()?;
    (first == name || first == "*").then_some(rest)
}
