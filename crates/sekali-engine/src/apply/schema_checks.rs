//! Knows whether each effect still fits its table, so that a migration may come before or after its configuration.
//!
//! An effect is checked when the engine starts, and again if one of its events fails. If it no longer fits, its events are
//! held: they wait without using up attempts. A task checks such an effect until it fits again, and then wakes them.
//!
//! An effect whose table another session has locked is treated in the same way, so no worker waits for that lock.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_db::error::{Error, Result, StepContext as _, if_granted};
use sekali_db::{
    Check, CheckAll, Conn, ForeignLock, LockScope, ReadTableLocks, Store, TableWatch, Transaction,
    UsedTable,
};
use sekali_model::error::chain;
use sekali_model::reason::Reason;
use sekali_model::warning::{Warning, WarningCode, WarningCommand};
use sha2::{Digest as _, Sha256};
use tokio::sync::Notify;

use super::prepare::MatchedEvent;
use crate::queue::wake::WakeSignal;
use crate::sources::effect::Effect;
use crate::sources::source::{Source, Sources};
use crate::store::{CheckedEffect, ReadFitted, RecordFitted, wake_held};

mod locked_rows;

use locked_rows::LockedRows;

/// The time between two checks of an effect that does not fit, or whose events keep failing.
const RECHECK: Duration = Duration::from_secs(1);

/// The warnings that predict failures, although the database accepts the effect's statements.
const FLAWS: [WarningCode; 3] = [
    WarningCode::UnfilledColumn,
    WarningCode::NoUniqueKey,
    WarningCode::TypeMismatch,
];

/// How an effect suits its table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum SchemaStatus {
    #[default]
    Fits,
    /// It has a flaw that it once did not have. Its events are tried, and held if they fail.
    Flawed(String),
    /// The database refuses one of its statements. Its events are held without a try.
    Refused(String),
    /// A lock keeps it from one of its tables. Its events are held without a try.
    Locked(ForeignLock),
}

/// The tables that are locked.
type TableLocks = [(UsedTable, ForeignLock)];

/// The warnings of an effect, or the lock that has prevented its check.
type SchemaCheckResult = Result<Vec<Warning>, ForeignLock>;

/// The last check of an effect.
#[derive(Clone, Default)]
struct LastSchemaCheck {
    fit: SchemaStatus,
    /// When it began, and the [revision](TableWatch::revision) of the tables at that time.
    began: Option<(Instant, u64)>,
}

/// One effect's checks, and their last result.
struct EffectFit {
    source: Arc<str>,
    name: String,
    checks: Vec<Check>,
    /// The tables whose types it uses.
    tables: Vec<String>,
    /// The tables whose locks it would wait for.
    used: Vec<UsedTable>,
    digest: String,
    was_flawless: AtomicBool,
    /// Whether events were held for it since they were last woken.
    has_held: AtomicBool,
    review: Mutex<LastSchemaCheck>,
}

impl EffectFit {
    fn new(store: &Store, source: &Source, effect: &Effect) -> Self {
        let own = source
            .checks_by_effect()
            .filter(|(owner, _)| std::ptr::eq(*owner, effect));
        let checks: Vec<Check> = own.map(|(_, check)| check).collect();
        let needs = Vec::from_iter(checks.iter().map(Check::needs)).join("\0");
        Self {
            source: source.id.clone(),
            name: effect.name().to_owned(),
            tables: checks
                .iter()
                .flat_map(|check| check.tables(store.database()))
                .collect(),
            used: checks.iter().flat_map(Check::used_tables).collect(),
            checks,
            digest: hex::encode(&Sha256::digest(needs)[..16]),
            was_flawless: AtomicBool::new(false),
            has_held: AtomicBool::new(false),
            review: Mutex::default(),
        }
    }

    /// Checks it, unless it would wait for a lock. Fails with [`Error::Config`] if the database refuses a statement.
    async fn check(&self, store: &Store, locks: &TableLocks) -> Result<SchemaCheckResult> {
        if self.checks.is_empty() {
            return Ok(Ok(Vec::new()));
        }
        if let Some((_, lock)) = locks.iter().find(|(table, _)| self.used.contains(table)) {
            return Ok(Err(lock.clone()));
        }
        let checks = CheckAll::new(store.database(), None, self.checks.clone());
        let checked = store.write_unless_locked(checks.with_codes()).await?;
        Ok(checked.map(|warnings| warnings.concat()))
    }

