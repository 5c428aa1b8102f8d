//! Stores outages: periods in which deliveries could not be received.
//!
//! During an outage of the database, a node keeps what it cannot write in memory, and records it
//! once the database is back. The record lets an alert follow an outage that nothing could report
//! while it lasted. It is evidence for operators, and no event depends on it.
//!
//! Lost deliveries stay on record until they are settled. Other outages are kept for [`RECENT_MS`].

use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_model::timings::Timeout;

/// How long an outage that needs no settling is kept.
pub const RECENT_MS: i64 = 24 * 3_600_000;

/// The time limit of a node's statements.
pub const REPORT_TIMEOUT: Timeout = Timeout::seconds(5);

/// What was unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutageKind {
    /// No node received webhooks.
    NoServer,
    /// A node could not store deliveries.
    StoreUnavailable,
    /// A source whose sender does not retry was answered 503.
    DeliveriesLost,
    /// A source's secret was wrong, and the refused requests have not arrived since.
    SecretWrong,
}

impl OutageKind {
    const ALL: [Self; 4] = [
        Self::NoServer,
        Self::StoreUnavailable,
        Self::DeliveriesLost,
        Self::SecretWrong,
    ];

    /// Returns whether it has lost deliveries, and so stays on record until they are settled.
    pub fn is_loss(self) -> bool {
        matches!(self, Self::DeliveriesLost | Self::SecretWrong)
    }

    fn code(self) -> &'static str {
        match self {
            Self::NoServer => "no_server",
            Self::StoreUnavailable => "store_unavailable",
            Self::DeliveriesLost => "deliveries_lost",
            Self::SecretWrong => "secret_wrong",
        }
    }
}

/// One outage, as one node saw it.
#[derive(Clone, Debug)]
pub struct Outage {
    /// What was unavailable.
    pub kind: OutageKind,
    /// The source of lost deliveries. Otherwise empty.
    pub subject: String,
    /// When it began, in milliseconds UTC.
    pub first_at: i64,
    /// When it ended, in milliseconds UTC.
    pub last_at: i64,
    /// How many deliveries were refused.
    pub refused: i64,
    /// The error.
    pub cause: Option<String>,
}

/// An upsert, because a node repeats a write that got no answer, and may have counted more
/// deliveries by then.
static OUTAGES: Insert = Insert::new(
    "webhook_outages",
    &[
        ("kind", Kind::Key),
        ("subject", Kind::Key),
        ("first_at", Kind::Int),
        ("node_id", Kind::Key),
        ("last_at", Kind::Int),
        ("refused", Kind::Int),
        ("cause", Kind::Text),
    ],
    OnConflict::Update {
        key: "kind, subject, first_at, node_id",
        columns: &["last_at", "refused", "cause"],
    },
);

impl Outage {
    pub(crate) async fn record(&self, conn: &mut Conn<'_>, node_id: &str) -> Result<()> {
        const STEP: &str = RecordOutage::STEP;
        const FORGET: &str = "delete from webhook_outages where subject = '' and last_at < ?";
        let mut row = ValueRows::with_capacity(7, 1);
        row.push([
            self.kind.code().into(),
            Value::Text(&self.subject),
            self.first_at.into(),
            node_id.into(),
            self.last_at.into(),
            self.refused.into(),
            self.cause.as_deref().into(),
        ]);
        conn.change(BulkWrite::insert(&OUTAGES, row))
            .await
            .step(STEP)?;

        conn.execute(FORGET, &[(self.last_at - RECENT_MS).into()])
            .await
            .step(STEP)
            .map(drop)
    }
}

/// Records an outage.
#[derive(Clone, Debug)]
pub struct RecordOutage {
    /// The outage.
    pub outage: Outage,
    /// The node that saw it.
    pub node_id: String,
}

impl Transaction for RecordOutage {
    type Output = ();
    const STEP: &'static str = "record an outage";

    fn within(&self) -> Duration {
        REPORT_TIMEOUT.get()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        self.outage.record(conn, &self.node_id).await
    }
}

/// Reads the last hundred outages, oldest first, and then each source's lost deliveries as one
/// outage of each kind.
#[derive(Clone, Copy, Debug)]
pub struct ReadOutages;

const ENDED: &str = "select kind, subject, first_at, last_at, refused, cause from webhook_outages \
    where subject = '' order by last_at desc limit 100";

const LOST: &str = "select kind, subject, min(first_at) as first_at, max(last_at) as last_at, cast(sum(refused) as {int}) as refused, \
    max(cause) as cause from webhook_outages where subject <> '' group by kind, subject";

impl Transaction for ReadOutages {
    type Output = Vec<Outage>;
    const STEP: &'static str = "read the outages";

    fn within(&self) -> Duration {
        REPORT_TIMEOUT.get()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<Outage>> {
        let mut all = Vec::new();
        for sql in [ENDED, &LOST.replace("{int}", conn.integer())] {
            let rows = conn.query(sql, &[], |row| {
                let code: String = row.get("kind")?;
                let Some(kind) = OutageKind::ALL.into_iter().find(|kind| kind.code() == code)
                else {
                    return Ok(None);
                };
                Ok(Some(Outage {
                    kind,
                    subject: row.get("subject")?,
                    first_at: row.get("first_at")?,
                    last_at: row.get("last_at")?,
                    refused: row.get("refused")?,
                    cause: row.get("cause")?,
                }))
            });
            all.extend(rows.await.step(Self::STEP)?.into_iter().rev().flatten());
        }
        Ok(all)
    }
}

/// Settles a source's lost deliveries, and returns how many there were. Fails if there are none.
#[derive(Clone, Debug)]
pub struct SettleLost {
    /// The source's stable id.
    pub source: Arc<str>,
}

impl Transaction for SettleLost {
    type Output = i64;
    const STEP: &'static str = "settle lost deliveries";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<i64> {
        let mut lost = ReadOutages.run(conn).await?;
        lost.retain(|outage| outage.kind.is_loss() && *outage.subject == *self.source);
        if lost.is_empty() {
            let problem = format!("source {} has no lost deliveries to settle", self.source);
            return Err(Error::Conflict { problem });
        }
        let window = SettleCompared {
            source: self.source.clone(),
            since_ms: i64::MIN,
            until_ms: i64::MAX,
        };
        window.run(conn).await?;
        Ok(lost.iter().map(|outage| outage.refused).sum())
    }
}

/// Settles the lost deliveries within a window that was compared with the provider's log.
/// Those that are still missing are then reported as missing events.
pub struct SettleCompared {
    /// The id of the source.
    pub source: Arc<str>,
    /// The start of the window, in milliseconds UTC.
    pub since_ms: i64,
    /// The end of the window, in milliseconds UTC.
    pub until_ms: i64,
}

impl Transaction for SettleCompared {
    type Output = u64;
    const STEP: &'static str = SettleLost::STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<u64> {
        const SETTLE: &str =
            "delete from webhook_outages where subject = ? and first_at >= ? and last_at <= ?";
        let values = [
            Value::Text(&self.source),
            self.since_ms.into(),
            self.until_ms.into(),
        ];
        conn.execute(SETTLE, &values).await.step(Self::STEP)
    }
}
