//! All sources of a configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_db::error::{Error, Result};
use sekali_model::warning::Warning;

use super::Source;
use crate::effect::{
    Effect, ListEffect, SourceEffects, WrittenTables, check_row_dependencies, risk_between,
};
use crate::outbox::Destination;

/// The sources of a configuration, indexed by path and by id.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    by_path: BTreeMap<String, Arc<Source>>,
    by_id: BTreeMap<Arc<str>, Arc<Source>>,
    tables: Arc<WrittenTables>,
}

impl Sources {
    /// Collects sources. Their ids and paths must be unique.
    pub fn new(sources: Vec<Source>) -> Result<Self> {
        let effects = sources.iter().flat_map(|source| &source.effects);
        ListEffect::name_all(effects.filter_map(Effect::list));

        // Index the sources by id and by path.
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

        let effects = all.by_id.values().map(|source| SourceEffects {
            id: &source.id,
            effects: &source.effects,
            entity_id: &source.mapping.entity_id,
        });
        check_row_dependencies(&Vec::from_iter(effects))?;

        let mut tables = WrittenTables::new(all.by_id.values().flat_map(|source| &source.effects));
        for (id, source) in &all.by_id {
            tables
                .schema
                .sources
                .insert(id.clone(), source.ordered_tables().to_vec());
        }
        all.tables = Arc::new(tables);

        all.check_attempts()?;
        super::mirror::check_mirror_tables(all.by_id.values().map(|source| &**source))?;
        Ok(all)
    }

    /// Refuses `states.attempt` for a table in which any effect deletes rows.
    ///
    /// A row shows only its winning payment attempt, and a delete could not bring back one of the
    /// others.
    fn check_attempts(&self) -> Result<()> {
        for source in self.iter() {
            for (index, effect) in source.effects.iter().enumerate() {
                if let Some((rule, key)) = effect.states().zip(effect.key())
                    && rule.has_attempts()
                    && self.tables.has_deletes(key.table())
                {
                    let problem = format!(
                        "cannot be used, because another effect deletes rows of {}; mark them with an update instead",
                        key.table()
                    );
                    return Err(Error::config(
                        format!("source.{}.effect[{index}].states.attempt", source.id),
                        problem,
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns what all sources do to each table.
    pub fn tables(&self) -> &WrittenTables {
        &self.tables
    }

    /// Fails if a source would believe a state that its provider does not sign, without saying so.
    pub fn check_confirmation(&self) -> Result<()> {
        let Some(source) = self.iter().find(|source| source.believes_unsigned_state) else {
            return Ok(());
        };
        let problem = "the provider does not sign a payment's status, so a buyer could turn a \
            cancellation into a payment; write api.key = \"env:NAME\" with your server key, so \
            that the provider's API confirms each status, or fetch = false if your own code does that";
        Err(Error::config(format!("source.{}", source.id), problem))
    }

    /// Lists the risks of all effects that can be found without a database.
    pub fn risks(&self) -> Vec<Warning> {
        let of_source = |source: &Arc<Source>| {
            source
                .risks()
                .chain(source.private_ids())
                .map(|risk| risk.of_source(&source.id))
                .collect::<Vec<_>>()
        };
        let mut risks: Vec<Warning> = self.iter().flat_map(of_source).collect();

        let effects: Vec<_> = self
            .iter()
            .flat_map(|source| source.effects.iter().map(|effect| (&source.id, effect)))
            .collect();
        for (index, (id, effect)) in effects.iter().enumerate() {
            let between = |(other_id, other): &(&Arc<str>, &Effect)| {
                risk_between(other, effect, other_id == id)
            };
            risks.extend(
                effects[..index]
                    .iter()
                    .filter_map(between)
                    .map(|risk| risk.of_source(id)),
            );
        }
        risks
    }

    /// Finds the source that is received at a path.
    pub fn at(&self, path: &str) -> Option<&Arc<Source>> {
        self.by_path.get(path)
    }

    /// Returns the sources that have a path below `/hooks/`, sorted by path.
    pub fn received(&self) -> impl Iterator<Item = &Arc<Source>> {
        self.by_path.values()
    }

    /// Finds a source by its stable id.
    pub fn get(&self, id: &str) -> Option<&Arc<Source>> {
        self.by_id.get(id)
    }

    /// Checks that the destination of each message effect exists and is compatible with the effect.
    pub fn check_destinations(&self, destinations: &[Destination]) -> Result<()> {
        for source in self.iter() {
            for (index, effect) in source.effects.iter().enumerate() {
                let find = |id: &str| {
                    destinations
                        .iter()
                        .find(|destination| *destination.id == *id)
                };

                let problem = match effect.destination().map(|id| (id, find(id))) {
                    Some((id, None)) => format!("there is no destination with the id {id}"),
                    Some((id, Some(destination)))
                        if destination.needs_entities && !source.mapping.has_entity() =>
                    {
                        format!(
                            "{id} delivers each entity's messages in order, so the source needs map.entity_id"
                        )
                    }
                    Some((id, Some(destination)))
                        if destination.edit.is_some() && effect.copies_payload() =>
                    {
                        format!(
                            "{id} must not receive private values, but a transform or a topic with payload fields could contain them; \
                         remove the transform or those fields"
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

    /// Returns the ids of the sources that have access to their provider's API.
    pub fn with_api(&self) -> Vec<&str> {
        self.iter()
            .filter(|source| source.has_log())
            .map(|source| &*source.id)
            .collect()
    }
}
