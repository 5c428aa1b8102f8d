//! `sekali doctor`: looks at everything that a receiver needs around it, and says of what is wrong how it is mended.
//!
//! `check` tells whether a configuration can be used. This asks others: the database for its time and for a write, the disk
//! for room, destinations and Redis for a connection, and the public address for an answer of this very receiver.

use std::convert::identity;
use std::net::ToSocketAddrs as _;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use sekali::store::{
    DatabaseWarning, Ping, ReadClock, ReadDatabaseWarnings, ReadWrongSignatures, WrongSignatures,
    read_stalls,
};
use sekali::{Clock, Database, Source, Sources, Store, WarningCode, chain, null_columns};
use sekali_verify::NoDocuments;

use super::traffic::{SendRate, SendReply, SendTarget, SignedRequest, progress, send};
use super::{DONE, FAILED, output};
use crate::config::{Config, LockConfig};
use crate::run;

/// How long others may take.
const ASKS_FOR: Duration = Duration::from_secs(3);
/// How far the clocks of the process and of the database may differ, in milliseconds.
const CLOCKS_DIFFER_MS: i64 = 1000;
/// How long before the end of a secret it is told.
const ENDS_WITHIN_MS: i64 = 14 * 24 * 3600 * 1000;
/// How much room a disk needs.
const ROOM_BYTES: u64 = 1 << 30;

