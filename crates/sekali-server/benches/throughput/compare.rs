//! Runs one part of the comparison and returns its Markdown section.
//!
//! The part's cases alternate round by round, so that the ratios hold even if the machine's speed varies.

use std::time::Duration;

use crate::contender::{Contender, Figures, Traffic, Who};
use crate::parts::{Beyond, Line, Part};
use crate::product::{Mode, Product};
use crate::report::{Fact, Row, Section};
use crate::servers::{Place, Servers, Store};
use crate::{Result, backlog, check, handing, long, quiet, slow};

/// The most tries for a disturbed measurement. The last result is kept, and marked if it was disturbed too.
const TRIES: usize = 2;

/// How the comparison is run.
pub(crate) struct Settings {
    pub(crate) rounds: usize,
    pub(crate) within: Duration,
    /// How long a measurement waits for a quiet machine.
    pub(crate) patience: Duration,
    /// The duration of a sustained load.
    pub(crate) minutes: usize,
    /// Rows of a full inbox.
    pub(crate) keys: u64,
    /// Events admitted before the workers start.
    pub(crate) backlog: usize,
}

/// Runs a comparison.
pub(crate) struct Comparison<'s> {
    pub(crate) settings: &'s Settings,
    pub(crate) servers: Servers,
    checked: Vec<(Who, Store)>,
    /// The full inbox, and the number of the next event that is sent to it.
    full: Option<(Place, usize)>,
}

impl<'s> Comparison<'s> {
    pub(crate) fn new(settings: &'s Settings) -> Self {
        Self {
            settings,
            servers: Servers::default(),
            checked: Vec::new(),
            full: None,
        }
    }

    /// Checks the part's contenders, measures its cases and its scenario, and returns the section.
    pub(crate) async fn run(&mut self, part: &Part) -> Result<String> {
        let mut section = Section::default();
        for line in &part.lines {
            self.check(line.who, line.store).await?;
            section.rows.push(Row::new(line.name));
        }
        for round in 1..=self.settings.rounds {
            for (line, row) in part.lines.iter().zip(&mut section.rows) {
                let figures = self.undisturbed(line).await?;
                let (part, line, rate) = (part.name, line.name, figures.rate);
                eprintln!("{part}: round {round}: {line}: {rate:.0}/s");
                row.rounds.push(figures);
            }
        }
        if let Some((place, _)) = self.full.take() {
            section.facts = lists(&place)?;
            place.remove();
        }
        match part.beyond {
            None => {}
            Some(Beyond::Sustained(stores)) => {
                long::sustained(self, &mut section, stores, false).await?;
            }
            Some(Beyond::Snapshot) => {
                long::sustained(self, &mut section, &[Store::Postgres], true).await?;
            }
            Some(Beyond::Backlog) => backlog::measure(self, &mut section).await?,
            Some(Beyond::SlowEffects) => slow::effects(self, &mut section).await?,
            Some(Beyond::HandingOn) => handing::measure(self, &mut section).await?,
            Some(Beyond::Neighbours) => slow::neighbours(self, &mut section).await?,
        }
        Ok(section.text(part))
    }

    /// Checks a contender's correctness, once per run and store.
    pub(crate) async fn check(&mut self, who: Who, store: Store) -> Result<()> {
        if !self.checked.contains(&(who, store)) {
            eprintln!("check {who:?} on {store:?}");
            let place = self.servers.place(store)?;
            check::check(who, &place, &mut self.servers).await?;
            place.remove();
            self.checked.push((who, store));
        }
        Ok(())
    }

    async fn undisturbed(&mut self, line: &Line) -> Result<Figures> {
        let mut figures = self.line(line).await?;
        for _ in 1..TRIES {
            if figures.is_disturbed {
                eprintln!("{}: again, since others used the processors", line.name);
                figures = self.line(line).await?;
            }
        }
        Ok(figures)
    }

    async fn line(&mut self, line: &Line) -> Result<Figures> {
        let (place, first) = if line.is_full {
            self.full(line.store)?
        } else {
            (self.servers.place(line.store)?, 0)
        };
        quiet::wait(self.settings.patience).await;
        let contender = Contender::start(line.who, &place, &mut self.servers).await?;
        let traffic = Traffic {
            ids: line.ids,
            duplicates: line.duplicates,
            within: self.settings.within,
            first,
        };
        let (figures, next) = contender.measure(traffic).await?;
        drop(contender);
        if !line.is_full {
            place.remove();
            return Ok(figures);
        }
        if line.who == Who::Product(Mode::Admit) {
            // Apply these events now, so that the next case does not inherit a backlog.
            let product = Product::start(Mode::Apply, place.clone(), 0)?;
            product.wait_until_done().await?;
        }
        self.full = Some((place, next));
        Ok(figures)
    }

    /// Returns the full inbox, and fills it on first use.
    fn full(&mut self, store: Store) -> Result<(Place, usize)> {
        if let Some(full) = &self.full {
            return Ok(full.clone());
        }
        eprintln!("fill an inbox with {} keys", self.settings.keys);
        let place = self.servers.place(store)?;
        drop(Product::start(
            Mode::Admit,
            place.clone(),
            self.settings.keys,
        )?);
        self.full = Some((place.clone(), 0));
        Ok((place, 0))
    }
}

/// Times `sekali events list` on a full inbox, from process start to exit.
fn lists(place: &Place) -> Result<Vec<Fact>> {
    let product = Product::start(Mode::Admit, place.clone(), 0)?;
    let questions = [
        "",
        " --status dead_letter",
        " --entity doc_004321",
        " --id evs_000000000000012",
    ];
    let facts = questions.map(|question| {
        let command = format!("events list{question}");
        let words: Vec<&str> = command.split(' ').collect();
        let before = product.usage();
        let times = (0..20).map(|_| product.time_of(&words).as_secs_f64() * 1e3);
        Fact {
            name: format!("`sekali {command}` in the full inbox, ms"),
            values: times.collect(),
            at_most: Some(100.0),
            is_disturbed: before.until(&product.usage()).is_disturbed,
        }
    });
    Ok(facts.into())
}
