//! Fetches and caches the verification keys that providers publish.
//!
//! Verification does no I/O. It names the document that it lacks, this module fetches it, and the
//! request is verified again. If the fetch fails, the delivery is refused and the sender is asked
//! to retry.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use sekali_db::error::Result;
use sekali_sources::{Source, Sources};
use sekali_verify::{KeyDocument, KeyDocuments};

use super::KeyOptions;
use crate::client::{
    CacheLifetimes, DocumentFetcher, FetchClient, FetchError, FetchLimits, FetchPolicy,
    FetchRequest, KeyCache,
};

/// The documents that were fetched, and the client that fetches them.
pub(crate) struct FetchedKeys {
    /// One cache per source, so that deliveries to one source cannot evict another's keys.
    caches: HashMap<Arc<str>, KeyCache>,
    fetcher: Arc<dyn DocumentFetcher>,
    /// Additional root certificates, in PEM.
    roots: Vec<u8>,
    /// Whether documents may come from private addresses.
    allow_private: bool,
}

impl FetchedKeys {
    pub(crate) fn new(options: &KeyOptions, sources: &Sources) -> Result<Self> {
        let roots = options.further_roots.clone();
        let limits = FetchLimits {
            within: options.timeout,
            ..FetchLimits::default()
        };
        let fetcher: Arc<dyn DocumentFetcher> =
            Arc::new(FetchClient::new(limits, roots.as_deref())?);

        let lifetimes = CacheLifetimes {
            keep: options.keep,
            between_refreshes: options.refresh,
            ..CacheLifetimes::default()
        };
        let cache_for = |source: &Arc<Source>| {
            let cache = KeyCache::new(fetcher.clone(), lifetimes);
            (source.id.clone(), cache)
        };
        Ok(Self {
            caches: sources.iter().map(cache_for).collect(),
            fetcher,
            roots: roots.unwrap_or_default(),
            allow_private: options.allow_private,
        })
    }

    /// Returns a view of a source's documents at `now_ms`.
    pub(crate) fn at(&self, source: &str, now_ms: i64) -> RequestKeys<'_> {
        RequestKeys {
            keys: self,
            cache: self.caches.get(source),
            now_ms,
            refreshed: None,
        }
    }

    /// Calls the confirmation URL of a handshake.
    pub(crate) async fn confirm(&self, url: &str, hosts: &[String]) -> Result<(), FetchError> {
        let request = self.request(url, None, hosts)?;
        self.fetcher.fetch(request).await.map(drop)
    }

    /// Builds a request that may go only to `hosts`, because the sender can influence `url`.
    /// With `post` it is a POST of that JSON.
    fn request(
        &self,
        url: &str,
        post: Option<&str>,
        hosts: &[String],
    ) -> Result<FetchRequest, FetchError> {
        let mut policy = FetchPolicy::hosts(hosts.iter().map(String::as_str))
            .map_err(|_| FetchError::HostNotAllowed)?;
        if self.allow_private {
            policy = policy.allow_private();
        }
        let policy = Arc::new(policy);
        Ok(match post {
            Some(json) => FetchRequest::post(url, Bytes::copy_from_slice(json.as_bytes()), policy),
            None => FetchRequest::get(url, policy),
        })
    }
}

/// The documents as one request sees them.
pub(crate) struct RequestKeys<'k> {
    keys: &'k FetchedKeys,
    cache: Option<&'k KeyCache>,
    now_ms: i64,
    /// The document that was refreshed for this request.
    refreshed: Option<Bytes>,
}

impl RequestKeys<'_> {
    /// Fetches a document that verification needs, if `may_fetch` allows it.
    pub(crate) async fn fetch(
        &mut self,
        document: &KeyDocument,
        may_fetch: impl FnOnce() -> bool,
    ) -> Result<(), FetchError> {
        let cache = self.cache.ok_or(FetchError::HostNotAllowed)?;
        let post = document.post.as_deref();
        let request = self.keys.request(&document.url, post, &document.hosts)?;
        if document.is_refresh {
            self.refreshed = Some(cache.refresh(&request, self.now_ms, may_fetch).await?);
        } else {
            cache.get(&request, self.now_ms, may_fetch).await?;
        }
        Ok(())
    }
}

impl KeyDocuments for RequestKeys<'_> {
    fn find(&self, document: &KeyDocument) -> Option<Bytes> {
        if document.is_refresh {
            return self.refreshed.clone();
        }
        let post = document.post.as_deref();
        let request = self.keys.request(&document.url, post, &document.hosts);
        self.cache?.cached(&request.ok()?, self.now_ms)
    }

    fn extra_roots(&self) -> &[u8] {
        &self.keys.roots
    }
}
