//! What each source gets of a claim: as many events as its effects can be done with in a moment, from where its queue
//! begins, by as many workers as it may have.
//!
//! The workers of a process share this, and nothing is lost with it: a new process begins with small claims and learns.
//!
//! - **Pace.** A claim and a transaction take what was lately achieved in a moment. A source whose effects take long gets
//!   few events at once, so that no lease runs out, no transaction lasts long, and a worker comes round to the other
//!   sources quickly. Of a source that is not known yet one event is tried first.
//! - **Where the queue begins.** Behind rows that are done, an index keeps entries for as long as somebody's old snapshot
//!   may see them. A claim starts above them: at the lowest parcel that is there, or, where a transaction that began
//!   earlier may still commit a lower one, at where the queue ended before any such transaction began. The same goes for
//!   what is parked, by the time when it is due. From time to time everything is looked at, so that nothing depends on
//!   that.
//! - **Time.** Sources that have more waiting than was taken share the workers' time, by their weights: one that lately had more
//!   of it than such a source is left out until that one has caught up. Else every worker would stand with effects that take
//!   long for most of the time. Where nobody waits for more, everything is taken.
//! - **Workers at once.** A source may be limited to some. One that has more waiting than those can take is not claimed together
//!   with others, or its few workers would stand at those for most of the time.
//! - **Company.** A transaction that fails is done again for all that were in it. So a source of which an event lately failed
//!   has transactions of its own.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::low_water_mark::{LowWaterMark, Observation};
use super::slots::SlotGuard;
use super::source_queue::{SourceQueue, SourceState};
use crate::model::limits::Limits;
use crate::store::{FairShare, QueueBounds, QueueHead};

/// How much more may be tried at once after something went well.
const GROWTH: f64 = 4.0;
/// How many transactions a claim is meant to last for.
const CLAIMED: f64 = 2.0;
/// How often it is asked where queues begin: often where that helps at once.
const LOOK_EVERY: Duration = Duration::from_secs(5);
const LOOK_OFTEN: Duration = Duration::from_millis(250);
/// Skipping fewer dead rows than this is cheaper than looking often.
const LOOK_AFTER_ROWS: usize = 64;
/// An admission is over, or ended by the database, after this time; it may use numbers that are lower than those seen since.
const ADMITTED_AFTER: Duration = Duration::from_secs(30);
/// The same for whatever parks events or wakes them; where leases are long, it may take longer.
const WORKED_AFTER: Duration = Duration::from_secs(150);
/// How often everything is looked at, whatever is known.
const SWEEP_EVERY: Duration = Duration::from_secs(120);

/// What the workers of a process know about their sources; clones share it.
#[derive(Clone)]
pub(crate) struct FairScheduler {
    inner: Arc<Mutex<SchedulerState>>,
    limits: Limits,
}

struct SchedulerState {
    sources: HashMap<Arc<str>, SourceState>,
    names: Vec<Arc<str>>,
    /// Whose turn is first.
    turn: usize,
    looked_at: Instant,
    look_every: Duration,
    /// Queue rows claimed since the last look.
    claimed: usize,
    swept_at: Instant,
    /// After how long a worker's transaction is over.
    worked_after: Duration,
    /// Whether lines that have more waiting share the time of those who work on them.
    shares_time: bool,
    /// Whether the last claim was for a narrow line alone.
    was_narrow: bool,
}

impl FairScheduler {
    /// Begins with all that may stand in the queue; `lease` is the longest time for which anybody holds something of it.
    pub(crate) fn new(lines: Vec<SourceQueue>, limits: Limits, lease: Duration) -> Self {
        let first = moment(&limits);
        let now = Instant::now();
        Self {
            inner: Arc::new(Mutex::new(SchedulerState {
                sources: lines
                    .iter()
                    .map(|line| (line.id.clone(), SourceState::new(line, first, now)))
                    .collect(),
                names: lines.into_iter().map(|line| line.id).collect(),
                turn: 0,
                looked_at: now,
                look_every: LOOK_OFTEN,
                claimed: 0,
                swept_at: now,
                // A transaction takes no further event after a third of a lease.
                worked_after: WORKED_AFTER.max(lease / 2),
                shares_time: false,
                was_narrow: false,
            })),
            limits,
        }
    }

    /// Has lines that have more waiting share the time of those who work on them.
    pub(crate) fn by_time(self) -> Self {
        self.lock().shares_time = true;
        self
    }

