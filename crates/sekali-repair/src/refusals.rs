//! Admits a kept request once it verifies. The submodules list refusals, and record those that are
//! owed.

use std::time::Instant;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use sekali_access::actor::Actor;
use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction};
use sekali_engine::admit::identify::{Arrival, ClaimedSubject, identify, subjects};
use sekali_engine::admit::tenant_secrets::TenantSecrets;
use sekali_engine::store::attempts::insert_attempts;
use sekali_engine::store::{Admit, operator_attempt};
use sekali_model::event::{Delivery, InitialState, NewEvent};
use sekali_model::fingerprint::payload_hash;
use sekali_model::reason::{Outcome, Reason, Status};
use sekali_model::text::time;
use sekali_sources::{Source, Sources};
use sekali_status::reports::{FindRejected, ListRejected, RejectedRow};
use sekali_verify::{NoDocuments, Rejection, Request, Verify as _};
use serde::{Deserialize, Serialize};

mod arrivals;
mod list;
mod owed;
mod watch;

pub use list::{ListRefused, RefusedRow, list_kept};
pub use watch::RefusalWatch;

use arrivals::{BodyKey, body_key, remove_admitted};
use owed::record_owed;

/// Verifies a kept request with today's settings, stores its events, and returns their numbers.
///
/// Its signed time is compared with the time at which it arrived.
/// An event that the sender has repeated meanwhile is a duplicate.
pub async fn admit(
    store: &Store,
    actor: &Actor,
    sources: &Sources,
    public_url: Option<&str>,
    id: i64,
) -> Result<Vec<i64>> {
    if let Some(admitted) = actor.stored_result(store).await? {
        return Ok(admitted);
    }

    let kept = store
        .read(FindRejected { id })
        .await?
        .ok_or_else(|| not_kept(id))?;
    let source = sources.get(&kept.source).ok_or_else(|| Error::NotFound {
        what: "source",
        name: kept.source.clone(),
    })?;
    let tenant_secrets = TenantSecrets::read_if_configured(store, source).await?;
    let events = with_request(source, &kept, public_url, |request, arrival| {
        events_of(source, tenant_secrets.as_ref(), &kept, request, arrival)
    })
    .map_err(|why| Error::Conflict {
        problem: format!("request {id} cannot be admitted: {why}"),
    })?;
    // Once it is admitted, the request can no longer prove that the secret was wrong.
    record_owed(store, source, public_url, None).await?;

    let delivery = |mut event: NewEvent| {
        if let InitialState::Leased(_) = event.initial_state {
            // No request waits for it, so a worker applies it.
            event.initial_state = InitialState::Due;
        }
        Delivery {
            source: source.sender.clone(),
            event,
            received_at: store.clock().now_ms(),
            started: Instant::now(),
            remote_address: None,
            only_if_known: None,
        }
    };

    let change = AdmitKeptRequest {
        id,
        source: kept.source.clone(),
        body: body_key(&payload_hash(&kept.body)),
        refused_at_ms: kept.at_ms,
        note: format!(
            "refused at {} with 401 ({}), and {}",
            time(kept.at_ms),
            kept.reason,
            actor.note("admitted")
        ),
        admit: Admit {
            deliveries: events.into_iter().map(delivery).collect(),
            lease: None,
        },
    };
    actor
        .commit(
            store,
            "refusals.admit",
            &format!("request {id} of {}", kept.source),
            change,
        )
        .await
}

/// What became of all kept requests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AdmittedAll {
    /// How many requests were admitted.
    pub admitted: usize,
    /// Why each of the others was not. They are still kept.
    pub left: Vec<String>,
}

/// Admits every kept request that verifies, of one source or of all.
///
/// The oldest comes first, because events without a time are ordered by their arrival.
pub async fn admit_all(
    store: &Store,
    actor: &Actor,
    sources: &Sources,
    public_url: Option<&str>,
    source: Option<String>,
) -> Result<AdmittedAll> {
    let actor = actor.clone().with_request(None);
    let limit = i64::MAX;
    let mut result = AdmittedAll::default();
    let mut all = store.read(ListRejected { source, limit }).await?;
    all.sort_by_key(|kept| (kept.at_ms, kept.id));
    for kept in all {
        match admit(store, &actor, sources, public_url, kept.id).await {
            Ok(_) => result.admitted += 1,
            Err(error @ (Error::Conflict { .. } | Error::NotFound { .. })) => {
                result.left.push(error.to_string());
            }
            Err(error) => return Err(error),
        }
    }
    Ok(result)
}

