//! Records whether a source's mirror is complete, and wakes the messages that were held until then.
//!
//! A handler that reads an incomplete mirror computes wrong rows. For example, a customer's old
//! subscription ends, and her current one has no row yet, so the handler cancels her plan. With
//! `import.handlers`, the relay therefore holds a source's messages to applications until its
//! *first import* is complete. That is an import that began after the first webhook. An earlier one
//! does not count, because objects may have changed between it and the first webhook.
//!
//! An import is complete even if a few objects could not be written. The mirror is then incomplete
//! only for the customers of those objects, so only their messages stay held. They are the *held
//! customers*, each of which is a hash in `webhook_import_marks`.
//!
//! The record only ever advances, and the held customers only become fewer, so nodes need no lock.

use std::collections::BTreeSet;
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Delete, Insert, OnConflict, Update, ValueRows};
use sekali_db::{Conn, Kind, Store, Transaction, Value};
use sekali_model::facts::AllowedEffects;
use sekali_model::fingerprint::payload_hash;
use sekali_model::limits::NEVER_MS;
use serde::{Deserialize, Serialize};

use super::low_priority::LOW_PRIORITY_MS;
use super::outbox::wake_seqs;

/// How many messages one transaction wakes.
const WAKE_LEN: usize = 500;

/// How far a source's first import has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstImport {
    /// No webhook has been noticed yet.
    AwaitsWebhook,
    /// An import counts if it begins at this time or later, in milliseconds UTC.
    DueSince(i64),
    /// The mirror is complete, except for the held customers.
    Complete,
}

/// Identifies a customer of a tenant. It is a hash, so an erasure need not find it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CustomerHash(i64);

impl CustomerHash {
    /// Hashes a customer's id. The result is stored, so the method must not change.
    pub fn of(tenant: &str, customer_id: &str) -> Self {
        let [a, b, c, d, e, f, g, h, ..] =
            payload_hash(format!("{tenant}\n{customer_id}").as_bytes());
        Self(i64::from_le_bytes([a, b, c, d, e, f, g, h]))
    }
}

/// Returns the name under which the marks of a source's held customers are stored.
fn held_marks(source: &str) -> String {
    format!("{source}/held")
}

/// Reads the customers whose messages stay held, although the source's first import is complete.
pub struct ReadHeldCustomers(pub Arc<str>);

impl Transaction for ReadHeldCustomers {
    type Output = BTreeSet<CustomerHash>;
    const STEP: &'static str = "read the customers whose messages are held";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const READ: &str = "select subject from webhook_import_marks where run = ?";
        let marks = held_marks(&self.0);
        let hashes = conn.query_column(READ, &[Value::Text(&marks)]).await;
        let hashes = hashes.step(Self::STEP)?;
        Ok(hashes.into_iter().map(CustomerHash).collect())
    }
}

/// Ends the hold of a source's held customers.
pub struct ReleaseCustomers {
    /// The source's id.
    pub source: Arc<str>,
    /// The customers that stay held, if they are.
    pub except: BTreeSet<CustomerHash>,
}

impl Transaction for ReleaseCustomers {
    type Output = ();
    const STEP: &'static str = "release the customers whose messages are held";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        static RELEASE: Delete = Delete::new(
            "webhook_import_marks",
            "run = {0} and subject = {1}",
            &[Kind::Key, Kind::Int],
        );
        let held = ReadHeldCustomers(self.source.clone()).run(conn).await?;
        let marks = held_marks(&self.source);
        let mut rows = ValueRows::with_capacity(2, held.len());
        for CustomerHash(hash) in held.difference(&self.except) {
            rows.push([Value::Text(&marks), (*hash).into()]);
        }
        let release = conn.change(BulkWrite::delete(&RELEASE, rows));
        release.await.step(Self::STEP).map(drop)
    }
}

/// Reads how far a source's first import has come.
pub struct ReadFirstImport(pub Arc<str>);

impl Transaction for ReadFirstImport {
    type Output = FirstImport;
    const STEP: &'static str = "read whether the first import is complete";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<FirstImport> {
        const READ: &str = "select due_at, began_at from webhook_first_imports where source = ?";
        let values = [Value::Text(&self.0)];
        let found = conn.query_one(READ, &values, |row| {
            let due_since_ms = row.get("due_at")?;
            Ok(match row.get::<Option<i64>>("began_at")? {
                Some(_) => FirstImport::Complete,
                None => FirstImport::DueSince(due_since_ms),
            })
        });
        Ok(found
            .await
            .step(Self::STEP)?
            .unwrap_or(FirstImport::AwaitsWebhook))
    }
}

/// Records that a source has received a webhook, so that its first import is due.
/// It does nothing the second time.
pub struct ScheduleFirstImport(pub Arc<str>);

static INSERT_DUE: Insert = Insert::new(
    "webhook_first_imports",
    &[("source", Kind::Key), ("due_at", Kind::Int)],
    OnConflict::Ignore,
);

impl Transaction for ScheduleFirstImport {
    type Output = ();
    const STEP: &'static str = "record that the first import is due";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let mut rows = ValueRows::with_capacity(2, 1);
        rows.push([Value::Text(&self.0), now_ms.into()]);
        let insert = conn.change(BulkWrite::insert(&INSERT_DUE, rows));
        insert.await.step(Self::STEP).map(drop)
    }
}

