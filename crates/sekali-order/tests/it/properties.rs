//! Random stories. Whatever the order of arrival, the tables must end as if the events had come in
//! the order of their times.

use std::collections::BTreeMap;
use std::sync::Arc;

use fastrand::Rng;
use sekali_order::rebuild::{EventRanks, RowEvent, WriteValues, WriteWithValues, fold, rank};
use sekali_order::{ListPosition, PaymentHistory, PlanAction, RowChange, RowId};

use crate::events::{SCHEMA, Sent, e, row};
use crate::world::World;

/// The rows that a story must end in.
type Rows = BTreeMap<RowId, BTreeMap<String, String>>;

#[expect(
    clippy::disallowed_methods,
    reason = "only a test's length comes from the environment"
)]
pub(crate) fn seeds() -> impl Iterator<Item = (u64, Rng)> {
    let count = std::env::var("SEKALI_SEEDS").map_or(300, |count| count.parse().unwrap());
    (0..count).map(|seed| (seed, Rng::with_seed(seed)))
}

fn shuffled(mut events: Vec<Sent>, rng: &mut Rng) -> World {
    rng.shuffle(&mut events);
    World::after(&events)
}

fn given(columns: &[&str], number: i64) -> impl Iterator<Item = (String, String)> {
    columns
        .iter()
        .map(move |&name| (name.to_owned(), format!("e{number}")))
}

/// Upserts, updates and deletes of two people, by their own entities and by others.
fn people(rng: &mut Rng) -> (Vec<Sent>, Rows) {
    let mut events = Vec::new();
    // An update leaves its values for a later upsert, even if there is no row.
    let mut values = Rows::new();
    let mut exists = BTreeMap::new();
    let is_shared = rng.bool();

    for number in 1..=rng.i64(1..8) {
        let id = rng.choice(["a", "b"]).unwrap();
        let entity = if is_shared {
            rng.choice(["a", "b", "c"]).unwrap()
        } else {
            id
        };
        let change = rng
            .choice([
                RowChange::Upsert,
                RowChange::Upsert,
                RowChange::Update,
                RowChange::Delete,
            ])
            .unwrap();
        let some: [&[&str]; 3] = [&["email", "name"], &["email"], &["name"]];
        let columns = if change == RowChange::Delete {
            some[0]
        } else {
            some[rng.usize(..3)]
        };
        events.push(e(number).of(entity).writes(change, "people", id, columns));

        let values = values.entry(row("people", id)).or_default();
        match change {
            RowChange::Delete => values.clear(),
            _ => values.extend(given(columns, number)),
        }
        if change != RowChange::Update {
            exists.insert(row("people", id), change == RowChange::Upsert);
        }
    }

    values.retain(|id, _| exists.get(id) == Some(&true));
    (events, values)
}

#[test]
fn each_column_has_the_newest_value_that_any_event_gave_it() {
    for (seed, mut rng) in seeds() {
        let (events, expected) = people(&mut rng);
        let world = shuffled(events, &mut rng);
        assert_eq!(world.rows, expected, "seed {seed}: {}", world.story());
    }
}

#[test]
fn applying_events_again_changes_nothing() {
    for (seed, mut rng) in seeds() {
        let (events, expected) = people(&mut rng);
        let mut world = shuffled(events.clone(), &mut rng);
        for _ in 0..4 {
            world.apply(&events[rng.usize(..events.len())].event.position.event_id);
            assert_eq!(world.rows, expected, "seed {seed}");
        }
    }
}

#[test]
fn a_rebuild_ends_in_the_rows_of_the_workers() {
    for (seed, mut rng) in seeds() {
        let mut world = shuffled(people(&mut rng).0, &mut rng);
        let events: Vec<_> = world.events().cloned().collect();
        let mut ranks = EventRanks::default();
        for (key, source) in
            BTreeMap::from_iter(events.iter().map(|event| (&event.entity, event.source)))
        {
            ranks.add(
                &world
                    .ask(&mut world.snapshot(), None, |snapshot| {
                        rank(&source, key, snapshot)
                    })
                    .unwrap(),
            );
        }
        let mut writes = BTreeMap::<_, Vec<_>>::new();
        for event in &events {
            let PlanAction::Row(plan) = &event.plans[0].action else {
                continue;
            };
            let computed = WriteWithValues {
                effect: plan.effect,
                columns: plan.values.columns.clone(),
                list: None,
                parents: &plan.parents,
                payment_update: None,
            };
            writes
                .entry(plan.values.id.clone().unwrap())
                .or_default()
                .push(RowEvent {
                    origin: Arc::new(event.origin()),
                    values: WriteValues::Computed(computed, plan.effect.change),
                });
        }
        let columns = &SCHEMA.tables["people"].columns;
        let rebuilt = writes.into_iter().filter_map(|(id, writes)| {
            let folded = fold(
                writes,
                columns,
                PaymentHistory::default(),
                &ListPosition::default(),
                &ranks,
            );
            let is_value =
                |write: &&RowEvent<'_, _>| write.values.computed() != Some(RowChange::Delete);
            let value = |name: &String| {
                let write = folded.of_column(name).filter(is_value)?;
                Some((name.clone(), write.origin.position.event_id.clone()))
            };
            folded.presence().filter(is_value)?;
            Some((id, columns.iter().filter_map(value).collect()))
        });
        assert_eq!(Rows::from_iter(rebuilt), world.rows, "seed {seed}");
    }
}

#[test]
fn a_row_is_in_the_newest_list_of_its_newest_parent() {
    for (seed, mut rng) in seeds() {
        let mut events = Vec::new();
        let mut items = BTreeMap::new();
        for number in 1..=rng.i64(1..7) {
            let person = rng.choice(["a", "b"]).unwrap();
            let mut ids = vec!["x", "y", "z"];
            rng.shuffle(&mut ids);
            ids.truncate(rng.usize(..=3));
            events.push(e(number).of(person).items(person, &ids));
            items.retain(|_, (parent, _)| *parent != person);
            items.extend(ids.into_iter().map(|id| (id, (person, number))));
        }
        let expected = items.into_iter().map(|(id, (_, number))| {
            (
                row("items", id),
                given(&["count", "person"], number).collect(),
            )
        });
        assert_eq!(
            shuffled(events, &mut rng).rows,
            Rows::from_iter(expected),
            "seed {seed}"
        );
    }
}

#[test]
fn a_row_shows_the_best_current_state_of_its_payment_attempts() {
    const WORST_FIRST: [&str; 5] = ["expired", "pending", "refunded", "partly_refunded", "paid"];
    for (seed, mut rng) in seeds() {
        let mut events = Vec::new();
        let mut current = BTreeMap::new();
        for number in 1..=rng.i64(1..8) {
            let attempt = rng.choice(["x", "y", "z"]).unwrap();
            let merit = rng.usize(..WORST_FIRST.len());
            events.push(e(number).reports(attempt, WORST_FIRST[merit]));
            current.insert(attempt, (merit, number));
        }
        let (_, best) = current.into_values().max().unwrap();
        assert_eq!(
            shuffled(events, &mut rng).tables(),
            format!("orders o: fee=e{best} status=e{best}"),
            "seed {seed}"
        );
    }
}
