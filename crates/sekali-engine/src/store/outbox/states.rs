//! Records what follows from a customer's state that the handlers have accepted.
//!
//! Example: the handler does not know a price, so six states of one customer become dead letters.
//! The price is added, and the seventh state succeeds. The six are then sent once more, and end as
//! late without running the handler.
//!
//! They are sent and not discarded, because a task of theirs may be what failed. Only the library
//! knows that, and it runs the task then.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Select, Update, ValueRows};
use sekali_db::{Conn, Kind};

const STEP: &str = "record the answer to a customer's state";

/// What the handlers did with a state.
#[derive(Clone, Debug)]
pub(crate) struct HandledState {
    /// The changes that they returned, as JSON.
    pub(crate) changes: Option<String>,
}

/// An erasure discards the message, so no answer is stored after it.
static SAVE_CHANGES: Update = Update::new(
    "webhook_outbox",
    "handler_response = {1}",
    "seq = {0} and processing_status = 'processed'",
    &[Kind::Int, Kind::Text],
);

/// Finds the unsuccessful messages (`e`) of the states that are older than that of a message (`o`).
static OLDER_FAILURES: Select = Select::new(
    "e.seq",
    "webhook_outbox o join webhook_inbox i on i.seq = o.inbox_seq \
     join webhook_inbox older on older.customer_id = i.customer_id and older.source = i.source and older.scope = i.scope \
     join webhook_outbox e on e.inbox_seq = older.seq",
    "o.seq = {0} and older.customer_id <> '' and older.event_type = i.event_type and older.occurred_at < i.occurred_at \
     and e.destination = o.destination and (e.processing_status in ('dead_letter', 'failed') \
     or e.processing_status = 'received' and e.status_reason = 'waiting_for_row')",
    &[Kind::Int],
);

static REDRIVE: Update = Update::new(
    "webhook_outbox",
    "processing_status = 'received', status_reason = 'redriven', next_attempt_at = {1}, processed_at = null, attempts = 0",
    "seq = {0} and processing_status in ('dead_letter', 'failed', 'received')",
    &[Kind::Int, Kind::Int],
);

/// Stores the answers to these messages, and makes the older failures of their customers due.
pub(super) async fn record_handled_states(
    conn: &mut Conn<'_>,
    handled: &[(i64, &HandledState)],
    now_ms: i64,
) -> Result<()> {
    if handled.is_empty() {
        return Ok(());
    }

    let seqs: ValueRows<'_> = handled.iter().map(|(seq, _)| *seq).collect();
    let older = conn.select_all(&OLDER_FAILURES, &seqs, |_, row| row.get::<i64>("seq"));
    let mut older = older.await.step(STEP)?;
    older.sort_unstable();
    older.dedup();

    let mut answers = ValueRows::with_capacity(2, handled.len());
    for (seq, state) in handled {
        answers.push([(*seq).into(), state.changes.as_deref().into()]);
    }
    let mut due = ValueRows::with_capacity(2, older.len());
    for seq in older {
        due.push([seq.into(), now_ms.into()]);
    }
    let changes = [
        BulkWrite::update(&SAVE_CHANGES, answers),
        BulkWrite::update(&REDRIVE, due),
    ];
    conn.change_all(&changes).await.step(STEP).map(drop)
}