/// Records a complete import as the source's first, unless it began before that was due.
/// Returns whether it did.
pub struct CompleteFirstImport {
    /// The source's id.
    pub source: Arc<str>,
    /// When the import began, in milliseconds UTC.
    pub began_at_ms: i64,
    /// The customers who have an object that the import could not write.
    pub held_customers: BTreeSet<CustomerHash>,
}

static HOLD_CUSTOMER: Insert = Insert::new(
    "webhook_import_marks",
    &[
        ("run", Kind::Key),
        ("subject", Kind::Int),
        ("object", Kind::Int),
        ("effect", Kind::Int),
        ("merit", Kind::Int),
    ],
    OnConflict::Ignore,
);

impl Transaction for CompleteFirstImport {
    type Output = bool;
    const STEP: &'static str = "record that the first import is complete";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        const COMPLETE: &str = "update webhook_first_imports set began_at = ? where source = ? and due_at <= ? and began_at is null";
        let began_at_ms = Value::from(self.began_at_ms);
        let values = [began_at_ms, Value::Text(&self.source), began_at_ms];
        if conn.execute(COMPLETE, &values).await.step(Self::STEP)? == 0 {
            return Ok(false);
        }

        let marks = held_marks(&self.source);
        let mut rows = ValueRows::with_capacity(5, self.held_customers.len());
        for CustomerHash(hash) in &self.held_customers {
            rows.push_both([Value::Text(&marks)], [*hash, 0, 0, 0].map(Value::Int));
        }
        let hold = conn.change(BulkWrite::insert(&HOLD_CUSTOMER, rows));
        hold.await.step(Self::STEP)?;
        Ok(true)
    }
}

/// Marks messages as held, each by its number and with its source.
///
/// The mark is never cleared. It counts only while the message has the reason
/// `waiting_for_message`, and at worst wakes it too early.
pub(crate) struct MarkHeld(pub(crate) Vec<(i64, String)>);

static MARK_HELD: Update = Update::new(
    "webhook_outbox",
    "held_for = {1}",
    "seq = {0} and held_for is null",
    &[Kind::Int, Kind::Key],
);

impl Transaction for MarkHeld {
    type Output = u64;
    const STEP: &'static str = "hold messages for the first import";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<u64> {
        let mut rows = ValueRows::with_capacity(2, self.0.len());
        for (seq, source) in &self.0 {
            rows.push([(*seq).into(), Value::Text(source)]);
        }
        let mark = conn.change(BulkWrite::update(&MARK_HELD, rows));
        mark.await.step(Self::STEP)
    }
}

/// Makes the messages due that were held for a source's first import, oldest first. Those of live
/// events go ahead, and those of imported objects get low priority.
/// Returns how many there were.
pub(crate) async fn wake_held_messages(
    store: &Store,
    source: &str,
    destination: &Arc<str>,
) -> Result<usize> {
    let read = ReadHeldMessages {
        destination: destination.clone(),
        source: source.to_owned(),
    };
    let held = store.read(read).await?;
    for same_priority in held.chunk_by(|a, b| a.is_imported == b.is_imported) {
        for messages in same_priority.chunks(WAKE_LEN) {
            let wake = WakeMessages {
                seqs: messages.iter().map(|message| message.seq).collect(),
                has_low_priority: messages[0].is_imported,
            };
            store.write(wake).await?;
        }
    }
    Ok(held.len())
}

/// The order of the fields is the order in which messages are woken.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct HeldMessage {
    is_imported: bool,
    seq: i64,
}

struct ReadHeldMessages {
    destination: Arc<str>,
    source: String,
}

impl Transaction for ReadHeldMessages {
    type Output = Vec<HeldMessage>;
    const STEP: &'static str = "find the messages that wait for the first import";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<HeldMessage>> {
        const HELD: &str = "select seq, (select i.allowed_effects from webhook_inbox i where i.seq = inbox_seq) as allowed_effects \
            from webhook_outbox where destination = ? and next_attempt_at < ? \
            and processing_status = 'received' and status_reason = 'waiting_for_message' and held_for = ?";
        let values = [
            Value::Text(&self.destination),
            NEVER_MS.into(),
            Value::Text(&self.source),
        ];
        let held = conn.query(HELD, &values, |row| {
            let allowed: Option<AllowedEffects> = row.get("allowed_effects")?;
            Ok(HeldMessage {
                is_imported: allowed == Some(AllowedEffects::RowsAndLatest),
                seq: row.get("seq")?,
            })
        });
        let mut held = held.await.step(Self::STEP)?;
        held.sort_unstable();
        Ok(held)
    }
}

struct WakeMessages {
    seqs: Vec<i64>,
    has_low_priority: bool,
}

impl Transaction for WakeMessages {
    type Output = ();
    const STEP: &'static str = "wake the messages that wait for the first import";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let due_at_ms = if self.has_low_priority {
            LOW_PRIORITY_MS
        } else {
            conn.now_ms().await.step(Self::STEP)?
        };
        wake_seqs(conn, self.seqs.iter().copied(), due_at_ms).await
    }
}
