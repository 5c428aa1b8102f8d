//! Records the deliveries that a wrong secret has refused.
//!
//! A forger can send a wrong signature too, so a refusal alone is not owed. Each of these signs
//! shows that the secret was wrong:
//!
//! - A kept request verifies with today's settings.
//! - No request was kept, and the settings were loaded again while the source refused deliveries.
//! - The source has refused everything for minutes. This is the only sign of a secret that was
//!   corrected at the provider. Slow forgeries to a quiet source look the same, and an operator
//!   then has to settle them.
//!
//! Two short periods with a wrong secret go unnoticed. One ends with a correction at the provider.
//! In the other, no request was kept, and the node accepts a delivery after its reload, but stops
//! or reloads again before it has looked for refusals.

use std::collections::HashSet;
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value, from_row};
use sekali_engine::store::signatures::{MIN_REJECTED, SAMPLE_SIZE, suspect_secret};
use sekali_model::fingerprint::payload_hash;
use sekali_model::reason::Reason;
use sekali_sources::Source;
use sekali_status::outages::{Outage, OutageKind, RecordOutage};
use sekali_status::reports::{FindRejected, ListRejected, RejectedRow};
use sekali_status::watch::cursor::{move_cursor, read_cursor};
use sekali_verify::{NoDocuments, Rejection};

use super::arrivals::{BodyKey, OwedDeliveries, body_key};
use super::with_request;

const STEP: &str = "count what a wrong secret has refused";
/// How many deliveries of all sources one query reads, and how many queries there are at most.
const PAGE_LEN: i64 = 5_000;
const MAX_PAGES: usize = 100;
/// The most bodies that an outage lists. It only counts the others.
const MAX_BODIES: usize = 50_000;
/// Forgeries come in bursts, while a wrong secret lasts until an operator corrects it.
const LONG_RUN_MS: i64 = 5 * 60_000;

/// A delivery whose signature was checked.
struct CheckedDelivery {
    id: i64,
    received_at: i64,
    is_wrong: bool,
    body: BodyKey,
}

/// Records a source's latest refusals as owed, if its secret was wrong.
/// `loaded_at_ms` is set if the source's settings have just been loaded.
///
/// A source with a secret for each tenant is left out. One tenant's refusals are only a note.
pub(super) async fn record_owed(
    store: &Store,
    source: &Source,
    public_url: Option<&str>,
    loaded_at_ms: Option<i64>,
) -> Result<()> {
    if source.verifier().is_none() || source.secrets_query().is_some() {
        return Ok(());
    }
    let (counted_to, checked) = store.read(ReadLastRefusals(source.id.clone())).await?;
    let refused = Vec::from_iter(checked.iter().filter(|delivery| delivery.is_wrong));
    let (Some(newest), Some(oldest)) = (refused.first(), refused.last()) else {
        return Ok(());
    };

    let (mut genuine, mut forged) = (HashSet::new(), HashSet::new());
    for kept in read_kept(store, source, oldest.received_at).await? {
        let body = body_key(&payload_hash(&kept.body));
        match verifies(source, &kept, public_url) {
            Some(true) => _ = genuine.insert(body),
            Some(false) => _ = forged.insert(body),
            None => {}
        }
    }
    let is_corrected = if genuine.is_empty() && forged.is_empty() {
        loaded_at_ms.is_some_and(|at_ms| was_refusing_at(source, &checked, at_ms))
    } else {
        !genuine.is_empty()
    };
    if !is_corrected && !has_long_run(&checked) {
        return Ok(());
    }

    // A body counts once, however often its sender has tried it, and not at all if it has arrived.
    // A kept request that still fails is a forgery only if another one verifies.
    let valid = checked.iter().filter(|delivery| !delivery.is_wrong);
    let mut known: HashSet<_> = valid.map(|delivery| delivery.body).collect();
    if is_corrected {
        known.extend(forged.difference(&genuine));
    }
    let bodies = refused.iter().map(|delivery| delivery.body);
    let bodies = Vec::from_iter(bodies.filter(|body| known.insert(*body)));

    let record = RecordOwed {
        counted_to,
        last_at: newest.received_at,
        owed: OwedDeliveries {
            source: source.id.to_string(),
            first_at: oldest.received_at,
            count: bodies.len() as i64,
            bodies: bodies.into_iter().take(MAX_BODIES).collect(),
            compared_to: newest.id,
        },
    };
    store.write(record).await
}

/// Returns whether the source had the problem `wrong_signatures` at a time.
///
/// If the sender does not retry, it is enough that its last delivery was refused. Any other sender
/// either delivers that event later, or has tried often enough to cause the problem.
fn was_refusing_at(source: &Source, newest_first: &[CheckedDelivery], at_ms: i64) -> bool {
    let mut earlier = newest_first.iter().filter(|one| one.received_at < at_ms);
    if source.loses_refused {
        return earlier.next().is_some_and(|last| last.is_wrong);
    }
    suspect_secret(earlier, |delivery| delivery.is_wrong).is_some()
}

