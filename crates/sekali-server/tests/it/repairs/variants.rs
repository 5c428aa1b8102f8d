//! What an accepted variant runs.

use super::{event, send, serve};
use crate::support::{TestStore, assert_has};

#[test]
fn an_accepted_variant_books_again_only_if_that_is_confirmed() {
    let store = TestStore::sqlite();
    let shop = serve(&store);
    send(&shop, &event("a", 2, "paid"));
    for (version, note) in [(3, "first"), (4, "second")] {
        let mut variant = event("a", 2, "paid");
        variant["version"] = version.into();
        variant["note"] = note.into();
        send(&shop, &variant);
    }

    assert_has(
        &shop.fails("events accept a2 --variant 1"),
        "repeats ledger, for 1 event",
    );
    let only_row = [
        "events",
        "accept",
        "a2",
        "--variant",
        "1",
        "--effect",
        "upsert purchases",
    ];
    shop.server.start.succeeds(&only_row);
    assert_eq!(shop.settled("select note from purchases"), "first");
    assert_eq!(shop.count("ledger"), 1);

    // The ledger has not run for the variant, but it has for the same payment.
    assert_has(
        &shop.fails("events replay --id a2# --force --because test"),
        "repeats ledger",
    );

    shop.succeeds("events accept a2 --variant 2 --yes --because two-payments");
    assert_eq!(shop.settled("select note from purchases"), "second");
    assert_eq!(shop.count("ledger"), 2);
    assert_eq!(shop.count("webhook_audit where why = 'two-payments'"), 1);
}
