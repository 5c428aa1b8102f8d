//! Takes leased notices to their source's fetcher, outside of any transaction.
//!
//! The notices of one object share a read, which begins after all of them have arrived.
//! The claim moves to a background task, so a slow provider delays no other source.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;
use sekali_db::error::{Error, Result};
use sekali_model::error::{Failure, chain};
use sekali_model::event::ClaimedEvent;
use sekali_model::reason::{Detail, Reason, Status};
use sekali_sources::Notice;
use sekali_sources::objects::FetchRules;

use crate::admit::identify::announced_event;
use crate::apply::side_paths::fetcher::FetchResult;
use crate::apply::worker::Worker;
use crate::apply::worker::fail::{NextState, age, retry_or_give_up};
use crate::apply::worker::filtering::WorkerTurn;
use crate::store::IsStored;
use crate::store::readmit::as_delivery;
use crate::store::{Admit, Leases, stall_message};

/// How many objects one claim reads at once.
const READS_AT_ONCE: usize = 4;
/// While the API fails, a notice is tried again after a quarter of its age, within these bounds.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// The notices of one object.
type NoticeGroup = Vec<(ClaimedEvent, Notice)>;

impl Worker {
    /// Fetches the objects of notices, and records each notice's result.
    /// After the stop signal, the remaining notices stay leased.
    pub(crate) async fn fetch_all(
        &self,
        notices: Vec<ClaimedEvent>,
        leases: &Mutex<Leases>,
        turn: Option<&mut WorkerTurn>,
    ) {
        // Group the notices by source, and then by the object that they are about.
        let mut by_source: BTreeMap<String, Vec<NoticeGroup>> = BTreeMap::new();
        for event in notices {
            let Some(notice) = Notice::of(&event) else {
                let unseen = FetchResult::Unconfirmed(Reason::PayloadUnseen.sentence().to_owned());
                self.settle_notice(&event, leases, Ok(unseen)).await;
                continue;
            };

            let groups = by_source.entry(event.source.clone()).or_default();
            let has_same_object = |group: &&mut NoticeGroup| {
                let (first_event, first_notice) = &group[0];
                first_event.scope == event.scope
                    && first_notice.object == notice.object
                    && first_notice.id == notice.id
            };
            match groups.iter_mut().find(has_same_object) {
                Some(group) => group.push((event, notice)),
                None => groups.push(vec![(event, notice)]),
            }
        }

        // Reads can be slow. So keep only the slots of these sources, and let the worker go on
        // while this job runs in the background.
        if let Some(turn) = turn {
            turn.slots
                .keep_only(|source| by_source.contains_key(source));
            turn.is_slow.notify_one();
        }

        // A chunk has only one source, so different sources can record their results concurrently.
        join_all(
            by_source
                .values()
                .map(|groups| self.fetch_groups(groups, leases)),
        )
        .await;
    }

    /// Reads the objects of one source, a few at a time, and records the results of their notices.
    async fn fetch_groups(&self, groups: &[NoticeGroup], leases: &Mutex<Leases>) {
        let mut stop = self.claims.stop.clone();
        // Once all reads of a round have failed, the provider counts as down.
        // The remaining notices then get that error without a read.
        let mut outage: Option<String> = None;

        for round in groups.chunks(READS_AT_ONCE) {
            let reads = async {
                if let Some(cause) = &outage {
                    return vec![Err(cause.clone()); round.len()];
                }
                let results = join_all(round.iter().map(|group| self.fetch_group(group))).await;
                results
                    .into_iter()
                    .map(|result| result.map_err(|error| chain(&error)))
                    .collect()
            };
            let results = tokio::select! {
                results = reads => results,
                _ = stop.wait_for(|stop| *stop) => return,
            };

            // The reads may have admitted new events.
            self.claims.scheduler.mark_all_pending();
            for (group, result) in round.iter().zip(&results) {
                for (index, (event, _)) in group.iter().enumerate() {
                    let outcome = result.as_ref().map(|outcomes| outcomes[index].clone());
                    self.settle_notice(event, leases, outcome.map_err(String::as_str))
                        .await;
                }
            }

            if results.iter().all(Result::is_err) {
                outage = results.into_iter().find_map(Result::err);
            }
        }
    }

    /// Returns a result for each notice of one object, from the source's fetcher if it has one.
    async fn fetch_group(&self, group: &NoticeGroup) -> Result<Vec<FetchResult>> {
        if let Some(fetcher) = self.fetchers.get(&group[0].0.source) {
            return fetcher.fetch(&self.claims.store, group).await;
        }
        let mut outcomes = Vec::new();
        for (event, notice) in group {
            outcomes.push(self.pass_on(event, notice).await?);
        }
        Ok(outcomes)
    }

