//! Sources whose latest deliveries were refused for their signatures. The usual cause is a wrong secret.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use crate::store::claim::WORKER_TIMEOUT;

/// The size and maximum age of the sample of deliveries per source.
const SAMPLE: usize = 20;
const MAX_AGE_MS: i64 = 24 * 3_600_000;

const NEWEST: &str = "select source, received_at, signature_valid, reason, payload_hash from webhook_deliveries \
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

/// Lists the sources whose secret is probably wrong.
#[derive(Clone, Copy, Debug)]
pub struct ReadWrongSignatures;

impl Transaction for ReadWrongSignatures {
    type Output = Vec<WrongSignatures>;
    const STEP: &'static str = "read the latest deliveries";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<WrongSignatures>> {
        let since = conn.now_ms().await.step(Self::STEP)? - MAX_AGE_MS;
        // `doctor` and uptime checks send these bodies without a signature.
        let probes = ["", "{}"].map(|body| Some(Sha256::digest(body).to_vec()));
        let newest = conn.query(NEWEST, &[], |row| {
            let reason = row.get::<Option<String>>("reason")?.unwrap_or_default();
            let is_wrong = reason.starts_with("signature_");
            let is_probe = reason == "signature_missing"
                && probes.contains(&row.get::<Option<Vec<u8>>>("payload_hash")?);
            let counts = row.get::<i64>("received_at")? >= since
                && !is_probe
                && (is_wrong || row.get::<Option<i64>>("signature_valid")? == Some(1));
            Ok(counts.then_some((row.get("source")?, is_wrong)))
        });
        let mut sources = BTreeMap::<String, Vec<bool>>::new();
        for (source, is_wrong) in newest.await.step(Self::STEP)?.into_iter().flatten() {
            sources.entry(source).or_default().push(is_wrong);
        }
        let suspects = sources.into_iter().filter_map(|(source, mut latest)| {
            latest.truncate(SAMPLE);
            let wrong = latest.iter().filter(|is_wrong| **is_wrong).count();
            (latest[0] && wrong * 2 >= latest.len()).then_some(WrongSignatures {
                source,
                wrong,
                deliveries: latest.len(),
            })
        });
        Ok(suspects.collect())
    }
}
