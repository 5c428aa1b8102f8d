//! Token buckets that limit verified deliveries per source or tenant, and unverified deliveries per
//! address.
//!
//! Behind a proxy, genuine senders may share an address with a forger. So the limit per address
//! never applies to a correct signature. A wrong signature gets 429 instead of 401 once the
//! address's bucket is empty. Key fetches are limited too, since unverified requests cause them.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use sekali_sources::{RateLimit, Sources};

/// The most addresses or tenants that are tracked for one limit.
const MAX_BUCKETS: usize = 10_000;

/// The limit on key fetches per address. A sender has only a handful of keys.
const FETCHES_PER_ADDRESS: RateLimit = RateLimit {
    per_second: 1,
    burst: Some(10),
};
/// The limit on key fetches per source.
const FETCHES_PER_SOURCE: RateLimit = RateLimit {
    per_second: 5,
    burst: Some(20),
};

/// The limit on requests to unknown paths that are verified.
const STRAY_SAMPLE: RateLimit = RateLimit {
    per_second: 1,
    burst: Some(20),
};

/// All buckets of a process.
pub(crate) struct Throttle {
    /// Limits the unverified requests of each address.
    unverified: Buckets<IpAddr>,
    /// Limits the key fetches that each address causes.
    address_fetches: Buckets<IpAddr>,
    /// Limits the key fetches for each source.
    source_fetches: HashMap<Arc<str>, Mutex<TokenBucket>>,
    /// Limits the verified deliveries of each source that has a `rate_limit`.
    /// With `secrets_query`, each tenant has its own bucket.
    verified: HashMap<Arc<str>, Buckets<Option<String>>>,
    /// Limits the requests to unknown paths that are verified.
    strays: Buckets<()>,
}

/// A bucket for each address or tenant.
struct Buckets<K> {
    limit: RateLimit,
    buckets: Mutex<HashMap<K, TokenBucket>>,
}

/// Each request takes one token. Tokens come back at the limit's rate, up to its burst.
#[derive(Clone, Copy, Debug)]
struct TokenBucket {
    tokens: f64,
    /// When `tokens` was computed.
    at_ms: i64,
}

impl TokenBucket {
    fn full(limit: RateLimit, now_ms: i64) -> Self {
        Self {
            tokens: capacity(limit),
            at_ms: now_ms,
        }
    }

    /// Takes a token. The error is the number of seconds until there is one.
    fn take(&mut self, limit: RateLimit, now_ms: i64) -> Result<(), u64> {
        let rate = f64::from(limit.per_second);
        // The clock may have been set back, which must not remove tokens.
        let elapsed_secs = now_ms.saturating_sub(self.at_ms).max(0) as f64 / 1000.0;
        self.tokens = (self.tokens + elapsed_secs * rate).min(capacity(limit));
        self.at_ms = now_ms;

        if self.tokens < 1.0 {
            let wait_secs = (1.0 - self.tokens) / rate;
            return Err(wait_secs.ceil().max(1.0) as u64);
        }
        self.tokens -= 1.0;
        Ok(())
    }
}

fn capacity(limit: RateLimit) -> f64 {
    f64::from(limit.burst.unwrap_or(limit.per_second).max(1))
}

impl Throttle {
    pub(crate) fn new(unverified: RateLimit, sources: &Sources) -> Self {
        let full_bucket = |limit| Mutex::new(TokenBucket::full(limit, 0));
        let source_fetches = sources
            .iter()
            .map(|source| (source.id.clone(), full_bucket(FETCHES_PER_SOURCE)))
            .collect();
        let verified = sources
            .iter()
            .filter_map(|source| Some((source.id.clone(), Buckets::new(source.rate_limit?))))
            .collect();

        Self {
            unverified: Buckets::new(unverified),
            address_fetches: Buckets::new(FETCHES_PER_ADDRESS),
            source_fetches,
            verified,
            strays: Buckets::new(STRAY_SAMPLE),
        }
    }

    /// Counts a request to an unknown path, and returns whether it is in the sample.
    pub(crate) fn charge_stray(&self, now_ms: i64) -> bool {
        self.strays.take((), now_ms).is_ok()
    }

    /// Counts a verified delivery to a source. The error is the `Retry-After` in seconds.
    pub(crate) fn charge_verified(
        &self,
        source: &str,
        tenant: Option<&str>,
        now_ms: i64,
    ) -> Result<(), u64> {
        match self.verified.get(source) {
            Some(buckets) => buckets.take(tenant.map(str::to_owned), now_ms),
            None => Ok(()),
        }
    }

