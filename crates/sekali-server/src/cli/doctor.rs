//! `sekali doctor`: checks the receiver's environment and suggests a fix for each problem.
//!
//! While `check` validates the configuration, `doctor` probes what it refers to. It tests the
//! database's clock and a write, the size of the tables, free disk space, connections to
//! destinations and Redis, the handlers of applications, and whether Sekali answers at the public
//! URL.

use std::convert::identity;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, header};
use sekali_db::Store;
use sekali_engine::admit::tenant_secrets::TenantSecrets;
use sekali_engine::store::Ping;
use sekali_model::clock::Clock;
use sekali_model::error::chain;
use sekali_model::text::counted;
use sekali_model::timings::Timeout;
use sekali_model::warning::Warning;
use sekali_node::config::args::ConfigArgs;
use sekali_node::config::{Config, LockConfig};
use sekali_node::run;
use sekali_sources::{Source, Sources};
use sekali_status::health::{self, ALERTS, Health, ProblemKind, Verdict};
use sekali_status::reports::{DatabaseWarning, ReadClock, ReadDatabaseWarnings};
use sekali_terminal::exit_code::{DONE, FAILED};
use sekali_terminal::output;
use sekali_try::traffic::{SendRate, SendReply, SendTarget, SignedRequest, progress, send};
use sekali_verify::NoDocuments;
use serde_json::json;

use super::warnings::{advice, search_database};
use destinations::TestResults;

mod destinations;
mod disk;
mod endpoint;
mod handlers;

const PROBE_TIMEOUT: Timeout = Timeout::seconds(3);
/// The tolerated difference between this process's clock and the database's.
const MAX_CLOCK_SKEW_MS: i64 = 1000;
/// How long before a secret expires the warning starts.
const EXPIRY_WARNING_MS: i64 = 14 * 24 * 3600 * 1000;

