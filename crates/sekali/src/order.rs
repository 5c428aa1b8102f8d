//! The order of an entity's events, and the one comparison that every gate uses. Pure.

pub use sekali_model::order::{
    EffectOrder, EqualVersion, Position, RULES, Rule, Standing, Tie, TieRule, is_regressed,
    is_tied, stand,
};
