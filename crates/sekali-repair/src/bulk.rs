//! Redrives or discards many events or messages.
//!
//! Every bulk redrive runs here, whether it comes from a command, the API or the console. Those
//! differ only in their [`BulkSelection`] and their note. Each batch is one transaction with its
//! own audit entry, so no delivery waits long for a bulk action. The price is that an interrupted
//! action is partly done. Running it again does the rest.
//!
//! Two kinds of events are skipped:
//!
//! - An overtaken event, which waited for a row while a later event of its entity was applied.
//!   It would overwrite that one's values.
//! - An event that a forward's application refused, unless the selection names the event or its
//!   reason. Its sender has received that answer, which may be as final as a declined card.

use sekali_access::actor::Actor;
use sekali_db::Store;
use sekali_db::error::{Error, Result};
use sekali_engine::store::{EventFilter, WithoutOvertaken};
use sekali_model::facts::EventOrigin;
use sekali_model::reason::{Reason, Status};
use sekali_model::text::counted;
use sekali_sources::Sources;
use sekali_status::reports::messages::ListMessages;
use sekali_status::reports::{
    EventRow, FindEvents, ListEvents, NextRetryable, ResultKind, RetryBounds, Retryable, ShowEvent,
};

use crate::messages::{ChangeMessages, MessageAction, RetryMessages};
use crate::retry::{FindRetryable, RetryEvents};

/// The most events or messages that one transaction changes.
pub const BATCH_LEN: usize = 200;

/// The events or messages that a bulk action changes.
///
/// They are changed oldest first, because the workers start on one batch before the next is
/// written. A row that fails again in the meantime is not changed twice.
#[derive(Clone, Debug)]
pub enum BulkSelection {
    /// The events that match a filter. See [`expect_unfinished`].
    Events {
        /// Selects the events.
        filter: EventFilter,
        /// Only events of this tenant.
        tenant: Option<String>,
        /// Only events with one of these results. If empty, the result does not matter.
        results: Vec<ResultKind>,
        /// Only events below this sequence number.
        before: Option<i64>,
    },
    /// A destination's dead letters.
    DeadMessages {
        /// The destination's id.
        destination: String,
        /// Only messages above this sequence number.
        after: i64,
    },
    /// The events or messages that a page has counted. The bounds keep later failures out.
    Counted(Retryable, RetryBounds),
    /// The events or messages that a page has listed.
    Listed {
        /// The destination, if they are messages.
        destination: Option<String>,
        /// Their sequence numbers.
        seqs: Vec<i64>,
        /// Describes them in the audit log.
        subject: String,
    },
}

impl BulkSelection {
    /// Selects all dead letters of a destination.
    pub fn dead_messages(destination: &str) -> Self {
        Self::DeadMessages {
            destination: destination.to_owned(),
            after: 0,
        }
    }

    /// Returns the destination if messages are selected, and `None` if events are.
    pub fn destination(&self) -> Option<&str> {
        match self {
            Self::DeadMessages { destination, .. } => Some(destination),
            Self::Counted(which, _) => which.destination(),
            Self::Listed { destination, .. } => destination.as_deref(),
            Self::Events { .. } => None,
        }
    }

    /// Describes the selection for the audit log.
    fn subject(&self) -> String {
        match self {
            Self::Events {
                filter,
                tenant,
                results,
                ..
            } if !results.is_empty() || tenant.is_some() => {
                let mut subject = serde_json::json!(filter);
                if !results.is_empty() {
                    subject["result"] = serde_json::json!(results);
                }
                if let Some(tenant) = tenant {
                    subject["tenant"] = tenant.as_str().into();
                }
                subject.to_string()
            }
            Self::Events { filter, .. } | Self::Counted(Retryable::Events(filter), _) => {
                // Serializing a filter cannot fail.
                serde_json::to_string(filter).unwrap_or_default()
            }
            Self::Listed { subject, .. } => subject.clone(),
            Self::DeadMessages { .. } | Self::Counted(..) => {
                self.destination().unwrap_or_default().to_owned()
            }
        }
    }

