//! Checks whether each effect still matches its table, so that a migration may be deployed before
//! or after its configuration.
//!
//! # When effects are checked
//!
//! Each effect is checked against its table when the engine starts, before its first event after
//! the table has changed, and after one of its events has failed. A check *refuses* an effect if
//! the database refuses a statement, or if it finds an error that `check.accept` does not lift. If
//! that happens at the start, to an effect that has never passed, the start fails, because the
//! mistake is probably in the file.
//!
//! # Held events
//!
//! If an effect that once matched no longer does, its events are held: they wait without using up
//! attempts. A background task, [`SchemaChecks::watch`], checks such an effect every second, and
//! wakes the events once it matches again.
//!
//! Example: a migration renames a column, and the new configuration is deployed ten minutes later.
//! The first event fails, and the check finds that the database refuses the effect's statement.
//! That event and all later ones of the effect are held. The engine with the new configuration
//! wakes them, and none has become a dead letter.
//!
//! # Locked tables
//!
//! If another session has locked an effect's table, its events are held in the same way, so that no
//! worker waits for the lock. `Store::write_unless_locked` finds such a lock: it watches a slow
//! transaction from another connection, and rolls it back. Other locks, such as those on rows, show
//! only when an event is tried. [`locked_rows`] limits how often that happens.
//!
//! # Cached column types
//!
//! Values are converted by the types of their columns, and those types are cached. So before an
//! apply transaction commits, it compares a signature of each of its tables with the last one,
//! using [`SchemaChecks::tables`]. If a table has changed, the cache is dropped and the transaction
//! runs again.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{
    Check, CheckAll, Conn, ForeignLock, LockScope, ReadTableLocks, Store, TableWatch, Transaction,
    UsedTable,
};
use sekali_model::error::chain;
use sekali_model::reason::Reason;
use sekali_model::warning::{Accepted, SearchInput, Warning, WarningCode};
use sekali_sources::{FindTableRisks, Source, Sources};
use sha2::{Digest as _, Sha256};
use tokio::sync::Notify;

use super::prepare::MatchedEvent;
use crate::queue::wake::WakeSignal;
use crate::store::{CheckedEffect, ReadCheckedEffects, RecordCheckedEffects, wake_held};

mod locked_rows;

use locked_rows::LockedRows;

/// The time between two checks of an effect that does not match its table, or whose events keep
/// failing.
const RECHECK: Duration = Duration::from_secs(1);

/// Whether an effect can write its table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum SchemaStatus {
    /// The effect matches its table, or has a flaw and was never seen without one.
    /// Its events are tried, and may fail as usual.
    #[default]
    Matches,
    /// The effect has a flaw, and once had none. Its events are tried, and held if they fail.
    Flawed(String),
    /// The check has refused the effect. Its events are held without a try.
    Refused(String),
    /// Another session has locked one of the effect's tables. Its events are held without a try.
    Locked(ForeignLock),
}

/// The tables that are locked.
type TableLocks = [(UsedTable, ForeignLock)];

/// The warnings of an effect, or the lock that has prevented its check.
type SchemaCheckResult = Result<Vec<Warning>, ForeignLock>;

/// The last check of an effect.
#[derive(Clone, Default)]
struct LastSchemaCheck {
    status: SchemaStatus,
    /// When the check began, and the [revision](TableWatch::revision) of the tables at that time.
    /// `None` for the check at the start.
    began: Option<(Instant, u64)>,
    /// How many [changes](TableWatch::changes) of tables were known when the check began.
    changes: u64,
}

/// One effect's checks, and their last result.
struct EffectChecks {
    source: Arc<str>,
    name: String,
    checks: Vec<Check>,
    risks: Option<FindTableRisks>,
    accepted: Arc<Accepted>,
    /// The tables whose column types the effect uses.
    typed_tables: Vec<String>,
    /// The tables whose locks the effect would wait for.
    used_tables: Vec<UsedTable>,
    /// A hash of what the effect needs from its tables.
    /// It recognises the effect after a restart or a reload.
    digest: String,
    /// Whether the effect has passed at an engine's start, this one or an earlier one.
    is_in_use: AtomicBool,
    /// Whether such a start has found the effect without a flaw.
    was_flawless: AtomicBool,
    /// Whether events were held for the effect since they were last woken.
    has_held: AtomicBool,
    last_check: Mutex<LastSchemaCheck>,
}

