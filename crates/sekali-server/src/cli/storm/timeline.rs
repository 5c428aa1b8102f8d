//! Hands out the seconds at which the events of each round claim to have happened.
//!
//! A receiver may remember the newest event of each entity, so every round needs later times than all before it, also those of earlier
//! storms. Times must not be in the future either, and a round uses several seconds in a fraction of one. So the times start in the past and
//! run faster than the clock, and a file remembers how far they have got.

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use sekali_model::clock::Clock;
use sha2::{Digest as _, Sha256};

use crate::config::environment;

const DAY_MS: i64 = 86_400_000;
/// How much faster than the clock the earliest start moves within a day. That keeps storms in order if the file is lost.
const SPEED: i64 = 100;
/// How far in the future a time may be, in seconds. Sekali holds an event that is more than five minutes ahead.
const MAX_AHEAD: i64 = 240;

pub(super) struct Timeline {
    /// The first unused second.
    next: i64,
    file: PathBuf,
}

impl Timeline {
    /// Opens the timeline of the entities that `key` names. With `after`, it is a separate one that starts after that second.
    pub(super) fn open(key: &str, after: Option<i64>) -> Self {
        let cache = environment("XDG_CACHE_HOME")
            .map(PathBuf::from)
            .or_else(|| Some(PathBuf::from(environment("HOME")?).join(".cache")));
        let folder = cache
            .map(|cache| cache.join("sekali"))
            .filter(|folder| std::fs::create_dir_all(folder).is_ok());
        let hash = Sha256::digest(format!("{key} {}", after.is_some()));
        let file = folder
            .unwrap_or_else(std::env::temp_dir)
            .join(format!("sekali-storm-{}", hex::encode(&hash[..8])));
        let now_ms = Clock::System.now_ms();
        let text = Some(&file)
            .filter(|file| file.is_file())
            .and_then(|file| std::fs::read_to_string(file).ok());
        let saved = text
            .and_then(|text| text.trim().parse().ok())
            .filter(|saved| *saved <= now_ms / 1000 + 2 * MAX_AHEAD);
        let start = after.map_or(earliest(now_ms), |second| second.min(now_ms / 1000) + 1);
        Self {
            next: start.max(saved.unwrap_or(start)),
            file,
        }
    }

    /// Returns the first second that [`Self::take`] would give.
    pub(super) fn next(&self) -> i64 {
        self.next
    }

    /// Takes `len` seconds, and returns the first. It waits if they are too far in the future.
    pub(super) async fn take(&mut self, len: i64) -> i64 {
        let start = self.next;
        self.next += len;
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
