//! A fixed-size latency histogram. Each bucket is 1 % wider than the one before.

use std::time::Duration;

const GROWTH: f64 = 1.01;
/// Enough for ten minutes.
const SPANS: usize = 2048;

#[derive(Clone, Debug)]
pub(crate) struct Latencies {
    spans: Vec<usize>,
    longest: Duration,
}

impl Default for Latencies {
    fn default() -> Self {
        Self {
            spans: vec![0; SPANS],
            longest: Duration::ZERO,
        }
    }
}

impl Latencies {
    pub(crate) fn add(&mut self, time: Duration) {
        let span = (time.as_micros().max(1) as f64).log(GROWTH) as usize;
        self.spans[span.min(SPANS - 1)] += 1;
        self.longest = self.longest.max(time);
    }

    pub(crate) fn join(&mut self, others: &Self) {
        for (span, other) in self.spans.iter_mut().zip(&others.spans) {
            *span += other;
        }
        self.longest = self.longest.max(others.longest);
    }

    /// Returns the number of samples.
    pub(crate) fn len(&self) -> usize {
        self.spans.iter().sum()
    }

    /// Returns the quantile `share`, accurate to 1 %.
    pub(crate) fn within(&self, share: f64) -> Duration {
        let mut left = (self.len() as f64 * share).ceil() as usize;
        let span = self.spans.iter().position(|count| {
            left = left.saturating_sub(*count);
            left == 0
        });
        let end = GROWTH.powi(span.unwrap_or(0) as i32 + 1);
        Duration::from_secs_f64(end / 1e6).min(self.longest)
    }

    pub(crate) fn longest(&self) -> Duration {
        self.longest
    }
}