    /// Returns the first sequence numbers, and the selection that remains.
    /// A page may be empty without being the last.
    async fn split_first(self, store: &Store) -> Result<(Vec<i64>, Option<Self>)> {
        match self {
            Self::Events {
                filter,
                tenant,
                results,
                before,
            } => {
                let includes_refusals = filter.reason == Some(Reason::MessageRefused);
                let is_wanted = |event: &EventRow| includes_refusals || !event.is_refused();
                let find = FindEvents {
                    results,
                    ..first_page(filter, tenant, before)
                };
                Ok((matching(store, find, is_wanted).await?, None))
            }
            Self::DeadMessages { destination, after } => {
                let list = ListMessages {
                    destination: destination.clone(),
                    dead: true,
                    after,
                    limit: BATCH_LEN as i64,
                };
                let page = store.read(list).await?;
                let rest = page.last().map(|last| Self::DeadMessages {
                    destination,
                    after: last.seq,
                });
                Ok((page.iter().map(|message| message.seq).collect(), rest))
            }
            Self::Counted(which, mut bounds) => {
                let seqs = store
                    .read(NextRetryable::new(which.clone(), bounds))
                    .await?;
                let rest = seqs.last().map(|last| {
                    bounds.after = *last;
                    Self::Counted(which, bounds)
                });
                Ok((seqs, rest))
            }
            Self::Listed { seqs, .. } => Ok((seqs, None)),
        }
    }
}

fn first_page(filter: EventFilter, tenant: Option<String>, before_seq: Option<i64>) -> FindEvents {
    let list = ListEvents {
        filter,
        before_seq,
        limit: BATCH_LEN as i64,
    };
    FindEvents {
        tenant,
        ..list.into()
    }
}

/// Returns the sequence numbers of all matching events, oldest first. A page has the newest first,
/// so all pages are read.
async fn matching(
    store: &Store,
    mut find: FindEvents,
    is_wanted: impl Fn(&EventRow) -> bool,
) -> Result<Vec<i64>> {
    let mut seqs = Vec::new();
    loop {
        let page = store.read(find.clone()).await?;
        seqs.extend(
            page.events
                .iter()
                .filter(|event| is_wanted(event))
                .map(|event| event.seq),
        );
        if page.next.is_none() {
            seqs.reverse();
            return Ok(seqs);
        }
        find.list.before_seq = page.next;
    }
}

/// Lists the dead letters that match a filter and must be read again before they can run, oldest
/// first.
///
/// It leaves out the full events of a source that fetches.
/// Their thin twins may have run, so a person has to name each.
pub async fn unusable(
    store: &Store,
    filter: EventFilter,
    tenant: Option<String>,
    sources: &Sources,
) -> Result<Vec<i64>> {
    let may_be_twin = |event: &EventRow| {
        let source = sources.get(&event.source);
        event.origin == EventOrigin::Webhook
            && source.is_some_and(|source| source.thin_events().is_some())
    };
    let is_wanted = |event: &EventRow| is_unusable(event) && !may_be_twin(event);
    matching(store, first_page(filter, tenant, None), is_wanted).await
}

/// Lists one tenant's events whose id is the one in `named`.
pub async fn with_id(store: &Store, named: &ShowEvent, tenant: &str) -> Result<Vec<i64>> {
    let filter = EventFilter {
        source: named.source.clone(),
        id_prefix: Some(named.id.clone()),
        ..EventFilter::default()
    };
    let find = first_page(filter, Some(tenant.to_owned()), None);
    matching(store, find, |event| event.event_id == named.id).await
}

/// The result of a bulk action.
#[derive(Debug, Default)]
pub struct BulkResult {
    /// The number of events or messages that were changed.
    pub count: usize,
    /// The number of overtaken events that were skipped.
    pub overtaken: usize,
    /// The number of other selected rows that could not be changed.
    pub refused: usize,
    /// Why the first batch that changed nothing was refused.
    refusal: Option<Error>,
}

impl BulkResult {
    /// Fails with the reason if rows were selected, but all of them were refused.
    pub fn unless_all_refused(self) -> Result<Self> {
        match self.refusal {
            Some(error) if self.count + self.overtaken == 0 => Err(error),
            _ => Ok(self),
        }
    }
}

/// Returns the note that informs an operator of overtaken events, if there are any.
pub fn overtaken_note(count: usize) -> Option<String> {
    (count > 0).then(|| {
        format!(
            "A bulk retry skips {}: a later event of the same entity was applied first, and a retry would overwrite its \
             values. To retry such an event anyway, retry it by its id.",
            counted(count, "overtaken event")
        )
    })
}

