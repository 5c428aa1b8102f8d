//! Reports the tables that have lost their stored order through a [rename](crate::ordered_names).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::text::shell_word;
use sekali_sources::Sources;

use super::{DetectedProblem, HealthFacts, HealthProblem, HealthSettings, ProblemKind};
use crate::ordered_names::{NameKind, OrderedName, find_lost};
use crate::watch::event_types::{Dismissal, ReadDismissed};

/// A table whose order one source has lost.
#[derive(Clone, Debug)]
pub struct LostOrder {
    source: Arc<str>,
    /// The table, as the effects name it.
    pub table: String,
    parts: Vec<OrderedName>,
}

impl LostOrder {
    /// Finds the tables that have lost their order, except those whose loss an operator has
    /// dismissed. They are sorted by source.
    pub async fn find(store: &Store, sources: &Sources) -> Result<Vec<Self>> {
        let losses = find_lost(store, sources).await?;
        if losses.is_empty() {
            return Ok(Vec::new());
        }

        let dismissed = store.read(ReadDismissed).await?;
        let mut by_table = BTreeMap::<_, Vec<_>>::new();
        for lost in losses {
            let accepted = dismissed.get(&*lost.source);
            if accepted.is_none_or(|all| !all.contains(&dismissal(&lost.table, &lost.name))) {
                by_table
                    .entry((lost.source, lost.table))
                    .or_default()
                    .push(lost.name);
            }
        }

        let lost = by_table.into_iter().map(|((source, table), parts)| Self {
            source,
            table,
            parts,
        });
        Ok(lost.collect())
    }

    fn text(&self) -> String {
        let parts = BTreeSet::from_iter(self.parts.iter().map(|part| match part.kind {
            NameKind::Key | NameKind::Statements => "its rows".to_owned(),
            NameKind::List => "its lists".to_owned(),
            NameKind::Column => format!("the column {}", part.name),
        }));
        format!(
            "table {} has lost the stored order of {}, which happens after a rename or a change of \
             its effects",
            self.table,
            Vec::from_iter(parts).join(" and ")
        )
    }
}

/// Returns the dismissal of a loss. It has the current names, so a further rename is reported.
fn dismissal(table: &str, OrderedName { kind, name, .. }: &OrderedName) -> Dismissal {
    Dismissal::LostOrder(match kind {
        NameKind::Key | NameKind::Statements => format!("{table}({name})"),
        NameKind::List => format!("{table}[{name}]"),
        NameKind::Column => format!("{table}.{name}"),
    })
}

fn advice(tables: &[&LostOrder]) -> String {
    let steps = tables.iter().map(|lost| {
        format!(
            "The server is restoring it. If this lasts, run `sekali rebuild {} --order-only`, which \
             changes none of your rows",
            shell_word(&lost.table)
        )
    });
    format!(
        "Sekali no longer knows which event wrote each value. So a late event can overwrite \
         newer values, a failed payment attempt can overwrite a paid one, and rows that were \
         removed from a list are not deleted. {}",
        Vec::from_iter(steps).join(". ")
    )
}

/// Returns the tables that have lost their order, sorted by source.
pub(super) async fn read(store: &Store, settings: &HealthSettings) -> Vec<LostOrder> {
    match &settings.order {
        // An error is ignored. If one of Sekali's tables is damaged, the workers stall too.
        // That problem names the cause, and failing here would hide it.
        Some(sources) => LostOrder::find(store, sources).await.unwrap_or_default(),
        None => Vec::new(),
    }
}

pub(super) fn detect(facts: &HealthFacts, lost: &[LostOrder]) -> Vec<DetectedProblem> {
    let problem = |of_source: &[LostOrder]| {
        let id = &of_source[0].source;
        let text = Vec::from_iter(of_source.iter().map(LostOrder::text)).join("; ");
        let causes = of_source
            .iter()
            .flat_map(|lost| lost.parts.iter().map(|part| dismissal(&lost.table, part)));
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
