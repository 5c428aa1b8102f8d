//! A faulty API is retried or reported. It never leads to "events missing: 0".

use super::senders::{GITLAB, SQUARE};
use super::stand_in::{reply, time};
use super::{MISSING, RECONCILE, STRIPE, report, serve};
use crate::support::{Server, assert_has, now_ms};

/// Runs a comparison that must fail without a count, and returns what it printed.
#[track_caller]
fn failure(server: &Server) -> String {
    let printed = server.start.fails(RECONCILE);
    assert!(!printed.contains("events missing"), "{printed}");
    assert!(!server.internal("/metrics").text().contains(MISSING));
    printed
}

#[test]
fn server_errors_are_retried_on_each_page() {
    let (api, server) = serve(&STRIPE, "");
    (1..=4).for_each(|number| api.lose(number));
    let mut statuses = [Some(500), None, Some(503)].into_iter();
    api.intercept(move |_| Some(reply(statuses.next()??, "try again")));
    assert_eq!(report(&server, &[])["listed"], 4);
    assert_eq!(api.requests(), 4);
}

#[test]
fn a_malformed_page_is_an_error_even_after_a_good_one() {
    let (api, server) = serve(&STRIPE, "");
    (1..=4).for_each(|number| api.deliver(number));
    for (page, problem) in [
        ("<html>Sign in</html>", "JSON"),
        (r#"{"data":[{"id":"#, "JSON"),
        ("{}", "without a list"),
        (r#"{"data":{}}"#, "without a list"),
        (r#"{"data":[{"id":"evt_1"}]}"#, "without a time"),
        (r#"{"data":[],"has_more":true}"#, "has more pages"),
    ] {
        api.intercept(move |request| {
            request
                .parameter("starting_after")
                .map(|_| reply(200, page))
        });
        assert_has(&failure(&server), problem);
    }
}

#[test]
fn an_error_is_not_taken_for_an_omitted_empty_list() {
    let (api, server) = serve(&SQUARE, "");
    for page in ["null", "[]", r#"{"errors":[{"code":"UNAUTHORIZED"}]}"#] {
        api.intercept(move |_| Some(reply(200, page)));
        failure(&server);
    }
}

#[test]
fn an_api_that_ignores_the_page_number_is_an_error() {
    let (api, server) = serve(&GITLAB, "");
    let page = format!(r#"[{{"id":1,"created_at":"{}"}}]"#, time(now_ms()));
    api.intercept(move |_| Some(reply(200, &page)));
    assert_has(&failure(&server), "same page twice");
}

#[test]
fn cursors_that_form_a_loop_are_an_error() {
    let (api, server) = serve(&SQUARE, "");
    let mut pages = [
        r#"{"events":[],"cursor":"a"}"#,
        r#"{"events":[],"cursor":"b"}"#,
    ]
    .into_iter()
    .cycle();
    api.intercept(move |_| Some(reply(200, pages.next()?)));
    assert_has(&failure(&server), "same page twice");
}
