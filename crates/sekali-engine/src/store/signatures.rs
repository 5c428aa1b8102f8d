//! Sources whose latest deliveries were refused. The usual cause is a wrong secret.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, NamedRow, Transaction};
use sekali_model::reason::{Outcome, Reason};
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use super::timeout::WORKER_TIMEOUT;

/// How many of a source's latest deliveries are examined.
pub const SAMPLE_SIZE: usize = 20;
/// Older deliveries are ignored.
pub const MAX_AGE_MS: i64 = 24 * 3_600_000;
/// How many deliveries must be rejected before a source is reported for that.
/// Fewer may come from a test or a scanner.
pub const MIN_REJECTED: usize = 5;

const NEWEST: &str = "select outcome, reason, inbox_seq, payload_hash, received_at, signature_valid, source from webhook_deliveries \
    order by id desc limit 5000";

/// A source whose last five deliveries had a wrong signature, or the last one and at least half of
/// the recent ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct WrongSignatures {
    /// The source's stable id.
    pub source: String,
    /// How many of its latest deliveries had a wrong signature or none.
    pub wrong: usize,
    /// The number of deliveries in the sample.
    pub deliveries: usize,
    /// When the last of them arrived, in milliseconds UTC.
    pub latest_at: i64,
}

impl WrongSignatures {
    /// Advice to show to the operator.
    pub const ADVICE: &str = "compare the secret with the provider's; with keep_rejected = 5 in the source, \
        `sekali verify --source ID --rejected` explains the last such request";
}

impl fmt::Display for WrongSignatures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {} of {} deliveries had a wrong signature",
            self.source, self.wrong, self.deliveries
        )
    }
}

/// A source whose last delivery, and at least half of its recent deliveries, were rejected for a
/// reason other than the signature.
#[derive(Clone, Debug)]
pub struct RejectedDeliveries {
    /// The source's stable id.
    pub source: String,
    /// How many of its latest deliveries were rejected.
    pub rejected: usize,
    /// The number of deliveries in the sample.
    pub deliveries: usize,
    /// Why the last one was rejected.
    pub reason: Reason,
    /// When the last one arrived, in milliseconds UTC.
    pub latest_at_ms: i64,
}

/// The sources whose deliveries keep being refused.
#[derive(Clone, Debug, Default)]
pub struct RefusedSources {
    /// The sources whose secret is probably wrong.
    pub wrong_signatures: Vec<WrongSignatures>,
    /// The sources whose deliveries are rejected for other reasons.
    pub rejected: Vec<RejectedDeliveries>,
}

/// Lists the sources whose secret is probably wrong.
#[derive(Clone, Copy, Debug)]
pub struct ReadWrongSignatures;

impl Transaction for ReadWrongSignatures {
    type Output = Vec<WrongSignatures>;
    const STEP: &'static str = ReadRefusedSources::STEP;

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<WrongSignatures>> {
        Ok(ReadRefusedSources.run(conn).await?.wrong_signatures)
    }
}

/// Lists the sources whose deliveries keep being refused.
#[derive(Clone, Copy, Debug)]
pub struct ReadRefusedSources;

/// What the rules of this module need to know about a delivery.
struct DeliverySample {
    received_at_ms: i64,
    reason: Option<Reason>,
    has_wrong_signature: bool,
    has_valid_signature: bool,
    /// Whether the delivery was refused for good, for a reason other than its signature.
    is_rejected: bool,
    /// Whether the delivery belongs to an event in the inbox.
    is_stored: bool,
    /// Whether the request was only a check of the endpoint.
    is_probe: bool,
}

impl DeliverySample {
    /// Decodes a row of [`NEWEST`]. `probe_hashes` are the hashes of the bodies that checks of the
    /// endpoint send.
    fn read(row: &NamedRow<'_>, probe_hashes: &[Option<Vec<u8>>]) -> Result<Self, DbError> {
        let outcome: Option<Outcome> = row.get("outcome")?;
        let reason: Option<Reason> = row.get("reason")?;
        let is_stored = row.get::<Option<i64>>("inbox_seq")?.is_some();

        let is_probe = match reason {
            Some(Reason::ContentEncoding) => true,
            Some(Reason::SignatureMissing) => probe_hashes.contains(&row.get("payload_hash")?),
            _ => false,
        };
        let is_bad_request = matches!(
            outcome,
            Some(Outcome::Timestamp | Outcome::Malformed | Outcome::TooLarge)
        );
        let is_denied = matches!(
            reason,
            Some(Reason::AddressNotAllowed | Reason::KeyUnavailable)
        );

        Ok(Self {
            received_at_ms: row.get("received_at")?,
            reason,
            has_wrong_signature: reason.is_some_and(Reason::is_about_signature),
            has_valid_signature: row.get::<Option<i64>>("signature_valid")? == Some(1),
            is_rejected: !is_stored && (is_bad_request || is_denied),
            is_stored,
            is_probe,
        })
    }
}

