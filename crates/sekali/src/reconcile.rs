//! Finds webhooks that never came, by comparing a provider's log with the inbox.

pub use sekali_provider::reconcile::{
    MissingEvent, Obstacle, OnProgress, Progress, ReadSecret, Reconciler, Recovery, Report,
    RunOptions,
};
