//! Generates event streams that are hard to order.
//! Their expected results are computed without the engine's comparison.

use std::collections::BTreeMap;

use super::fixtures::differences;
use super::support::{Rig, START_MS};

/// Types from the lowest to the highest rank.
const TYPES: [&str; 3] = ["doc.created", "doc.updated", "doc.deleted"];
const ENTITIES: usize = 8;
const EVENTS: usize = 12;

/// Returns a source that maps every ordering field. Its upsert has no version guard.
pub(crate) fn hard(equal_version: &str) -> String {
    format!(
        r#"
[[source]]
id = "hard"
unsigned = true
equal_version = "{equal_version}"
rank = ["doc.created", "doc.updated", "doc.deleted"]
[source.map]
event_id = "/id"
event_type = "/type"
entity_id = "/entity"
version = "/version"
occurred_at = "/at"
[[source.effect]]
kind = "upsert"
when = ["doc.created", "doc.updated"]
table = "docs"
key = {{ entity = "/entity" }}
columns = {{ title = "/title", event = "event:id" }}
[[source.effect]]
kind = "delete"
when = ["doc.deleted"]
table = "docs"
key = {{ entity = "/entity" }}
"#
    )
}

/// A generated event. `at` is in seconds from the start of the stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    id: String,
    entity: String,
    rank: usize,
    version: Option<u32>,
    at: Option<u32>,
    title: String,
}

impl Event {
    /// Returns the sort key. Tuples compare from left to right, and `None` sorts first.
    fn position(&self) -> (Option<u32>, Option<u32>, usize, &[u8]) {
        (self.version, self.at, self.rank, self.id.as_bytes())
    }

    fn is_delete(&self) -> bool {
        self.rank == 2
    }

    fn body(&self) -> String {
        let mut body = serde_json::json!({
            "id": self.id, "type": TYPES[self.rank], "entity": self.entity, "title": self.title,
        });
        if let Some(version) = self.version {
            body["version"] = version.into();
        }
        if let Some(at) = self.at {
            let at = jiff::Timestamp::from_second(START_MS / 1000 - 1000 + i64::from(at)).unwrap();
            body["at"] = at.to_string().into();
        }
        body.to_string()
    }
}

/// Events in their unshuffled sending order.
pub(crate) struct Stream {
    events: Vec<Event>,
}

impl Stream {
    pub(crate) fn generate(seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut events = Vec::new();
        for number in 0..ENTITIES {
            let first = events.len();
            // One entity is ordered by time alone.
            let unversioned = if number == 0 { 1.0 } else { 0.2 };
            for _ in 0..EVENTS {
                events.push(random_event(&mut rng, number, unversioned));
            }

            // Add a tie at the highest position, with a new id.
            // On every other entity, the type may differ too.
            let of_entity = &events[first..];
            let mut tied = of_entity
                .iter()
                .max_by_key(|event| event.position())
                .unwrap()
                .clone();
            tied.id = random_id(&mut rng);
            tied.title = random_id(&mut rng);
            if number % 2 == 0 {
                tied.rank = 1;
            }
            events.push(tied);
        }
        rng.shuffle(&mut events);
        Self { events }
    }

    pub(crate) fn bodies(&self) -> Vec<(String, String)> {
        let body = |event: &Event| (event.id.clone(), event.body());
        self.events.iter().map(body).collect()
    }

    /// Lists the kinds of hard case that this stream lacks.
    pub(crate) fn absent_kinds(&self) -> Vec<&'static str> {
        let pairs = |holds: &dyn Fn(&Event, &Event) -> bool| {
            self.events.iter().any(|a| {
                self.events
                    .iter()
                    .filter(|b| a.entity == b.entity && a != *b)
                    .any(|b| holds(a, b))
            })
        };
        let same_position = |a: &Event, b: &Event| a.version == b.version && a.at == b.at;
        let ids: Vec<_> = self.events.iter().map(|event| &event.id).collect();

        let kinds = [
            (
                "versions and times disagree",
                pairs(&|a, b| {
                    a.version.is_some() && a.version < b.version && a.at > b.at && b.at.is_some()
                }),
            ),
            (
                "a version repeats with other content",
                pairs(&|a, b| a.version.is_some() && a.version == b.version && a.title != b.title),
            ),
            (
                "times tie and types differ",
                pairs(&|a, b| a.at.is_some() && same_position(a, b) && a.rank < b.rank),
            ),
            (
                "times tie and types do not differ",
                pairs(&|a, b| a.at.is_some() && same_position(a, b) && a.rank == b.rank),
            ),
            (
                "an entity returns after a delete",
                pairs(&|a, b| a.is_delete() && !b.is_delete() && a.position() < b.position()),
            ),
            (
                "an entity stays deleted though older updates come later",
                self.greatest().values().any(|event| event.is_delete()),
            ),
            (
                "versions are missing",
                pairs(&|a, b| a.version.is_none() && b.version.is_some()),
            ),
            ("times are missing", pairs(&|a, _| a.at.is_none())),
            (
                "ids are random",
                !ids.is_sorted() && ids.iter().any(|id| !id.is_ascii()),
            ),
        ];