    /// Notes which of the lines that a claim asked for have more waiting.
    pub(crate) fn left_waiting(&self, asked: &[Arc<str>], waiting: &[Arc<str>]) {
        let mut inner = self.lock();
        for line in asked {
            if let Some(known) = inner.sources.get_mut(line) {
                known.is_behind = waiting.contains(line);
                known.is_pending |= known.is_behind;
            }
        }
    }

    /// Returns what the next claim may take; each claim begins with another source.
    ///
    /// The worker counts as one of each of these sources until it says which of them it really got something of.
    pub(crate) fn next(&self) -> (Vec<FairShare>, SlotGuard) {
        let mut inner = self.lock();
        let (turn, len, now) = (inner.turn, inner.names.len(), Instant::now());
        inner.turn = (turn + 1) % len.max(1);
        let most = inner.most_time(now) + moment(&self.limits);
        let narrow = inner.narrow(now, most);
        let in_turn = (0..len).map(|index| inner.names[(turn + index) % len].clone());
        let (mut shares, mut sources) = (Vec::with_capacity(len), Vec::with_capacity(len));
        for source in in_turn.collect::<Vec<_>>() {
            let Some(known) = inner.sources.get_mut(&source) else {
                continue;
            };
            if known.workers >= known.allowed(now) {
                continue;
            }
            let is_its_turn = match &narrow {
                Some((line, is_for_it)) => (source == *line) == *is_for_it,
                None => true,
            };
            if known.time(now) > most || !is_its_turn {
                continue;
            }
            known.workers += 1;
            known.is_pending = false;
            shares.push(FairShare {
                source: source.clone(),
                max_len: self.max_len(known),
                from: known.head(),
            });
            sources.push(source);
        }
        let holding = SlotGuard {
            scheduler: self.clone(),
            sources,
        };
        (shares, holding)
    }

    /// Counts a worker for `len` new events of a source, unless they would overtake others or exceed its share.
    pub(super) fn hold_if_drained(&self, source: &Arc<str>, len: usize) -> Option<SlotGuard> {
        let mut inner = self.lock();
        let known = inner.sources.get_mut(source)?;
        if known.is_pending
            || known.is_behind
            || known.workers >= known.allowed(Instant::now())
            || len > self.max_len(known)
        {
            return None;
        }
        known.workers += 1;
        Some(SlotGuard {
            scheduler: self.clone(),
            sources: vec![source.clone()],
        })
    }

    /// Notes that any source may have due work.
    pub(crate) fn mark_all_pending(&self) {
        for known in self.lock().sources.values_mut() {
            known.is_pending = true;
        }
    }

    /// Returns whether a source may have due work, and has room for another worker.
    pub(super) fn is_any_claimable(&self) -> bool {
        let now = Instant::now();
        self.lock()
            .sources
            .values()
            .any(|known| known.is_pending && known.workers < known.allowed(now))
    }

    pub(super) fn count_claimed(&self, rows: usize) {
        self.lock().claimed += rows;
    }

    /// Returns how many events of a source one claim may take.
    fn max_len(&self, known: &SourceState) -> usize {
        if known.rests_until.is_some() {
            return 1;
        }
        self.fitting(known.cost / known.weight, self.limits.claim_len)
            .max(known.least)
    }

    /// Notes that a worker holds nothing of these lines any more.
    pub(super) fn let_go(&self, lines: impl Iterator<Item = Arc<str>>) {
        let mut inner = self.lock();
        for line in lines {
            if let Some(known) = inner.sources.get_mut(&line) {
                known.workers = known.workers.saturating_sub(1);
            }
        }
    }

    /// Has nothing taken of a line for some time, and then one at a time until it recovers.
    pub(crate) fn rest(&self, line: &str, rest: Duration) {
        if let Some(known) = self.lock().sources.get_mut(line) {
            known.rests_until = Some(Instant::now() + rest);
        }
    }

    /// Has a line taken from as before.
    pub(crate) fn recover(&self, line: &str) {
        if let Some(known) = self.lock().sources.get_mut(line) {
            known.rests_until = None;
        }
    }

    /// Tells whether an operator paused a line.
    pub(crate) fn is_paused(&self, line: &str) -> bool {
        let inner = self.lock();
        inner.sources.get(line).is_some_and(|known| known.is_paused)
    }

    /// Has nothing taken of the lines that an operator paused, and again of the others.
    pub(crate) fn pause(&self, is_paused: impl Fn(&str) -> bool) {
        for (line, known) in &mut self.lock().sources {
            known.is_paused = is_paused(line);
        }
    }

