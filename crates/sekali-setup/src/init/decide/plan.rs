//! How events will write a table, worked out from its columns and rows, a preset and a sample.

use std::cmp::Reverse;

use sekali_db::{Table, is_same_table};
use sekali_node::config::Config;
use sekali_sources::{EffectDefinition, check_name};

use super::children::{ListMap, map_list};
use super::columns::{MappedColumn, Matcher, RowMap};
use super::new_table::NewTable;
use crate::init::prompt;
use crate::init::read::catalogue::{Catalogue, stored_values};
use crate::init::read::evidence::Evidence;
use crate::init::read::finder::Finder;
use crate::init::read::names::holds;
use crate::init::read::object::Object;
use crate::init::report::scratch;
use crate::init::write::api;
use crate::init::write::effects::{effects, list_effect};

pub(crate) struct InitPlan {
    pub(crate) table: String,
    pub(crate) object: Object,
    /// `None` if the table holds the elements of a list.
    pub(crate) map: Option<RowMap>,
    /// The tables that hold the elements of the object's lists.
    pub(crate) lists: Vec<ListMap>,
    /// The tables that it looks rows up in, and that no effect writes.
    pub(crate) unwritten: Vec<String>,
    /// The other objects that the table may hold, each with its event types.
    pub(crate) rivals: Vec<String>,
    /// A line about the comparison of its rows with the provider's objects.
    /// It is empty if the table is.
    pub(crate) rows_note: String,
    /// The statement that creates the table, if it does not exist.
    pub(crate) schema: Option<String>,
    /// The statements that create its tables in SQLite, for a trial.
    pub(crate) scratch_schema: String,
    /// An existing table with a similar name, suggested if the table is missing.
    pub(crate) similar: Option<String>,
    /// The query for the rows that may still be paid, if the table shows that.
    pub(crate) unfinished_query: Option<String>,
}

impl InitPlan {
    /// `config` names the database, and has the effects that are there already.
    pub(crate) async fn new(finder: Finder<'_>, config: &Config) -> anyhow::Result<Self> {
        anyhow::ensure!(
            finder.preset.is_none() || finder.init.table.is_some(),
            "--table is required; it determines which of the provider's events are used"
        );
        let name = finder.init.table.as_deref().unwrap_or("items");
        check_name(name).map_err(anyhow::Error::msg)?;

        let catalogue = &Catalogue::read(config, name).await?;
        let table = catalogue.get(name);
        let mut others = finder.objects(name, table)?;
        let object = others.remove(0);

        // Start with the table that `init` would create.
        let whole = NewTable::whole(&object);
        let proposed = match table {
            None if finder.sample.is_some() => NewTable::by_field(&object),
            Some(table) if whole.matches(table) => whole,
            _ => whole.completed(&object),
        };
        let database = config.database()?;
        let schema = match table {
            Some(_) => None,
            None => Some(proposed.sql(&database, name, &object)),
        };
        let mut plan = Self {
            table: name.to_owned(),
            map: Some(proposed.map(&object)),
            rivals: describe_rivals(&others),
            schema,
            scratch_schema: scratch::new_table(&proposed, name, &object),
            similar: catalogue.similar(name),
            object,
            lists: Vec::new(),
            unwritten: Vec::new(),
            rows_note: String::new(),
            unfinished_query: None,
        };

        // If the user has a different table, map that one.
        if let Some(table) = table.filter(|table| !proposed.matches(table)) {
            plan.match_table(finder, config, catalogue, table, others)
                .await?;
            plan.scratch_schema = scratch::copy_tables(&plan, catalogue);
        }

        if finder.init.may_ask {
            plan.ask(&mut |question| {
                prompt(
                    question,
                    &mut std::io::stdin().lock(),
                    &mut std::io::stderr(),
                )
            })?;
        }

        if let Some(map) = &plan.map {
            plan.unfinished_query =
                api::unfinished_query(&database, name, table, &plan.object, map);
        }
        Ok(plan)
    }