impl Transaction for ReadRefusedSources {
    type Output = RefusedSources;
    const STEP: &'static str = "read the latest deliveries";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<RefusedSources> {
        let mut refused = RefusedSources::default();
        for (source, latest) in read_latest_deliveries(conn).await? {
            let checked = latest
                .iter()
                .filter(|delivery| delivery.has_wrong_signature || delivery.has_valid_signature);
            if let Some(sample) = suspect_secret(checked, |delivery| delivery.has_wrong_signature) {
                refused.wrong_signatures.push(WrongSignatures {
                    source: source.clone(),
                    wrong: sample.bad_count,
                    deliveries: sample.len,
                    latest_at: sample.newest.received_at_ms,
                });
            }

            let stored_or_rejected = latest
                .iter()
                .filter(|delivery| delivery.is_rejected || delivery.is_stored);
            if let Some(sample) = mostly_bad(stored_or_rejected, |delivery| delivery.is_rejected)
                && sample.bad_count >= MIN_REJECTED
                && let Some(reason) = sample.newest.reason
            {
                refused.rejected.push(RejectedDeliveries {
                    source,
                    rejected: sample.bad_count,
                    deliveries: sample.len,
                    reason,
                    latest_at_ms: sample.newest.received_at_ms,
                });
            }
        }
        Ok(refused)
    }
}

/// Reads the recent deliveries of each source, newest first. Checks of the endpoint are left out.
async fn read_latest_deliveries(
    conn: &mut Conn<'_>,
) -> Result<BTreeMap<String, Vec<DeliverySample>>> {
    const STEP: &str = ReadRefusedSources::STEP;
    let since_ms = conn.now_ms().await.step(STEP)? - MAX_AGE_MS;
    // `doctor` and uptime checks send these bodies without a signature.
    let probe_hashes = ["", "{}"].map(|body| Some(Sha256::digest(body).to_vec()));

    let newest = conn.query(NEWEST, &[], |row| {
        let delivery = DeliverySample::read(row, &probe_hashes)?;
        let source: String = row.get("source")?;
        let is_relevant = delivery.received_at_ms >= since_ms && !delivery.is_probe;
        Ok(if is_relevant {
            Some((source, delivery))
        } else {
            None
        })
    });

    let mut by_source = BTreeMap::<String, Vec<DeliverySample>>::new();
    for (source, delivery) in newest.await.step(STEP)?.into_iter().flatten() {
        by_source.entry(source).or_default().push(delivery);
    }
    Ok(by_source)
}

/// A sample of a source's latest deliveries, of which the newest is bad.
pub struct BadSample<'d, D> {
    /// The newest delivery.
    pub newest: &'d D,
    /// How many are bad.
    pub bad_count: usize,
    /// How many of the newest are bad in a row.
    run_len: usize,
    /// How many there are.
    pub len: usize,
}

/// Examines the first [`SAMPLE_SIZE`] deliveries.
/// Returns `None` unless the newest and at least half of them are bad.
pub fn mostly_bad<'d, D>(
    newest_first: impl Iterator<Item = &'d D>,
    is_bad: fn(&D) -> bool,
) -> Option<BadSample<'d, D>> {
    BadSample::of(newest_first, is_bad).filter(BadSample::is_mostly_bad)
}

/// Like [`mostly_bad`] for wrong signatures, of which five in a row are enough too.
pub fn suspect_secret<'d, D>(
    newest_first: impl Iterator<Item = &'d D>,
    is_wrong: fn(&D) -> bool,
) -> Option<BadSample<'d, D>> {
    BadSample::of(newest_first, is_wrong)
        .filter(|sample| sample.is_mostly_bad() || sample.run_len >= MIN_REJECTED)
}

impl<'d, D> BadSample<'d, D> {
    fn of(newest_first: impl Iterator<Item = &'d D>, is_bad: fn(&D) -> bool) -> Option<Self> {
        let sample: Vec<_> = newest_first.take(SAMPLE_SIZE).collect();
        Some(Self {
            newest: sample.first().filter(|newest| is_bad(newest))?,
            bad_count: sample.iter().filter(|delivery| is_bad(delivery)).count(),
            run_len: sample
                .iter()
                .take_while(|delivery| is_bad(delivery))
                .count(),
            len: sample.len(),
        })
    }

    fn is_mostly_bad(&self) -> bool {
        self.bad_count * 2 >= self.len
    }
}
