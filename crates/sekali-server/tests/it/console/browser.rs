//! The console in Chromium. The scripts beside this file drive it, and leave their screenshots in
//! `target/tmp/console`.

use std::path::Path;
use std::process::Command;

use sekali_testkit::python;
use serde_json::json;

use super::{Console, orders, some_events};
use crate::customers::{STRIPE, charge, send, stripe_event};
use crate::demo::KeptDemo;
use crate::handlers::model::Model;
use crate::support::eventually;

pub(super) fn run_script(name: &str, address: &str, arguments: &[&str]) {
    let folder = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/console"));
    let ran = Command::new(python::programs().join("python"))
        // It would otherwise leave a cache beside the scripts.
        .arg("-B")
        .arg(folder.join(name))
        .arg(format!("http://{address}"))
        .arg(concat!(env!("CARGO_TARGET_TMPDIR"), "/console"))
        .args(arguments)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
    assert!(ran.status.success(), "{said}");
}

/// Declares tests that each run the function of their name in `browser_demo.py`, in a demo of its
/// own.
macro_rules! in_the_demo {
    ($($name:ident;)*) => {$(
        #[test]
        #[ignore = "needs Chromium"]
        fn $name() {
            let demo = KeptDemo::start();
            run_script("browser_demo.py", &demo.address, &[&demo.token, stringify!($name)]);
        }
    )*};
}

in_the_demo! {
    filters_apply_at_once_and_stay_in_the_url;
    everything_works_without_javascript;
    an_event_opens_beside_its_list_and_keys_move_on;
    a_link_to_an_event_survives_the_login_and_back_leads_to_the_list;
    a_retry_beside_the_list_turns_the_verdict_green;
    an_event_begins_with_its_rows_and_folds_its_audited_body;
    no_page_is_blank_and_the_chart_fits;
    new_events_appear_unless_the_list_is_read_or_hidden;
    pages_fit_wide_and_narrow_in_light_and_dark;
}

#[test]
#[ignore = "needs Chromium"]
fn a_browser_can_navigate_and_runs_no_injected_script() {
    let handlers = format!(
        "[[source.effect]]\nkind = 'message'\nto = 'app'\n[[destination]]\nid = 'app'\nkind = 'app'\n \
         url = 'http://127.0.0.1:{}/'\nsecret = 'env:ORDERS_SECRET'\n",
        Model::start().port()
    );
    let console = Console::start(&format!("{}\n{STRIPE}{handlers}", orders()));
    some_events(&console.server);
    let buyer = json!({ "object": "customer", "id": "cus_1", "email": "buyer@example.test" });
    for event in [
        stripe_event("evt_created", "customer.created", &buyer),
        stripe_event("evt_paid", "charge.succeeded", &charge("ch_1", "cus_1")),
    ] {
        send(&console.server, &event);
    }
    let delivered = "select count(*) from webhook_outbox where processing_status = 'processed'";
    eventually("the handlers ran", || {
        console.server.count(delivered, &[]) == 2
    });
    let tokens = [
        console.token("ada", "operator"),
        console.token("eve", "viewer"),
    ];
    run_script("browser.py", &console.address, &[&tokens[0], &tokens[1]]);
    console.server.wait_applied();
    assert_eq!(console.server.status("fails"), "processed");
    let accepted = "select count(*) from webhook_variants where decision = 'accepted'";
    assert_eq!(console.server.count(accepted, &[]), 1);
}