    /// Returns how many events a transaction takes of those that come next, by their sources.
    pub(crate) fn step<'s>(&self, sources: impl Iterator<Item = &'s str>) -> usize {
        let (inner, now) = (self.lock(), Instant::now());
        let (mut left, mut first) = (moment(&self.limits), None);
        let is_apart = |source: &str| {
            let known = inner.sources.get(source);
            known.is_some_and(|known| known.is_apart(now))
        };
        let fits = |source: &&'s str| {
            let first = *first.get_or_insert(*source);
            left -= inner.sources.get(*source).map_or(0.0, |known| known.cost);
            left >= 0.0 && (first == *source || !is_apart(first) && !is_apart(source))
        };
        sources
            .take(self.limits.apply_len)
            .take_while(fits)
            .count()
            .max(1)
    }

    /// Notes that an event of a source failed whatever was done together with it.
    pub(crate) fn failed(&self, source: &str) {
        if let Some(known) = self.lock().sources.get_mut(source) {
            known.failed_at = Some(Instant::now());
        }
    }

    /// Sorts events by how long those of their source are expected to take; those of a source stay together, in their order.
    pub(crate) fn sort<T>(&self, events: &mut [T], source_of: impl Fn(&T) -> &str) {
        let inner = self.lock();
        let cost = |source: &str| inner.sources.get(source).map_or(0.0, |known| known.cost);
        events.sort_by(|one, other| {
            let (one, other) = (source_of(one), source_of(other));
            let quicker = cost(one).total_cmp(&cost(other));
            quicker.then_with(|| one.cmp(other))
        });
    }

    /// Returns after how much time at effects a worker turns to other events, whatever is left of those that it claimed: effects may begin to take
    /// a thousand times as long as those it was told of.
    pub(crate) fn longest(&self) -> Duration {
        2 * Duration::from_secs_f64(CLAIMED * moment(&self.limits))
    }

    /// Notes how long the effects of events took, by the sources of the events.
    pub(crate) fn took<'s>(&self, sources: impl Iterator<Item = &'s str> + Clone, took: Duration) {
        let mut inner = self.lock();
        let expected: f64 = sources
            .clone()
            .filter_map(|source| Some(inner.sources.get(source)?.cost))
            .sum();
        let ratio = (took.as_secs_f64() / expected.max(1e-9)).max(1.0 / GROWTH);
        let mut seen: Vec<&str> = Vec::new();
        for source in sources {
            if seen.contains(&source) {
                continue;
            }
            seen.push(source);
            if let Some(known) = inner.sources.get_mut(source) {
                known.cost = (known.cost * ratio).max(1e-6);
            }
        }
    }

    /// Notes for how long a worker was at events, from reading them to their commits; each has its part by what its effects cost.
    pub(crate) fn was_at<'s>(
        &self,
        sources: impl Iterator<Item = &'s str> + Clone,
        time: Duration,
    ) {
        let mut inner = self.lock();
        let now = Instant::now();
        let costs = sources
            .clone()
            .filter_map(|source| Some(inner.sources.get(source)?.cost));
        let for_a_cost = time.as_secs_f64() / costs.sum::<f64>().max(1e-9);
        for source in sources {
            if let Some(known) = inner.sources.get_mut(source) {
                known.had = (known.lately_had(now) + known.cost * for_a_cost, now);
            }
        }
    }

    /// Returns from where each queue is to be looked at, where it is time for that; once, for one worker.
    pub(crate) fn is_to_look(&self) -> Option<Vec<(Arc<str>, QueueHead)>> {
        let mut inner = self.lock();
        let now = Instant::now();
        let interval = if inner.claimed < LOOK_AFTER_ROWS {
            LOOK_EVERY
        } else {
            inner.look_every
        };
        if now.duration_since(inner.looked_at) < interval {
            return None;
        }
        (inner.looked_at, inner.claimed) = (now, 0);
        let is_sweep = now.duration_since(inner.swept_at) >= SWEEP_EVERY;
        if is_sweep {
            inner.swept_at = now;
            for known in inner.sources.values_mut() {
                (known.chunks.from, known.scheduled.from) = (0, 0);
            }
        }
        let from = |(name, known): (&Arc<str>, &SourceState)| (name.clone(), known.head());
        Some(inner.sources.iter().map(from).collect())
    }

    /// Notes where queues begin and end.
    pub(crate) fn looked(
        &self,
        asked: &[(Arc<str>, QueueHead)],
        found: &QueueBounds,
        began: Instant,
    ) {
        let mut inner = self.lock();
        inner.look_every = match found.open {
            Some(_) => LOOK_OFTEN,
            None => LOOK_EVERY,
        };
        // Parcels of all sources are numbered together, and whatever is parked from now on is due later than now.
        let last = found.chunks.iter().flatten().map(|(_, last)| *last).max();
        let worked_after = inner.worked_after;
        let of_sources = found.chunks.iter().zip(&found.due_at);
        for ((source, head), (chunks, due_at)) in asked.iter().zip(of_sources) {
            let known = inner.sources.get_mut(source);
            // Another look was quicker, and may know of more.
            let Some(known) = known.filter(|known| known.head() == *head) else {
                continue;
            };
            if known.scheduled.ends_behind(found.now) {
                // The clock went back: what is parked now may stand anywhere.
                known.scheduled = LowWaterMark::default();
            }
            let look = |over_after| Observation {
                began,
                open: found.open,
                over_after,
            };
            let first = chunks.map(|(first, _)| first);
            known.chunks.looked(first, last, look(ADMITTED_AFTER));
            known
                .scheduled
                .looked(*due_at, Some(found.now), look(worked_after));
        }
    }

    fn fitting(&self, cost: f64, most: usize) -> usize {
        // A number of events, far below what a float cannot tell any more.
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "it is clamped"
        )]
        let fits = (CLAIMED * moment(&self.limits) / cost).clamp(1.0, 1e6) as usize;
        fits.min(most)
    }

    fn lock(&self) -> MutexGuard<'_, SchedulerState> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SchedulerState {
    /// Returns how much time a line can have had before it gives way to one that has more waiting and had least.
    fn most_time(&self, now: Instant) -> f64 {
        self.sources
            .values()
            .filter(|_| self.shares_time)
            .filter(|known| known.is_behind && known.workers < known.allowed(now))
            .map(|known| known.time(now))
            .fold(f64::INFINITY, f64::min)
    }

    /// Returns the line whose few workers leave most of it waiting, and whether this claim is for it alone: every other one is,
    /// and the rest are for the others.
    fn narrow(&mut self, now: Instant, most: f64) -> Option<(Arc<str>, bool)> {
        let least = self
            .sources
            .iter()
            .filter(|_| self.shares_time)
            .filter(|(_, known)| {
                let is_free = known.workers < known.allowed(now) && known.time(now) <= most;
                known.is_behind && known.concurrency < usize::MAX && is_free
            })
            .min_by(|(_, one), (_, other)| one.time(now).total_cmp(&other.time(now)))
            .map(|(line, _)| line.clone());
        self.was_narrow = least.is_some() && !self.was_narrow;
        Some((least?, self.was_narrow))
    }
}

