//! The events of a run and their expected result.

use std::collections::{BTreeMap, BTreeSet};

use crate::partial::contacts;

/// A title that the user's table refuses.
const REFUSED: &str = "refused";
const ENTITIES: usize = 5;
const EVENTS: usize = 200;

/// The body of an event or of its variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Body {
    pub(super) id: String,
    pub(super) entity: String,
    version: u32,
    is_delete: bool,
    pub(super) title: String,
    data: serde_json::Value,
}

impl Body {
    pub(super) fn json(&self) -> String {
        let kind = if self.is_delete {
            "doc.deleted"
        } else {
            "doc.updated"
        };
        serde_json::json!({
            "id": self.id, "type": kind, "entity": self.entity, "version": self.version, "title": self.title,
            "data": self.data,
        })
        .to_string()
    }

    /// Returns the sort key: version, then id.
    fn position(&self) -> (u32, &[u8]) {
        (self.version, self.id.as_bytes())
    }

    fn is_refused(&self) -> bool {
        !self.is_delete && self.title == REFUSED
    }
}

/// All bodies of a run. Some events also have a variant.
pub(super) struct Events {
    bodies: Vec<Body>,
}

impl Events {
    pub(super) fn generate(rng: &mut fastrand::Rng) -> Self {
        let mut bodies = Vec::new();
        for number in 0..EVENTS {
            let body = Body {
                id: format!("{:04x}-{number}", rng.u16(..)),
                entity: format!("entity-{}", rng.usize(..ENTITIES)),
                version: rng.u32(..20),
                data: contacts::data(rng),
                is_delete: rng.u8(..6) == 0,
                title: match rng.u8(..12) {
                    0 => REFUSED.to_owned(),
                    _ => format!("title {number}"),
                },
            };

            if rng.u8(..5) == 0 {
                let title = format!("another title {number}");
                bodies.push(Body {
                    title,
                    data: contacts::data(rng),
                    ..body.clone()
                });
            }
            bodies.push(body);
        }

        rng.shuffle(&mut bodies);
        Self { bodies }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Body> {
        self.bodies.iter()
    }

    pub(super) fn pick(&self, rng: &mut fastrand::Rng) -> Body {
        self.bodies[rng.usize(..self.bodies.len())].clone()
    }

    /// Returns the expected event id and title of each entity's row, given the stored bodies.
    pub(super) fn expected(&self, stored: &BTreeSet<String>) -> BTreeMap<String, [String; 2]> {
        let mut greatest: BTreeMap<&str, &Body> = BTreeMap::new();
        let applied = self.bodies.iter().filter(|body| !body.is_refused());
        for body in applied.filter(|body| stored.contains(&body.json())) {
            let known = greatest.entry(&body.entity).or_insert(body);
            if known.position() < body.position() {
                *known = body;
            }
        }

        greatest
            .into_iter()
            .filter(|(_, body)| !body.is_delete)
            .map(|(entity, body)| (entity.to_owned(), [body.id.clone(), body.title.clone()]))
            .collect()
    }

    /// Returns the ids of events that must be dead letters unless a newer event arrived first.
    pub(super) fn refused(&self) -> BTreeSet<&str> {
        self.bodies
            .iter()
            .filter(|body| body.is_refused())
            .map(|body| &*body.id)
            .collect()
    }
}
