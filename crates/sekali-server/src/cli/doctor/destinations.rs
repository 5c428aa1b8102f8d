//! Tests each destination and application.
//! Each gets one finding, which does not contradict the verdict of `sekali status`.
//!
//! An application gets the signed request of `destinations test`, for a source without handlers.
//! Any other destination would act on a message, so the test only opens a connection to it.

use std::net::ToSocketAddrs as _;

use futures_util::future::join_all;
use sekali_db::Store;
use sekali_model::error::chain;
use sekali_node::config::Config;
use sekali_sources::Sources;
use sekali_sources::app::AppReply;
use sekali_status::handlers::{ApplicationId, record_listing};
use sekali_status::health::{FailureCause, Health, HealthProblem, ProblemKind};

use super::{DoctorFinding, PROBE_TIMEOUT, failed, passed, warned};

/// The results of all tests.
pub(super) struct TestResults(Vec<DestinationTest>);

/// The test of one destination or forward.
struct DestinationTest {
    id: ApplicationId,
    /// The address that was reached, or why the connection failed.
    /// `None` if the destination has no address.
    connection: Option<Result<String, DoctorFinding>>,
    /// The reply of an application that could be reached.
    reply: Option<anyhow::Result<AppReply>>,
    /// The problem in the verdict that says that this destination's events or messages fail.
    problem: Option<HealthProblem>,
}

impl TestResults {
    /// Runs the tests together, so that the timeouts do not add up.
    pub(super) async fn run(config: &Config, sources: &Sources) -> Self {
        let destinations = config
            .destination
            .iter()
            .map(|to| (ApplicationId::of_destination(&to.id), to.address(config)));
        let forwards = config
            .applications()
            .into_iter()
            .map(|application| (application.id, None))
            .filter(|(id, _)| id.forward_of.is_some());

        let all = destinations.chain(forwards);
        Self(
            join_all(all.map(|(id, address)| DestinationTest::run(id, address, config, sources)))
                .await,
        )
    }

    /// Records the handlers that the applications have listed, and warns if that fails.
    pub(super) async fn record_listings(&self, store: &Store) -> Vec<DoctorFinding> {
        let mut findings = Vec::new();
        for DestinationTest { id, reply, .. } in &self.0 {
            if let Some(Ok(reply)) = reply
                && let Err(error) = record_listing(store, id, &reply.report).await
            {
                findings.push(warned(
                    format!("{id}: {}", chain(&error)),
                    "`sekali check` names a missing grant",
                ));
            }
        }
        findings
    }

    /// Attaches the verdict's problems to the tests of their destinations.
    /// A test that passes does not disprove such a problem.
    pub(super) fn compare_with(&mut self, health: &Health) {
        for test in &mut self.0 {
            let mut problems = health.problems.iter();
            test.problem = problems.find(|problem| test.is_about(problem)).cloned();
        }
    }

    /// Rewrites a problem if a test shows that its cause is gone.
    /// The advice would otherwise be to fix something that works.
    pub(super) fn update(&self, problem: HealthProblem) -> HealthProblem {
        let test = self.0.iter().find(|test| test.is_about(&problem));
        let Some((test, cause)) = test.zip(problem.cause.as_ref()) else {
            return problem;
        };
        let Some(accepted) = test.accepted_despite(cause) else {
            return problem;
        };

        let next = match &test.id.forward_of {
            _ if problem.count == 0 => "this problem ends when the destination accepts the next \
                message"
                .to_owned(),
            Some(source) => {
                format!(
                    "`sekali events redrive --source {source} --result retrying` retries at once"
                )
            }
            None => "`sekali events redrive --result retrying` retries at once".to_owned(),
        };
        HealthProblem {
            text: format!(
                "{} accepts {accepted}, but its last attempt failed: {cause}",
                test.id
            ),
            detail: Some(format!("the cause seems to be fixed; {next}")),
            error: None,
            ..problem
        }
    }

    /// Returns whether an application's handlers have answered its test.
    pub(super) fn has_answered(&self, id: &ApplicationId) -> bool {
        let mut tests = self.0.iter().filter(|test| test.id == *id);
        tests.any(DestinationTest::has_passed)
    }

    pub(super) fn findings(self) -> impl Iterator<Item = DoctorFinding> {
        self.0.into_iter().filter_map(DestinationTest::finding)
    }
}