/// How long the effects of one transaction are meant to take, in seconds: well below what each event may take, and what
/// its lease lasts.
fn moment(limits: &Limits) -> f64 {
    let lease = limits.lease / 12;
    (limits.effect_timeout / 4)
        .min(lease)
        .as_secs_f64()
        .max(1e-3)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares() -> FairScheduler {
        let line = |id: &str| SourceQueue {
            id: id.into(),
            concurrency: None,
            weight: 1,
            least: 1,
            cost: None,
        };
        let limits = Limits::default();
        FairScheduler::new(vec![line("a"), line("b")], limits, limits.lease)
    }

    fn share(shares: &FairScheduler, source: &str) -> FairShare {
        shares
            .next()
            .0
            .into_iter()
            .filter(|share| &*share.source == source)
            .last()
            .unwrap()
    }

    #[test]
    fn quick_effects_get_more_and_slow_ones_less() {
        let shares = shares();
        let first = share(&shares, "a").max_len;
        assert_eq!(first, 2, "one for each of two transactions");
        assert_eq!(shares.step(["a"; 64].into_iter()), 1);
        for _ in 0..10 {
            let len = shares.step(["a"; 64].into_iter());
            let each = Duration::from_micros(50);
            shares.took(
                vec!["a"; len].into_iter(),
                each * u32::try_from(len).unwrap(),
            );
        }
        assert_eq!(share(&shares, "a").max_len, 256);
        assert_eq!(shares.step(["a"; 100].into_iter()), 64);
        assert_eq!(
            share(&shares, "b").max_len,
            first,
            "it learned nothing of b"
        );
        shares.took(["a"].into_iter(), Duration::from_millis(700));
        assert_eq!(share(&shares, "a").max_len, 1);
        assert_eq!(shares.step(["a"; 100].into_iter()), 1);
    }

    /// Has one worker after the other take what it may, and returns the part of the time that `a` had, whose events take
    /// 300 ms where those of `b` take a hundredth.
    fn part_of_a(shares: &FairScheduler, waiting: &[Arc<str>]) -> f64 {
        let lines: [Arc<str>; 2] = ["a".into(), "b".into()];
        let (mut had_a, mut had_b) = (Duration::ZERO, Duration::ZERO);
        for _ in 0..200 {
            let (claim, _holding) = shares.next();
            assert!(!claim.is_empty(), "the worker has nothing to do");
            for share in &claim {
                let (had, each) = match &*share.source {
                    "a" => (&mut had_a, Duration::from_millis(300)),
                    _ => (&mut had_b, Duration::from_millis(3)),
                };
                let took = each * u32::try_from(share.max_len).unwrap();
                let events = std::iter::repeat_n(&*share.source, share.max_len);
                shares.took(events.clone(), took);
                shares.was_at(events, took);
                *had += took;
            }
            shares.left_waiting(&lines, waiting);
        }
        had_a.as_secs_f64() / (had_a + had_b).as_secs_f64()
    }

    #[test]
    fn sources_that_have_more_waiting_share_the_time() {
        let both: [Arc<str>; 2] = ["a".into(), "b".into()];
        let part = part_of_a(&shares().by_time(), &both);
        assert!((0.45..0.55).contains(&part), "{part}");
        let weighty = shares().by_time();
        weighty.lock().sources.get_mut("a").unwrap().weight = 3.0;
        let part = part_of_a(&weighty, &both);
        assert!((0.7..0.8).contains(&part), "{part}");
    }

    #[test]
    fn a_source_that_is_alone_with_more_waiting_gives_way_to_nobody() {
        let shares = shares().by_time();
        let slow: Arc<str> = "a".into();
        shares.was_at(["a"].into_iter(), Duration::from_secs(5));
        let slow = std::slice::from_ref(&slow);
        shares.left_waiting(slow, slow);
        let has = |source| shares.next().0.iter().any(|one| &*one.source == source);
        assert!(has("a"));
        assert!(has("b"));
    }

    #[test]
    fn a_source_has_no_more_workers_than_it_may() {
        let shares = shares();
        let set = |most| {
            let mut inner = shares.lock();
            inner.sources.get_mut("a").unwrap().concurrency = most;
        };
        let has =
            |claim: &(Vec<FairShare>, SlotGuard)| claim.0.iter().any(|share| &*share.source == "a");
        set(1);
        let mut first = shares.next();
        assert!(has(&first));
        assert!(!has(&shares.next()), "the first may get something of it");
        first.1.keep(|source| source == "b");
        let second = shares.next();
        assert!(has(&second), "the first got nothing of it");
        assert!(!has(&shares.next()));
        drop(second);
        assert!(has(&shares.next()));
    }

    #[test]
    fn a_source_with_few_workers_has_them_for_itself() {
        let (shares, slow) = (shares().by_time(), Arc::from("a"));
        shares.lock().sources.get_mut("a").unwrap().concurrency = 2;
        let claimed = |shares: &FairScheduler| {
            let (claim, holding) = shares.next();
            let sources: Vec<String> = claim.iter().map(|one| one.source.to_string()).collect();
            (sources.concat(), holding)
        };
        assert_eq!(claimed(&shares).0.len(), 2, "nothing waits for it yet");
        let slow = std::slice::from_ref(&slow);
        shares.left_waiting(slow, slow);
        let workers: Vec<_> = (0..4).map(|_| claimed(&shares)).collect();
        let sources: Vec<&str> = workers.iter().map(|(sources, _)| &**sources).collect();
        assert_eq!(sources, ["a", "b", "a", "b"]);
        drop(workers);
        shares.left_waiting(slow, &[]);
        assert_eq!(claimed(&shares).0.len(), 2, "all of it was taken");
    }

    #[test]
    fn each_claim_begins_with_another_source() {
        let shares = shares();
        let first = |shares: &FairScheduler| shares.next().0[0].source.to_string();
        let three = [first(&shares), first(&shares), first(&shares)];
        assert_ne!(three[0], three[1]);
        assert_eq!(three[0], three[2]);
    }
}
