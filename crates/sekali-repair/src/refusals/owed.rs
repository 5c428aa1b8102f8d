//! Records the deliveries that a wrong secret has refused, and that were not kept.
//!
//! Anybody can send a wrong signature, so that alone must not need an operator. What shows that the
//! secret was wrong is a kept request that verifies with corrected settings. If there is none to
//! try, the best sign is that the settings were loaded again while the source refused deliveries.
//!
//! A secret that is corrected at the provider changes nothing here, and looks like forgeries that
//! have stopped. So do the refusals of a source without kept requests, if the node dies in the
//! second after its reload, and a valid delivery comes before its next start.

use std::collections::HashSet;
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value, from_row};
use sekali_engine::store::signatures::{SAMPLE_SIZE, suspect_secret};
use sekali_model::fingerprint::payload_hash;
use sekali_model::reason::Reason;
use sekali_sources::Source;
use sekali_status::outages::{Outage, OutageKind, RecordOutage};
use sekali_status::reports::{FindRejected, ListRejected, RejectedRow};
use sekali_status::watch::cursor::{move_cursor, read_cursor};
use sekali_verify::{NoDocuments, Rejection};

use super::with_request;

const STEP: &str = "count what a wrong secret has refused";
/// How many deliveries of all sources one query reads, and how many queries there are at most.
const PAGE_LEN: i64 = 5_000;
const MAX_PAGES: usize = 100;

/// A delivery whose signature was checked.
struct CheckedDelivery {
    id: i64,
    received_at: i64,
    is_wrong: bool,
    payload_hash: Option<Vec<u8>>,
}

/// Records a source's owed deliveries. Call it with new settings, which were loaded at this time.
///
/// A source with a secret for each tenant is left out. One tenant's refusals are only a note.
pub async fn record_owed(
    store: &Store,
    source: &Source,
    public_url: Option<&str>,
    loaded_at_ms: i64,
) -> Result<()> {
    if source.verifier().is_none() || source.secrets_query().is_some() {
        return Ok(());
    }
    let read = ReadLastRefusals {
        source: source.id.clone(),
        before_ms: loaded_at_ms,
    };
    let (counted_to, checked) = store.read(read).await?;
    let refused = Vec::from_iter(checked.iter().filter(|delivery| delivery.is_wrong));
    let (Some(newest), Some(oldest)) = (refused.first(), refused.last()) else {
        return Ok(());
    };

    let kept = read_kept(store, source, oldest.received_at).await?;
    let verdicts = Vec::from_iter(
        kept.iter()
            .filter_map(|one| verifies(source, one, public_url)),
    );
    let was_secret_wrong = if verdicts.is_empty() {
        suspect_secret(checked.iter(), |delivery| delivery.is_wrong).is_some()
    } else {
        verdicts.contains(&true)
    };
    if !was_secret_wrong {
        return Ok(());
    }

    // A body counts once, however often its sender has tried it.
    let admissible = kept.iter().filter(|_| !verdicts.is_empty());
    let valid = checked.iter().filter(|delivery| !delivery.is_wrong);
    let mut known: HashSet<_> = admissible
        .map(|kept| payload_hash(&kept.body).to_vec())
        .chain(valid.filter_map(|delivery| delivery.payload_hash.clone()))
        .collect();
    let hashes = refused.iter().map(|delivery| delivery.payload_hash.clone());
    let owed = hashes.filter(|hash| hash.clone().is_none_or(|hash| known.insert(hash)));

    let record = RecordOwed {
        cursor: cursor_of(&source.id),
        ids: (counted_to, newest.id),
        outage: Outage {
            kind: OutageKind::SecretWrong,
            subject: source.id.to_string(),
            first_at: oldest.received_at,
            last_at: newest.received_at,
            refused: owed.count() as i64,
            cause: None,
        },
    };
    store.write(record).await
}

async fn read_kept(store: &Store, source: &Source, since_ms: i64) -> Result<Vec<RejectedRow>> {
    let list = ListRejected {
        source: Some(source.id.to_string()),
        limit: i64::MAX,
    };
    let mut kept = Vec::new();
    for row in store.read(list).await? {
        if row.at_ms >= since_ms {
            kept.extend(store.read(FindRejected { id: row.id }).await?);
        }
    }
    Ok(kept)
}

