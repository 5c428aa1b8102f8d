//! All sources of a configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Source;
use crate::model::error::{Error, Result};
use crate::sources::outbox::Destination;

/// The sources of a configuration, found by path.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    by_path: BTreeMap<String, Arc<Source>>,
    by_id: BTreeMap<Arc<str>, Arc<Source>>,
}

impl Sources {
    /// Collects sources; ids and paths must differ.
    pub fn new(sources: Vec<Source>) -> Result<Self> {
        let mut all = Self::default();
        for source in sources.into_iter().map(Arc::new) {
            let field = format!("source.{}", source.id);
            if all
                .by_id
                .insert(source.id.clone(), source.clone())
                .is_some()
            {
                return Err(Error::config(field, "the id is used twice"));
            }
            let Some(path) = source.hook().map(str::to_owned) else {
                continue;
            };
            if all.by_path.insert(path, source.clone()).is_some() {
                let problem = format!("the path {} is used twice", source.path);
                return Err(Error::config(field, problem));
            }
        }
        Ok(all)
    }

    /// Finds the source that is received at a path.
    pub fn at(&self, path: &str) -> Option<&Arc<Source>> {
        self.by_path.get(path)
    }

    /// Lists those that are received over HTTP, by their paths.
    pub fn received(&self) -> impl Iterator<Item = &Arc<Source>> {
        self.by_path.values()
    }

    /// Finds a source by its stable id.
    pub fn get(&self, id: &str) -> Option<&Arc<Source>> {
        self.by_id.get(id)
    }

    /// Refuses effects that hand events on to nowhere.
    pub fn check_destinations(&self, destinations: &[Destination]) -> Result<()> {
        for source in self.iter() {
            for (index, effect) in source.effects.iter().enumerate() {
                let destination = |id: &str| destinations.iter().find(|of| *of.id == *id);
                let problem = match effect.destination().map(|id| (id, destination(id))) {
                    Some((id, None)) => format!("no destination is called {id}"),
                    Some((id, Some(of))) if of.in_order && !source.mapping.has_entity() => format!(
                        "{id} keeps the order of things, and without map.entity_id no event is about one"
                    ),
                    Some((id, Some(of))) if of.edit.is_some() && effect.copies_payload() => {
                        format!(
                            "{id} gets no private values, and nobody knows whether a transform, or a topic with places of the payload, has any: \
                         leave that out"
                        )
                    }
                    _ => continue,
                };
                let field = format!("source.{}.effect[{index}].to", source.id);
                return Err(Error::config(field, problem));
            }
        }
        Ok(())
    }

    /// Iterates over all sources, by id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Source>> {
        self.by_id.values()
    }
}
