//! The settings and servers that all measurements of a comparison share.

use std::time::Duration;

use crate::check;
use crate::contender::ContenderKind;
use crate::error::Result;
use crate::servers::{Servers, Store};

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
    /// If set, `counts`, `real` and `calm` measure only the cases whose name has one of these
    /// texts, which `|` separates.
    pub(crate) only: Option<String>,
}

impl Settings {
    pub(crate) fn includes(&self, case: &str) -> bool {
        let matches = |only: &String| only.split('|').any(|text| case.contains(text));
        self.only.as_ref().is_none_or(matches)
    }
}

pub(crate) struct Harness<'s> {
    pub(crate) settings: &'s Settings,
    pub(crate) servers: Servers,
    checked: Vec<(ContenderKind, Store)>,
}

impl<'s> Harness<'s> {
    pub(crate) fn new(settings: &'s Settings) -> Self {
        Self {
            settings,
            servers: Servers::default(),
            checked: Vec::new(),
        }
    }

    /// Checks a contender's correctness, once per run and store.
    pub(crate) async fn check(&mut self, who: ContenderKind, store: Store) -> Result<()> {
        if !self.checked.contains(&(who, store)) {
            eprintln!("check {who:?} on {store:?}");
            let db = self.servers.create_database(store)?;
            check::check(who, &db, &mut self.servers).await?;
            db.remove();
            self.checked.push((who, store));
        }
        Ok(())
    }
}