    /// Turns the result of a check into a fit. Other errors than a refused statement are passed on.
    fn judge(&self, checked: Result<SchemaCheckResult>) -> Result<SchemaStatus> {
        let explain = |problem: &str| {
            let cause = problem.lines().next().unwrap_or_default();
            format!("{} no longer fits its table: {cause}", self.name)
        };
        match checked {
            Ok(Err(lock)) => Ok(SchemaStatus::Locked(lock)),
            Ok(Ok(warnings)) => Ok(flaw(&warnings)
                .filter(|_| self.was_flawless.load(Ordering::Relaxed))
                .map_or(SchemaStatus::Fits, |flaw| {
                    SchemaStatus::Flawed(explain(&flaw.to_string()))
                })),
            Err(Error::Config { problem, .. }) => Ok(SchemaStatus::Refused(explain(&problem))),
            Err(error) => Err(error),
        }
    }

    fn review(&self) -> MutexGuard<'_, LastSchemaCheck> {
        self.review.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the result of a check, and logs it if it is new.
    fn record(&self, review: LastSchemaCheck) {
        let former = std::mem::replace(&mut *self.review(), review.clone());
        let (source, effect) = (&*self.source, &*self.name);
        match review.fit {
            fit if fit == former.fit => {}
            SchemaStatus::Fits => tracing::info!(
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

    fn fitted(&self, is_flawless: bool) -> CheckedEffect {
        CheckedEffect {
            digest: self.digest.clone(),
            is_flawless,
        }
    }

    /// Returns whether the task has to check it.
    fn is_watched(&self) -> bool {
        self.has_held.load(Ordering::Relaxed)
            || matches!(
                self.review().fit,
                SchemaStatus::Refused(_) | SchemaStatus::Locked(_)
            )
    }
}

/// Reads which tables of these effects are locked.
async fn read_locks(
    store: &Store,
    effects: &[&EffectFit],
) -> Result<Vec<(UsedTable, ForeignLock)>> {
    let used = BTreeSet::from_iter(effects.iter().flat_map(|effect| &effect.used));
    if store.is_alone() || used.is_empty() {
        return Ok(Vec::new());
    }
    let used = used.into_iter().cloned().collect();
    store.read(ReadTableLocks(used)).await
}

/// Returns a lock on a table that one of the sources' effects uses, if there is one.
pub async fn find_table_lock(store: &Store, sources: &Sources) -> Result<Option<ForeignLock>> {
    let effects = Vec::from_iter(all_effects(store, sources));
    let locks = read_locks(store, &Vec::from_iter(&effects)).await?;
    Ok(locks.into_iter().next().map(|(_, lock)| lock))
}

fn flaw(warnings: &[Warning]) -> Option<&Warning> {
    warnings
        .iter()
        .find(|warning| FLAWS.contains(&warning.code))
}

/// The fit of all effects of an engine. The default has none, so it never holds an event.
#[derive(Default)]
pub(crate) struct SchemaChecks {
    /// Each source's effects, in their order.
    effects: HashMap<Arc<str>, Vec<EffectFit>>,
    pub(crate) tables: TableWatch,
    pub(crate) rows: LockedRows,
    /// Wakes the task when it gets an effect to watch.
    has_work: Notify,
}

impl SchemaChecks {
    /// Checks all effects. Fails if one does not fit, unless it has fitted before: a typo must stop a rollout, and a
    /// migration must not. An effect whose table is locked is checked once the lock is released.
    pub(crate) async fn check(store: &Store, sources: &Sources) -> Result<Self> {
        let known = if_granted(store.read(ReadFitted).await)?.unwrap_or_default();
        let (mut effects, mut new) = (HashMap::<_, Vec<_>>::new(), HashSet::new());
        let all = Vec::from_iter(all_effects(store, sources));
        let locks = read_locks(store, &Vec::from_iter(&all)).await?;
        for effect in all {
            let was_flawless = known.contains(&effect.fitted(true));
            effect.was_flawless.store(was_flawless, Ordering::Relaxed);
            let checked = effect.check(store, &locks).await;
            match &checked {
                Ok(Err(_)) => {}
                Ok(Ok(warnings)) => {
                    for warning in WarningCommand::Serve.select(warnings) {
                        tracing::warn!(target: "sekali::engine", event = "effect.warning", "{warning}");
                    }
                    let is_flawless = flaw(warnings).is_none();
                    effect.was_flawless.fetch_or(is_flawless, Ordering::Relaxed);
                    new.extend((!effect.checks.is_empty()).then(|| effect.fitted(is_flawless)));
                }
                Err(_) if was_flawless || known.contains(&effect.fitted(false)) => {}
                Err(_) => return checked.map(|_| Self::default()),
            }
            let fit = effect.judge(checked)?;
            effect.record(LastSchemaCheck { fit, began: None });
            effects
                .entry(effect.source.clone())
                .or_default()
                .push(effect);
        }
        let new = Vec::from_iter(new.difference(&known).cloned());
        if !new.is_empty() {
            if_granted(store.write(RecordFitted(new)).await)?;
        }
        Ok(Self {
            effects,
            ..Self::default()
        })
    }

    /// Fails if an effect of `next` does not fit, unless `running` has the same one. A reload must not stop events that
    /// are being applied.
    pub(crate) async fn check_replacement(
        store: &Store,
        next: &Sources,
        running: &Sources,
    ) -> Result<()> {
        let running: HashSet<String> = all_effects(store, running)
            .map(|effect| effect.digest)
            .collect();
        let new = all_effects(store, next).filter(|effect| !running.contains(&effect.digest));
        let new = Vec::from_iter(new);
        let locks = read_locks(store, &Vec::from_iter(&new)).await?;
        for effect in &new {
            if let Err(lock) = effect.check(store, &locks).await? {
                let problem = format!("{} cannot be checked, because {lock}", effect.name);
                return Err(Error::Conflict { problem });
            }
        }
        Ok(())
    }

    fn of<'f>(&'f self, prepared: &'f MatchedEvent) -> impl Iterator<Item = &'f EffectFit> + Send {
        let effects = self.effects.get(&prepared.source.id);
        prepared
            .plans
            .iter()
            .filter_map(move |(index, _)| effects?.get(*index))
    }

    /// Lists the tables whose types these events use.
    pub(crate) fn tables_of<'f>(&'f self, events: &'f [MatchedEvent]) -> BTreeSet<&'f str> {
        let mut tables = BTreeSet::new();
        for effect in events.iter().flat_map(|prepared| self.of(prepared)) {
            tables.extend(effect.tables.iter().map(String::as_str));
        }
        tables
    }

    /// Returns why an event must be held without a try, if it must.
    pub(crate) fn refusal(&self, prepared: &MatchedEvent) -> Option<HoldDecision<'_>> {
        self.hold(prepared, false).or_else(|| {
            let cause = self.rows.likely_lock(prepared, Instant::now())?;
            Some(self.hold_for_row(cause))
        })
    }

    /// Checks the effects of events whose transaction has waited for a lock, if that is on a table.
    pub(crate) async fn after_lock(
        &self,
        store: &Store,
        events: &[MatchedEvent],
        lock: &ForeignLock,
    ) -> Result<()> {
        if lock.scope != LockScope::Table {
            return Ok(());
        }
        let mut effects: Vec<&EffectFit> = Vec::new();
        for effect in events.iter().flat_map(|prepared| self.of(prepared)) {
            if !effects.iter().any(|known| std::ptr::eq(*known, effect)) {
                effects.push(effect);
            }
        }
        self.review(store, &effects).await
    }

    /// Notes that an event has waited alone for a lock that no check of its effects shows, and returns its hold.
    pub(crate) fn locked_out(
        &self,
        prepared: &MatchedEvent,
        mut lock: ForeignLock,
    ) -> HoldDecision<'_> {
        let used = self.of(prepared).flat_map(|effect| &effect.used);
        let written = Vec::from_iter(BTreeSet::from_iter(used.filter_map(UsedTable::written)));
        if lock.scope == LockScope::Row && lock.table.is_none() && !written.is_empty() {
            lock.table = Some(written.join(" or "));
        }
        let cause = lock.to_string();
        self.rows.note_wait(prepared, &cause, Instant::now());
        self.hold_for_row(cause)
    }

    fn hold_for_row(&self, cause: String) -> HoldDecision<'_> {
        HoldDecision {
            cause,
            obstacle: HoldCause::RowLock,
            effect: None,
            fits: self,
        }
    }