/// Rebuilds a kept request, and passes it to `read`.
fn with_request<T>(
    source: &Source,
    kept: &RejectedRow,
    public_url: Option<&str>,
    read: impl FnOnce(Request<'_>, Arrival<'_>) -> T,
) -> T {
    let pairs: Vec<(String, String)> = serde_json::from_str(&kept.headers).unwrap_or_default();
    let header = |(name, value): &(String, String)| {
        HeaderName::try_from(name)
            .ok()
            .zip(HeaderValue::from_bytes(value.as_bytes()).ok())
    };
    let headers: HeaderMap = pairs.iter().filter_map(header).collect();

    // The URL is rebuilt, since a wrong `public_url` may have been the reason for the refusal.
    let path = format!("/hooks/{}", source.path);
    let own_url = source.public_url.as_deref();
    let (url, rest) = match own_url.and_then(|own_url| kept.url.strip_prefix(own_url)) {
        Some(rest) => (kept.url.clone(), rest),
        None => {
            let (base, rest) = kept.url.split_once(&path).unwrap_or((&kept.url, ""));
            match own_url {
                Some(own_url) => (format!("{own_url}{rest}"), rest),
                None => (format!("{}{path}{rest}", public_url.unwrap_or(base)), rest),
            }
        }
    };

    let rest_path = rest.split('?').next().unwrap_or_default();
    let request = Request {
        method: &kept.method.parse().unwrap_or_default(),
        url: &url,
        tail: rest_path.trim_prefix('/'),
        headers: &headers,
        body: &Bytes::from(kept.body.clone()),
    };
    let arrival = Arrival {
        headers: &headers,
        url: Some(request),
        now_ms: kept.at_ms,
    };
    read(request, arrival)
}

/// Reads whom the events of a kept request concern.
/// Returns `None` if its source's mapping cannot find that out.
pub(crate) fn subjects_of(source: &Source, kept: &RejectedRow) -> Option<Vec<ClaimedSubject>> {
    with_request(source, kept, None, |request, arrival| {
        subjects(source, request.body, arrival)
    })
}

/// Verifies a kept request and reads its events.
/// The error explains to an operator why that is not possible.
fn events_of(
    source: &Source,
    tenant_secrets: Option<&TenantSecrets>,
    kept: &RejectedRow,
    request: Request<'_>,
    arrival: Arrival<'_>,
) -> Result<Vec<NewEvent>, String> {
    let verifier = source
        .verifier()
        .ok_or("its source no longer checks signatures")?;
    if verifier.handshake(&source.handshakes, &request).is_some() {
        return Err("it is a handshake, and not an event; have the provider repeat it".to_owned());
    }

    let verdict = match tenant_secrets {
        Some(secrets) => {
            secrets
                .verifier_for_tail(request.tail)?
                .verify(&request, kept.at_ms, &NoDocuments)
        }
        None => source.verify(&request, kept.at_ms, &NoDocuments),
    };
    let verified = verdict.map_err(|rejection| match rejection {
        Rejection::KeyNeeded(_) => "verifying it needs a key from the provider, which Sekali only \
                                    fetches when a webhook arrives; have the provider resend it"
            .to_owned(),
        _ if verifier.schemes().iter().all(|scheme| !scheme.signs_text()) => {
            "it was sent with a token, and tokens are not kept; have the provider resend it"
                .to_owned()
        }
        _ => format!(
            "it still does not verify ({}); `sekali verify --rejected {}` says why",
            rejection.code(),
            kept.id
        ),
    })?;

    identify(source, &verified, arrival).map_err(|refusal| refusal.reason.sentence().to_owned())
}

fn not_kept(id: i64) -> Error {
    Error::NotFound {
        what: "kept request",
        name: id.to_string(),
    }
}

/// Replaces a kept request with its events.
struct AdmitKeptRequest {
    id: i64,
    source: String,
    body: BodyKey,
    refused_at_ms: i64,
    /// The note for the history of each new event.
    note: String,
    admit: Admit,
}

impl Transaction for AdmitKeptRequest {
    type Output = Vec<i64>;
    const STEP: &'static str = "admit a kept request";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<i64>> {
        const DELETE: &str = "delete from webhook_rejected_requests where id = ?";
        conn.wake_nodes().await?;
        if conn
            .execute(DELETE, &[self.id.into()])
            .await
            .step(Self::STEP)?
            != 1
        {
            return Err(not_kept(self.id));
        }
        let receipts = self.admit.run(conn).await?.receipts;
        remove_admitted(conn, &self.source, self.body).await?;

        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let new = receipts
            .iter()
            .filter(|one| one.outcome == Outcome::Accepted);
        let notes = Vec::from_iter(new.filter_map(|receipt| receipt.seq).map(|seq| {
            operator_attempt(seq, now_ms, Status::Received, Reason::AdmittedByOperator)
                .lasting((now_ms - self.refused_at_ms) * 1000)
                .with_note(&self.note)
        }));
        insert_attempts(conn, &notes).await?;
        Ok(receipts.iter().filter_map(|receipt| receipt.seq).collect())
    }
}