impl EffectChecks {
    fn new(
        store: &Store,
        sources: &Sources,
        source: &Arc<Source>,
        index: usize,
        accepted: &Arc<Accepted>,
    ) -> Self {
        let effect = &source.effects[index];
        let checks: Vec<Check> = source
            .checks_by_effect()
            .filter(|(owner, _)| std::ptr::eq(*owner, effect))
            .map(|(_, check)| check)
            .collect();

        // An effect that no longer accepts an error is a new one, so that its file is refused.
        let accepted_codes = WarningCode::ALL.iter().filter(|code| {
            code.spec().needs == SearchInput::Database
                && accepted.accepts_code(**code, Some(effect.name()))
        });
        let needs = checks
            .iter()
            .map(Check::needs)
            .chain(accepted_codes.map(ToString::to_string));
        let needs = Vec::from_iter(needs).join("\0");

        Self {
            source: source.id.clone(),
            name: effect.name().to_owned(),
            typed_tables: checks
                .iter()
                .flat_map(|check| check.tables(store.database()))
                .collect(),
            used_tables: checks.iter().flat_map(Check::used_tables).collect(),
            checks,
            risks: FindTableRisks::of(sources, source, index),
            accepted: accepted.clone(),
            is_in_use: AtomicBool::new(false),
            digest: hex::encode(&Sha256::digest(needs)[..16]),
            was_flawless: AtomicBool::new(false),
            has_held: AtomicBool::new(false),
            last_check: Mutex::default(),
        }
    }

    /// Checks the effect, unless that would wait for a lock.
    /// Fails with [`Error::Config`] if it refuses the effect.
    async fn check(&self, store: &Store, locks: &TableLocks) -> Result<SchemaCheckResult> {
        if self.checks.is_empty() {
            return Ok(Ok(Vec::new()));
        }
        if let Some((_, lock)) = locks
            .iter()
            .find(|(table, _)| self.used_tables.contains(table))
        {
            return Ok(Err(lock.clone()));
        }

        let checks = CheckAll::new(store.database(), None, self.checks.clone());
        let checked = store.write_unless_locked(checks.with_codes()).await?;
        let mut warnings = match checked {
            Ok(warnings) => warnings.concat(),
            Err(lock) => return Ok(Err(lock)),
        };
        warnings.extend(self.find_risks(store).await?);

        let warnings = Vec::from_iter(
            warnings
                .into_iter()
                .map(|warning| warning.about(&self.name)),
        );
        match self.accepted.enforce(warnings.clone()) {
            Ok(_) => Ok(Ok(warnings)),
            Err(errors) => Err(Error::config(self.checks[0].field(), errors)),
        }
    }

    async fn find_risks(&self, store: &Store) -> Result<Vec<Warning>> {
        let Some(risks) = &self.risks else {
            return Ok(Vec::new());
        };
        let is_in_use = self.is_in_use.load(Ordering::Relaxed);
        store.read(risks.clone().in_use(is_in_use)).await
    }

    /// Notes what earlier starts have found.
    fn recall(&self, passed_before: &HashSet<CheckedEffect>) {
        let was_flawless = passed_before.contains(&self.as_checked(true));
        let is_in_use = was_flawless || passed_before.contains(&self.as_checked(false));
        self.was_flawless.store(was_flawless, Ordering::Relaxed);
        self.is_in_use.store(is_in_use, Ordering::Relaxed);
    }

