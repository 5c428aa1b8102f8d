//! Parts that compare Sekali with its peers.

use crate::contender::ContenderKind;
use crate::part::{ADMIT, ANSWER, APPLY, Case, Part, Ratio, Scenario};
use crate::peer::Kind;
use crate::product::Mode;
use crate::servers::Store;

pub(super) fn admit_postgres() -> Part {
    let store = Store::Postgres;
    Part {
        name: "admit-postgres",
        title: "Admission into PostgreSQL",
        cases: vec![
            Case::new(
                "Express, insert",
                ContenderKind::Peer(Kind::ExpressInsert),
                store,
            ),
            Case::new(
                "FastAPI, insert",
                ContenderKind::Peer(Kind::FastApiInsert),
                store,
            ),
            Case::new("admitted, rising ids", ADMIT, store),
            Case::new("admitted, random ids", ADMIT, store).random(),
            Case::new("admitted, rising ids, 20 % duplicates", ADMIT, store).with_duplicates(),
            Case::new("admitted, random ids, 20 % duplicates", ADMIT, store)
                .random()
                .with_duplicates(),
        ],
        scenario: None,
        ratios: vec![
            Ratio::new(2, 0),
            Ratio::new(3, 0),
            Ratio::new(2, 1),
            Ratio::new(4, 2),
            Ratio::new(5, 3),
        ],
    }
}

pub(super) fn apply_postgres() -> Part {
    let store = Store::Postgres;
    let express = ContenderKind::Peer(Kind::ExpressWithoutLock);
    Part {
        name: "apply-postgres",
        title: "Admitted and applied on PostgreSQL",
        cases: vec![
            Case::new("Express, applied", express, store),
            Case::new("applied, rising ids", APPLY, store),
            Case::new("applied, random ids", APPLY, store).random(),
            Case::new("applied, rising ids, 20 % duplicates", APPLY, store).with_duplicates(),
            Case::new("applied, random ids, 20 % duplicates", APPLY, store)
                .random()
                .with_duplicates(),
        ],
        scenario: None,
        ratios: vec![
            Ratio::new(1, 0),
            Ratio::new(2, 0),
            Ratio::new(3, 1),
            Ratio::new(4, 2),
        ],
    }
}

pub(super) fn orders() -> Part {
    let store = Store::Postgres;
    Part {
        name: "orders",
        title: "Orders with a lookup and five child rows on PostgreSQL",
        cases: vec![
            Case::new(
                "Express, orders",
                ContenderKind::Peer(Kind::ExpressOrders),
                store,
            ),
            Case::new("applied", ContenderKind::Product(Mode::Orders), store),
        ],
        scenario: None,
        ratios: vec![Ratio::new(1, 0)],
    }
}

pub(super) fn php(name: &'static str, store: Store) -> Part {
    Part {
        name,
        title: store.title(),
        cases: vec![
            Case::new("PHP, applied", ContenderKind::Peer(Kind::Php), store),
            Case::new("admitted, rising ids", ADMIT, store),
            Case::new("admitted, random ids", ADMIT, store).random(),
            Case::new("admitted, rising ids, 20 % duplicates", ADMIT, store).with_duplicates(),
            Case::new("applied, rising ids", APPLY, store),
            Case::new("applied, random ids", APPLY, store).random(),
        ],
        scenario: None,
        ratios: vec![
            Ratio::new(1, 0),
            Ratio::new(2, 0),
            Ratio::new(3, 1),
            Ratio::new(4, 0),
            Ratio::new(5, 0),
        ],
    }
}

pub(super) fn payments() -> Part {
    let store = Store::Postgres;
    let express = ContenderKind::Peer(Kind::ExpressWithoutLock);
    Part {
        name: "payments",
        title: "Applied before the answer on PostgreSQL",
        cases: vec![
            Case::new("Express, applied", express, store),
            Case::new("applied and answered, rising ids", ANSWER, store),
            Case::new("applied and answered, random ids", ANSWER, store).random(),
        ],
        scenario: None,
        ratios: vec![Ratio::new(1, 0), Ratio::new(2, 0)],
    }
}

pub(super) fn deliver() -> Part {
    Part {
        name: "handing-on",
        title: "Delivery to applications and RabbitMQ",
        cases: Vec::new(),
        scenario: Some(Scenario::Deliver),
        ratios: vec![
            Ratio::new(2, 0),
            Ratio::new(3, 0),
            Ratio::new(2, 1),
            Ratio::new(3, 1),
        ],
    }
}

pub(super) fn slow_fsync() -> Part {
    let store = Store::SlowPostgres;
    let express = ContenderKind::Peer(Kind::ExpressWithoutLock);
    Part {
        name: "slow-fsync",
        title: "PostgreSQL on a slow disk: 2 ms more for every fsync",
        cases: vec![
            Case::new(
                "Express, insert",
                ContenderKind::Peer(Kind::ExpressInsert),
                store,
            ),
            Case::new("admitted, rising ids", ADMIT, store),
            Case::new("admitted, random ids", ADMIT, store).random(),
            Case::new("Express, applied", express, store),
            Case::new("applied, rising ids", APPLY, store),
        ],
        scenario: None,
        ratios: vec![Ratio::new(1, 0), Ratio::new(2, 0), Ratio::new(4, 3)],
    }
}
