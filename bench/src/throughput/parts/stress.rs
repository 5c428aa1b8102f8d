//! Parts that compare Sekali with itself under stress: many sources, slow effects, sustained load
//! and large inboxes.

use crate::contender::ContenderKind;
use crate::part::{ADMIT, APPLY, Case, Part, Ratio, Scenario};
use crate::product::Mode;
use crate::servers::Store;

pub(super) fn many_sources() -> Part {
    let many = ContenderKind::Product(Mode::ApplyMany);
    Part {
        name: "many-sources",
        title: "One source and fifty",
        cases: vec![
            Case::new("PostgreSQL, one source", APPLY, Store::Postgres),
            Case::new("PostgreSQL, fifty sources", many, Store::Postgres),
            Case::new("MariaDB, one source", APPLY, Store::MariaDb),
            Case::new("MariaDB, fifty sources", many, Store::MariaDb),
        ],
        scenario: Some(Scenario::Neighbours),
        ratios: vec![Ratio::new(1, 0), Ratio::new(3, 2)],
    }
}

pub(super) fn backlog() -> Part {
    Part {
        name: "backlog",
        title: "Events that waited for workers",
        cases: vec![
            Case::new("PostgreSQL, applied as they come", APPLY, Store::Postgres),
            Case::new("MariaDB, applied as they come", APPLY, Store::MariaDb),
        ],
        scenario: Some(Scenario::Backlog),
        // For each store, the small backlog's row comes before the full one's.
        ratios: vec![
            Ratio::new(3, 0),
            Ratio::new(3, 2),
            Ratio::new(5, 1),
            Ratio::new(5, 4),
        ],
    }
}

pub(super) fn slow_effects() -> Part {
    let title = "Effects that take 50 ms";
    scenario_only("slow-effects", title, Scenario::SlowEffects, Vec::new())
}

pub(super) fn sustained(name: &'static str, stores: &'static [Store]) -> Part {
    let title = match stores {
        [Store::MariaDb] => "Applied for minutes at the full rate on MariaDB",
        [Store::Sqlite] => "Applied for minutes at the full rate on SQLite",
        _ => "Applied for minutes at the full rate on PostgreSQL",
    };
    let ratios = (0..stores.len()).flat_map(aged);
    scenario_only(name, title, Scenario::Sustained(stores), ratios.collect())
}

pub(super) fn snapshot() -> Part {
    let title = "Applied for minutes on PostgreSQL beside an old snapshot";
    scenario_only("snapshot", title, Scenario::Snapshot, aged(0).into())
}

/// Compares a store's rate after sustained load with an empty inbox and with its first minute.
fn aged(store: usize) -> [Ratio; 2] {
    let [first, aged, empty] = [0, 1, 2].map(|row| store * 3 + row);
    [Ratio::new(aged, empty), Ratio::new(aged, first)]
}

fn scenario_only(
    name: &'static str,
    title: &'static str,
    scenario: Scenario,
    ratios: Vec<Ratio>,
) -> Part {
    Part {
        name,
        title,
        cases: Vec::new(),
        scenario: Some(scenario),
        ratios,
    }
}

pub(super) fn keys(name: &'static str, store: Store) -> Part {
    let case = |name, who| Case::new(name, who, store).with_duplicates();
    Part {
        name,
        title: match store {
            Store::MariaDb => "Ten million keys in MariaDB's inbox, 20 % duplicates",
            _ => "Ten million keys in PostgreSQL's inbox, 20 % duplicates",
        },
        cases: vec![
            case("admitted, rising ids, empty inbox", ADMIT),
            case("admitted, rising ids, full inbox", ADMIT).full(),
            case("applied, rising ids, empty inbox", APPLY),
            case("applied, rising ids, full inbox", APPLY).full(),
            case("admitted, random ids, empty inbox", ADMIT).random(),
            case("admitted, random ids, full inbox", ADMIT)
                .random()
                .full(),
        ],
        scenario: None,
        ratios: vec![Ratio::new(1, 0), Ratio::new(3, 2), Ratio::new(5, 4)],
    }
}
