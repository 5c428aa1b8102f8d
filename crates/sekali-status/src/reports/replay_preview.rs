//! Counts what a replay would do, using the same rules as the replay itself.

use std::collections::BTreeMap;

use futures_util::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::apply::side_paths::stored::would_deliver;
use sekali_engine::store::replays::{EffectRun, Omission};
use sekali_engine::store::{
    ChooseReplayed, EventFilter, FindSpan, NextEvents, ReadPast, ReplayScope,
};
use sekali_model::text::counted;
use sekali_sources::Sources;

/// The most events whose histories one query reads.
const BATCH_LEN: usize = 1_000;

/// How many batches are read at the same time.
/// Each takes a connection, which a preview in the console shares with the node's workers.
const BATCHES_AT_ONCE: usize = 3;

/// For how many events a replay would run one effect or forward.
#[derive(Clone, Debug, Default)]
pub struct EffectCount {
    /// The name by which a replay chooses it.
    pub name: String,
    /// Whether it adds, sends or calls a handler.
    pub needs_confirmation: bool,
    /// How many events it handles.
    pub events: usize,
    /// For how many of them it has not run yet.
    pub lacking: usize,
    /// For how many of them it would add, send or call a second time.
    pub repeats: usize,
}

/// What a replay would do if it ran now.
#[derive(Clone, Debug, Default)]
pub struct ReplayPreview {
    /// How many events it would queue.
    pub replayed: usize,
    /// How many matching events it would leave out, by the reason.
    pub left_out: BTreeMap<Omission, usize>,
    /// What it would run, in the order of the configuration.
    pub effects: Vec<EffectCount>,
    /// The sequence number at which it would end (exclusive).
    pub end_seq: i64,
}

impl ReplayPreview {
    /// Counts the events below `end_seq` that match a filter.
    pub async fn of_filter(
        store: &Store,
        sources: &Sources,
        filter: &EventFilter,
        scope: &ReplayScope,
        end_seq: i64,
    ) -> Result<Self> {
        let span = FindSpan {
            filter: filter.clone(),
        };
        let (begin, end_of_span) = store.read(span).await?;
        let end_seq = end_seq.min(end_of_span);

        let batches = stream::try_unfold(begin, |from| async move {
            if from >= end_seq {
                return Ok(None);
            }
            let next = NextEvents {
                filter: filter.clone(),
                from,
                below: end_seq,
                limit: BATCH_LEN,
            };
            store.read(next).await.map(Some)
        });
        let choose = ChooseReplayed {
            seqs: Vec::new(),
            filter: Some(filter.clone()),
            scope: scope.clone(),
            may_repeat: true,
            sources: sources.clone(),
        };
        Self::of_batches(store, &choose, batches.boxed(), end_seq).await
    }

    /// Counts the events that `choose` lists, which are in ascending order.
    pub async fn of_events(store: &Store, choose: &ChooseReplayed) -> Result<Self> {
        let batches = stream::iter(choose.seqs.chunks(BATCH_LEN)).map(|seqs| Ok(seqs.to_vec()));
        let end_seq = choose.seqs.last().map_or(0, |last| last + 1);
        Self::of_batches(store, choose, batches.boxed(), end_seq).await
    }

    /// Returns how many events match, whether they would be queued or not.
    pub fn total(&self) -> usize {
        self.replayed + self.left_out.values().sum::<usize>()
    }

    /// Leaves out the effects that are not among these.
    pub fn keep_only(&mut self, names: &[String]) {
        self.effects.retain(|effect| names.contains(&effect.name));
    }

    /// Returns whether an effect would add, send or call a handler a second time.
    pub fn has_repeats(&self) -> bool {
        self.effects.iter().any(|effect| effect.repeats > 0)
    }

    /// Lists what would be repeated, such as "insert ledger, for 15 events".
    pub fn repeats(&self) -> Vec<String> {
        let repeated = self.effects.iter().filter(|effect| effect.repeats > 0);
        repeated
            .map(|effect| format!("{}, for {}", effect.name, counted(effect.repeats, "event")))
            .collect()
    }

    /// Lists what would be left out, such as "2 events: dismissed".
    pub fn omissions(&self) -> Vec<String> {
        let left_out = self.left_out.iter();
        left_out
            .map(|(why, count)| format!("{}: {}", counted(count, "event"), why.words()))
            .collect()
    }

    /// Counts the events of `batches`. `choose` supplies the filter and scope, and not the events.
    async fn of_batches(
        store: &Store,
        choose: &ChooseReplayed,
        batches: BoxStream<'_, Result<Vec<i64>>>,
        end_seq: i64,
    ) -> Result<Self> {
        let mut parts = batches
            .map_ok(|seqs| {
                let batch = ChooseReplayed {
                    seqs,
                    filter: choose.filter.clone(),
                    scope: choose.scope.clone(),
                    may_repeat: true,
                    sources: choose.sources.clone(),
                };
                Self::of_batch(store, batch)
            })
            .try_buffered(BATCHES_AT_ONCE)
            .boxed();

        let mut preview = Self {
            end_seq,
            ..Self::default()
        };
        while let Some(part) = parts.try_next().await? {
            preview.add(part);
        }
        Ok(preview)
    }

    async fn of_batch(store: &Store, choose: ChooseReplayed) -> Result<Self> {
        let mut preview = Self::default();
        let mut chosen = Vec::new();
        for choice in store.read(choose.clone()).await? {
            match choice.effects {
                Ok(effects) => {
                    chosen.push(choice.seq);
                    preview.add_effects(&effects);
                }
                Err(why) => *preview.left_out.entry(why).or_default() += 1,
            }
        }

        let Some(to) = choose.scope.destination() else {
            preview.replayed = chosen.len();
            return Ok(preview);
        };
        while !chosen.is_empty() {
            let seqs = chosen.clone();
            let (events, read_len) = store.read(ReadPast { seqs }).await?;
            chosen.drain(..read_len);
            for event in events {
                if would_deliver(&choose.sources, event, to) {
                    preview.replayed += 1;
                } else {
                    *preview.left_out.entry(Omission::Unmatched).or_default() += 1;
                }
            }
        }
        Ok(preview)
    }

    /// Adds the counts of the next batch.
    fn add(&mut self, part: Self) {
        self.replayed += part.replayed;
        for (why, count) in part.left_out {
            *self.left_out.entry(why).or_default() += count;
        }

        for effect in part.effects {
            let Some(sum) = self.effects.iter_mut().find(|sum| sum.name == effect.name) else {
                self.effects.push(effect);
                continue;
            };
            sum.needs_confirmation |= effect.needs_confirmation;
            sum.events += effect.events;
            sum.lacking += effect.lacking;
            sum.repeats += effect.repeats;
        }
    }

    /// Counts one event's effects. Those that share a name count as one.
    fn add_effects(&mut self, runs: &[EffectRun]) {
        for run in runs {
            if self.effects.iter().all(|known| known.name != run.name) {
                self.effects.push(EffectCount {
                    name: run.name.clone(),
                    ..EffectCount::default()
                });
            }
        }

        for count in &mut self.effects {
            let namesakes = || runs.iter().filter(|run| run.name == count.name);
            let has = |test: fn(&EffectRun) -> bool| usize::from(namesakes().any(test));
            count.needs_confirmation |= namesakes().any(|run| run.needs_confirmation);
            count.events += has(|_| true);
            count.lacking += has(|run| run.is_lacking);
            count.repeats += has(|run| run.is_repeat);
        }
    }
}
