//! Says that the test has run no handler. Otherwise "every order ends with the same rows" would seem to be about their rows too.

use super::TestArgs;
use super::subject::TestSubject;
use crate::trial::command::CommandLine;
use crate::trial::{CaseResult, TrialCase};

/// Returns the line for a source whose events go to an application's handlers, with the storm that would run them.
pub(super) fn skipped(test: &TestArgs, subject: &TestSubject) -> Option<TrialCase> {
    let source = &subject.source;
    if !source.feeds_app() {
        return None;
    }

    // A storm reaches only this machine, whichever address the server listens on. That address may be in a variable that is not set here.
    let config = &subject.config;
    let scheme = if config.tls.is_some() {
        "https"
    } else {
        "http"
    };
    let port = config
        .listen()
        .map_or_else(|_| "PORT".to_owned(), |address| address.port().to_string());
    let url = format!("{scheme}://localhost:{port}/hooks/{}", source.path);

    let mut storm = CommandLine::storm(&url, &test.files);
    storm.path("config", test.config.config.as_deref());
    storm.option("source", Some(&source.id));
    if source.secrets_query().is_some() {
        storm.option("tenant", Some(test.tenant.as_deref().unwrap_or("TENANT")));
    }
    storm.samples(&test.samples);
    storm.option("database", Some("URL"));
    storm.option("reset", Some("STATEMENTS"));
    storm.option("check", Some("QUERY"));

    let verdict = "none was run, so this test says nothing about what they write";
    Some(TrialCase {
        details: vec![
            "to run them, start your application and `sekali serve`, and then:".to_owned(),
            storm.finish(),
            "URL is the application's test database. STATEMENTS reset its rows, and QUERY selects \
             what the handlers write"
                .to_owned(),
        ],
        ..TrialCase::new("handlers", CaseResult::Skipped, verdict)
    })
}