    /// Checks the effects of a failed event again if their tables may have changed. Returns why it must be held, if it must.
    pub(crate) async fn after_failure(
        &self,
        store: &Store,
        prepared: &MatchedEvent,
        reason: Reason,
    ) -> Result<Option<HoldDecision<'_>>> {
        use Reason::{Constraint, EffectFailed, ValueOutOfRange, WaitingForRow};
        if !matches!(
            reason,
            EffectFailed | Constraint | ValueOutOfRange | WaitingForRow
        ) {
            return Ok(None);
        }
        let is_last_try = prepared.event.attempt >= i64::from(prepared.source.retry.max_attempts);
        let is_due = |effect: &&EffectFit| {
            effect.review().began.is_none_or(|(at, revision)| {
                // The tables of a user's own statements may not be watched.
                let may_be_refused =
                    reason == EffectFailed && (is_last_try || at.elapsed() > RECHECK);
                may_be_refused || revision != self.tables.revision()
            })
        };
        let due = Vec::from_iter(self.of(prepared).filter(is_due));
        self.review(store, &due).await?;
        Ok(self.hold(prepared, true))
    }

    fn hold(&self, prepared: &MatchedEvent, has_failed: bool) -> Option<HoldDecision<'_>> {
        let effects = self.effects.get(&prepared.source.id)?;
        prepared.plans.iter().find_map(|(index, _)| {
            let effect = effects.get(*index)?;
            let (obstacle, cause) = match &effect.review().fit {
                SchemaStatus::Refused(cause) => (HoldCause::Misfit, cause.clone()),
                SchemaStatus::Flawed(cause) if has_failed => (HoldCause::Misfit, cause.clone()),
                SchemaStatus::Locked(lock) => (HoldCause::TableLock, lock.to_string()),
                SchemaStatus::Flawed(_) | SchemaStatus::Fits => return None,
            };
            Some(HoldDecision {
                cause,
                obstacle,
                effect: Some(effect),
                fits: self,
            })
        })
    }

    /// Returns whether any event may be held. The rows that it would create are then missing for others.
    pub(crate) fn is_any_held(&self) -> bool {
        self.effects.values().flatten().any(EffectFit::is_watched)
    }

    async fn review(&self, store: &Store, effects: &[&EffectFit]) -> Result<()> {
        let began = Some((Instant::now(), self.tables.revision()));
        let locks = read_locks(store, effects).await?;
        for effect in effects {
            let fit = effect.judge(effect.check(store, &locks).await)?;
            effect.record(LastSchemaCheck { fit, began });
            if effect.is_watched() {
                self.has_work.notify_one();
            }
        }
        Ok(())
    }

    /// Wakes the events that an earlier configuration held, and then those whose effects fit again. Never returns.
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

    async fn recover<'f>(
        &'f self,
        store: &Store,
        wake: &WakeSignal,
        to_wake: &mut BTreeSet<&'f Arc<str>>,
    ) -> Result<()> {
        let watched = self.effects.values().flatten();
        let watched = Vec::from_iter(watched.filter(|effect| effect.is_watched()));
        self.review(store, &watched).await?;
        for effect in watched {
            // Another node may have held its events.
            if effect.review().fit == SchemaStatus::Fits {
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

    /// Wakes the events that this engine has held. The next one may have a configuration that fits.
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

fn all_effects(store: &Store, sources: &Sources) -> impl Iterator<Item = EffectFit> + Send {
    sources.iter().flat_map(move |source| {
        source
            .effects
            .iter()
            .map(move |effect| EffectFit::new(store, source, effect))
    })
}

/// What a held event waits for.
#[derive(Clone, Copy)]
pub(crate) enum HoldCause {
    /// An effect no longer fits its table.
    Misfit,
    /// An effect's table is locked.
    TableLock,
    /// Any other lock, whose end only another try can show.
    RowLock,
}

/// The decision to hold an event.
pub(crate) struct HoldDecision<'f> {
    /// What does not fit, or what is locked. It contains no data from a sender.
    pub(crate) cause: String,
    pub(crate) obstacle: HoldCause,
    /// The effect whose recovery wakes the event.
    effect: Option<&'f EffectFit>,
    fits: &'f SchemaChecks,
}

impl HoldDecision<'_> {
    /// Notes that the event is stored as held. Before that, waking the source would miss it.
    pub(crate) fn done(self) {
        if let Some(effect) = self.effect {
            effect.has_held.store(true, Ordering::Relaxed);
            self.fits.has_work.notify_one();
        }
    }
}

/// Looks for changes in the tables of some events, after their transaction has failed.
pub(crate) struct RefreshTables {
    pub(crate) fits: Arc<SchemaChecks>,
    pub(crate) tables: Vec<String>,
}

impl Transaction for RefreshTables {
    type Output = ();
    const STEP: &'static str = "look for altered tables";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let tables = self.tables.iter().map(String::as_str).collect();
        self.fits
            .tables
            .refresh(conn, &tables)
            .await
            .step(Self::STEP)
    }
}
