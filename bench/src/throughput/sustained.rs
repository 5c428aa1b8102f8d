//! Measures the rate after minutes of full load, optionally while an old snapshot blocks vacuuming.
//!
//! The machine's speed can vary by a third over time. So the aged inbox is compared with an empty
//! one in alternating runs, and not only with its own first minute.

use std::fs::File;
use std::io::Write as _;
use std::time::Duration;

use tempfile::TempDir;

use crate::contender::{Contender, ContenderKind, Figures, Traffic};
use crate::error::Result;
use crate::event::{Ids, Shape};
use crate::harness::Harness;
use crate::paths::scratch_folder;
use crate::product::Mode;
use crate::quiet;
use crate::report::{Row, Section};
use crate::servers::{BenchDatabase, Store};

const MINUTE: Duration = Duration::from_secs(60);
/// The duration of each alternating run.
const TURN: Duration = Duration::from_secs(30);
const APPLY: ContenderKind = ContenderKind::Product(Mode::Apply);

/// Measures each store's first minute under load.
/// After the last minute, alternates between that inbox and an empty one.
pub(crate) async fn measure(
    harness: &mut Harness<'_>,
    section: &mut Section,
    stores: &[Store],
    holds_snapshot: bool,
) -> Result<()> {
    let minutes = harness.settings.minutes;
    for store in stores {
        harness.check(APPLY, *store).await?;
        let db = harness.servers.create_database(*store)?;
        let mut old = AgedInbox::start(harness, &db).await?;
        let mut snapshot = holds_snapshot.then(|| db.session()).transpose()?;
        let rows = "select count(*) from webhook_inbox";
        if let Some(session) = &mut snapshot {
            session.number(&format!("begin isolation level repeatable read; {rows}"))?;
        }
        let filler = fill_cache()?;
        let first = old.run(MINUTE).await?;
        for _ in 1..minutes {
            old.run(MINUTE).await?;
        }
        let name = store.title();
        let mut aged = Row::new(format!("{name}, after {minutes} minutes"));
        let mut empty = Row::new(format!("{name}, an empty inbox in turn with it"));
        for _ in 0..harness.settings.rounds {
            empty.rounds.push(measure_empty(harness, *store).await?);
            aged.rounds.push(old.run(TURN).await?);
        }
        drop(filler);
        if let Some(session) = &mut snapshot
            && session.number(rows)? != 0
        {
            return Err("the snapshot was not held".into());
        }
        old.end().await?;
        db.remove();
        let first = Row::once(format!("{name}, first minute"), first);
        section.rows.extend([first, aged, empty]);
    }
    Ok(())
}

/// A receiver under sustained load, and the number of events sent to it.
struct AgedInbox {
    contender: Contender,
    events: usize,
}

impl AgedInbox {
    async fn start(harness: &mut Harness<'_>, db: &BenchDatabase) -> Result<Self> {
        quiet::wait(harness.settings.patience).await;
        Ok(Self {
            contender: Contender::start(APPLY, db, &mut harness.servers).await?,
            events: 0,
        })
    }

    async fn run(&mut self, within: Duration) -> Result<Figures> {
        let (figures, done) = self.contender.run(traffic(within, self.events)).await?;
        self.events += done.events;
        eprintln!("{} events: {:.0}/s", self.events, figures.rate);
        Ok(figures)
    }

    async fn end(self) -> Result<()> {
        self.contender.count(self.events, Some(self.events)).await
    }
}

/// Measures an empty inbox.
async fn measure_empty(harness: &mut Harness<'_>, store: Store) -> Result<Figures> {
    let db = harness.servers.create_database(store)?;
    let contender = Contender::start(APPLY, &db, &mut harness.servers).await?;
    let (figures, _) = contender.measure(traffic(TURN, 0)).await?;
    eprintln!("an empty inbox: {:.0}/s", figures.rate);
    drop(contender);
    db.remove();
    Ok(figures)
}

fn traffic(within: Duration, first: usize) -> Traffic {
    Traffic {
        ids: Ids::Rising,
        shape: Shape::Document,
        duplicates: 0,
        within,
        first,
    }
}

/// Fills the page cache up to the limit that `bench/run` sets.
/// A long-running server has a full cache, and eviction has a cost that an empty cache would hide.
fn fill_cache() -> Result<TempDir> {
    const LEN: usize = 4 << 30;
    let folder = TempDir::new_in(scratch_folder())?;
    let mut file = File::create(folder.path().join("filler"))?;
    let piece = vec![1; 1 << 20];
    for _ in 0..LEN / piece.len() {
        file.write_all(&piece)?;
    }
    file.sync_all()?;
    Ok(folder)
}