    /// Turns the result of a check into a status.
    /// Any error other than a refusal is passed on.
    fn classify(&self, checked: Result<SchemaCheckResult>) -> Result<SchemaStatus> {
        let explain = |problem: &str| {
            let cause = problem.lines().next().unwrap_or_default();
            format!("{} no longer fits its table: {cause}", self.name)
        };

        match checked {
            Ok(Err(lock)) => Ok(SchemaStatus::Locked(lock)),
            Ok(Ok(warnings)) => match flaw(&warnings) {
                // A flaw that was always there is not caused by a migration, so waiting would not
                // help.
                Some(flaw) if self.was_flawless.load(Ordering::Relaxed) => {
                    Ok(SchemaStatus::Flawed(explain(&flaw.to_string())))
                }
                _ => Ok(SchemaStatus::Matches),
            },
            Err(Error::Config { problem, .. }) => Ok(SchemaStatus::Refused(explain(&problem))),
            Err(error) => Err(error),
        }
    }

    fn last_check(&self) -> MutexGuard<'_, LastSchemaCheck> {
        self.last_check
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the result of a check, and logs it if the status has changed.
    fn record(&self, check: LastSchemaCheck) {
        let previous = std::mem::replace(&mut *self.last_check(), check.clone());
        if check.status == previous.status {
            return;
        }

        let source = &*self.source;
        let effect = &*self.name;
        match check.status {
            SchemaStatus::Matches => tracing::info!(
                target: "sekali::worker::fit", event = "effect.fits_again", source, effect,
                "the effect can write its table again"
            ),
            SchemaStatus::Flawed(error) | SchemaStatus::Refused(error) => tracing::error!(
                target: "sekali::worker::fit", event = "effect.misfit", source, effect, error,
                "events of this effect wait until the table or the configuration is changed"
            ),
            SchemaStatus::Locked(lock) => tracing::warn!(
                target: "sekali::worker::fit", event = "effect.locked", source, effect, error = lock.to_string(),
                "events of this effect wait until the lock is released"
            ),
        }
    }

    /// Returns the stored record which says that the database has once accepted this effect, with
    /// or without a flaw.
    fn as_checked(&self, is_flawless: bool) -> CheckedEffect {
        CheckedEffect {
            digest: self.digest.clone(),
            is_flawless,
        }
    }

    /// Returns whether the background task has to keep checking the effect, because events of it
    /// are or would be held.
    fn is_watched(&self) -> bool {
        self.has_held.load(Ordering::Relaxed)
            || matches!(
                self.last_check().status,
                SchemaStatus::Refused(_) | SchemaStatus::Locked(_)
            )
    }
}

/// Reads which tables of these effects are locked. On SQLite, none is.
async fn read_locks(
    store: &Store,
    effects: &[&EffectChecks],
) -> Result<Vec<(UsedTable, ForeignLock)>> {
    let used = BTreeSet::from_iter(effects.iter().flat_map(|effect| &effect.used_tables));
    if store.is_alone() || used.is_empty() {
        return Ok(Vec::new());
    }

    let used = used.into_iter().cloned().collect();
    store.read(ReadTableLocks(used)).await
}

/// Returns a lock on a table that one of the sources' effects uses, if there is one.
pub async fn find_table_lock(store: &Store, sources: &Sources) -> Result<Option<ForeignLock>> {
    let effects = Vec::from_iter(all_effects(store, sources, &Arc::default()));
    let locks = read_locks(store, &Vec::from_iter(&effects)).await?;
    Ok(locks.into_iter().next().map(|(_, lock)| lock))
}

/// Runs the searches of [`FindTableRisks`] for all effects, as an engine's start would.
///
/// A search that fails is left out, since a migration or the setup SQL may still create its table.
pub async fn find_table_risks(
    store: &Store,
    sources: &Sources,
    accepted: &Accepted,
) -> Vec<Warning> {
    let passed_before = store.read(ReadCheckedEffects).await.unwrap_or_default();
    let effects = Vec::from_iter(all_effects(store, sources, &Arc::new(accepted.clone())));

    let mut warnings = Vec::new();
    for effect in effects {
        effect.recall(&passed_before);
        for risk in effect.find_risks(store).await.unwrap_or_default() {
            warnings.push(risk.of_source(&effect.source));
        }
    }
    warnings
}