/// Returns whether the source has refused every delivery for a long time.
fn has_long_run(newest_first: &[CheckedDelivery]) -> bool {
    let mut runs = newest_first.chunk_by(|one, next| one.is_wrong == next.is_wrong);
    runs.any(|run| {
        let lasted_ms = run[0].received_at - run[run.len() - 1].received_at;
        run[0].is_wrong && run.len() >= MIN_REJECTED && lasted_ms >= LONG_RUN_MS
    })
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

/// Reads a source's deliveries that are not counted yet, newest first. It goes back through the
/// latest refusals, to where a whole sample of deliveries was valid.
struct ReadLastRefusals(Arc<str>);

impl Transaction for ReadLastRefusals {
    /// The cursor, and the deliveries.
    type Output = (i64, Vec<CheckedDelivery>);
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const PAGE: &str = "select id, source, received_at, reason, inbox_seq, signature_valid, payload_hash \
            from webhook_deliveries where id > ? and id < ? order by id desc limit ?";
        let Self(source) = self;
        let cursor = read_cursor(conn, &cursor_of(source)).await.step(STEP)?;

        let (mut checked, mut below) = (Vec::<CheckedDelivery>::new(), i64::MAX);
        let mut has_refusals = false;
        for _ in 0..MAX_PAGES {
            let values = [cursor.into(), below.into(), PAGE_LEN.into()];
            let page = conn.query(PAGE, &values, |row| {
                // Above the rate limit, a wrong signature is recorded as `RateLimited`.
                let reason: Option<Reason> = row.get("reason")?;
                let is_signed_right: Option<bool> = row.get("signature_valid")?;
                let is_wrong = is_signed_right == Some(false)
                    && matches!(reason, Some(Reason::SignatureWrong | Reason::RateLimited));
                let is_stored = row.get::<Option<i64>>("inbox_seq")?.is_some();
                let is_valid = is_signed_right == Some(true) && is_stored;
                let is_own = *row.get::<String>("source")? == **source;
                let hash: Option<Vec<u8>> = row.get("payload_hash")?;
                let delivery = from_row!(row => CheckedDelivery {
                    id, received_at, is_wrong: is_wrong, body: body_key(&hash.unwrap_or_default()),
                });
                Ok((is_own && (is_wrong || is_valid), delivery))
            });
            let page = page.await.step(STEP)?;
            let Some((_, last)) = page.last() else { break };
            below = last.id;

            for (_, delivery) in page.into_iter().filter(|(is_checked, _)| *is_checked) {
                has_refusals |= delivery.is_wrong;
                checked.push(delivery);
                let sample = checked.last_chunk::<SAMPLE_SIZE>();
                let is_calm = sample.is_some_and(|sample| sample.iter().all(|one| !one.is_wrong));
                if has_refusals && is_calm {
                    return Ok((cursor, checked));
                }
            }
            // Older pages are read only to find the start of refusals that were already seen.
            if !has_refusals {
                break;
            }
        }
        Ok((cursor, checked))
    }
}

/// Moves the cursor and records the outage, unless another node was faster.
struct RecordOwed {
    /// The cursor's stored position. It moves to the last refusal.
    counted_to: i64,
    /// When the last refusal arrived.
    last_at: i64,
    owed: OwedDeliveries,
}

impl Transaction for RecordOwed {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        // Above a limit per minute, refusals have no rows. Which bodies they had is unknown.
        const UNLISTED: &str = "select count from webhook_rejections \
            where minute >= ? and minute <= ? and source = ? and outcome = 'rejected_signature'";
        let mut owed = self.owed.clone();
        let cursor = cursor_of(&owed.source);
        let moved = move_cursor(conn, &cursor, self.counted_to, owed.compared_to).await;
        if !moved.step(STEP)? {
            return Ok(());
        }

        let [first, last] = [owed.first_at, self.last_at].map(|at_ms| at_ms / 60_000);
        let values = [first.into(), last.into(), Value::Text(&owed.source)];
        let unlisted: Vec<i64> = conn.query_column(UNLISTED, &values).await.step(STEP)?;
        owed.count += unlisted.iter().sum::<i64>();
        if owed.count == 0 {
            return Ok(());
        }

        let outage = Outage {
            kind: OutageKind::SecretWrong,
            subject: owed.source.clone(),
            first_at: owed.first_at,
            last_at: self.last_at,
            refused: owed.count,
            cause: None,
        };
        let node_id = String::new();
        RecordOutage { outage, node_id }.run(conn).await?;
        owed.save(conn, owed.count).await
    }
}