    /// Maps an existing table to its object, or to whichever of `others` fits it better.
    async fn match_table(
        &mut self,
        finder: Finder<'_>,
        config: &Config,
        catalogue: &Catalogue,
        table: &Table,
        mut others: Vec<Object>,
    ) -> anyhow::Result<()> {
        let init = finder.init;
        let name = &*self.table.clone();
        let written: Vec<&EffectDefinition> = config
            .source
            .iter()
            .flat_map(|source| &source.effect)
            .collect();
        let is_written = |name: &str| {
            written
                .iter()
                .filter_map(|effect| effect.table())
                .any(|table| is_same_table(table, name))
        };

        let matcher = Matcher {
            catalogue,
            database: &config.database()?,
            // If two tables refer to each other, only the first gets a lookup. With lookups in both
            // directions, their events would wait for each other.
            may_look_up: &|other| {
                is_same_table(other, name) || !waits_for(&written, other, name, written.len())
            },
            provider: init.source_id(),
            sample: finder.sample,
            holds_orders: holds(name, "order") && self.object.name != "order",
            object: &self.object.clone(),
            name,
            table,
            evidence: None,
        };

        // Of the objects that go by this name, take the one that has most of the table's columns.
        let fit = |object: &Object| {
            Matcher { object, ..matcher }
                .map(init.key.as_deref())
                .map_or(0, |map| map.fit())
        };
        others.insert(0, self.object.clone());
        let best = (0..others.len())
            .min_by_key(|index| Reverse(fit(&others[*index])))
            .unwrap_or(0);
        self.object = others.remove(best);
        self.rivals = describe_rivals(&others);

        let matcher = Matcher {
            object: &self.object,
            ..matcher
        };
        if let Some((mut object, mut list)) = as_list(finder, matcher, name) {
            list.map.guesses.extend(object.types_guess.take());
            list.map.guesses.append(&mut object.guesses);
            self.object = object;
            self.map = None;
            self.lists = vec![list];
        } else {
            let evidence = Evidence::gather(finder, config, matcher).await?;
            let with_rows = Matcher {
                evidence: Some(&evidence),
                ..matcher
            };
            let mut map = with_rows.map(init.key.as_deref())?;
            self.rows_note.clone_from(&evidence.note);

            if let Some(state) = map.columns.iter().find(|mapped| mapped.is_state)
                && self.object.is_payment()
            {
                let stored = stored_values(config, name, &state.column).await?;
                map.guesses.extend(matcher.own_states(state, stored));
            }

            self.lists = catalogue
                .iter()
                .filter(|(child, _)| *child != name && !is_written(child) && map.is_complete())
                .filter_map(|(child, table)| {
                    let of_child = Matcher {
                        name: child,
                        table,
                        ..matcher
                    };
                    map_list(of_child, name)
                })
                .collect();
            self.map = Some(map);
        }

        let mut unwritten: Vec<String> = self
            .columns()
            .filter_map(|mapped| Some(mapped.lookup.as_ref()?.table.clone()))
            .collect();
        unwritten.retain(|other| !is_written(other) && !is_same_table(other, name));
        unwritten.sort();
        unwritten.dedup();
        self.unwritten = unwritten;
        Ok(())
    }

    pub(crate) fn columns(&self) -> impl Iterator<Item = &MappedColumn> {
        let maps = self
            .map
            .iter()
            .chain(self.lists.iter().map(|list| &list.map));
        maps.flat_map(|map| map.key.iter().chain(&map.columns))
            .chain(self.lists.iter().map(|list| &list.parent))
    }

    /// Returns the effects as TOML.
    pub(crate) fn effects(&self) -> String {
        let own = self
            .map
            .iter()
            .map(|map| effects(&self.table, &self.object, map));
        let lists = self
            .lists
            .iter()
            .map(|list| list_effect(list, &self.object));
        own.chain(lists).collect()
    }
}

/// Returns whether the effects of `table` look rows up in `other`, directly or through at most
/// `depth` tables.
fn waits_for(effects: &[&EffectDefinition], table: &str, other: &str, depth: usize) -> bool {
    let mut looked_up = effects
        .iter()
        .filter(|effect| effect.table().is_some_and(|own| is_same_table(own, table)))
        .flat_map(|effect| effect.looked_up())
        .filter(|next| !is_same_table(next, table));
    looked_up.any(|next| {
        is_same_table(next, other) || (depth > 0 && waits_for(effects, next, other, depth - 1))
    })
}

/// Maps a table as the elements of a list in the object that one of its parents holds.
fn as_list(finder: Finder<'_>, matcher: Matcher<'_>, name: &str) -> Option<(Object, ListMap)> {
    if finder.init.key.is_some() {
        return None;
    }

    let mut parents = matcher
        .table
        .columns
        .iter()
        .filter_map(|column| matcher.catalogue.reference(matcher.table, column))
        .filter(|parent| parent.name != name);
    parents.find_map(|parent| {
        let mut objects = finder.objects(parent.name, Some(parent.table)).ok()?;
        let object = objects.remove(0);
        let with_object = Matcher {
            object: &object,
            ..matcher
        };
        let list = map_list(with_object, parent.name)?;
        Some((object, list))
    })
}

/// Names the objects that `--object` can choose, each by its events.
fn describe_rivals(objects: &[Object]) -> Vec<String> {
    objects
        .iter()
        .filter(|object| object.description.is_some())
        .map(|object| {
            format!(
                "each {} in the events {}",
                object.name,
                object.changed.join(", ")
            )
        })
        .collect()
}