/// Returns the first flaw, which is a warning that predicts that events will fail.
fn flaw(warnings: &[Warning]) -> Option<&Warning> {
    warnings
        .iter()
        .find(|warning| warning.code == WarningCode::UnfilledColumn)
}

/// The schema checks of all effects of an engine.
/// The default has no effects, so it never holds an event for a table.
#[derive(Default)]
pub(crate) struct SchemaChecks {
    /// Each source's effects, in their order.
    effects: HashMap<Arc<str>, Vec<EffectChecks>>,
    /// Notices altered tables, whose cached column types are out of date.
    pub(crate) tables: Arc<TableWatch>,
    /// The recent waits for locks that no check can show.
    pub(crate) rows: LockedRows,
    /// Wakes the background task when it gets an effect to watch.
    has_work: Notify,
}

impl SchemaChecks {
    /// Checks all effects when an engine starts.
    ///
    /// Fails if the check refuses an effect, unless that effect has passed before. A typo must stop
    /// a rollout, and a migration must not. An effect whose table is locked is checked once the
    /// lock is released.
    pub(crate) async fn check(
        store: &Store,
        sources: &Sources,
        accepted: &Accepted,
    ) -> Result<Self> {
        let accepted_before = store.read(ReadCheckedEffects).await?;
        let all = Vec::from_iter(all_effects(store, sources, &Arc::new(accepted.clone())));
        let locks = read_locks(store, &Vec::from_iter(&all)).await?;

        // The tables' signatures are read before the checks, so that no later change is missed.
        let tables = Arc::<TableWatch>::default();
        let names = Vec::from_iter(all.iter().flat_map(|effect| effect.typed_tables.clone()));
        if locks.is_empty() && !names.is_empty() {
            store
                .read(RefreshTables {
                    watch: tables.clone(),
                    tables: names,
                })
                .await?;
        }

        let mut effects = HashMap::<_, Vec<_>>::new();
        let mut accepted_now = HashSet::new();
        for effect in all {
            effect.recall(&accepted_before);

            let checked = effect.check(store, &locks).await;
            match &checked {
                Ok(Err(_lock)) => {}
                Ok(Ok(warnings)) => {
                    for warning in warnings.iter().filter(|warning| !accepted.accepts(warning)) {
                        tracing::warn!(target: "sekali::engine", event = "effect.warning", "{warning}");
                    }
                    effect.is_in_use.store(true, Ordering::Relaxed);
                    let is_flawless = flaw(warnings).is_none();
                    effect.was_flawless.fetch_or(is_flawless, Ordering::Relaxed);
                    if !effect.checks.is_empty() {
                        accepted_now.insert(effect.as_checked(is_flawless));
                    }
                }
                Err(_) if effect.is_in_use.load(Ordering::Relaxed) => {}
                Err(_) => return checked.map(|_| Self::default()),
            }

            let status = effect.classify(checked)?;
            effect.record(LastSchemaCheck {
                status,
                ..LastSchemaCheck::default()
            });
            effects
                .entry(effect.source.clone())
                .or_default()
                .push(effect);
        }

        // Later starts have to know which effects were accepted.
        let newly_accepted = Vec::from_iter(accepted_now.difference(&accepted_before).cloned());
        if !newly_accepted.is_empty() {
            store.write(RecordCheckedEffects(newly_accepted)).await?;
        }

        Ok(Self {
            effects,
            tables,
            ..Self::default()
        })
    }

