//! Every problem. Most are staged as rows of Sekali's tables, so that no test has to wait for one.

use std::fs::File;

use super::Transcript;
use crate::import::{KEY, Stripe};
use crate::support::TestStore;

#[test]
fn all_at_once_and_their_dismissals() {
    let store = TestStore::sqlite();
    let stripe = Stripe::with_customers(0);
    let mut transcript = Transcript::of("problems", &store);
    transcript.edit_config("STRIPE_URL", &stripe.url());
    transcript.write("api.key", KEY);
    transcript.receive(&["live"]);
    transcript.edit_config("# import.every", "import.every");
    transcript.run_sql("problems.sql");

    // Without this lock, the staged nodes would count as crashed.
    let lock = File::create(format!(
        "{}-serve.lock",
        store.url.trim_start_matches("sqlite:")
    ))
    .unwrap();
    lock.lock().unwrap();
    transcript.run_both("status");
    transcript.run_both("doctor");
    // Only a running node reports this problem.
    transcript.run("sources dismiss closed-shops no_tenants");
    lock.unlock().unwrap();
    transcript.run_filtered("doctor", &["error  ", "no server"]);

    for line in transcript.start().read("dismissals.txt").lines() {
        transcript.run(line);
    }
    transcript.run("status");
    transcript.assert();
}

#[test]
fn none() {
    let store = TestStore::sqlite();
    let mut transcript = Transcript::of("healthy", &store);
    transcript.serve(|server| {
        let commands = ["status", "status --json", "doctor"];
        commands
            .map(|line| super::transcript::run(&server.start, line))
            .concat()
    });
    transcript.run_both("status");
    transcript.assert();
}
