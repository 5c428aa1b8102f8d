//! The interface through which a worker reads the objects of notices from the provider.
//! `sekali_provider::fetch` implements it.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::event::ClaimedEvent;
use sekali_sources::Notice;

/// The fetcher of each source that has `fetch = true`, by the source's id.
pub type Fetchers = Arc<HashMap<String, Box<dyn Fetcher>>>;

/// Reads objects from one source's provider.
pub trait Fetcher: Send + Sync {
    /// Reads the object that all of these notices are about, admits the events that they announce,
    /// and returns a result for each notice.
    ///
    /// This is safe to repeat, because each of those events has a fixed id.
    /// After an error, the notices wait.
    fn fetch<'a>(
        &'a self,
        store: &'a Store,
        notices: &'a [(ClaimedEvent, Notice)],
    ) -> BoxFuture<'a, Result<Vec<FetchResult>>>;
}

/// What became of a notice. Each text goes into the notice's history, and quotes no value from a
/// payload.
#[derive(Clone, Debug)]
pub enum FetchResult {
    /// What the notice announces is stored, now or earlier.
    Done(String),
    /// The notice results in no event, for example because no effect wants it.
    Ignored(String),
    /// The notice is a live one, and its source is set to `test`.
    LiveIgnored(String),
    /// The notice only names an object, and the provider has no such object.
    Unknown,
    /// The API key may not read this object, so the notice waits without using up an attempt.
    Waits(String),
    /// The provider's API does not confirm the notice yet, so it is retried.
    Unconfirmed(String),
    /// The notice can never be confirmed, so it becomes a dead letter.
    Refused(String),
}
