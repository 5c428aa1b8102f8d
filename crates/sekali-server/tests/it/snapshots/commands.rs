//! `init`, `test`, `import` and the lists.

use super::Transcript;
use crate::import::{KEY, Stripe};
use crate::support::TestStore;

/// Records each line of the case's `commands.txt`, in which `STORE` is the database's URL.
fn run_commands(transcript: &mut Transcript<'_>, store: &TestStore) {
    for line in transcript.start().read("commands.txt").lines() {
        transcript.run(&line.replace("STORE", &store.url));
    }
}

#[test]
fn init() {
    let store = TestStore::sqlite();
    let mut transcript = Transcript::of("init", &store);
    run_commands(&mut transcript, &store);
    transcript.assert();
}

#[test]
fn test() {
    let store = TestStore::sqlite();
    let mut transcript = Transcript::of("test", &store);
    run_commands(&mut transcript, &store);
    transcript.assert();
}

#[test]
fn import() {
    let store = TestStore::sqlite();
    let stripe = Stripe::with_customers(3);
    let mut transcript = Transcript::of("import", &store);
    transcript.edit_config("STRIPE_URL", &stripe.url());
    transcript.write("api.key", KEY);
    transcript.start().succeeds(&["migrate"]);
    run_commands(&mut transcript, &store);
    transcript.assert();
}

#[test]
fn lists() {
    let store = TestStore::sqlite();
    let mut transcript = Transcript::of("lists", &store);
    transcript.receive(&["orders"]);
    transcript.run_sql("rows.sql");
    for line in transcript.start().read("commands.txt").lines() {
        transcript.run_both(line);
    }
    transcript.assert();
}
