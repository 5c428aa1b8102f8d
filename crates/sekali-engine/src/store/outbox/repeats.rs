//! Keeps the failed message of a replay out of the dead letters, if its event was delivered before.
//!
//! As a dead letter, it would look like a payment that was never booked, and invite a retry.
//!
//! Example: a handler has added credits. An operator replays the event, and the handler fails. The
//! message is discarded with the reason `replayed`, so the event is still done. The message's
//! attempts, the log and the replay's outcome show the failure.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Select, Update, ValueRows};
use sekali_db::{Conn, Kind};

const STEP: &str = "discard the failed messages of a replay";

/// Finds a message (`o`) if it would repeat what an earlier one (`e`) has done, or may still do.
///
/// - A message to handlers has a `sort_key`. It runs them again only if it has `replayed_at` too.
/// - A delivered `e` counts, unless its `status_reason` says that no handler ran.
/// - An undelivered `e` counts only for handlers, because it can still be retried. At any other
///   destination, `o` has replaced it.
static REPEAT: Select = Select::new(
    "o.seq",
    "webhook_outbox o",
    "o.seq = {0} and (o.sort_key is null or o.replayed_at is not null) and exists ( \
     select 1 from webhook_outbox e where e.inbox_seq = o.inbox_seq and e.destination = o.destination \
     and e.created_at < o.created_at and (e.effect = o.effect or o.sort_key is not null) \
     and (e.processing_status = 'processed' and e.status_reason is null \
     or o.sort_key is not null and e.processing_status not in ('processed', 'discarded')))",
    &[Kind::Int],
);

static DISCARD: Update = Update::new(
    "webhook_outbox",
    "processing_status = 'discarded', status_reason = 'replayed', next_attempt_at = null",
    "seq = {0} and processing_status = 'dead_letter'",
    &[Kind::Int],
);

/// Discards the repeats among these messages, which this transaction has made dead letters.
pub(super) async fn discard_failed_repeats(conn: &mut Conn<'_>, seqs: &[i64]) -> Result<()> {
    let dead: ValueRows<'_> = seqs.iter().copied().collect();
    let repeats = conn.select_all(&REPEAT, &dead, |_, row| row.get::<i64>("seq"));
    let repeats = repeats.await.step(STEP)?.into_iter().collect();
    let discarded = conn.change(BulkWrite::update(&DISCARD, repeats)).await;
    discarded.step(STEP).map(drop)
}
