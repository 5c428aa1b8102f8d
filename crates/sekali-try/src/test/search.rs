//! Runs all orders, and finds the shortest pairs of them that end differently.
//!
//! Every order is compared with the given one. Before a difference counts, both orders are run
//! again, which shows the columns that differ for another reason.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use anyhow::ensure;
use sekali_model::reason::{Outcome, Reason, Status};
use sekali_terminal::output;

use super::diff::{self, RowDifference, TablePlace};
use super::ending::{self, WrongEnding};
use super::rows::{MESSAGES, Normalizer, TableContents};
use super::runner::{DeliveryOutcome, OrderResult, Runner};
use super::unused;
use crate::trial::TrialProgress;
use crate::trial::noise::without_offsets;
use crate::trial::orders;
use crate::trial::orders::{DeliveryOrder, MAX_EXHAUSTIVE};

/// The search ends after this many pairs. More would mostly repeat their causes.
const MAX_PAIRS: usize = 5;
/// How many other orders are repeated although they seem to end alike.
const MAX_REPEATED: usize = 10;
/// From this many orders on, the user is told how long they take.
const MANY_ORDERS: usize = 100;

/// The result of a search.
pub(super) struct SearchResult {
    pub(super) normalizer: Normalizer,
    /// The run of the given order.
    pub(super) given: OrderResult,
    /// Whether the given order changes a row at any point, or queues a message.
    pub(super) has_effect: bool,
    /// How many orders were run, without those that have duplicates, and how many of them ended
    /// differently.
    pub(super) orders: (usize, usize),
    pub(super) pairs: Vec<DifferingOrders>,
    /// The events that were lost in any order, by their index and the kind of loss.
    pub(super) losses: BTreeMap<(usize, LossKind), LossOccurrence>,
    /// A duplicate that was treated as a new event, and then failed.
    pub(super) failed_duplicate: Option<DeliveryOutcome>,
    /// The tables in which a change would not have been noticed.
    pub(super) unchecked: Vec<String>,
    /// Whether an order queued other messages than the given one.
    pub(super) do_messages_differ: bool,
    /// The columns that do not show how the story ends.
    pub(super) wrong_endings: Vec<WrongEnding>,
    /// The indexes of the effects that run, but without which the rows are the same.
    pub(super) idle_effects: Vec<usize>,
}

/// Two orders of the same events that end differently.
pub(super) struct DifferingOrders {
    /// The natural order, and then the one that ends differently.
    pub(super) runs: [OrderResult; 2],
    pub(super) has_duplicates: bool,
}

/// A way in which an event is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LossKind {
    DeadLetter,
    WaitsForEver,
    /// Admission treated it as a variant or a replay of another event.
    Refused,
}

/// The first run in which an event was lost in one way, and the number of all such runs.
pub(super) struct LossOccurrence {
    pub(super) order: DeliveryOrder,
    pub(super) delivery: DeliveryOutcome,
    pub(super) runs: usize,
}

pub(super) struct OrderSearch<'s> {
    runner: Runner<'s>,
    given: OrderResult,
    /// The given order's rows, normalized with what is known so far.
    expected: TableContents,
    /// The places that a pair already explains.
    explained: BTreeSet<TablePlace>,
    pairs: Vec<DifferingOrders>,
    losses: BTreeMap<(usize, LossKind), LossOccurrence>,
}

impl SearchResult {
    /// Returns the rows that the given order left, and with `has_messages` its messages too.
    pub(super) fn rows(&self, has_messages: bool) -> TableContents {
        let mut tables = rows(&self.normalizer, &self.given, has_messages);
        let values = tables
            .values_mut()
            .flatten()
            .flat_map(|row| row.values_mut());
        for value in values {
            *value = without_offsets(value);
        }
        tables
    }

    pub(super) fn differences(&self, pair: &DifferingOrders) -> Vec<RowDifference> {
        differences(
            &self.normalizer,
            &pair.runs[0],
            &pair.runs[1],
            pair.has_duplicates,
        )
    }
}

fn rows(normalizer: &Normalizer, run: &OrderResult, has_messages: bool) -> TableContents {
    let mut tables = normalizer.normalize(&run.after, &run.before, &run.period);
    if !has_messages {
        tables.remove(MESSAGES);
    }
    tables
}

pub(super) fn differences(
    normalizer: &Normalizer,
    one: &OrderResult,
    other: &OrderResult,
    has_messages: bool,
) -> Vec<RowDifference> {
    let [one, other] = [one, other].map(|run| rows(normalizer, run, has_messages));
    diff::compare(normalizer, [&one, &other])
}

