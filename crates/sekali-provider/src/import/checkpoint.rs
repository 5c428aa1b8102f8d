//! Stores how far a run has come, so that the next one continues if it does not end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use sekali_db::error::Result;
use sekali_engine::store::CustomerHash;
use serde::{Deserialize, Serialize};

use super::by_id::Doubt;
use super::run::Run;
use super::store::{ClearMarks, SaveProgress, digest};
use super::{ImportOptions, Report};
use crate::api::pages::PageCursor;

/// After this pause a run starts again, since what it has compared is out of date.
const CONTINUES_WITHIN_MS: i64 = 24 * 3_600_000;

/// The size of a `text` column on MySQL.
const MAX_CHECKPOINT_BYTES: usize = 65_535;

/// How far a run has come. The serialized names are stored.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// A digest of the options and the steps. Only a run with the same one continues.
    task: i64,
    saved_at: i64,
    pub(super) round: Round,
    pub(super) step: usize,
    /// The place within that step, or `None` at its start.
    pub(super) place: Option<Place>,
    /// How many objects each step has still postponed.
    pub(super) postponed: BTreeMap<usize, usize>,
    /// The objects to read again at the end.
    pub(super) doubts: Vec<Doubt>,
    /// The customers who have an object that could not be written to the mirror.
    /// A checkpoint without this field cannot be continued, since its failures are unknown.
    pub(super) unwritten_customers: BTreeSet<CustomerHash>,
    pub(super) report: Report,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Place {
    BeforePage(PageCursor),
    AfterId(String),
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Round {
    #[default]
    First,
    /// Repeats the steps that have postponed objects.
    Postponed,
    /// Asks again for the objects that a recent webhook may explain.
    SecondLook,
}

impl Checkpoint {
    pub(super) fn new(report: Report) -> Self {
        Self {
            report,
            ..Self::default()
        }
    }
}

impl Run<'_> {
    pub(super) async fn continue_last_run(&mut self, steps: usize) -> Result<()> {
        let ImportOptions {
            scope,
            write,
            include_deleted,
            handler_types,
            ..
        } = self.options;
        let effects = self.source.importing_effects().map(|effect| {
            (
                effect.name(),
                effect.type_patterns(),
                Vec::from_iter(
                    effect
                        .any_row()
                        .into_iter()
                        .flat_map(|row| row.value_sources()),
                ),
            )
        });
        let task = (
            scope,
            write,
            include_deleted,
            handler_types,
            &self.tenants,
            steps,
            Vec::from_iter(effects),
        );
        self.state.task = digest(&format!("{task:?}"));
        match self
            .turn
            .rest
            .as_deref()
            .map(serde_json::from_str::<Checkpoint>)
        {
            Some(Ok(last))
                if last.task == self.state.task
                    && self.turn.now_ms - last.saved_at < CONTINUES_WITHIN_MS =>
            {
                self.state = last;
                self.state.report.was_continued = true;
                Ok(())
            }
            _ => self.start_over().await,
        }
    }

    /// Forgets the stored place, and then the marks that belong to it.
    pub(super) async fn start_over(&mut self) -> Result<()> {
        self.marks.clear();
        self.save(None).await?;
        while self.store.write(ClearMarks(self.name())).await? {}
        Ok(())
    }

    /// Records that some pages are done. Without a place, so is their step.
    pub(super) async fn advance(&mut self, pages: u32, mut place: Option<Place>) -> Result<()> {
        if self.state.postponed.get(&self.state.step) == Some(&0) {
            place = None;
        }
        self.pages += pages;
        self.state.step += usize::from(place.is_none());
        self.state.place = place;
        self.state.saved_at = self.store.clock().now_ms();
        self.state.report.requests += self.requests.swap(0, Ordering::Relaxed);
        let json = serde_json::to_string(&self.state).ok();
        self.save(json.filter(|json| json.len() <= MAX_CHECKPOINT_BYTES))
            .await
    }

    pub(super) async fn save(&mut self, rest: Option<String>) -> Result<()> {
        let save = SaveProgress {
            lease: self.turn.lease.clone(),
            is_scheduled: self.turn.is_scheduled,
            run: self.name(),
            marks: std::mem::take(&mut self.marks),
            rest: rest.clone(),
        };
        self.store.write(save).await?;
        self.turn.rest = rest;
        Ok(())
    }

    /// Returns the name of its marks.
    pub(super) fn name(&self) -> Arc<str> {
        let starter = if self.turn.is_scheduled {
            "scheduled"
        } else {
            "manual"
        };
        format!("{}/{starter}", self.turn.lease.source).into()
    }
}
