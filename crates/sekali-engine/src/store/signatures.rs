//! Sources whose latest deliveries were refused. The usual cause is a wrong secret.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_model::reason::{Outcome, Reason};
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use crate::store::claim::WORKER_TIMEOUT;

/// The size and maximum age of the sample of deliveries per source.
const SAMPLE: usize = 20;
const MAX_AGE_MS: i64 = 24 * 3_600_000;
/// Fewer rejected deliveries may be a test or a scanner.
const MIN_REJECTED: usize = 5;

const NEWEST: &str = "select outcome, reason, inbox_seq, payload_hash, received_at, signature_valid, source from webhook_deliveries \
    order by id desc limit 5000";

/// A source whose last delivery, and at least half of its recent deliveries, had a wrong signature.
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

/// A source whose last delivery, and at least half of its recent deliveries, were rejected for another reason than their signature.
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
    /// When it arrived, in milliseconds UTC.
    pub latest_at: i64,
}

/// The sources whose deliveries keep being refused.
#[derive(Clone, Debug, Default)]
pub struct RefusedSources {
    /// Those whose secret is probably wrong.
    pub wrong_signatures: Vec<WrongSignatures>,
    /// The others.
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

/// What the rules need to know about a delivery.
struct DeliverySample {
    at: i64,
    reason: Option<Reason>,
    has_wrong_signature: bool,
    has_valid_signature: bool,
    /// Whether it was refused for good, for another reason than its signature.
    is_rejected: bool,
    is_stored: bool,
}

impl Transaction for ReadRefusedSources {
    type Output = RefusedSources;
    const STEP: &'static str = "read the latest deliveries";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<RefusedSources> {
        let since = conn.now_ms().await.step(Self::STEP)? - MAX_AGE_MS;
        // `doctor` and uptime checks send these bodies without a signature.
        let probes = ["", "{}"].map(|body| Some(Sha256::digest(body).to_vec()));
        let newest = conn.query(NEWEST, &[], |row| {
            let (outcome, reason) = (
                row.get::<Option<Outcome>>("outcome")?,
                row.get::<Option<Reason>>("reason")?,
            );
            let is_stored = row.get::<Option<i64>>("inbox_seq")?.is_some();
            let is_probe = reason == Some(Reason::ContentEncoding)
                || (reason == Some(Reason::SignatureMissing)
                    && probes.contains(&row.get("payload_hash")?));
            let delivery = DeliverySample {
                at: row.get("received_at")?,
                reason,
                has_wrong_signature: reason
                    .is_some_and(|reason| reason.code().starts_with("signature_")),
                has_valid_signature: row.get::<Option<i64>>("signature_valid")? == Some(1),
                is_rejected: !is_stored
                    && (matches!(
                        outcome,
                        Some(Outcome::Timestamp | Outcome::Malformed | Outcome::TooLarge)
                    ) || matches!(
                        reason,
                        Some(Reason::AddressNotAllowed | Reason::KeyUnavailable)
                    )),
                is_stored,
            };
            Ok((delivery.at >= since && !is_probe).then_some((row.get("source")?, delivery)))
        });
        let mut sources = BTreeMap::<String, Vec<DeliverySample>>::new();
        for (source, delivery) in newest.await.step(Self::STEP)?.into_iter().flatten() {
            sources.entry(source).or_default().push(delivery);
        }
        let mut refused = RefusedSources::default();
        for (source, latest) in sources {
            let signed = latest
                .iter()
                .filter(|one| one.has_wrong_signature || one.has_valid_signature);
            if let Some((last, wrong, deliveries)) = mostly(signed, |one| one.has_wrong_signature) {
                refused.wrong_signatures.push(WrongSignatures {
                    source: source.clone(),
                    wrong,
                    deliveries,
                    latest_at: last.at,
                });
            }
            let judged = latest.iter().filter(|one| one.is_rejected || one.is_stored);
            if let Some((last, rejected @ MIN_REJECTED.., deliveries)) =
                mostly(judged, |one| one.is_rejected)
                && let Some(reason) = last.reason
            {
                refused.rejected.push(RejectedDeliveries {
                    source,
                    rejected,
                    deliveries,
                    reason,
                    latest_at: last.at,
                });
            }
        }
        Ok(refused)
    }
}

/// If the last delivery and half of the sample are bad, returns the last one, the number of bad ones and the sample's size.
fn mostly<'d>(
    latest: impl Iterator<Item = &'d DeliverySample>,
    is_bad: fn(&DeliverySample) -> bool,
) -> Option<(&'d DeliverySample, usize, usize)> {
    let sample: Vec<_> = latest.take(SAMPLE).collect();
    let (last, bad) = (
        *sample.first()?,
        sample.iter().filter(|one| is_bad(one)).count(),
    );
    (is_bad(last) && bad * 2 >= sample.len()).then_some((last, bad, sample.len()))
}