impl<'s> OrderSearch<'s> {
    /// Runs the search. `orders` must start with the given order.
    pub(super) async fn run(
        runner: Runner<'s>,
        orders: &[DeliveryOrder],
    ) -> anyhow::Result<SearchResult> {
        let duplicated = orders::with_duplicates(orders[0].len());
        let given = runner.run(&orders[0]).await?;
        runner.check_last_run().await?;
        announce(&runner, orders).await?;

        let mut progress = TrialProgress::new(orders.len());
        progress.step("orders");
        let mut search = Self {
            expected: rows(&runner.normalizer, &given, false),
            runner,
            explained: BTreeSet::new(),
            pairs: Vec::new(),
            losses: BTreeMap::new(),
            given,
        };
        note_losses(&mut search.losses, &search.given);

        let mut failed_duplicate = None;
        for order in &duplicated {
            let run = search.runner.run(order).await?;
            if failed_duplicate.is_none() {
                failed_duplicate = search.failed_duplicate(&run);
            }
            search.compare(&run, true).await?;
        }

        // Every order of a few events is run ahead, which is quicker than one by one.
        let mut ran_ahead = BTreeMap::new();
        if shares_beginnings(orders) {
            let runs = search
                .runner
                .run_together(&orders[1..], || progress.step("orders"));
            ran_ahead = runs.await?;
            search.runner.check_last_run().await?;
        }

        let mut ran = 1;
        let mut differing = 0;
        let mut other_messages = None::<Arc<OrderResult>>;
        // For each event, a run in which it comes last and that seems to end alike.
        let mut lasts = BTreeMap::new();
        for order in &orders[1..] {
            if search.pairs.len() >= MAX_PAIRS {
                break;
            }
            ran += 1;
            let run = if let Some(run) = ran_ahead.remove(order) {
                Arc::new(run)
            } else {
                progress.step("orders");
                let run = search.runner.run(order).await?;
                if ran == orders.len() {
                    search.runner.check_last_run().await?;
                }
                Arc::new(run)
            };

            note_losses(&mut search.losses, &run);
            if search.compare(&run, false).await? {
                differing += 1;
            } else if lasts.len() < MAX_REPEATED {
                lasts.entry(order.last()).or_insert_with(|| run.clone());
            }

            let differs = |run: &OrderResult| {
                run.messages != search.given.messages && search.has_other_messages(run)
            };
            if !other_messages.as_deref().is_some_and(differs) && differs(&run) {
                other_messages = Some(run);
            }
        }

        // Repeat the given order, to learn which values vary even if no order has differed.
        search.repeat(&[]).await?;

        // A mask may hide a real difference: another order may leave an event's value where the
        // given order has a varying one. Repeating those orders shows that their values are stable,
        // so they are compared again.
        if search.runner.normalizer.has_masks() {
            search
                .repeat(&Vec::from_iter(lasts.values().map(Arc::as_ref)))
                .await?;
            for run in lasts.values() {
                if search.compare(run, false).await? {
                    differing += 1;
                }
            }
        }

        // Skip these checks if an event was lost.
        // That is already a fault, and would be the cause of what they find.
        let mut wrong_endings = Vec::new();
        let mut idle_effects = Vec::new();
        let has_lost_event = search
            .given
            .deliveries
            .iter()
            .any(|delivery| LossKind::of(delivery).is_some());
        if !has_lost_event {
            wrong_endings = ending::find_wrong(&search.runner, &search.given).await?;
            idle_effects = unused::find_idle(&search.runner, &search.given).await?;
        }

        Ok(SearchResult {
            wrong_endings,
            idle_effects,
            has_effect: search.has_effect().await?,
            do_messages_differ: other_messages.is_some_and(|run| search.has_other_messages(&run)),
            failed_duplicate,
            unchecked: search.runner.unchecked(),
            normalizer: search.runner.normalizer,
            given: search.given,
            orders: (ran, differing),
            pairs: search.pairs,
            losses: search.losses,
        })
    }

    /// Finds a delivery in `run` that fails, although its event is not lost in the given order.
    fn failed_duplicate(&self, run: &OrderResult) -> Option<DeliveryOutcome> {
        let is_lost = |event| self.losses.keys().any(|(other, _)| *other == event);
        let has_failed = |delivery: &&DeliveryOutcome| {
            delivery.result.is_some()
                && LossKind::of(delivery).is_some()
                && !is_lost(delivery.event)
        };
        run.deliveries.iter().find(has_failed).cloned()
    }

