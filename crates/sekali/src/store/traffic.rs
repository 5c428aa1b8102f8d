//! Traffic over time, across all nodes and restarts.

pub use sekali_status::watch::traffic::{
    Bucket, HOUR_MS, MINUTE_MS, Series, Traffic, TrafficRecorder,
};
