//! A fixed-size latency histogram. Each bucket is 1 % wider than the one before.

use std::time::Duration;

const GROWTH: f64 = 1.01;
/// Enough for ten minutes.
const BUCKETS: usize = 2048;

#[derive(Clone, Debug)]
pub(crate) struct Latencies {
    buckets: Vec<usize>,
    longest: Duration,
}

impl Default for Latencies {
    fn default() -> Self {
        Self {
            buckets: vec![0; BUCKETS],
            longest: Duration::ZERO,
        }
    }
}

impl Latencies {
    pub(crate) fn add(&mut self, time: Duration) {
        let bucket = (time.as_micros().max(1) as f64).log(GROWTH) as usize;
        self.buckets[bucket.min(BUCKETS - 1)] += 1;
        self.longest = self.longest.max(time);
    }

    pub(crate) fn join(&mut self, others: &Self) {
        for (bucket, other) in self.buckets.iter_mut().zip(&others.buckets) {
            *bucket += other;
        }
        self.longest = self.longest.max(others.longest);
    }

    /// Returns the number of samples.
    pub(crate) fn len(&self) -> usize {
        self.buckets.iter().sum()
    }

    /// Returns the quantile `share`, accurate to 1 %.
    pub(crate) fn quantile(&self, share: f64) -> Duration {
        let mut left = (self.len() as f64 * share).ceil() as usize;
        let bucket = self.buckets.iter().position(|count| {
            left = left.saturating_sub(*count);
            left == 0
        });
        let end = GROWTH.powi(bucket.unwrap_or(0) as i32 + 1);
        Duration::from_secs_f64(end / 1e6).min(self.longest)
    }

    pub(crate) fn longest(&self) -> Duration {
        self.longest
    }
}