    fn has_other_messages(&self, run: &OrderResult) -> bool {
        let places = self.places(&self.given, run, true);
        places.iter().any(|(table, _)| table == MESSAGES)
    }

    /// Returns whether a run ended differently from the given order.
    ///
    /// If it differs in a place that no pair explains yet, this also finds and records a short pair
    /// of orders that shows it.
    async fn compare(&mut self, run: &OrderResult, has_duplicates: bool) -> anyhow::Result<bool> {
        if !has_duplicates && rows(&self.runner.normalizer, run, false) == self.expected {
            return Ok(false);
        }

        // Before a difference counts, rule out noise: repeat the given order, and if the difference
        // stays, this run's order too.
        let unexplained =
            |search: &Self| &search.places(&search.given, run, has_duplicates) - &search.explained;
        if !unexplained(self).is_empty() {
            self.repeat(&[]).await?;
        }
        if !unexplained(self).is_empty() {
            self.repeat(&[run]).await?;
        }

        let places = unexplained(self);
        if !places.is_empty() {
            let pair = self.shorten(&run.order, &places, has_duplicates).await?;
            let shown = self.places(&pair.runs[0], &pair.runs[1], has_duplicates);
            self.explained.extend(shown);
            self.pairs.push(pair);
        }
        Ok(!self.places(&self.given, run, has_duplicates).is_empty())
    }

    fn places(
        &self,
        one: &OrderResult,
        other: &OrderResult,
        has_messages: bool,
    ) -> BTreeSet<TablePlace> {
        let all = differences(&self.runner.normalizer, one, other, has_messages);
        all.iter().map(RowDifference::place).collect()
    }

    /// Repeats the given order and those of `others`.
    /// Fails if the results of one order cannot be made equal.
    async fn repeat(&mut self, others: &[&OrderResult]) -> anyhow::Result<()> {
        let firsts = [&[&self.given], others].concat();
        for (first, again) in firsts.iter().zip(self.runner.repeat(&firsts).await?) {
            let places = again
                .iter()
                .flat_map(|again| self.places(first, again, false));
            let tables = BTreeSet::from_iter(places.map(|(table, _)| table));
            ensure!(
                tables.is_empty(),
                "two runs of the same order leave different rows in {}, so orders cannot be \
                 compared; remove the random values, or leave them out with --ignore",
                Vec::from_iter(tables).join(", ")
            );
        }
        self.expected = rows(&self.runner.normalizer, &self.given, false);
        Ok(())
    }

    /// Finds the fewest events that show a difference in one of these places.
    ///
    /// It first drops events from `order`, in chunks that get smaller. The rest may still be longer
    /// than the shortest pair. So if there are few enough events, it then tries every order of
    /// every smaller set.
    async fn shorten(
        &self,
        order: &DeliveryOrder,
        places: &BTreeSet<TablePlace>,
        has_duplicates: bool,
    ) -> anyhow::Result<DifferingOrders> {
        let mut best = self.pair(order.clone(), has_duplicates).await?;
        let mut chunk_len = best.runs[0].order.len().div_ceil(2);
        loop {
            let len_before = best.runs[0].order.len();
            for dropped in best.runs[0].order.clone().chunks(chunk_len) {
                let rest = best.runs[1]
                    .order
                    .iter()
                    .filter(|event| !dropped.contains(event));
                let pair = self.pair(rest.copied().collect(), has_duplicates).await?;
                if self.shows(&pair, places) {
                    best = pair;
                }
            }

            if chunk_len == 1 && best.runs[0].order.len() == len_before {
                break;
            }
            chunk_len = chunk_len.div_ceil(2);
        }
        if has_duplicates {
            return Ok(best);
        }

        let remaining = &best.runs[0].order;
        let candidates = if self.given.order.len() <= MAX_EXHAUSTIVE {
            &self.given.order
        } else if remaining.len() <= MAX_EXHAUSTIVE {
            remaining
        } else {
            return Ok(best);
        };
        for events in subsets(candidates, remaining.len()) {
            let natural = self.runner.run(&events).await?;
            for order in orders::all(&events).into_iter().skip(1) {
                let run = self.runner.run(&order).await?;
                if !self.places(&natural, &run, false).is_disjoint(places) {
                    return Ok(DifferingOrders {
                        runs: [natural, run],
                        has_duplicates,
                    });
                }
            }
        }
        Ok(best)
    }