    /// Checks the new effects of a configuration that is to replace the running one. Fails if the
    /// check refuses one of them, or its table is locked. A reload must not stop events that are
    /// being applied.
    ///
    /// An effect that is running too is not checked.
    pub(crate) async fn check_replacement(
        &self,
        store: &Store,
        next: &Sources,
        accepted: &Accepted,
    ) -> Result<()> {
        let passed_before = store.read(ReadCheckedEffects).await?;
        let running = self.effects.values().flatten();
        let running: HashSet<&str> = running.map(|effect| &*effect.digest).collect();
        let mut new = Vec::from_iter(all_effects(store, next, &Arc::new(accepted.clone())));
        new.retain(|effect| !running.contains(&*effect.digest));

        let locks = read_locks(store, &Vec::from_iter(&new)).await?;
        for effect in &new {
            effect.recall(&passed_before);
            if let Err(lock) = effect.check(store, &locks).await? {
                let problem = format!("{} cannot be checked, because {lock}", effect.name);
                return Err(Error::Conflict { problem });
            }
        }
        Ok(())
    }

    /// Lists the checks of the effects that an event has plans for.
    fn of_event<'f>(
        &'f self,
        matched: &'f MatchedEvent,
    ) -> impl Iterator<Item = &'f EffectChecks> + Send {
        let effects = self.effects.get(&matched.source.id);
        matched
            .plans
            .iter()
            .filter_map(move |(index, _)| effects?.get(*index))
    }

    /// Lists the tables whose column types these events use.
    pub(crate) fn tables_of<'f>(&'f self, events: &'f [MatchedEvent]) -> BTreeSet<&'f str> {
        let mut tables = BTreeSet::new();
        for effect in events.iter().flat_map(|matched| self.of_event(matched)) {
            tables.extend(effect.typed_tables.iter().map(String::as_str));
        }
        tables
    }

    /// Returns why an event must be held without a try, or `None` if it can be tried.
    /// It runs no query.
    pub(crate) fn hold_before_try(&self, matched: &MatchedEvent) -> Option<HoldDecision<'_>> {
        let has_failed = false;
        if let Some(hold) = self.hold_for_table(matched, has_failed) {
            return Some(hold);
        }

        let lock = self.rows.likely_lock(matched, Instant::now())?;
        Some(self.hold_for_row(lock))
    }

    /// Returns whether these events must not be tried yet, because a table has changed since their
    /// effects were checked, or because a check has refused one.
    pub(crate) fn is_unchecked(&self, events: &[MatchedEvent]) -> bool {
        let changes = self.tables.changes();
        self.of_events(events).into_iter().any(|effect| {
            let last = effect.last_check();
            last.changes != changes || matches!(last.status, SchemaStatus::Refused(_))
        })
    }

    /// Checks the effects of these events again, if a table has changed since their last check.
    pub(crate) async fn after_change(&self, store: &Store, events: &[MatchedEvent]) -> Result<()> {
        let changes = self.tables.changes();
        let mut effects = self.of_events(events);
        effects.retain(|effect| effect.last_check().changes != changes);
        self.recheck(store, &effects).await
    }

    /// Lists the checks of the effects that any of these events has plans for, each once.
    fn of_events<'f>(&'f self, events: &'f [MatchedEvent]) -> Vec<&'f EffectChecks> {
        let mut effects: Vec<&EffectChecks> = Vec::new();
        for effect in events.iter().flat_map(|matched| self.of_event(matched)) {
            if !effects.iter().any(|known| std::ptr::eq(*known, effect)) {
                effects.push(effect);
            }
        }
        effects
    }

    /// Checks the effects of events again after their transaction has waited for a lock.
    /// It does nothing unless a table was locked.
    pub(crate) async fn after_lock(
        &self,
        store: &Store,
        events: &[MatchedEvent],
        lock: &ForeignLock,
    ) -> Result<()> {
        if lock.scope != LockScope::Table {
            return Ok(());
        }
        self.recheck(store, &self.of_events(events)).await
    }

    /// Records that an event, alone in its transaction, has waited for a lock that no check of its
    /// effects shows. Returns its hold.
    pub(crate) fn hold_after_lock_wait(
        &self,
        matched: &MatchedEvent,
        mut lock: ForeignLock,
    ) -> HoldDecision<'_> {
        // If the database has not named the row's table, the message names the tables that the
        // event writes.
        let used = self
            .of_event(matched)
            .flat_map(|effect| &effect.used_tables);
        let written = Vec::from_iter(BTreeSet::from_iter(used.filter_map(UsedTable::written)));
        if lock.scope == LockScope::Row && lock.table.is_none() && !written.is_empty() {
            lock.table = Some(written.join(" or "));
        }

        let description = lock.to_string();
        self.rows.note_wait(matched, &description, Instant::now());
        self.hold_for_row(description)
    }

    fn hold_for_row(&self, description: String) -> HoldDecision<'_> {
        HoldDecision {
            description,
            cause: HoldCause::RowLock,
            effect: None,
            schema_checks: self,
        }
    }

    /// Checks the effects of a failed event again if their tables may have changed.
    /// Returns why the event must be held, or `None` if its failure counts as usual.
    pub(crate) async fn after_failure(
        &self,
        store: &Store,
        matched: &MatchedEvent,
        reason: Reason,
    ) -> Result<Option<HoldDecision<'_>>> {
        use Reason::{Constraint, EffectFailed, ValueOutOfRange, WaitingForRow};
        let may_be_caused_by_table = matches!(
            reason,
            EffectFailed | Constraint | ValueOutOfRange | WaitingForRow
        );
        if !may_be_caused_by_table {
            return Ok(None);
        }

        // A check is due if a watched table has changed since the last one. But the tables of a
        // user's own statements may not be watched. So a refused statement also leads to a check,
        // at most once per `RECHECK`, and always before a dead letter.
        let is_last_try = matched.event.attempt >= i64::from(matched.source.retry.max_attempts);
        let is_due = |effect: &&EffectChecks| {
            effect
                .last_check()
                .began
                .is_none_or(|(checked_at, revision)| {
                    let may_be_refused =
                        reason == EffectFailed && (is_last_try || checked_at.elapsed() > RECHECK);
                    may_be_refused || revision != self.tables.revision()
                })
        };
        let due = Vec::from_iter(self.of_event(matched).filter(is_due));
        self.recheck(store, &due).await?;

        let has_failed = true;
        Ok(self.hold_for_table(matched, has_failed))
    }

    /// Returns a hold for the first of an event's effects whose last check calls for one.
    ///
    /// A flaw counts only if the event `has_failed`.
    fn hold_for_table(&self, matched: &MatchedEvent, has_failed: bool) -> Option<HoldDecision<'_>> {
        let effects = self.effects.get(&matched.source.id)?;
        matched.plans.iter().find_map(|(index, _)| {
            let effect = effects.get(*index)?;
            let (cause, description) = match &effect.last_check().status {
                SchemaStatus::Refused(problem) => (HoldCause::TableMismatch, problem.clone()),
                SchemaStatus::Flawed(problem) if has_failed => {
                    (HoldCause::TableMismatch, problem.clone())
                }
                SchemaStatus::Locked(lock) => (HoldCause::TableLock, lock.to_string()),
                SchemaStatus::Flawed(_) | SchemaStatus::Matches => return None,
            };
            Some(HoldDecision {
                description,
                cause,
                effect: Some(effect),
                schema_checks: self,
            })
        })
    }

    /// Returns whether any event may be held for a table.
    /// Other events may then be missing the rows that it would create.
    pub(crate) fn is_any_held(&self) -> bool {
        self.effects
            .values()
            .flatten()
            .any(EffectChecks::is_watched)
    }

    /// Checks effects again, and wakes the background task if it has to watch one of them.
    async fn recheck(&self, store: &Store, effects: &[&EffectChecks]) -> Result<()> {
        let began = Some((Instant::now(), self.tables.revision()));
        let changes = self.tables.changes();
        let locks = read_locks(store, effects).await?;
        for effect in effects {
            let status = effect.classify(effect.check(store, &locks).await)?;
            effect.record(LastSchemaCheck {
                status,
                began,
                changes,
            });
            if effect.is_watched() {
                self.has_work.notify_one();
            }
        }
        Ok(())
    }

    /// Runs the background task, and never returns.
    ///
    /// It first wakes the held events of all sources, since an earlier configuration may have held
    /// them. Then it keeps checking the effects that hold events, and wakes their sources' events
    /// when they match again.
    pub(crate) async fn watch(&self, store: &Store, wake: &WakeSignal) {
        let mut to_wake: BTreeSet<&Arc<str>> = self.effects.keys().collect();
        loop {
            if let Err(error) = self.recover(store, wake, &mut to_wake).await {
                tracing::warn!(
                    target: "sekali::worker::fit", event = "effect.check_failed", error = chain(&error),
                    "could not check whether the effects fit their tables"
                );
            }

            if to_wake.is_empty() && !self.is_any_held() {
                self.has_work.notified().await;
            }
            tokio::time::sleep(RECHECK).await;
        }
    }

    /// Checks the watched effects, and wakes the held events of the sources in `to_wake`.
    /// A source stays there until that has worked.
    async fn recover<'f>(
        &'f self,
        store: &Store,
        wake: &WakeSignal,
        to_wake: &mut BTreeSet<&'f Arc<str>>,
    ) -> Result<()> {
        let watched = self.effects.values().flatten();
        let watched = Vec::from_iter(watched.filter(|effect| effect.is_watched()));
        self.recheck(store, &watched).await?;

        for effect in watched {
            // The source is woken even if this node has held nothing, because another node may
            // have.
            if effect.last_check().status == SchemaStatus::Matches {
                effect.has_held.store(false, Ordering::Relaxed);
                to_wake.insert(&effect.source);
            }
        }

        while let Some(source) = to_wake.first() {
            if wake_held(store, source).await? > 0 {
                wake.announce();
            }
            to_wake.pop_first();
        }
        Ok(())
    }

    /// Wakes the events that this engine has held, when it stops.
    /// The next engine may have a configuration that matches the tables.
    pub(crate) async fn release(&self, store: &Store) -> Result<()> {
        for (source, effects) in &self.effects {
            if effects
                .iter()
                .any(|effect| effect.has_held.load(Ordering::Relaxed))
            {
                wake_held(store, source).await?;
            }
        }
        Ok(())
    }
}

