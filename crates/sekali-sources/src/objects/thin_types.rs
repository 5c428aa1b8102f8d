//! The table of a provider's thin event types.
//! `scripts/event-types` generates it from the provider's SDK.

use std::sync::LazyLock;

use serde::Deserialize;

/// The thin types that are about one kind of object.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ThinTypeGroup {
    /// The provider's name for the object. `None` for the types that have no object.
    pub(crate) object: Option<String>,
    /// The path of one such object in the API, if its id is all that it takes.
    pub(crate) path: Option<String>,
    /// The types, as the provider spells them.
    pub(crate) types: Vec<String>,
}

#[derive(Deserialize)]
struct ThinTypeFile {
    group: Vec<ThinTypeGroup>,
}

static STRIPE: LazyLock<ThinTypeFile> = LazyLock::new(|| {
    toml::from_str(include_str!("stripe-thin.toml"))
        .unwrap_or_else(|problem| panic!("the thin types of stripe cannot be read: {problem}"))
});

/// Returns a preset's table, which is empty unless its provider has thin events.
pub(crate) fn thin_types(preset: &str) -> &'static [ThinTypeGroup] {
    match preset {
        "stripe" => &STRIPE.group,
        _ => &[],
    }
}
