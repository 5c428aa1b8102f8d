//! Parts that compare Sekali with its peers.

use super::{ADMIT, ANSWER, APPLY, Beyond, Line, Part, Ratio};
use crate::contender::Who;
use crate::peer::Kind;
use crate::servers::Store;

pub(super) fn admit_postgres() -> Part {
    let store = Store::Postgres;
    Part {
        name: "admit-postgres",
        title: "Admission into PostgreSQL",
        lines: vec![
            Line::new("Express, insert", Who::Peer(Kind::ExpressInsert), store),
            Line::new("FastAPI, insert", Who::Peer(Kind::FastApiInsert), store),
            Line::new("admitted, rising ids", ADMIT, store),
            Line::new("admitted, random ids", ADMIT, store).random(),
            Line::new("admitted, rising ids, 20 % duplicates", ADMIT, store).with_duplicates(),
            Line::new("admitted, random ids, 20 % duplicates", ADMIT, store)
                .random()
                .with_duplicates(),
        ],
        beyond: None,
        ratios: vec![
            Ratio::new(2, 0).rate(5.0).cost(6.5),
            Ratio::new(3, 0).rate(5.0).cost(6.5),
            Ratio::new(2, 1),
            Ratio::new(4, 2).rate(1.0),
            Ratio::new(5, 3).rate(1.0),
        ],
    }
}

pub(super) fn apply_postgres() -> Part {
    let store = Store::Postgres;
    let express = Who::Peer(Kind::ExpressApply);
    Part {
        name: "apply-postgres",
        title: "Admitted and applied on PostgreSQL",
        lines: vec![
            Line::new("Express + Redis, applied", express, store),
            Line::new("applied, rising ids", APPLY, store),
            Line::new("applied, random ids", APPLY, store).random(),
            Line::new("applied, rising ids, 20 % duplicates", APPLY, store).with_duplicates(),
            Line::new("applied, random ids, 20 % duplicates", APPLY, store)
                .random()
                .with_duplicates(),
        ],
        beyond: None,
        ratios: vec![
            Ratio::new(1, 0).rate(5.0).cost(5.5),
            Ratio::new(2, 0).rate(5.0).cost(5.5),
            Ratio::new(3, 1).rate(1.0),
            Ratio::new(4, 2).rate(1.0),
        ],
    }
}

pub(super) fn php(name: &'static str, store: Store) -> Part {
    Part {
        name,
        title: store.title(),
        lines: vec![
            Line::new("PHP, applied", Who::Peer(Kind::Php), store),
            Line::new("admitted, rising ids", ADMIT, store),
            Line::new("admitted, random ids", ADMIT, store).random(),
            Line::new("admitted, rising ids, 20 % duplicates", ADMIT, store).with_duplicates(),
            Line::new("applied, rising ids", APPLY, store),
            Line::new("applied, random ids", APPLY, store).random(),
        ],
        beyond: None,
        ratios: vec![
            Ratio::new(1, 0).rate(9.0),
            Ratio::new(2, 0).rate(9.0),
            Ratio::new(3, 1).rate(1.0),
            Ratio::new(4, 0).rate(4.5),
            Ratio::new(5, 0).rate(4.5),
        ],
    }
}

pub(super) fn payments() -> Part {
    let store = Store::Postgres;
    let express = Who::Peer(Kind::ExpressApply);
    Part {
        name: "payments",
        title: "Applied before the answer on PostgreSQL",
        lines: vec![
            Line::new("Express + Redis, applied", express, store),
            Line::new("applied and answered, rising ids", ANSWER, store),
            Line::new("applied and answered, random ids", ANSWER, store).random(),
        ],
        beyond: None,
        ratios: vec![Ratio::new(1, 0).rate(3.0), Ratio::new(2, 0).rate(3.0)],
    }
}

pub(super) fn handing_on() -> Part {
    Part {
        name: "handing-on",
        title: "Handing on to applications and RabbitMQ",
        lines: Vec::new(),
        beyond: Some(Beyond::HandingOn),
        ratios: vec![
            Ratio::new(2, 0).rate(0.5),
            Ratio::new(3, 0).rate(0.5),
            Ratio::new(2, 1),
            Ratio::new(3, 1),
        ],
    }
}

pub(super) fn slow_fsync() -> Part {
    let store = Store::SlowPostgres;
    let express = Who::Peer(Kind::ExpressApply);
    Part {
        name: "slow-fsync",
        title: "PostgreSQL on a slow disk: 2 ms more for every fsync",
        lines: vec![
            Line::new("Express, insert", Who::Peer(Kind::ExpressInsert), store),
            Line::new("admitted, rising ids", ADMIT, store),
            Line::new("admitted, random ids", ADMIT, store).random(),
            Line::new("Express + Redis, applied", express, store),
            Line::new("applied, rising ids", APPLY, store),
        ],
        beyond: None,
        ratios: vec![
            Ratio::new(1, 0).rate(3.5),
            Ratio::new(2, 0).rate(3.5),
            Ratio::new(4, 3),
        ],
    }
}
