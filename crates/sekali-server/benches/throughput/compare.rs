//! The comparison: everybody is checked, then all lines of a part run in turn, round by round, so that the ratios hold on
//! a machine that is faster at one time than at another. A section of Markdown comes out of each part.

use std::time::Duration;

use crate::contender::{Contender, Figures, Traffic, Who};
use crate::parts::{Beyond, Line, Part};
use crate::product::{Mode, Product};
use crate::report::{Fact, Row, Section};
use crate::servers::{Place, Servers, Store};
use crate::{Result, backlog, check, handing, long, quiet, slow};

/// How often a line is measured until nobody disturbs it; the last figures stay, with their mark.
const TRIES: usize = 2;

/// How the comparison is run.
pub(crate) struct Settings {
    pub(crate) rounds: usize,
    pub(crate) within: Duration,
    /// How long a measurement waits for a quiet machine.
    pub(crate) patience: Duration,
    /// For how many minutes a load is sustained.
    pub(crate) minutes: usize,
    /// Rows of a full inbox.
    pub(crate) keys: u64,
    /// Events that wait before there are workers.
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

    /// Checks whoever has a line in a part, and measures all lines and what is beyond them; returns the section.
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

    /// Checks a contender, once in a comparison.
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
            // The next line's worker must not find these.
            let product = Product::start(Mode::Apply, place.clone(), 0)?;
            product.wait_until_done().await?;
        }
        self.full = Some((place, next));
        Ok(figures)
    }

    /// Returns the full inbox, which is filled when it is first asked for.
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

/// Measures what an operator asks of a full inbox: the command, from its start to its end.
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