/// The result of one check.
struct DoctorFinding {
    level: FindingLevel,
    text: String,
    remedy: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FindingLevel {
    Ok,
    /// A possible problem.
    Warning,
    /// A definite problem. The command exits with 1.
    Error,
}

fn passed(text: String) -> DoctorFinding {
    DoctorFinding {
        level: FindingLevel::Ok,
        text,
        remedy: None,
    }
}

fn warned(text: String, remedy: &str) -> DoctorFinding {
    DoctorFinding {
        level: FindingLevel::Warning,
        text,
        remedy: Some(remedy.to_owned()),
    }
}

fn failed(text: String, remedy: &str) -> DoctorFinding {
    DoctorFinding {
        level: FindingLevel::Error,
        ..warned(text, remedy)
    }
}

/// Runs all checks and prints each finding as soon as it is known, or all of them as JSON at the
/// end.
pub(crate) async fn doctor(config: &ConfigArgs, is_json: bool) -> anyhow::Result<u8> {
    let mut findings = Vec::new();
    let mut is_healthy = true;
    let report = |DoctorFinding {
                      level,
                      text,
                      remedy,
                  }| {
        is_healthy &= level != FindingLevel::Error;
        let mark = match level {
            FindingLevel::Ok => "ok",
            FindingLevel::Warning => "warning",
            FindingLevel::Error => "error",
        };
        if is_json {
            findings.push(json!({ "level": mark, "message": text, "remedy": remedy }));
            return;
        }
        output::line(&format!("{mark:<7}  {text}"));
        if let Some(remedy) = remedy {
            output::line(&format!("         {remedy}"));
        }
    };

    let result = run_checks(config, report).await;
    if is_json {
        let error = result.as_ref().err().map(|error| format!("{error:#}"));
        let ok = is_healthy && error.is_none();
        output::json(&json!({ "ok": ok, "findings": findings, "error": error }))?;
    }
    result?;
    Ok(if is_healthy { DONE } else { FAILED })
}

async fn run_checks(
    config: &ConfigArgs,
    mut report: impl FnMut(DoctorFinding),
) -> anyhow::Result<()> {
    let config = config.load()?;
    let sources = config.sources()?;
    for source in sources.received() {
        if source.secrets_query().is_none() {
            report(check_signature(source));
        }
    }
    config
        .warnings(&sources)
        .iter()
        .filter_map(|warning| unless_accepted(&config, warning))
        .for_each(&mut report);
    for (problem, remedy) in config.tuning_advice(&sources) {
        report(warned(problem, &remedy));
    }
    if let Some((cost, remedy)) = config.serverless_warning() {
        report(warned(cost.to_owned(), remedy));
    }
    check_secret_expiry(&config)
        .into_iter()
        .for_each(&mut report);

    let mut tests = TestResults::run(&config, &sources).await;
    match run::open_store(&config).await {
        Ok(store) => {
            // Record the handlers first, so that the verdict below is based on what the
            // applications have just listed.
            tests
                .record_listings(&store)
                .await
                .into_iter()
                .for_each(&mut report);
            check_database(&store, &config, &mut tests)
                .await
                .into_iter()
                .for_each(&mut report);
            report(disk::check_growth(&store, &config).await);
            check_stored(&store, &sources, &config)
                .await
                .into_iter()
                .for_each(&mut report);
            for source in sources.received() {
                check_secrets_query(&store, source)
                    .await
                    .into_iter()
                    .for_each(&mut report);
            }
            for provider in config.providers(&sources) {
                endpoint::findings(&provider, &store)
                    .await
                    .into_iter()
                    .for_each(&mut report);
            }
        }
        Err(error) => report(failed(
            format!("cannot open Sekali's tables: {error:#}"),
            "in a new installation, `sekali migrate` creates the tables. Otherwise, check that \
             the database is running and that store.url is correct",
        )),
    }

    if let Some(free) = config.database()?.free_bytes() {
        report(disk::check_free_space(free));
    }
    if let Some(lock) = &config.lock {
        report(check_redis(lock, &config).await?);
    }

    for destination in &config.destination {
        if let Err(error) = destination.check_headers(&config) {
            report(failed(
                chain(&error),
                "correct the header; `sekali destinations test ID` then sends a request with it",
            ));
        }
    }
    tests.findings().for_each(&mut report);
    for source in sources.received() {
        if let Some(url) = source.public_url.clone() {
            report(check_public_url(source, &url).await);
        } else if let Some(url) = config.public_url()? {
            report(check_public_url(source, &format!("{url}/hooks/{}", source.path)).await);
        }
    }
    Ok(())
}

/// Signs a request as the sender would, and checks that the source verifies it.
fn check_signature(source: &Source) -> DoctorFinding {
    let id = &source.id;
    let Some(verifier) = source.verifier() else {
        if source.allow_from.is_some() {
            return warned(
                format!("source {id} is not signed: the addresses in allow_from can send to it"),
                "set secrets if the sender can sign, since others may share those addresses",
            );
        }
        let remedy =
            "set secrets, or restrict the source to the sender's addresses with allow_from";
        return warned(
            format!("source {id} is not signed: anybody can send to it"),
            remedy,
        );
    };

    let body = Bytes::from_static(b"{}");
    let now_ms = Clock::System.now_ms();
    let request = sekali_verify::Outgoing::post("https://localhost/", HeaderMap::new(), body);
    let Ok(signed) = verifier.sign_request(request, now_ms) else {
        // Only the sender has the signing key, or the scheme signs fields that this body lacks.
        return passed(format!(
            "source {id}: keys are configured, but only a real request from the sender can test them"
        ));
    };

    match source.verify(&signed.request(), now_ms, &NoDocuments) {
        Ok(_) => passed(format!(
            "source {id} accepts a request signed with its secret"
        )),
        Err(rejection) => failed(
            format!(
                "source {id} rejects a request signed with its own secret: {}",
                rejection.code()
            ),
            "run `sekali providers NAME` to see which secret and settings the provider needs",
        ),
    }
}

/// Runs a source's `secrets_query`, if it has one.
async fn check_secrets_query(store: &Store, source: &Source) -> Option<DoctorFinding> {
    let id = &source.id;
    Some(
        match TenantSecrets::read(store, source, source.secrets_query()?).await {
            Ok(secrets) => passed(format!(
                "source {id}: {}",
                super::check::tenants::describe(&secrets)
            )),
            Err(error) => failed(
                format!("source {id}: secrets_query {error}"),
                "its deliveries are answered 503 until the query runs",
            ),
        },
    )
}

/// Warns about secrets that have expired or expire soon.
fn check_secret_expiry(config: &Config) -> Vec<DoctorFinding> {
    let now_ms = Clock::System.now_ms();
    let mut findings = Vec::new();
    for source in &config.source {
        for secret in &source.secrets {
            let Some(until) = secret.until else { continue };
            let left_ms = until.as_millisecond() - now_ms;
            let text = format!(
                "source {}: the secret {} is valid only until {until}",
                source.id, secret.from
            );
            if left_ms <= 0 {
                findings.push(warned(
                    text,
                    "it has expired; remove it from the configuration",
                ));
            } else if left_ms < EXPIRY_WARNING_MS {
                findings.push(warned(
                    text,
                    "make sure that the sender uses the next secret by then",
                ));
            }
        }
    }
    findings
}

/// Checks that the database accepts writes, then checks its clock, the verdict and its settings.
async fn check_database(
    store: &Store,
    config: &Config,
    tests: &mut TestResults,
) -> Vec<DoctorFinding> {
    if let Err(error) = store.read(Ping).await {
        let remedy = "check the database's log; it may be a standby, or its disk may be full";
        return vec![failed(
            format!("the database does not accept writes: {}", chain(&error)),
            remedy,
        )];
    }

    let mut findings = vec![passed(format!(
        "the database {} accepts writes",
        store.database()
    ))];

    if let Ok(database_ms) = store.read(ReadClock).await {
        let skew_ms = Clock::System.now_ms() - database_ms;
        findings.push(if skew_ms.abs() < MAX_CLOCK_SKEW_MS {
            passed("the database's clock matches the local clock".to_owned())
        } else {
            warned(
                format!("the database's clock differs from the local clock by {skew_ms} ms"),
                "sync both with NTP: signed timestamps are checked with the local clock, and \
                 workers' leases expire by the database's clock",
            )
        });
    }

    // Report the problems that `status` shows, and the handlers of each application.
    match Health::read_all(store, &config.health()).await {
        Ok(health) => {
            if health.has(ProblemKind::StoreUnavailable, ALERTS) {
                // One small write does not disprove this problem, so drop the finding "accepts
                // writes".
                findings.remove(0);
            }
            findings.extend(verdict_findings(&health, tests));
            tests.compare_with(&health);
            for overview in &health.facts.handlers {
                findings.extend(handlers::findings(
                    overview,
                    tests.has_answered(&overview.id),
                ));
            }
        }
        Err(error) => findings.push(failed(
            chain(&error),
            "no event is applied while the queue cannot be read; `sekali check` names a missing grant",
        )),
    }

    match store.read(ReadDatabaseWarnings).await {
        Ok(warnings) => findings.extend(warnings.into_iter().map(database_finding)),
        Err(error) => findings.push(warned(
            format!("could not read the database's settings: {}", chain(&error)),
            "allow the database role to read them, or run `sekali doctor` as the database's owner",
        )),
    }
    findings
}

/// Turns the verdict of `sekali status` into findings.
fn verdict_findings(health: &Health, tests: &TestResults) -> Vec<DoctorFinding> {
    let Verdict {
        problems, notes, ..
    } = health.verdict();
    let running = health.facts.nodes.running().count();

    let mut findings = Vec::new();
    if running > 0 {
        findings.push(passed(format!("{} running", counted(running, "node"))));
    }
    if health.facts.stalls.is_empty() {
        findings.push(passed("no source is stalled".to_owned()));
    }

    for problem in problems {
        let is_error = match problem.level {
            health::DoctorLevel::OwnCheck => continue,
            health::DoctorLevel::Warning => false,
            health::DoctorLevel::ErrorWhileServing => running > 0,
            health::DoctorLevel::Error => true,
        };
        let problem = tests.update(problem);

        let text = match problem.error {
            None => problem.text,
            Some(items) if problem.kind.spec().error_lists_items => {
                format!("{}; {items}", problem.text)
            }
            Some(error) => format!("{}; the last error is: {error}", problem.text),
        };
        let text = format!("{text} [{}]", problem.kind);
        let finding = if is_error { failed } else { warned };
        findings.push(finding(text, &problem.detail.unwrap_or_default()));
    }

    // A note has no code, and says itself what to do.
    findings.extend(notes.into_iter().map(|text| DoctorFinding {
        level: FindingLevel::Warning,
        text,
        remedy: None,
    }));
    findings
}

/// Reports the warnings that only the database or the events can show, unless `check.accept` lists
/// them.
async fn check_stored(store: &Store, sources: &Sources, config: &Config) -> Vec<DoctorFinding> {
    let of_store = store.warnings().iter();
    let mut findings =
        Vec::from_iter(of_store.filter_map(|warning| unless_accepted(config, warning)));
    for found in search_database(store, sources, &config.check).await {
        match found {
            Ok(found) if config.check.accepts(&found.warning) => {}
            Ok(found) if found.warning.is_error => {
                findings.push(failed(found.warning.to_string(), &found.advice))
            }
            Ok(found) => findings.push(warned(found.warning.to_string(), &found.advice)),
            Err(search) => findings.push(warned(chain(&search.error), search.advice)),
        }
    }
    findings
}

/// Turns an error or a warning into a finding, unless `check.accept` lists it.
fn unless_accepted(config: &Config, warning: &Warning) -> Option<DoctorFinding> {
    if config.check.accepts(warning) {
        return None;
    }
    let finding = if warning.is_error { failed } else { warned };
    Some(finding(warning.to_string(), &advice(warning.code)))
}

fn database_finding(warning: DatabaseWarning) -> DoctorFinding {
    match warning {
        DatabaseWarning::Small {
            setting,
            bytes,
            should_be,
        } => warned(
            format!(
                "the database's {setting} is {} MB; a busy inbox slows down below {} MB",
                bytes >> 20,
                should_be >> 20
            ),
            "raise it in the database server's configuration, then restart the database",
        ),
        DatabaseWarning::OldTransaction { seconds } => warned(
            format!(
                "a transaction on the database has been open for {} minutes; busy tables get slower until it ends",
                seconds / 60
            ),
            "find it in pg_stat_activity by xact_start; set idle_in_transaction_session_timeout to end idle transactions",
        ),
    }
}

async fn check_redis(lock: &LockConfig, config: &Config) -> anyhow::Result<DoctorFinding> {
    let lock = lock.start(config)?;
    let is_up = async {
        while !lock.stats().is_up {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let probed = tokio::time::timeout(PROBE_TIMEOUT.get(), is_up).await;
    Ok(match probed {
        Ok(()) => passed("Redis is reachable".to_owned()),
        Err(_) => warned(
            "Redis is unreachable".to_owned(),
            "start Redis or correct lock.url; until then, synchronous sources run without the lock",
        ),
    })
}

/// Sends an unsigned request to the source's public URL, and expects Sekali's rejection in return.
async fn check_public_url(source: &Source, url: &str) -> DoctorFinding {
    const REMEDY: &str = "start `sekali serve`, and make sure that the proxy at this address forwards all requests to it";
    // Sekali itself answers 404 for a source that it does not know.
    const REMEDY_FOR_404: &str = "if the source is new, run `sekali reload`. Otherwise, make sure \
        that the proxy at this address forwards requests to Sekali without changing their path";
    let target = match SendTarget::parse(url) {
        Ok(target) => target,
        Err(error) => return failed(format!("{url}: {error:#}"), REMEDY),
    };

    // The probe must not be stored as an event.
    // A signed source rejects it for its missing signature.
    let mut headers = HeaderMap::new();
    if !source.is_signed() {
        // An unsigned source would store the probe, but it refuses a compressed body without
        // reading it.
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }

    let requests = std::iter::once(Ok(SignedRequest {
        headers,
        body: Bytes::from_static(b"{}"),
        path: None,
    }));

    let rate = SendRate {
        concurrency: 1,
        per_second: None,
    };
    let bar = progress(Some(0));
    let mut replies = Vec::<SendReply>::new();
    let probe = send(&target, requests, identity, rate, &bar, &mut replies);
    // Any failure leaves `replies` empty.
    let _ = tokio::time::timeout(PROBE_TIMEOUT.get(), probe).await;

    match replies.pop() {
        Some(reply) if is_answer_of(source, &reply) => {
            passed(format!("source {} is reachable at {url}", source.id))
        }
        Some(reply) => {
            let (cause, remedy) = match reply.status {
                None => (reply.outcome, REMEDY),
                Some(404) => ("the answer is 404".to_owned(), REMEDY_FOR_404),
                Some(status) => (format!("another server answered with {status}"), REMEDY),
            };
            failed(
                format!("source {} is not reachable at {url}: {cause}", source.id),
                remedy,
            )
        }
        None => failed(
            format!(
                "source {} is not reachable at {url} within {:?}",
                source.id,
                PROBE_TIMEOUT.get()
            ),
            REMEDY,
        ),
    }
}

/// Returns whether Sekali wrote the reply to a probe of this source.
///
/// Its replies name an outcome, unless the source has its own body for a refused signature, as Xero
/// does. A proxy that answers with that same status and body is mistaken for Sekali.
fn is_answer_of(source: &Source, reply: &SendReply) -> bool {
    let answers = &source.sender.answers;
    let names_outcome = reply.status.is_some() && reply.outcome != "-";
    let is_own_refusal = answers
        .refused_body
        .as_ref()
        .is_some_and(|body| reply.status == Some(answers.refused) && reply.body == *body);
    names_outcome || is_own_refusal
}
