//! With each provider, exactly the lost events are found and filled.

use super::senders::{GITHUB, GITLAB, GOCARDLESS, PADDLE, PAYPAL, POLAR, Provider, SQUARE, STRIPE};
use super::stand_in::WRITE_KEY;
use super::{MINUTE_MS, RECORD, applied, missing, report, serve, set_key};
use crate::support::now_ms;

/// `recovery` is how an event is filled if the key may write.
fn finds_and_fills(provider: &'static Provider, recovery: &str) {
    let (api, server) = serve(provider, RECORD);
    assert_eq!(report(&server, &[])["listed"], 0);
    let before_the_window = provider.event(99, now_ms() - 25 * 60 * MINUTE_MS);
    api.account().record(before_the_window);
    for number in [3, 5, 6, 7] {
        api.deliver(number);
    }
    for number in [2, 4, 8] {
        api.lose(number);
    }
    assert_eq!(
        missing(&server, &[]),
        "evt_2 missing, evt_4 missing, evt_8 missing"
    );
    assert_eq!(applied(&server).len(), 4);
    assert_eq!(
        missing(&server, &["--fill"]),
        "evt_2 reconciled, evt_4 reconciled, evt_8 reconciled"
    );

    // Only one is resent, because GitLab's resends are 12 s apart.
    set_key(&server, WRITE_KEY);
    api.lose(1);
    assert_eq!(missing(&server, &["--fill"]), format!("evt_1 {recovery}"));
    let all: Vec<_> = (1..=8).map(|number| format!("evt_{number}")).collect();
    assert_eq!(applied(&server), all);
    let again = report(&server, &["--fill"]);
    assert_eq!(again["listed"], 8, "{again}");
    assert_eq!(again["applied"], 8, "{again}");
    let is_resent = recovery == "resent";
    assert_eq!(api.account().resends, usize::from(is_resent));
    let signed = "select count(*) from webhook_inbox where signature_valid = 1";
    assert_eq!(server.count(signed, &[]), 4 + i64::from(is_resent));

    assert!(api.send(&api.event(2)).status < 300);
    assert_eq!(applied(&server), all, "a late webhook changes nothing");
}

#[test]
fn stripe() {
    finds_and_fills(&STRIPE, "reconciled");
}

#[test]
fn github() {
    finds_and_fills(&GITHUB, "resent");
}

#[test]
fn gitlab() {
    finds_and_fills(&GITLAB, "resent");
}

#[test]
fn paddle() {
    finds_and_fills(&PADDLE, "resent");
}

#[test]
fn polar() {
    finds_and_fills(&POLAR, "resent");
}

#[test]
fn square() {
    finds_and_fills(&SQUARE, "reconciled");
}

#[test]
fn gocardless() {
    finds_and_fills(&GOCARDLESS, "resent");
}

#[test]
fn paypal_is_filled_from_the_log_if_a_resend_never_arrives() {
    let (api, server) = serve(&PAYPAL, RECORD);
    api.lose(2);
    api.lose(3);
    assert_eq!(
        missing(&server, &["--fill"]),
        "evt_2 reconciled, evt_3 reconciled"
    );
    api.lose(1);
    api.lose(4);
    assert_eq!(missing(&server, &[]), "evt_1 missing, evt_4 missing");
    assert_eq!(
        missing(&server, &["--fill"]),
        "evt_1 reconciled, evt_4 reconciled"
    );
    assert_eq!(missing(&server, &["--fill"]), "");
    assert_eq!(api.account().resends, 4);
    assert_eq!(applied(&server), ["evt_1", "evt_2", "evt_3", "evt_4"]);
}

#[test]
fn paddle_is_asked_for_the_original_notification_and_not_for_a_replay() {
    let (api, server) = serve(&PADDLE, "");
    set_key(&server, WRITE_KEY);
    api.lose(1);
    let mut replay = api.event(1);
    replay.is_resend = true;
    api.account().record(replay);
    assert_eq!(missing(&server, &["--fill"]), "evt_1 resent");
}