    /// Decides the result of a notice whose source has no fetcher, usually because `fetch` was
    /// turned off after the notice arrived.
    ///
    /// If the notice holds a whole event, that event is admitted as it would be if it arrived now.
    async fn pass_on(&self, event: &ClaimedEvent, notice: &Notice) -> Result<FetchResult> {
        let Some(source) = self.sources.get(&event.source) else {
            return Ok(FetchResult::Refused(
                Reason::SourceRetired.sentence().to_owned(),
            ));
        };
        let is_stored_query = IsStored::announced_by(notice, &source.sender, &event.scope);
        if self.claims.store.read(is_stored_query).await? {
            return Ok(FetchResult::Done("its event is stored already".to_owned()));
        }
        if source.fetch().is_some() {
            return Err(Error::config("fetch", "this process cannot fetch"));
        }

        // A notice holds a whole event only if its object is fetched just to confirm it.
        let has_whole_event = matches!(source.objects.fetch, Some(FetchRules::Confirm(_)));
        if !has_whole_event {
            return Ok(FetchResult::Refused(
                "it has no object; set fetch = true again, and redrive it".to_owned(),
            ));
        }

        // A notice that the API has failed to confirm may be forged.
        // Turning `fetch` off must not let it through.
        let was_tried_before = event.attempt > 1 || event.waited_for == Some(Reason::Replayed);
        if was_tried_before {
            return Ok(FetchResult::Refused(
                "the API has not confirmed it, and fetch is off now; if it is genuine, redrive it"
                    .to_owned(),
            ));
        }

        let now_ms = self.clock.now_ms();
        let deliveries = match announced_event(source, event, now_ms) {
            Ok(announced) => [as_delivery(&source.sender, announced, now_ms)].into(),
            Err(problem) => return Ok(FetchResult::Refused(problem)),
        };
        self.claims
            .store
            .write(Admit {
                deliveries,
                lease: None,
            })
            .await?;
        Ok(FetchResult::Done(
            "passed on unconfirmed, since fetch is off now".to_owned(),
        ))
    }

    /// Records a notice's result. An `Err` has the cause of a failed read, after which the notice
    /// waits without using up an attempt.
    async fn settle_notice(
        &self,
        notice: &ClaimedEvent,
        leases: &Mutex<Leases>,
        outcome: Result<FetchResult, &str>,
    ) {
        let now_ms = self.clock.now_ms();
        let finished = |detail| NextState {
            status: Status::IgnoredUnmatched,
            reason: Reason::NoEffect,
            detail,
            next_attempt_in: None,
            refunds_attempt: false,
        };
        let failed = |is_permanent| {
            let failure = Failure {
                reason: Reason::FieldInvalid,
                message: String::new(),
                is_permanent,
                retry_after: None,
            };
            let retry = self.sources.get(&notice.source).map(|source| source.retry);
            NextState {
                detail: Some(Detail::NotConfirmed),
                ..retry_or_give_up(notice, &failure, retry.unwrap_or_default(), now_ms)
            }
        };
        let held = |cause: &str| {
            let next = NextState {
                status: Status::Received,
                reason: Reason::EffectFailed,
                detail: Some(Detail::WaitingForProvider),
                next_attempt_in: Some((age(notice, now_ms) / 4).clamp(MIN_PAUSE, MAX_PAUSE)),
                refunds_attempt: true,
            };
            (
                stall_message(&format!("the object cannot be fetched: {cause}")),
                next,
            )
        };

        let (message, next) = match outcome {
            Ok(FetchResult::Done(message)) => (message, finished(Some(Detail::Fetched))),
            Ok(FetchResult::Ignored(message)) => (message, finished(None)),
            Ok(FetchResult::LiveIgnored(message)) => (message, finished(Some(Detail::LiveIgnored))),
            Ok(FetchResult::Unknown) => (
                Detail::ObjectUnknown.sentence().to_owned(),
                finished(Some(Detail::ObjectUnknown)),
            ),
            Ok(FetchResult::Unconfirmed(message)) => (message, failed(false)),
            Ok(FetchResult::Refused(message)) => (message, failed(true)),
            Ok(FetchResult::Waits(cause)) => held(&cause),
            Err(cause) => held(cause),
        };
        self.record_next_state(notice, leases, &message, next).await;
    }
}
