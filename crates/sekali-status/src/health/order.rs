//! Detects that a table has lost its stored order, because the table, its key or a column was
//! renamed.
//!
//! Sekali stores which event gave each column its value (the column's origin) under the names of
//! the table, its key and the column. After a rename, the new name has no origins, so a late event
//! could overwrite newer values. Nothing records a rename, so this module looks for its traces in a
//! bounded sample:
//!
//! 1. `candidates` reads a sample of the stored order, and keeps the events that are stored under a
//!    name that no effect uses any more. `statements` adds the events that ran before their effect
//!    had an order.
//! 2. `probe` computes what those events write with the current effects. If the table has such a
//!    row or value, but the row's stored order does not know the event, that order is lost.
//! 3. If none of those events can be read, `new_names` looks for values that have no order.
//!
//! A dropped column or table is ruled out at step 2, since its events write nothing new.
//! So is a rename that a rebuild has repaired.
//!
//! The remedy is `sekali rebuild TABLE --order-only`, which stores the order under the new names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::apply::find_table_lock;
use sekali_model::text::shell_word;
use sekali_model::warning::{Warning, WarningCode};
use sekali_sources::Sources;

use super::{DetectedProblem, HealthFacts, HealthProblem, HealthSettings, ProblemKind};
use crate::watch::event_types::{Dismissal, ReadDismissed};

mod candidates;
mod new_names;
mod probe;
mod statements;

use candidates::FindCandidates;
use new_names::FindNewNames;
use probe::{MissingOrderPart, OrderPart};
use statements::{FindUnordered, ordered_statements};

/// How long a process relies on a search that found nothing. A search is not free even then: former
/// names stay stored after a rebuild, so each search may read their events again.
const RECHECK: Duration = Duration::from_secs(60);

/// A table whose order one source has lost.
#[derive(Clone, Debug)]
pub struct LostOrder {
    source: Arc<str>,
    table: String,
    parts: BTreeSet<OrderPart>,
    remedy: OrderRemedy,
}

/// How a lost order can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum OrderRemedy {
    /// Run `sekali rebuild --order-only`.
    Rebuild,
    /// Go back to the former name. The events cannot be read, so a rebuild would not help, and the
    /// loss is only a guess.
    FormerName,
}

impl LostOrder {
    /// Finds the tables that have lost their order, except those whose loss an operator has
    /// dismissed. It reads a bounded sample.
    pub async fn find(store: &Store, sources: &Sources) -> Result<Vec<Self>> {
        let losses = find_losses(store, sources).await?;
        if losses.is_empty() {
            return Ok(Vec::new());
        }

        let dismissed = store.read(ReadDismissed).await?;
        let mut by_table = BTreeMap::<_, BTreeSet<OrderPart>>::new();
        for (loss, remedy) in losses {
            let MissingOrderPart {
                source,
                table,
                part,
            } = loss;
            let accepted = dismissed.get(&*source);
            if accepted.is_none_or(|all| !all.contains(&part.dismissal(&table))) {
                by_table
                    .entry((source, table, remedy))
                    .or_default()
                    .insert(part);
            }
        }

        let lost = by_table
            .into_iter()
            .map(|((source, table, remedy), parts)| Self {
                remedy,
                source,
                table,
                parts,
            });
        Ok(lost.collect())
    }

    /// Returns the warning that `check` and `reload` print.
    pub fn warning(&self) -> Warning {
        let message = format!("{}; {}", self.text(), advice(&[self]));
        Warning::new(WarningCode::OrderLost, message).of_source(&self.source)
    }

    fn text(&self) -> String {
        let parts: BTreeSet<String> = self.parts.iter().map(OrderPart::describe).collect();
        let has = match self.remedy {
            OrderRemedy::Rebuild => "has",
            OrderRemedy::FormerName => "may have",
        };
        format!(
            "table {} {has} lost the stored order of {}, which happens after a rename or a \
             change of its effects",
            self.table,
            Vec::from_iter(parts).join(" and ")
        )
    }
}

impl OrderPart {
    fn describe(&self) -> String {
        match self {
            Self::Rows { .. } => "its rows".to_owned(),
            Self::List { .. } => "its lists".to_owned(),
            Self::Column { name } => format!("the column {name}"),
        }
    }

    /// Returns the dismissal for this part.
    /// It contains the current names, so that a further rename is reported again.
    fn dismissal(&self, table: &str) -> Dismissal {
        Dismissal::LostOrder(match self {
            Self::Rows { key } => format!("{table}({key})"),
            Self::List { name } => format!("{table}[{name}]"),
            Self::Column { name } => format!("{table}.{name}"),
        })
    }
}