    /// Counts an unverified delivery from an address. The error is the `Retry-After` in seconds.
    pub(crate) fn charge_unverified(&self, address: IpAddr, now_ms: i64) -> Result<(), u64> {
        self.unverified.take(address, now_ms)
    }

    /// Counts a key fetch and returns whether it is within the limits.
    pub(crate) fn charge_key_fetch(
        &self,
        source: &str,
        address: Option<IpAddr>,
        now_ms: i64,
    ) -> bool {
        // The address is checked first, so that one address over its limit does not use up the
        // source's fetches.
        if address.is_some_and(|address| self.address_fetches.take(address, now_ms).is_err()) {
            return false;
        }
        self.source_fetches.get(source).is_some_and(|bucket| {
            let mut bucket = bucket.lock().unwrap_or_else(PoisonError::into_inner);
            bucket.take(FETCHES_PER_SOURCE, now_ms).is_ok()
        })
    }
}

impl<K: Eq + Hash> Buckets<K> {
    fn new(limit: RateLimit) -> Self {
        Self {
            limit,
            buckets: Mutex::default(),
        }
    }

    fn take(&self, key: K, now_ms: i64) -> Result<(), u64> {
        let limit = self.limit;
        let mut buckets = self.buckets.lock().unwrap_or_else(PoisonError::into_inner);

        // To make room for a new key, the buckets that have filled up again are dropped, since they
        // are the same as new ones. If that frees nothing, all are dropped, and every key starts
        // again with a full bucket.
        if buckets.len() >= MAX_BUCKETS && !buckets.contains_key(&key) {
            buckets.retain(|_, bucket| {
                let elapsed_secs = now_ms.saturating_sub(bucket.at_ms) as f64 / 1000.0;
                bucket.tokens + elapsed_secs * f64::from(limit.per_second) < capacity(limit)
            });
            if buckets.len() >= MAX_BUCKETS {
                buckets.clear();
            }
        }

        let bucket = buckets
            .entry(key)
            .or_insert_with(|| TokenBucket::full(limit, now_ms));
        bucket.take(limit, now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: RateLimit = RateLimit {
        per_second: 50,
        burst: Some(200),
    };

    #[test]
    fn a_bucket_empties_and_fills_with_time() {
        let limit = RateLimit {
            per_second: 2,
            burst: Some(3),
        };
        let mut bucket = TokenBucket::full(limit, 0);
        assert!((0..3).all(|_| bucket.take(limit, 0).is_ok()));
        assert_eq!(bucket.take(limit, 0), Err(1));
        assert!(bucket.take(limit, 500).is_ok());
        assert!(bucket.take(limit, 500).is_err());
        // Setting the clock back neither adds nor removes tokens.
        assert!(bucket.take(limit, 0).is_err());
        assert!((0..3).all(|_| bucket.take(limit, 60_000).is_ok()));
        assert!(bucket.take(limit, 60_000).is_err());
    }

    #[test]
    fn keys_are_fetched_a_few_times_for_each_address_and_source() {
        let sources = Sources::default();
        let mut throttle = Throttle::new(LIMIT, &sources);
        let bucket = Mutex::new(TokenBucket::full(FETCHES_PER_SOURCE, 0));
        throttle.source_fetches.insert("a".into(), bucket);
        let address = |last: u8| Some(IpAddr::from([127, 0, 0, last]));
        let fetched = |last, times| {
            (0..times)
                .filter(|_| throttle.charge_key_fetch("a", address(last), 0))
                .count()
        };
        assert_eq!((fetched(1, 15), fetched(2, 8), fetched(3, 8)), (10, 8, 2));
        assert!(throttle.charge_key_fetch("a", address(4), 1000));
        assert!(!throttle.charge_key_fetch("other", address(5), 0));
    }

    #[test]
    fn addresses_are_bounded() {
        let throttle = Throttle::new(LIMIT, &Sources::default());
        for number in 0..30_000u32 {
            assert!(
                throttle
                    .charge_unverified(IpAddr::from(number.to_be_bytes()), 0)
                    .is_ok()
            );
        }
        assert!(throttle.unverified.buckets.lock().unwrap().len() <= MAX_BUCKETS);
    }
}
