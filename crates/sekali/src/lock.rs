//! A short-lived lock in Redis, which saves nodes from doing the same work at once.

pub use sekali_engine::queue::lock::{
    Acquired, Lock, LockGuard, LockKey, LockOptions, LockStats, TTL,
};
