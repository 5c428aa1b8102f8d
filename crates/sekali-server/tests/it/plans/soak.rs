//! What a statement reads in a full inbox. Each of these tests takes a minute or more.

use super::{MODES, USER, config, counting, for_an_event};
use crate::support::{Database, Kind, Start, counted};

mod customers;
mod statements;

/// Nothing is vacuumed, so every old row version and its index entries remain.
#[test]
#[ignore = "long: ./soak runs it"]
fn postgres_touches_no_more_pages_in_a_full_inbox() {
    for mode in MODES {
        let (database, server) = counting(mode);
        // An open snapshot keeps old rows from being marked dead.
        let _snapshot = database.snapshot();
        let rounds: Vec<i64> = (0..8)
            .map(|round| for_an_event(&server, &database, round))
            .collect();
        println!("{mode}: pages an event, by round: {rounds:?}");
        let (early, late) = (rounds[1], rounds[7]);
        assert!(late < early + early / 2, "{mode}: {rounds:?}");
    }
}

#[test]
#[ignore = "long: ./soak runs it"]
fn mariadb_reads_no_more_rows_in_a_full_inbox() {
    for mode in MODES {
        let database = Database::start(Kind::MARIADB, &[USER], &[]);
        database.sql(&counted::tables(Kind::MARIADB));
        let server = Start::new("")
            .file("sekali.toml", config(&database, mode))
            .serve();
        let _snapshot = database.snapshot();
        let rounds: Vec<i64> = (0..8)
            .map(|round| for_an_event(&server, &database, round))
            .collect();
        println!("{mode}: rows an event, by round: {rounds:?}");
        let (early, late) = (rounds[1], rounds[7]);
        // The size of a claim depends on the machine.
        // Reading finished rows would add a thousand each round.
        assert!(late < 2 * early + 20, "{mode}: {rounds:?}");
    }
}