        kinds
            .iter()
            .filter(|(_, holds)| !holds)
            .map(|(kind, _)| *kind)
            .collect()
    }

    /// Returns each entity's event with the highest position.
    pub(crate) fn greatest(&self) -> BTreeMap<String, Event> {
        let mut last: BTreeMap<String, Event> = BTreeMap::new();
        for event in &self.events {
            let known = last.get(&event.entity);
            if known.is_none_or(|known| known.position() < event.position()) {
                last.insert(event.entity.clone(), event.clone());
            }
        }
        last
    }

    /// Returns each entity's final event if the first arrival wins among equal versions.
    pub(crate) fn first_of_version(&self) -> BTreeMap<String, Event> {
        let mut last: BTreeMap<String, Event> = BTreeMap::new();
        for event in &self.events {
            let stays = last
                .get(&event.entity)
                .is_some_and(|known| match event.version {
                    Some(_) => event.version <= known.version,
                    None => event.position() < known.position(),
                });
            if !stays {
                last.insert(event.entity.clone(), event.clone());
            }
        }
        last
    }

    /// Compares tables and tombstones with the last event of each entity.
    pub(crate) async fn mismatches(
        &self,
        rig: &Rig,
        last: &BTreeMap<String, Event>,
    ) -> Vec<String> {
        let row = |event: &Event| vec![event.title.clone(), event.id.clone()];
        let rows = last
            .iter()
            .filter(|(_, event)| !event.is_delete())
            .map(|(key, event)| (key.clone(), row(event)))
            .collect();
        let found = rig.query("select entity, title, event from docs").await;
        let mut mismatches = differences("row", &rows, found);

        let entity = |event: &Event| {
            let version = event
                .version
                .map_or("-".to_owned(), |version| version.to_string());
            vec![
                version,
                event.id.clone(),
                u8::from(event.is_delete()).to_string(),
            ]
        };
        let entities = last
            .iter()
            .map(|(key, event)| (key.clone(), entity(event)))
            .collect();
        let sql = "select entity_id, version, last_event_id, deleted from webhook_entities";
        mismatches.extend(differences("entity", &entities, rig.query(sql).await));
        mismatches
    }

    /// Lists events whose status or reason is impossible in every arrival order.
    pub(crate) async fn wrong_reasons(&self, rig: &Rig) -> Vec<String> {
        let sql = "select event_id, processing_status, status_reason, source_version is not null \
                   from webhook_inbox";
        let rows = rig.query(sql).await;
        assert_eq!(rows.len(), self.events.len());
        let is_wrong = |row: &Vec<String>| {
            let is_versioned = row[3] == "1";
            match (row[1].as_str(), row[2].as_str()) {
                ("processed", _) => false,
                ("ignored_out_of_order", "older_version" | "equal_version") => !is_versioned,
                ("ignored_out_of_order", "version_conflict" | "version_regressed") => !is_versioned,
                ("ignored_out_of_order", "unversioned") => is_versioned,
                ("ignored_out_of_order", "older_time" | "lower_rank" | "lower_event_id") => false,
                _ => true,
            }
        };
        rows.into_iter()
            .filter(is_wrong)
            .map(|row| row.join(" "))
            .collect()
    }
}

fn random_event(rng: &mut fastrand::Rng, entity: usize, unversioned: f64) -> Event {
    let version = if rng.f64() >= unversioned {
        Some(rng.u32(1..6))
    } else {
        None
    };
    let has_time = version.is_none() || rng.f64() > 0.15;

    Event {
        id: random_id(rng),
        entity: format!("doc-{entity}"),
        rank: [0, 1, 1, 2][rng.usize(..4)],
        version,
        at: if has_time { Some(rng.u32(..6)) } else { None },
        title: random_id(rng),
    }
}

/// Returns an id from an alphabet whose byte order differs from its alphabetical order.
fn random_id(rng: &mut fastrand::Rng) -> String {
    let letters: Vec<char> = "abxyzABXYZ0189-_éß".chars().collect();
    (0..12)
        .map(|_| letters[rng.usize(..letters.len())])
        .collect()
}
