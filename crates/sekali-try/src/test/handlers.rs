//! Says that the test has run no handler.
//! Otherwise "every order ends with the same rows" would seem to be about their rows too.

use std::net::{Ipv4Addr, Ipv6Addr};

use sekali_sources::Source;

use super::TestArgs;
use super::subject::TestSubject;
use crate::storm::{MAX_EVENTS, can_sign};
use crate::trial::command::CommandLine;
use crate::trial::{CaseResult, TrialCase};

/// Takes the place of a secret that is not set. It is valid as text, as hex and as Base64.
const PLACEHOLDER_SECRET: &[u8] = b"0123456789abcdef0123456789abcdef";

/// Returns the line for a source whose events go to an application's handlers, with the storm that
/// would run them. If that storm would be refused, the line says what to change instead.
pub(super) fn skipped(test: &TestArgs, subject: &TestSubject) -> Option<TrialCase> {
    let source = &subject.source;
    if !source.feeds_app() {
        return None;
    }

    let obstacles = obstacles(subject);
    let details = if obstacles.is_empty() {
        vec![
            "to run them, start your application and `sekali serve`, and then:".to_owned(),
            storm_command(test, subject),
            "URL is the application's test database. STATEMENTS reset its rows, and QUERY selects \
             what the handlers write"
                .to_owned(),
        ]
    } else {
        let next = "repeat this test after that, and it prints the storm that runs the handlers";
        obstacles.into_iter().chain([next.to_owned()]).collect()
    };

    let verdict = "none was run, so this test says nothing about what they write";
    Some(TrialCase {
        details,
        ..TrialCase::new("handlers", CaseResult::Skipped, verdict)
    })
}

/// Says why a storm could not send these events to this source, and what to change.
fn obstacles(subject: &TestSubject) -> Vec<String> {
    let source = &subject.source;
    let mut obstacles = Vec::new();
    if source.fetch().is_some() {
        // A source of bare notices may be unsigned only as long as it fetches.
        let secrets = if source.verifier().is_none() {
            ", and add `secrets` with a secret of your own"
        } else {
            ""
        };
        obstacles.push(format!(
            "a storm refuses a source that fetches, because the provider does not know its \
             events. In a copy of the config file, remove `fetch`{secrets}"
        ));
    }
    if !is_signable(subject) {
        obstacles.push(
            "a storm cannot sign these events as the provider does. In a copy of the config file, \
             give the source scheme = \"body-hmac\" and a secret of your own"
                .to_owned(),
        );
    }

    let is_local_allowed = source.allow_from.as_ref().is_none_or(|list| {
        list.contains(Ipv4Addr::LOCALHOST.into()) || list.contains(Ipv6Addr::LOCALHOST.into())
    });
    if !is_local_allowed {
        obstacles.push(
            "a storm comes from this machine, which the source refuses. In a copy of the config \
             file, remove `allow_from`"
                .to_owned(),
        );
    }
    if subject.samples.len() > MAX_EVENTS {
        obstacles.push(format!(
            "a storm takes at most {MAX_EVENTS} events. Leave some out"
        ));
    }
    obstacles
}

/// Returns whether a storm could sign the events. If that cannot be known here, it returns `true`.
///
/// A source may have schemes of both kinds, and then its secret and the event decide. So this tries
/// to sign.
fn is_signable(subject: &TestSubject) -> bool {
    let TestSubject { config, source, .. } = subject;
    if source.is_asymmetric() {
        return false;
    }
    // A tenant's secrets are in the application's database.
    if source.secrets_query().is_some() {
        return true;
    }

    let id = Some(&*source.id);
    let with_placeholder = || {
        let mut definition = config.source_or_only(id).ok()?.clone();
        definition.forward = None;
        definition.api = None;
        definition.fetch = None;
        Source::new(definition, &|_| Ok(PLACEHOLDER_SECRET.to_vec())).ok()
    };
    let sender = config.sender(id).ok().or_else(with_placeholder);
    sender.is_none_or(|sender| can_sign(&sender, &subject.samples))
}

fn storm_command(test: &TestArgs, subject: &TestSubject) -> String {
    let source = &subject.source;

    // A storm reaches only this machine, whichever address the server listens on.
    // That address may be in a variable that is not set here.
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
    storm.finish()
}