/// Runs the three steps of the module's documentation.
async fn find_losses(
    store: &Store,
    sources: &Sources,
) -> Result<Vec<(MissingOrderPart, OrderRemedy)>> {
    let mut candidates = store.read(FindCandidates(sources.clone())).await?;
    let with_statements: Vec<_> = sources
        .iter()
        .filter(|source| !ordered_statements(source).is_empty())
        .cloned()
        .collect();
    if candidates.is_empty() && with_statements.is_empty() {
        return Ok(Vec::new());
    }

    // The next steps read users' tables, and must not wait for a migration that has locked one.
    if matches!(find_table_lock(store, sources).await, Ok(Some(_))) {
        return Ok(Vec::new());
    }

    // Errors are ignored from here on.
    // They mean that an effect does not match its table, which is reported as another problem.
    for source in with_statements {
        let find = FindUnordered {
            sources: sources.clone(),
            source,
        };
        candidates.extend(store.read(find).await.unwrap_or_default());
    }

    let found = probe::run(store, sources, candidates).await;
    let mut losses = BTreeMap::from_iter(
        found
            .losses
            .into_iter()
            .map(|loss| (loss, OrderRemedy::Rebuild)),
    );

    for (id, table) in found.unread {
        let Some(source) = sources.get(&id).cloned() else {
            continue;
        };
        for loss in store
            .read(FindNewNames { source, table })
            .await
            .unwrap_or_default()
        {
            losses.entry(loss).or_insert(OrderRemedy::FormerName);
        }
    }
    Ok(Vec::from_iter(losses))
}

fn advice(tables: &[&LostOrder]) -> String {
    let steps = tables.iter().map(|lost| match lost.remedy {
        OrderRemedy::Rebuild => format!(
            "Once every node has loaded this file, run `sekali rebuild {} --order-only`, which \
             restores the order and changes none of your rows",
            shell_word(&lost.table)
        ),
        OrderRemedy::FormerName => format!(
            "If you have renamed {}, its key or a column, go back to the former name. A rebuild \
             cannot restore the order, because the table's events are pruned or have no entity",
            lost.table
        ),
    });
    format!(
        "Sekali no longer knows which event wrote each value. So a late event can overwrite \
         newer values, a failed payment attempt can overwrite a paid one, and rows that were \
         removed from a list are not deleted. {}",
        Vec::from_iter(steps).join(". ")
    )
}

/// The sources whose order is watched. Clones share the time of the last search.
#[derive(Clone, Debug)]
pub struct WatchedOrder {
    sources: Sources,
    /// When a search last found nothing.
    intact_at: Arc<Mutex<Option<Instant>>>,
}

impl WatchedOrder {
    /// Watches the tables of these sources.
    pub fn new(sources: Sources) -> Self {
        Self {
            sources,
            intact_at: Arc::default(),
        }
    }

    async fn find(&self, store: &Store) -> Result<Vec<LostOrder>> {
        let intact_at = || {
            self.intact_at
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        if intact_at().is_some_and(|at| at.elapsed() < RECHECK) {
            return Ok(Vec::new());
        }

        let mut lost = LostOrder::find(store, &self.sources).await?;
        // A guess can be caused by pruning alone, so it must not raise an alert.
        lost.retain(|lost| lost.remedy == OrderRemedy::Rebuild);
        *intact_at() = lost.is_empty().then(Instant::now);
        Ok(lost)
    }
}

/// Returns the tables that have lost their order, sorted by source.
pub(super) async fn read(store: &Store, settings: &HealthSettings) -> Vec<LostOrder> {
    match &settings.order {
        // An error is ignored. If one of Sekali's tables is damaged, the workers stall too.
        // That problem names the cause, and failing here would hide it.
        Some(watched) => watched.find(store).await.unwrap_or_default(),
        None => Vec::new(),
    }
}

pub(super) fn detect(facts: &HealthFacts, lost: &[LostOrder]) -> Vec<DetectedProblem> {
    let problem = |of_source: &[LostOrder]| {
        let id = &of_source[0].source;
        let text = Vec::from_iter(of_source.iter().map(LostOrder::text)).join("; ");
        let causes = of_source
            .iter()
            .flat_map(|lost| lost.parts.iter().map(|part| part.dismissal(&lost.table)));
        let count = of_source.len() as i64;
        HealthProblem::new(
            ProblemKind::OrderLost,
            id,
            count,
            facts.traffic.now_ms,
            text,
        )
        .with_dismissal(causes.collect(), &advice(&Vec::from_iter(of_source)))
        .into()
    };
    lost.chunk_by(|one, other| one.source == other.source)
        .map(problem)
        .collect()
}
