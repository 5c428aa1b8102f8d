//! A pause that the provider asks of one process holds for all of them.

use super::senders::{GITHUB, GITLAB, GOCARDLESS, PADDLE};
use super::{RECONCILE, STRIPE, StandIn, missing, prepare, serve};
use crate::support::{at_once, eventually};

#[test]
fn the_next_process_waits_until_a_used_up_quota_is_renewed() {
    let providers = [&GITHUB, &GITLAB, &GOCARDLESS];
    at_once(providers.len(), |index| {
        let (api, server) = serve(providers[index], "");
        api.account().quota = 1;
        server.start.succeeds(RECONCILE);
        server.start.succeeds(RECONCILE);
        assert_eq!(api.requests(), 2, "provider {index}");
        assert_eq!(api.account().refused, 0, "provider {index}");
    });
}

#[test]
fn a_429_or_403_also_pauses_another_source_of_the_host() {
    let providers = [&PADDLE, &GITHUB];
    at_once(providers.len(), |index| {
        let api = StandIn::start(providers[index]);
        let other = api.source("").replace("'shop'", "'other'");
        let server = prepare(&api.source(&other)).serve();
        api.account().quota = 0;
        let mut first = server.spawn(RECONCILE);
        let paused = "select count(*) from webhook_reconciliations where paused_until > 0";
        eventually("the pause is stored", || server.count(paused, &[]) == 1);
        server.start.succeeds(&["reconcile", "other"]);
        assert!(first.0.wait().unwrap().success());
        assert_eq!(api.account().refused, 1, "provider {index}");
    });
}

#[test]
fn a_429_without_headers_is_retried_with_backoff() {
    let (api, server) = serve(&STRIPE, "");
    api.lose(1);
    api.account().quota = 0;
    assert_eq!(missing(&server, &[]), "evt_1 missing");
    let refused = api.account().refused;
    assert!((1..=3).contains(&refused), "{refused} refused requests");
}
