//! Retries all events that match a filter, page by page. The command line and the console share this.

use sekali::db::Transaction;
use sekali::store::{EventFilter, FindRedrivable, ListEvents};
use sekali::{Error, Reason, Result, Status, Store};

/// The most events that one transaction redrives.
const BATCH_LEN: i64 = 200;

/// Defaults the filter's status to `dead_letter`. Fails if it selects a status that cannot be redriven.
pub(crate) fn expect_unfinished(filter: &mut EventFilter) -> Result<(), String> {
    if filter.reason == Some(Reason::MessageRefused) {
        // An application's final refusal leaves its event `processed`.
        return Ok(());
    }
    match *filter.status.get_or_insert(Status::DeadLetter) {
        Status::DeadLetter | Status::Failed => Ok(()),
        status => Err(format!(
            "events with status {status} cannot be redriven; use `sekali events replay` to apply an event again"
        )),
    }
}

/// Redrives each page with the transaction that `transaction` builds, and returns the number of events. If that is
/// `None`, only counts those that can be redriven.
///
/// A page without any event that can be redriven is skipped, because older pages may have some.
pub(crate) async fn redrive_all<T: Transaction<Output = usize>>(
    store: &Store,
    mut page: ListEvents,
    transaction: Option<impl Fn(Vec<i64>) -> T>,
) -> Result<usize> {
    page.limit = BATCH_LEN;
    let (mut count, mut refused) = (0, None);
    loop {
        let found = store.read(page.clone()).await?;
        let seqs: Vec<i64> = found.events.iter().map(|event| event.seq).collect();
        let redriven = match &transaction {
            Some(transaction) if !seqs.is_empty() => store.write(transaction(seqs)).await,
            _ => Ok(store.read(FindRedrivable::new(&seqs, false)).await?.len()),
        };
        match redriven {
            Ok(redriven) => count += redriven,
            Err(error @ Error::Conflict { .. }) => refused = refused.or(Some(error)),
            Err(error) => return Err(error),
        }
        page.before_seq = found.next;
        if found.next.is_none() {
            break;
        }
    }
    match refused {
        Some(error) if count == 0 => Err(error),
        _ => Ok(count),
    }
}
