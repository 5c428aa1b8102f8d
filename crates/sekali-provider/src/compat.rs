//! Released methods that take a released type of the engine. Nothing in the workspace calls them.

use std::sync::Arc;

use sekali_db::error::Result;
use sekali_sources::Source;
use sekali_sources::compat::SourceSettings;

use crate::reconcile::{ReadSecret, Reconciler};

impl Reconciler {
    /// Validates the settings. `keys_kept_ms` is the retention of the source's keys.
    pub fn new(
        source: Arc<Source>,
        config: &SourceSettings,
        keys_kept_ms: Option<i64>,
        read_secret: ReadSecret,
    ) -> Result<Self> {
        Self::from_definition(source, config, keys_kept_ms, read_secret)
    }
}
