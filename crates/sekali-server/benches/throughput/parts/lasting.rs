//! Parts that compare Sekali with itself under stress: many sources, slow effects, sustained load and large inboxes.

use super::{ADMIT, APPLY, Beyond, Line, Part, Ratio};
use crate::contender::Who;
use crate::product::Mode;
use crate::servers::Store;

pub(super) fn many_sources() -> Part {
    let many = Who::Product(Mode::ApplyMany);
    Part {
        name: "many-sources",
        title: "One source and fifty",
        lines: vec![
            Line::new("PostgreSQL, one source", APPLY, Store::Postgres),
            Line::new("PostgreSQL, fifty sources", many, Store::Postgres),
            Line::new("MariaDB, one source", APPLY, Store::MariaDb),
            Line::new("MariaDB, fifty sources", many, Store::MariaDb),
        ],
        beyond: Some(Beyond::Neighbours),
        ratios: vec![Ratio::new(1, 0), Ratio::new(3, 2)],
    }
}

pub(super) fn backlog() -> Part {
    Part {
        name: "backlog",
        title: "Events that waited for workers",
        lines: vec![
            Line::new("PostgreSQL, applied as they come", APPLY, Store::Postgres),
            Line::new("MariaDB, applied as they come", APPLY, Store::MariaDb),
        ],
        beyond: Some(Beyond::Backlog),
        // For each store, the small backlog's row comes before the full one's.
        ratios: vec![
            Ratio::new(3, 0).rate(0.9),
            Ratio::new(3, 2),
            Ratio::new(5, 1).rate(0.9),
            Ratio::new(5, 4),
        ],
    }
}

pub(super) fn slow_effects() -> Part {
    let title = "Effects that take 50 ms";
    without_lines("slow-effects", title, Beyond::SlowEffects, Vec::new())
}

pub(super) fn sustained(name: &'static str, stores: &'static [Store]) -> Part {
    let title = match stores {
        [Store::MariaDb] => "Applied for minutes at the full rate on MariaDB",
        _ => "Applied for minutes at the full rate",
    };
    let ratios = (0..stores.len()).flat_map(|store| aged(store, 0.95));
    without_lines(name, title, Beyond::Sustained(stores), ratios.collect())
}

pub(super) fn snapshot() -> Part {
    let title = "Applied for minutes on PostgreSQL beside an old snapshot";
    without_lines("snapshot", title, Beyond::Snapshot, aged(0, 0.75).into())
}

/// Compares a store's rate after sustained load with an empty inbox and with its first minute.
fn aged(store: usize, goal: f64) -> [Ratio; 2] {
    let [first, aged, empty] = [0, 1, 2].map(|row| store * 3 + row);
    [Ratio::new(aged, empty).rate(goal), Ratio::new(aged, first)]
}

fn without_lines(
    name: &'static str,
    title: &'static str,
    beyond: Beyond,
    ratios: Vec<Ratio>,
) -> Part {
    Part {
        name,
        title,
        lines: Vec::new(),
        beyond: Some(beyond),
        ratios,
    }
}

pub(super) fn keys(name: &'static str, store: Store) -> Part {
    let line = |name, who| Line::new(name, who, store).with_duplicates();
    Part {
        name,
        title: match store {
            Store::MariaDb => "Ten million keys in MariaDB's inbox, 20 % duplicates",
            _ => "Ten million keys in PostgreSQL's inbox, 20 % duplicates",
        },
        lines: vec![
            line("admitted, rising ids, empty inbox", ADMIT),
            line("admitted, rising ids, full inbox", ADMIT).full(),
            line("applied, rising ids, empty inbox", APPLY),
            line("applied, rising ids, full inbox", APPLY).full(),
            line("admitted, random ids, empty inbox", ADMIT).random(),
            line("admitted, random ids, full inbox", ADMIT)
                .random()
                .full(),
        ],
        beyond: None,
        ratios: vec![
            Ratio::new(1, 0).rate(0.9),
            Ratio::new(3, 2).rate(0.9),
            Ratio::new(5, 4).rate(0.5),
        ],
    }
}