    /// Runs an order, and for comparison the same events without duplicates and in the given order.
    async fn pair(
        &self,
        order: DeliveryOrder,
        has_duplicates: bool,
    ) -> anyhow::Result<DifferingOrders> {
        let natural = DeliveryOrder::from_iter(BTreeSet::from_iter(order.iter().copied()));
        Ok(DifferingOrders {
            runs: [
                self.runner.run(&natural).await?,
                self.runner.run(&order).await?,
            ],
            has_duplicates,
        })
    }

    fn shows(&self, pair: &DifferingOrders, places: &BTreeSet<TablePlace>) -> bool {
        !self
            .places(&pair.runs[0], &pair.runs[1], pair.has_duplicates)
            .is_disjoint(places)
    }

    /// Returns whether the given order changes a row or queues a message.
    ///
    /// Later events may undo earlier ones, so each prefix of the order is tried too.
    async fn has_effect(&self) -> anyhow::Result<bool> {
        let normalizer = &self.runner.normalizer;
        let has_changed = |run: &OrderResult| {
            rows(normalizer, run, true)
                != normalizer.normalize(&run.before, &run.before, &run.period)
        };
        let given = &self.given;
        if has_changed(given) {
            return Ok(true);
        }

        let is_applied = |delivery: &&DeliveryOutcome| {
            delivery
                .result
                .as_ref()
                .is_some_and(|result| result.status == Some(Status::Processed))
        };
        for delivery in given.deliveries.iter().filter(is_applied) {
            let prefix = &given.order[..=delivery.event];
            if has_changed(&self.runner.run(prefix).await?) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns whether the orders are short and many, so that most begin like others.
fn shares_beginnings(orders: &[DeliveryOrder]) -> bool {
    orders[0].len() <= MAX_EXHAUSTIVE && orders.len() >= MANY_ORDERS
}

/// Prints how long the orders will take, if there are many.
///
/// It times an extra run, because the first run also prepares every statement and so takes longer.
async fn announce(runner: &Runner<'_>, orders: &[DeliveryOrder]) -> anyhow::Result<()> {
    let len = orders.len();
    if len < MANY_ORDERS {
        return Ok(());
    }

    let began = Instant::now();
    runner.run(&orders[len / 2]).await?;
    let whole_runs = if shares_beginnings(orders) {
        len / 2
    } else {
        len
    };
    let took = began
        .elapsed()
        .saturating_mul(whole_runs.try_into().unwrap_or(u32::MAX));

    let seconds = took.as_secs() + 1;
    output::note(&format!(
        "{len} orders will take about {seconds} s; --shuffles 10 runs fewer"
    ));
    Ok(())
}

/// Lists the sets of at least two and fewer than `limit` events, the smallest first.
fn subsets(events: &[usize], limit: usize) -> Vec<DeliveryOrder> {
    let chosen = |mask: u32| {
        let members = events
            .iter()
            .enumerate()
            .filter(|(bit, _)| mask >> bit & 1 == 1);
        members.map(|(_, event)| *event).collect::<DeliveryOrder>()
    };
    let mut all: Vec<DeliveryOrder> = (0..1 << events.len()).map(chosen).collect();
    all.retain(|set| (2..limit).contains(&set.len()));
    all.sort_by_key(Vec::len);
    all
}

fn note_losses(losses: &mut BTreeMap<(usize, LossKind), LossOccurrence>, run: &OrderResult) {
    for delivery in &run.deliveries {
        if let Some(loss) = LossKind::of(delivery) {
            let occurrence =
                losses
                    .entry((delivery.event, loss))
                    .or_insert_with(|| LossOccurrence {
                        order: run.order.clone(),
                        delivery: delivery.clone(),
                        runs: 0,
                    });
            occurrence.runs += 1;
        }
    }
}

impl LossKind {
    pub(super) fn of(delivery: &DeliveryOutcome) -> Option<Self> {
        let Some(result) = &delivery.result else {
            return match delivery.outcome {
                Outcome::Duplicate => None,
                _ => Some(Self::Refused),
            };
        };

        match (result.status?, result.reason) {
            (Status::DeadLetter, Some(Reason::Constraint | Reason::RowMissing))
                if delivery.has_waited_for_row =>
            {
                Some(Self::WaitsForEver)
            }
            (_, Some(Reason::TransitionTimedOut)) | (Status::Received, _) => {
                Some(Self::WaitsForEver)
            }
            // An event that fails in every round will run out of attempts.
            (Status::DeadLetter | Status::Failed | Status::Processing, _) => Some(Self::DeadLetter),
            _ => None,
        }
    }
}