/// What was found out.
enum DoctorFinding {
    Good(String),
    /// Something that may become a problem, and what to do about it.
    Doubt(String, &'static str),
    /// Something that is one, and what to do about it.
    Bad(String, &'static str),
}

use DoctorFinding::{Bad, Doubt, Good};

/// Looks at everything, and tells each finding when it is known.
pub(crate) async fn doctor(config: Config) -> anyhow::Result<u8> {
    let sources = config.sources()?;
    let mut is_well = true;
    let mut tell = |finding: DoctorFinding| {
        let (mark, text, remedy) = match finding {
            Good(text) => ("fine ", text, None),
            Doubt(text, remedy) => ("doubt", text, Some(remedy)),
            Bad(text, remedy) => ("WRONG", text, Some(remedy)),
        };
        is_well &= mark != "WRONG";
        output::line(&format!("{mark}  {text}"));
        if let Some(remedy) = remedy {
            output::line(&format!("       {remedy}"));
        }
    };
    for source in sources.received() {
        tell(signature(source));
    }
    for warning in config.missing_event_ids().chain(config.writable_secrets()) {
        tell(Doubt(warning.to_string(), "see docs/guide/warnings.md"));
    }
    secrets(&config).into_iter().for_each(&mut tell);
    match run::open_store(&config).await {
        Ok(store) => {
            database(&store).await.into_iter().for_each(&mut tell);
            columns(&store, &sources, &config)
                .await
                .into_iter()
                .for_each(&mut tell);
        }
        Err(error) => tell(Bad(
            format!("the database: {error:#}"),
            "start it, or correct store.url; `sekali migrate` makes what is missing in it",
        )),
    }
    if let Database::Sqlite(path) = config.database()? {
        tell(room(&path));
    }
    if let Some(lock) = &config.lock {
        tell(redis(lock).await?);
    }
    for destination in &config.destination {
        if let Some(address) = destination.address() {
            tell(reach(&format!("destination {}", destination.id), &address).await);
        }
    }
    for source in sources.received() {
        if let Some(url) = source.public_url.clone() {
            tell(public(source, &url).await);
        } else if let Some(url) = &config.server.public_url {
            tell(public(source, &format!("{url}/hooks/{}", source.path)).await);
        }
    }
    Ok(if is_well { DONE } else { FAILED })
}

/// Signs a request as the sender would, and holds it against the source.
fn signature(source: &Source) -> DoctorFinding {
    let id = &source.id;
    let Some(verifier) = source.verifier() else {
        let remedy = "give it secrets, or let only the sender's addresses in with allow_from";
        return Doubt(
            format!("source {id} is not signed: anybody can send to it"),
            remedy,
        );
    };
    let (body, now_ms) = (Bytes::from_static(b"{}"), Clock::System.now_ms());
    let request = sekali_verify::Outgoing::post("https://localhost/", HeaderMap::new(), body);
    let Ok(signed) = verifier.sign_request(request, now_ms) else {
        // Its sender has the key, or signs fields that this body lacks.
        return Good(format!(
            "source {id}: its keys are set up; only a request of its sender shows whether they fit"
        ));
    };
    match source.verify(&signed.request(), now_ms, &NoDocuments) {
        Ok(_) => Good(format!("source {id} takes what its secret signs")),
        Err(rejection) => Bad(
            format!(
                "source {id} refuses what its own secret signs: {}",
                rejection.code()
            ),
            "`sekali providers NAME` says which secret and which settings its provider needs",
        ),
    }
}

/// Tells of secrets that end soon, or have ended.
fn secrets(config: &Config) -> Vec<DoctorFinding> {
    let now_ms = Clock::System.now_ms();
    let mut findings = Vec::new();
    for source in &config.source {
        for secret in &source.secrets {
            let Some(until) = secret.until else { continue };
            let left_ms = until.as_millisecond() - now_ms;
            let text = format!(
                "source {}: the secret {} ends at {until}",
                source.id, secret.from
            );
            if left_ms <= 0 {
                findings.push(Doubt(text, "take it out of the configuration"));
            } else if left_ms < ENDS_WITHIN_MS {
                findings.push(Doubt(
                    text,
                    "see that the sender signs with the next one by then",
                ));
            }
        }
    }
    findings
}

/// Asks the database for a write, for its time, and for what slows it down.
async fn database(store: &Store) -> Vec<DoctorFinding> {
    if let Err(error) = store.read(Ping).await {
        let remedy = "its log says why; a standby or a full disk takes no writes";
        return vec![Bad(
            format!("the database takes no writes: {}", chain(&error)),
            remedy,
        )];
    }
    let mut findings = vec![Good(format!(
        "the database {} takes writes",
        store.database()
    ))];
    findings.extend(
        store
            .warnings()
            .iter()
            .map(|warning| Doubt(warning.to_string(), "see docs/guide/warnings.md")),
    );
    if let Ok(theirs) = store.read(ReadClock).await {
        let behind = Clock::System.now_ms() - theirs;
        findings.push(if behind.abs() < CLOCKS_DIFFER_MS {
Good("its clock and this one agree".to_owned())} else {
Doubt(
                format!("its clock differs from this one by {behind} ms"),
                "have both follow NTP: signed times are held against this one, leases against the database's",
            )});
    }
    match read_stalls(store).await {
        Ok(stalls) if stalls.is_empty() => findings.push(Good("no source is stalled".to_owned())),
        Ok(stalls) => findings.extend(stalls.iter().map(|stall| {
            // Without an error, `serve` may just be stopped, and `doctor` must not keep a script from starting it.
            let finding = if stall.error.is_some() { Bad } else { Doubt };
            finding(
                stall.to_string(),
                "the events are stored, and will be applied once the cause is removed",
            )
        })),
        Err(error) => findings.push(Bad(
            chain(&error),
            "no event is applied while the queue cannot be read; see docs/guide/database-roles.md",
        )),
    }
    // Only a warning, since anyone can send wrong signatures.
    for suspect in store.read(ReadWrongSignatures).await.unwrap_or_default() {
        findings.push(Doubt(suspect.to_string(), WrongSignatures::ADVICE));
    }
    match store.read(ReadDatabaseWarnings).await {
        Ok(strains) => findings.extend(strains.into_iter().map(strain)),
        Err(error) => findings.push(Doubt(
            format!("the database's settings: {}", chain(&error)),
            "let the role read them, or compare them with docs/guide/scale.md yourself",
        )),
    }
    findings
}

async fn columns(store: &Store, sources: &Sources, config: &Config) -> Vec<DoctorFinding> {
    if config.check.accept.contains(&WarningCode::AlwaysNull) {
        return Vec::new();
    }
    match null_columns(store, sources).await {
        Ok(warnings) => warnings
            .iter()
            .map(|warning| {
                Doubt(
                    warning.to_string(),
                    "if the place is wrong, correct it and run `sekali rebuild TABLE`; `sekali events show ID` prints a payload",
                )
            })
            .collect(),
        Err(error) => vec![Doubt(chain(&error), "see docs/guide/database-roles.md")],
    }
}

fn strain(strain: DatabaseWarning) -> DoctorFinding {
    match strain {
        DatabaseWarning::Small {
            setting,
            bytes,
            should_be,
        } => Doubt(
            format!(
                "the database's {setting} is {} MB; a busy inbox slows down below {} MB",
                bytes >> 20,
                should_be >> 20
            ),
            "raise it in the server's configuration, and start the server again",
        ),
        DatabaseWarning::OldTransaction { seconds } => Doubt(
            format!(
                "a transaction on the database has been open for {} minutes: what changes often gets slower until it ends",
                seconds / 60
            ),
            "find it in pg_stat_activity by its xact_start; idle_in_transaction_session_timeout ends such ones",
        ),
    }
}

/// Asks how much room there is beside a file.
fn room(path: &Path) -> DoctorFinding {
    let folder = path
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty());
    match rustix::fs::statvfs(folder.unwrap_or(Path::new("."))) {
        Ok(disk) => {
            let free = disk.f_bavail.saturating_mul(disk.f_frsize);
            let text = format!("{} MB are free on the disk of the database", free >> 20);
            if free < ROOM_BYTES {
                Doubt(
                    text,
                    "make room: `sekali prune` removes what outlived its retention",
                )
            } else {
                Good(text)
            }
        }
        Err(error) => Doubt(
            format!("the disk of the database: {error}"),
            "see that the folder is there",
        ),
    }
}

async fn redis(lock: &LockConfig) -> anyhow::Result<DoctorFinding> {
    let lock = lock.start()?;
    let is_up = async {
        while !lock.stats().is_up {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    Ok(match tokio::time::timeout(ASKS_FOR, is_up).await {
        Ok(()) => Good("Redis answers".to_owned()),
        Err(_) => Doubt(
            "Redis does not answer".to_owned(),
            "synchronous sources go on without their lock; correct lock.url, or start Redis",
        ),
    })
}

/// Opens a connection, and says nothing over it.
async fn reach(what: &str, address: &str) -> DoctorFinding {
    let remedy = "start it, or correct its url; messages wait meanwhile";
    let found = address.to_owned();
    let found =
        tokio::task::spawn_blocking(move || found.to_socket_addrs().map(Vec::from_iter)).await;
    let Ok(Ok(addresses)) = found else {
        return Bad(format!("{what}: the name {address} is not known"), remedy);
    };
    let connected =
        tokio::time::timeout(ASKS_FOR, tokio::net::TcpStream::connect(&*addresses)).await;
    match connected {
        Ok(Ok(_)) => Good(format!("{what} is there, at {address}")),
        Ok(Err(error)) => Bad(format!("{what} at {address}: {error}"), remedy),
        Err(_) => Bad(format!("{what} at {address} does not answer"), remedy),
    }
}

/// Sends a delivery that is not signed to the address that senders know: this receiver refuses it.
async fn public(source: &Source, url: &str) -> DoctorFinding {
    const REMEDY: &str =
        "start `sekali serve`, and have the proxy of that address pass everything on to it";
    let target = match SendTarget::parse(url) {
        Ok(target) => target,
        Err(error) => return Bad(format!("{url}: {error:#}"), REMEDY),
    };
    let requests = std::iter::once(Ok(SignedRequest {
        headers: HeaderMap::new(),
        body: Bytes::from_static(b"{}"),
        path: None,
        kind: "asked",
    }));
    let pace = SendRate {
        concurrency: 1,
        per_second: None,
    };
    let (bar, mut replies) = (progress(Some(0)), Vec::<SendReply>::new());
    let asked = send(&target, requests, identity, pace, &bar, &mut replies);
    // Any failure leaves `replies` empty.
    let _ = tokio::time::timeout(ASKS_FOR, asked).await;
    match replies.pop() {
        Some(reply) if reply.status.is_some() && reply.outcome != "-" => {
            Good(format!("source {} is reached at {url}", source.id))
        }
        Some(reply) => {
            let status = reply.status.map_or(reply.outcome, |status| {
                format!("somebody else answers {status}")
            });
            Bad(
                format!("source {} is not reached at {url}: {status}", source.id),
                REMEDY,
            )
        }
        None => Bad(
            format!(
                "source {} is not reached at {url} within {ASKS_FOR:?}",
                source.id
            ),
            REMEDY,
        ),
    }
}