/// Builds the checks of each effect of each source. It runs none of them.
fn all_effects(
    store: &Store,
    sources: &Sources,
    accepted: &Arc<Accepted>,
) -> impl Iterator<Item = EffectChecks> + Send {
    sources.iter().flat_map(move |source| {
        let indexes = 0..source.effects.len();
        indexes.map(move |index| EffectChecks::new(store, sources, source, index, accepted))
    })
}

/// What a held event waits for.
#[derive(Clone, Copy)]
pub(crate) enum HoldCause {
    /// An effect no longer matches its table.
    TableMismatch,
    /// An effect's table is locked.
    TableLock,
    /// Any other lock. Only another try can show that it has ended.
    RowLock,
}

/// The decision to hold an event.
pub(crate) struct HoldDecision<'f> {
    /// Says what does not match, or what is locked. It contains no data from a sender.
    pub(crate) description: String,
    pub(crate) cause: HoldCause,
    /// The effect whose recovery wakes the event. `None` for [`HoldCause::RowLock`].
    effect: Option<&'f EffectChecks>,
    schema_checks: &'f SchemaChecks,
}

impl HoldDecision<'_> {
    /// Tells the background task to watch the effect. Call it only after the event is stored as
    /// held, or the task could wake the source too early and miss the event.
    pub(crate) fn confirm_stored(self) {
        if let Some(effect) = self.effect {
            effect.has_held.store(true, Ordering::Relaxed);
            self.schema_checks.has_work.notify_one();
        }
    }
}

/// The transaction that looks for changes in some tables.
pub(crate) struct RefreshTables {
    pub(crate) watch: Arc<TableWatch>,
    pub(crate) tables: Vec<String>,
}

impl Transaction for RefreshTables {
    type Output = ();
    const STEP: &'static str = "look for altered tables";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let tables = self.tables.iter().map(String::as_str).collect();
        self.watch.refresh(conn, &tables).await.step(Self::STEP)
    }
}
