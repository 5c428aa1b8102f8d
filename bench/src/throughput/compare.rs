//! Runs one part of the comparison and returns its Markdown section.
//!
//! The part's cases alternate round by round, so that the ratios hold even if the machine's speed
//! varies.

use crate::contender::{Contender, ContenderKind, Figures, Traffic};
use crate::error::Result;
use crate::harness::{Harness, Settings};
use crate::part::{Case, Part, Scenario};
use crate::product::{Mode, Product};
use crate::report::{Fact, Row, Section};
use crate::servers::{BenchDatabase, Store};
use crate::{backlog, deliver, quiet, slow, sustained};

/// The most tries for a disturbed measurement.
/// The last result is kept, and marked if it was disturbed too.
const TRIES: usize = 2;

/// Runs a comparison.
pub(crate) struct Comparison<'s> {
    pub(crate) harness: Harness<'s>,
    /// The full inbox, and the number of the next event that is sent to it.
    full: Option<(BenchDatabase, usize)>,
}

impl<'s> Comparison<'s> {
    pub(crate) fn new(settings: &'s Settings) -> Self {
        Self {
            harness: Harness::new(settings),
            full: None,
        }
    }

    /// Checks the part's contenders, measures its cases and its scenario, and returns the section.
    pub(crate) async fn run(&mut self, part: &Part) -> Result<String> {
        let mut section = Section::default();
        for case in &part.cases {
            self.harness.check(case.who, case.store).await?;
            section.rows.push(Row::new(case.name));
        }
        for round in 1..=self.harness.settings.rounds {
            for (case, row) in part.cases.iter().zip(&mut section.rows) {
                let figures = self.undisturbed(case).await?;
                let (part, case, rate) = (part.name, case.name, figures.rate);
                eprintln!("{part}: round {round}: {case}: {rate:.0}/s");
                row.rounds.push(figures);
            }
        }
        if let Some((db, _)) = self.full.take() {
            section.facts = lists(&db)?;
            db.remove();
        }
        match part.scenario {
            None => {}
            Some(Scenario::Sustained(stores)) => {
                sustained::measure(&mut self.harness, &mut section, stores, false).await?;
            }
            Some(Scenario::Snapshot) => {
                sustained::measure(&mut self.harness, &mut section, &[Store::Postgres], true)
                    .await?;
            }
            Some(Scenario::Backlog) => backlog::measure(&mut self.harness, &mut section).await?,
            Some(Scenario::SlowEffects) => slow::effects(&mut self.harness, &mut section).await?,
            Some(Scenario::Deliver) => deliver::measure(&mut self.harness, &mut section).await?,
            Some(Scenario::Neighbours) => slow::neighbours(&mut self.harness, &mut section).await?,
        }
        Ok(section.text(part))
    }

    async fn undisturbed(&mut self, case: &Case) -> Result<Figures> {
        let mut figures = self.case(case).await?;
        for _ in 1..TRIES {
            if figures.is_disturbed {
                eprintln!(
                    "{}: disturbed by other processes; measuring again",
                    case.name
                );
                figures = self.case(case).await?;
            }
        }
        Ok(figures)
    }

    async fn case(&mut self, case: &Case) -> Result<Figures> {
        let (db, first) = if case.is_full {
            self.full(case.store)?
        } else {
            (self.harness.servers.create_database(case.store)?, 0)
        };
        quiet::wait(self.harness.settings.patience).await;
        let contender = Contender::start(case.who, &db, &mut self.harness.servers).await?;
        let traffic = Traffic {
            ids: case.ids,
            shape: case.who.shape(),
            duplicates: case.duplicates,
            within: self.harness.settings.within,
            first,
        };
        let (figures, next) = contender.measure(traffic).await?;
        drop(contender);
        if !case.is_full {
            db.remove();
            return Ok(figures);
        }
        if case.who == ContenderKind::Product(Mode::Admit) {
            // Apply these events now, so that the next case does not inherit a backlog.
            let product = Product::start(Mode::Apply, db.clone(), 0)?;
            product.wait_until_done().await?;
        }
        self.full = Some((db, next));
        Ok(figures)
    }

    /// Returns the full inbox, and fills it on first use.
    fn full(&mut self, store: Store) -> Result<(BenchDatabase, usize)> {
        if let Some(full) = &self.full {
            return Ok(full.clone());
        }
        eprintln!("fill an inbox with {} keys", self.harness.settings.keys);
        let db = self.harness.servers.create_database(store)?;
        drop(Product::start(
            Mode::Admit,
            db.clone(),
            self.harness.settings.keys,
        )?);
        self.full = Some((db.clone(), 0));
        Ok((db, 0))
    }
}

/// Times `sekali events list` on a full inbox, from process start to exit.
fn lists(db: &BenchDatabase) -> Result<Vec<Fact>> {
    let product = Product::start(Mode::Admit, db.clone(), 0)?;
    let filters = [
        "",
        " --status dead_letter",
        " --entity doc_004321",
        " --id evs_000000000000012",
    ];
    let facts = filters.map(|filter| {
        let command = format!("events list{filter}");
        let args: Vec<&str> = command.split(' ').collect();
        let before = product.usage();
        let times = (0..20).map(|_| product.time_of(&args).as_secs_f64() * 1e3);
        Fact {
            name: format!("`sekali {command}` in the full inbox, ms"),
            values: times.collect(),
            is_disturbed: before.until(&product.usage()).is_disturbed,
        }
    });
    Ok(facts.into())
}