/// Defaults the filter's status to `dead_letter`, unless results are given.
/// Fails if it selects what cannot be retried.
pub fn expect_unfinished(filter: &mut EventFilter, results: &[ResultKind]) -> Result<(), String> {
    if let Some(result) = results.iter().find(|result| !result.is_failure()) {
        return Err(format!(
            "events with the result {} have nothing to retry; choose failed or retrying",
            result.code()
        ));
    }
    if !results.is_empty() || filter.reason == Some(Reason::MessageRefused) {
        // A failed handler or an application's final refusal leaves its event `processed`.
        return Ok(());
    }
    match *filter.status.get_or_insert(Status::DeadLetter) {
        Status::DeadLetter | Status::Failed => Ok(()),
        status => Err(format!(
            "events with status {status} cannot be redriven; use `sekali events replay` to apply an event again"
        )),
    }
}

/// Retries the selected events or messages, and adds the note to the history of each.
pub async fn redrive(
    store: &Store,
    actor: &Actor,
    selection: BulkSelection,
    note: Option<&str>,
) -> Result<BulkResult> {
    let subject = &selection.subject();
    let has_messages = selection.destination().is_some();
    in_batches(store, selection, |seqs| async move {
        if !has_messages {
            let change = RetryEvents {
                seqs,
                note: note.map(str::to_owned),
            };
            return store
                .write(actor.audited("events.redrive", subject, change))
                .await;
        }

        let action = "messages.redrive";
        if let Some(note) = note {
            let change = RetryMessages::new(seqs, note);
            store.write(actor.audited(action, subject, change)).await
        } else {
            let act = MessageAction::Redrive;
            let change = ChangeMessages { seqs, act };
            store.write(actor.audited(action, subject, change)).await
        }
    })
    .await
}

/// Discards all dead letters of a destination.
pub async fn discard(store: &Store, actor: &Actor, destination: &str) -> Result<BulkResult> {
    in_batches(store, BulkSelection::dead_messages(destination), |seqs| {
        let act = MessageAction::Discard;
        let change = ChangeMessages { seqs, act };
        store.write(actor.audited("messages.discard", destination, change))
    })
    .await
}

/// Counts the selected messages, or the selected events that can be redriven. Changes nothing.
pub async fn count(store: &Store, selection: BulkSelection) -> Result<BulkResult> {
    let has_messages = selection.destination().is_some();
    in_batches(store, selection, |seqs| async move {
        if has_messages {
            Ok(seqs.len())
        } else {
            Ok(store.read(FindRetryable(seqs)).await?.len())
        }
    })
    .await
}

/// Calls `change` for each batch of a selection, without its overtaken events, and sums up the
/// counts that it returns.
async fn in_batches<F: Future<Output = Result<usize>>>(
    store: &Store,
    selection: BulkSelection,
    change: impl Fn(Vec<i64>) -> F,
) -> Result<BulkResult> {
    let has_events = selection.destination().is_none();
    let mut result = BulkResult::default();

    let mut rest = Some(selection);
    while let Some(selection) = rest {
        let (seqs, remaining) = selection.split_first(store).await?;
        rest = remaining;

        for batch in seqs.chunks(BATCH_LEN) {
            let mut batch = batch.to_vec();
            if has_events {
                let selected = batch.len();
                batch = store.read(WithoutOvertaken(batch)).await?;
                result.overtaken += selected - batch.len();
            }
            if batch.is_empty() {
                continue;
            }

            let selected = batch.len();
            match change(batch).await {
                Ok(count) => {
                    result.count += count;
                    result.refused += selected.saturating_sub(count);
                }
                // No row of this batch is eligible, or a worker or another operator took them
                // first. Later batches may still succeed.
                Err(error @ Error::Conflict { .. }) => {
                    result.refused += selected;
                    result.refusal.get_or_insert(error);
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok(result)
}

/// Returns whether a plain redrive cannot help an event, because admission could not read it or
/// read too little.
pub fn is_unusable(event: &EventRow) -> bool {
    let lacks_identity = [Reason::EntityMissing, Reason::PositionMissing]
        .iter()
        .any(|reason| event.reason.as_deref() == Some(reason.code()));
    event.status == Status::DeadLetter.code() && (event.attempts == 0 || lacks_identity)
}
