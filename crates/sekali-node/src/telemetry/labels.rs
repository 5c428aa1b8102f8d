//! Metric labels, with a limit on the number of values of the `type` label.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};

use prometheus_client::encoding::EncodeLabelSet;

/// The most event types per source that get their own label. Further ones are counted as `other`.
const MAX_TYPES: usize = 200;

/// The event types that have a label, by source.
#[derive(Default)]
pub(super) struct TypeLabels {
    seen: Mutex<HashMap<Arc<str>, HashSet<Arc<str>>>>,
}

impl TypeLabels {
    /// Returns the label value for an event type.
    pub(super) fn name(&self, source: &Arc<str>, event_type: &str) -> Arc<str> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let types = seen.entry(source.clone()).or_default();
        if let Some(known) = types.get(event_type) {
            return known.clone();
        }
        if types.len() >= MAX_TYPES {
            return "other".into();
        }
        let name: Arc<str> = event_type.into();
        types.insert(name.clone());
        name
    }
}

pub(super) type Labels<const N: usize> = [(&'static str, Arc<str>); N];

/// A metric's labels, as names and values.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct LabelSet<const N: usize>(pub(super) Labels<N>);

impl<const N: usize> EncodeLabelSet for LabelSet<N> {
    fn encode(
        &self,
        encoder: &mut prometheus_client::encoding::LabelSetEncoder<'_>,
    ) -> std::fmt::Result {
        use prometheus_client::encoding::EncodeLabel as _;
        for (name, value) in &self.0 {
            (*name, &**value).encode(encoder.encode_label())?;
        }
        Ok(())
    }
}
