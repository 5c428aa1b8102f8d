//! Counts the events that a replay would run, using the same rules as the replay itself.

use std::time::{Duration, Instant};

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::apply::side_paths::stored::would_deliver;
use sekali_engine::store::{
    ChooseReplayed, EventFilter, FindRedrivable, FindSpan, NextEvents, ReadPast,
};
use sekali_sources::Sources;

/// Counting stops after this time.
const BUDGET: Duration = Duration::from_secs(10);
/// The most events per step, for a replay that applies events.
const APPLY_LEN: usize = 5_000;
/// The most events per step, for a replay to a destination.
/// It is lower because planning messages needs the bodies.
const DELIVER_LEN: usize = 200;

/// What a replay would do if it ran now.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ReplayPreview {
    /// How many events it would apply or deliver.
    pub replayed: usize,
    /// How many matching events it would skip.
    pub skipped: usize,
    /// The sequence number at which it would end (exclusive).
    pub end_seq: i64,
    /// Whether counting took too long and stopped early.
    pub is_cut: bool,
}

impl ReplayPreview {
    /// Counts the events. The last three arguments are those of `StartReplay`.
    pub async fn read(
        store: &Store,
        sources: &Sources,
        filter: &EventFilter,
        destination: Option<&str>,
        force: bool,
    ) -> Result<Self> {
        let (mut from, end_seq) = store
            .read(FindSpan {
                filter: filter.clone(),
            })
            .await?;

        let mut preview = Self {
            end_seq,
            ..Self::default()
        };
        let began = Instant::now();
        let limit = destination.map_or(APPLY_LEN, |_| DELIVER_LEN);
        while from < end_seq && began.elapsed() < BUDGET {
            let (seqs, next) = store
                .read(NextEvents {
                    filter: filter.clone(),
                    from,
                    below: end_seq,
                    limit,
                })
                .await?;

            let (replayed, read_len) = match destination {
                None => {
                    let redrive = store
                        .read(ChooseReplayed::new(&seqs, filter, force))
                        .await?;
                    let eligible = FindRedrivable::new(&redrive.seqs, redrive.force);
                    let chosen = store.read(eligible).await?;
                    (chosen.len(), seqs.len())
                }
                Some(to) => {
                    let (events, read_len) = store.read(ReadPast { seqs: seqs.clone() }).await?;
                    (
                        events
                            .into_iter()
                            .map(|past| would_deliver(sources, past, to))
                            .filter(|is_delivered| *is_delivered)
                            .count(),
                        read_len,
                    )
                }
            };

            preview.replayed += replayed;
            preview.skipped += read_len - replayed;
            from = seqs.get(read_len).copied().unwrap_or(next);
        }

        preview.is_cut = from < end_seq;
        Ok(preview)
    }
}
