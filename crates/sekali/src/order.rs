//! The order of an entity's events, and the one comparison that every gate uses. Pure.

pub use sekali_model::order::{EffectOrder, EqualVersion, Position, Tie, TieRule};
pub use sekali_order::{Freshness as Standing, RULES, Rule, compare, is_regressed, is_tied};

/// The former name of [`compare`].
#[deprecated(note = "use `compare`")]
pub fn stand(
    rules: &[Rule],
    event: &Position,
    entity: Option<&Position>,
    equal: EqualVersion,
) -> Standing {
    compare(rules, event, entity, equal)
}
