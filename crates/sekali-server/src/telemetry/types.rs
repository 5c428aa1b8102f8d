//! The types of events that are counted one by one.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};

/// Event types that have numbers of their own, per source; more are counted as `other`.
const MAX_TYPES: usize = 200;

/// Bounds the types that a source can make us count.
#[derive(Default)]
pub(super) struct TypeLabels {
    seen: Mutex<HashSet<(Arc<str>, Arc<str>)>>,
}

impl TypeLabels {
    /// Returns the name that a type is counted under.
    pub(super) fn name(&self, source: &Arc<str>, event_type: &str) -> Arc<str> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (source.clone(), Arc::from(event_type));
        if seen.contains(&key) {
            return key.1;
        }
        if seen.iter().filter(|(of, _)| of == source).count() >= MAX_TYPES {
            return "other".into();
        }
        seen.insert(key.clone());
        key.1
    }
}
