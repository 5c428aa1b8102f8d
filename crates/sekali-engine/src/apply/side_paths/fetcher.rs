//! What a worker needs to have the objects of notices read. `sekali_provider::fetch` does it.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::event::ClaimedEvent;

use crate::sources::source::Notice;

/// The fetcher of each source that has `fetch = true`, by its id.
pub type Fetchers = Arc<HashMap<String, Box<dyn Fetcher>>>;

/// Reads objects from one source's provider.
pub trait Fetcher: Send + Sync {
    /// Reads the one object of some notices, admits the events that they announce, and returns an outcome for each notice.
    ///
    /// It is safe to repeat, because each of those events has a fixed id. After an error, the notices wait.
    fn fetch<'a>(
        &'a self,
        store: &'a Store,
        notices: &'a [(ClaimedEvent, Notice)],
    ) -> BoxFuture<'a, Result<Vec<FetchResult>>>;
}

/// What became of a notice. Each text is for its history, and quotes no value.
#[derive(Clone, Debug)]
pub enum FetchResult {
    /// Its events are stored, if it has any.
    Done(String),
    /// It is bare, and the provider has no such object.
    Unknown,
    /// The API does not confirm it yet.
    Unconfirmed(String),
    /// It never will.
    Refused(String),
}
