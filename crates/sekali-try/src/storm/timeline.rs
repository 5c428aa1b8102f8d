//! Hands out the seconds at which the events of each round claim to have happened.
//!
//! A receiver may remember the newest event of each entity, so every round needs later times than
//! all before it, also those of earlier storms. Times must not be in the future either, and a round
//! uses several seconds in a fraction of one. So the times start in the past and run faster than
//! the clock, and a file remembers how far they have got.

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use sekali_model::clock::Clock;
use sekali_node::config::environment;

const DAY_MS: i64 = 86_400_000;
/// How much faster than the clock the earliest start moves within a day.
/// That keeps storms in order if the file is lost.
const SPEED: i64 = 100;
/// How far in the future a time may be, in seconds.
/// Sekali holds an event that is more than five minutes ahead.
const MAX_AHEAD: i64 = 240;
/// A time that is nearer than this could be mistaken for the endpoint's own `now()`.
const MIN_AHEAD: i64 = 60;

pub(super) struct Timeline {
    /// The first unused second.
    next: i64,
    file: PathBuf,
}

impl Timeline {
    /// Opens the timeline in the past, or with `is_ahead` the one that is just ahead of the clock.
    pub(super) fn open(is_ahead: bool) -> Self {
        let cache = environment("XDG_CACHE_HOME")
            .map(PathBuf::from)
            .or_else(|| Some(PathBuf::from(environment("HOME")?).join(".cache")));
        let folder = cache
            .map(|cache| cache.join("sekali"))
            .filter(|folder| std::fs::create_dir_all(folder).is_ok());
        let name = if is_ahead {
            "sekali-storm-ahead"
        } else {
            "sekali-storm"
        };
        let file = folder.unwrap_or_else(std::env::temp_dir).join(name);

        let now_ms = Clock::System.now_ms();
        let next = if is_ahead {
            now_ms / 1000 + MIN_AHEAD
        } else {
            earliest(now_ms)
        };
        Self { next, file }
    }

    /// Reads how far other storms have got.
    fn saved(&self) -> Option<i64> {
        if !self.file.is_file() {
            return None;
        }
        let text = std::fs::read_to_string(&self.file).ok()?;
        let saved = text.trim().parse().ok()?;

        let is_plausible = saved <= Clock::System.now_ms() / 1000 + 2 * MAX_AHEAD;
        if is_plausible { Some(saved) } else { None }
    }

    /// Takes `len` seconds, and returns the first. It waits if they are too far in the future.
    pub(super) async fn take(&mut self, len: i64) -> i64 {
        let start = self.next.max(self.saved().unwrap_or(self.next));
        self.next = start + len;

        let ahead = start + len - MAX_AHEAD - Clock::System.now_ms() / 1000;
        tokio::time::sleep(Duration::from_secs(u64::try_from(ahead).unwrap_or(0))).await;

        // Without the file, the next storm relies on `earliest`.
        let _ = self.save();
        start
    }

    fn save(&self) -> std::io::Result<()> {
        let mut new = tempfile::NamedTempFile::new_in(self.file.parent().unwrap_or(&self.file))?;
        write!(new, "{}", self.next)?;
        new.persist(&self.file)
            .map(drop)
            .map_err(|failed| failed.error)
    }
}

/// Returns a second that moves from `SPEED` days ago to the start of today while today passes.
fn earliest(now_ms: i64) -> i64 {
    let today_ms = now_ms % DAY_MS;
    (now_ms - today_ms - SPEED * (DAY_MS - today_ms)) / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_start_outruns_the_clock_and_stays_in_the_past() {
        let midnight = 20_000 * DAY_MS;
        assert_eq!(earliest(midnight + 1000) - earliest(midnight), SPEED);
        assert!(earliest(midnight + DAY_MS - 1) * 1000 <= midnight);
    }
}
