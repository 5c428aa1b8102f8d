//! The effect that runs a handler written in Rust. It has no keys in the config file, and
//! [`crate::handler`] has what its author sees.

use std::sync::Arc;

use sekali_db::SchemaCheckTarget;
use sekali_model::order::EffectOrder;
use sekali_verify::Payloads;

use super::{KindDescription, KindFacts};
use crate::effect::{RowKey, ValueDefinition};
use crate::handler::ErasedHandler;

impl KindDescription for Arc<dyn ErasedHandler> {
    fn facts(&self) -> KindFacts {
        KindFacts {
            default_order: EffectOrder::None,
            is_safe_to_repeat: false,
            runs_user_code: true,
            reaches_application: true,
            waits_for_row: false,
        }
    }

    fn row_key(&self) -> Option<&RowKey> {
        None
    }

    fn values(&self) -> Vec<&ValueDefinition> {
        Vec::new()
    }

    fn checks(&self, _: Option<&Payloads>) -> Vec<(String, SchemaCheckTarget)> {
        Vec::new()
    }

    fn may_reach_unnamed(&self, _: &RowKey) -> bool {
        // A handler may write any table.
        true
    }
}