impl DestinationTest {
    async fn run(
        id: ApplicationId,
        address: Option<String>,
        config: &Config,
        sources: &Sources,
    ) -> Self {
        let connection = match address {
            Some(address) => Some(connect(&id, &address).await.map(|()| address)),
            None => None,
        };

        let application = config
            .applications()
            .into_iter()
            .find(|application| application.id == id);
        let client = application
            .filter(|_| !matches!(connection, Some(Err(_))))
            .map(|application| config.app_client(application, sources));
        let reply = match client {
            Some(Ok(client)) => Some(Ok(client.probe().await)),
            Some(Err(error)) => Some(Err(error)),
            None => None,
        };
        Self {
            id,
            connection,
            reply,
            problem: None,
        }
    }

    fn has_passed(&self) -> bool {
        matches!(&self.reply, Some(Ok(reply)) if reply.failure().is_none())
    }

    /// Returns whether `problem` says that this destination's events or messages fail.
    fn is_about(&self, problem: &HealthProblem) -> bool {
        use ProblemKind::{DestinationUnavailable, EventFailing, MessageFailing};
        match &self.id.forward_of {
            Some(source) => problem.kind == EventFailing && problem.subject == *source,
            None => {
                matches!(problem.kind, DestinationUnavailable | MessageFailing)
                    && problem.subject == self.id.destination
            }
        }
    }

    /// Returns what the destination has just accepted ("a test" or "a connection"), if `cause`
    /// would have prevented that.
    fn accepted_despite(&self, cause: &FailureCause) -> Option<&'static str> {
        if self.has_passed() {
            return cause.fails_tests().then_some("a test");
        }

        let has_connected = matches!(self.connection, Some(Ok(_)));
        let prevents_connections = matches!(
            cause,
            FailureCause::ConnectionRefused | FailureCause::UnknownHost
        );
        if has_connected && prevents_connections {
            Some("a connection")
        } else {
            None
        }
    }

    /// Turns the test into a finding, unless the verdict has already said all that is known.
    ///
    /// Only a failed connection is an error, because people run `doctor` before they deploy the
    /// application's handlers.
    fn finding(self) -> Option<DoctorFinding> {
        let is_failing = self.problem.is_some();
        let cause = self
            .problem
            .as_ref()
            .and_then(|problem| problem.cause.as_ref());
        if self.has_passed() && cause.is_some_and(FailureCause::fails_tests) {
            // The verdict's problem, as rewritten by `TestResults::update`, already says that the
            // test passed.
            return None;
        }

        let id = self.id;
        let at_address = match self.connection {
            Some(Ok(address)) => Some(format!(" at {address}")),
            Some(Err(finding)) => return Some(finding),
            None => None,
        };

        let reply = match self.reply {
            Some(Ok(reply)) => reply,
            Some(Err(error)) => {
                let text = format!("{id} could not be tested: {error:#}");
                return Some(warned(text, "correct its url or secret"));
            }
            // The verdict says that messages fail. "Reachable" would seem to contradict it.
            None if is_failing => return None,
            None => return Some(passed(format!("{id} is reachable{}", at_address?))),
        };

        let Some(failure) = reply.failure() else {
            return Some(if is_failing {
                warned(
                    format!(
                        "{id} accepts a test, which runs no handler, but its last events have failed"
                    ),
                    "a test cannot reproduce the failure that is reported above. Once you have \
                     fixed its cause, `sekali events redrive --result retrying` retries at once",
                )
            } else {
                let at_address = at_address.unwrap_or_default();
                passed(format!(
                    "{id} is reachable{at_address}, and its handlers accept a test"
                ))
            });
        };

        let error = &failure.message;
        Some(match FailureCause::of(failure.reason, error) {
            Some(cause) => warned(
                format!("{id} did not accept a test: {cause}; the error is: {error}"),
                cause.advice(),
            ),
            None => warned(
                format!("{id} did not accept a test: {error}"),
                "read the application's log",
            ),
        })
    }
}

/// Opens a TCP connection without sending anything.
async fn connect(id: &ApplicationId, address: &str) -> Result<(), DoctorFinding> {
    let fail = |cause: FailureCause, problem: String| {
        let remedy = format!("{}; its messages stay queued until then", cause.advice());
        failed(format!("{id} at {address}: {cause}{problem}"), &remedy)
    };

    let host = address.to_owned();
    let found =
        tokio::task::spawn_blocking(move || host.to_socket_addrs().map(Vec::from_iter)).await;
    let Ok(Ok(addresses)) = found else {
        return Err(fail(FailureCause::UnknownHost, String::new()));
    };

    let connected = tokio::time::timeout(
        PROBE_TIMEOUT.get(),
        tokio::net::TcpStream::connect(&*addresses),
    )
    .await;
    match connected.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => {
            Err(fail(FailureCause::ConnectionRefused, String::new()))
        }
        Err(error) => Err(fail(FailureCause::ConnectionFailed, format!(": {error}"))),
    }
}
