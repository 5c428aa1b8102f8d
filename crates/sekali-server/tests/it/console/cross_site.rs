//! Cross-site forms are refused, and bidi marks in events cannot reorder a page.

use super::Console;
use crate::support::{ORDERS, assert_has, hook, order};

#[test]
fn another_origin_cannot_log_in_or_out() {
    let console = Console::start(ORDERS);
    let token = console.token("eve", "viewer");
    let (session, form) = (console.log_in(&token), format!("token={token}&origin_key="));
    for header in [
        ("Origin", "http://other.example"),
        ("Origin", "http://test:81"),
        ("Origin", "null"),
        ("Sec-Fetch-Site", "same-site"),
    ] {
        for request in ["POST /login", "POST /logout"] {
            let reply = console.ask(request, &[header, ("Cookie", &session)], &form);
            assert_eq!(reply.status, 403, "{request} {header:?}");
            assert_eq!(reply.header("set-cookie"), None);
        }
    }
    assert_eq!(
        console
            .ask("POST /login", &[("Origin", "http://test")], &form)
            .status,
        303
    );

    // Behind a proxy that rewrites `Host`: over HTTPS, then over HTTP.
    let origin = ("Origin", "http://console.example");
    assert_eq!(
        console
            .ask(
                "POST /login",
                &[origin, ("Sec-Fetch-Site", "same-origin")],
                &form
            )
            .status,
        303
    );
    let login = console.page("/login", "");
    let (cookie, _) = login.header("set-cookie").unwrap().split_once(';').unwrap();
    for (request, cookie, page) in [
        ("POST /login", cookie, login.text()),
        ("POST /logout", &session, console.page("/", &session).text()),
    ] {
        let status = |form: &str| {
            console
                .ask(request, &[origin, ("Cookie", cookie)], form)
                .status
        };
        assert_eq!(status(&form), 403);
        assert_eq!(status(&format!("{form}{}", origin_key(&page))), 303);
    }
    assert_eq!(console.page("/", &session).status, 303);
}

#[test]
fn bidi_marks_are_escaped_in_text_and_kept_in_forms() {
    let console = Console::start(ORDERS);
    hook("e", order("a\u{202e}b", 1, "paid")).send(&console.server);
    console.server.wait_applied();
    let session = console.log_in(&console.token("eve", "viewer"));
    for path in ["/events", "/events/1"] {
        let page = console.page(path, &session).text();
        assert_has(&page, r"a\u{202e}b");
        // A copy button has the real value.
        let page = page.replace("data-copy=\"a\u{202e}b\"", "");
        assert!(!page.contains('\u{202e}'), "{page}");
    }
    let filtered = console.page("/events?entity=a%E2%80%AEb", &session).text();
    assert_has(&filtered, "value=\"a\u{202e}b\"");
}

fn origin_key(page: &str) -> &str {
    let (_, rest) = page.split_once("name=\"origin_key\" value=\"").unwrap();
    rest.split('"').next().unwrap()
}