/// Returns whether a kept request verifies now, or `None` if that cannot be tried.
fn verifies(source: &Source, kept: &RejectedRow, public_url: Option<&str>) -> Option<bool> {
    // A token is never kept.
    let schemes = source.verifier()?.schemes();
    schemes.iter().find(|scheme| scheme.signs_text())?;
    with_request(source, kept, public_url, |request, _| {
        match source.verify(&request, kept.at_ms, &NoDocuments) {
            Err(Rejection::KeyNeeded(_)) => None,
            verdict => Some(verdict.is_ok()),
        }
    })
}

/// Returns the name of the cursor that has the id of a source's last counted delivery.
fn cursor_of(source: &str) -> String {
    format!("refused {source}")
}

/// Reads a source's deliveries that are not counted yet, newest first, back to where a whole sample
/// of them was valid.
struct ReadLastRefusals {
    source: Arc<str>,
    before_ms: i64,
}

impl Transaction for ReadLastRefusals {
    /// The cursor, and the deliveries.
    type Output = (i64, Vec<CheckedDelivery>);
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const PAGE: &str = "select id, source, received_at, reason, signature_valid, payload_hash \
            from webhook_deliveries where id > ? and id < ? order by id desc limit ?";
        let cursor = read_cursor(conn, &cursor_of(&self.source))
            .await
            .step(STEP)?;

        let (mut checked, mut below) = (Vec::<CheckedDelivery>::new(), i64::MAX);
        for _ in 0..MAX_PAGES {
            let values = [cursor.into(), below.into(), PAGE_LEN.into()];
            let page = conn.query(PAGE, &values, |row| {
                let is_wrong = row.get::<Option<Reason>>("reason")? == Some(Reason::SignatureWrong);
                let is_valid = row.get::<Option<i64>>("signature_valid")? == Some(1);
                let is_own = *row.get::<String>("source")? == *self.source;
                let delivery = from_row!(row => CheckedDelivery {
                    id, received_at, payload_hash, is_wrong: is_wrong,
                });
                Ok((is_own && (is_wrong || is_valid), delivery))
            });
            let page = page.await.step(STEP)?;
            let Some((_, last)) = page.last() else { break };
            below = last.id;

            for (is_checked, delivery) in page {
                if is_checked && delivery.received_at < self.before_ms {
                    checked.push(delivery);
                    let sample = checked.last_chunk::<SAMPLE_SIZE>();
                    if sample.is_some_and(|sample| sample.iter().all(|one| !one.is_wrong)) {
                        return Ok((cursor, checked));
                    }
                }
            }
            // Older pages are read only to find the start of refusals that were already seen.
            if checked.iter().all(|delivery| !delivery.is_wrong) {
                break;
            }
        }
        Ok((cursor, checked))
    }
}

/// Moves the cursor and records the outage, unless another node was faster.
struct RecordOwed {
    cursor: String,
    /// The cursor's stored position, and its new one.
    ids: (i64, i64),
    outage: Outage,
}

impl Transaction for RecordOwed {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        // Above a limit per minute, refusals have no rows. Which bodies they had is unknown.
        const UNLISTED: &str = "select count from webhook_rejections \
            where minute >= ? and minute <= ? and source = ? and outcome = 'rejected_signature'";
        if !move_cursor(conn, &self.cursor, self.ids.0, self.ids.1)
            .await
            .step(STEP)?
        {
            return Ok(());
        }

        let mut outage = self.outage.clone();
        let [first, last] = [outage.first_at, outage.last_at].map(|at_ms| at_ms / 60_000);
        let values = [first.into(), last.into(), Value::Text(&outage.subject)];
        let unlisted: Vec<i64> = conn.query_column(UNLISTED, &values).await.step(STEP)?;
        outage.refused += unlisted.iter().sum::<i64>();
        if outage.refused == 0 {
            return Ok(());
        }
        let node_id = String::new();
        RecordOutage { outage, node_id }.run(conn).await
    }
}
