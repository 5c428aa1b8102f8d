//! How events will write a table, worked out from the database, a preset and a sample.

use std::cmp::Reverse;
use std::fmt::Write as _;

use anyhow::Context as _;
use sekali_db::{Table, is_same_table};
use sekali_engine::sources::effect::{EffectDefinition, check_name};
use sekali_model::edition::Edition;
use sekali_verify::Preset;

use super::Init;
use super::catalogue::Catalogue;
use super::children::{ListMap, map_list};
use super::columns::{MappedColumn, Matcher, RowMap};
use super::effects::{effects, list_effect};
use super::names::{holds, things_in};
use super::new_table::NewTable;
use super::object::Object;
use super::sample::SamplePayload;
use super::states;
use crate::config::Config;

pub(super) struct InitPlan {
    pub(super) table: String,
    pub(super) object: Object,
    /// `None` if the table holds the elements of a list.
    map: Option<RowMap>,
    /// The tables that hold the elements of the object's lists.
    lists: Vec<ListMap>,
    /// The tables that it looks rows up in, and that no effect writes.
    pub(super) unwritten: Vec<String>,
    /// The other objects that the table may hold, each with its event types.
    rivals: Vec<String>,
    /// The statement that creates the table, if it does not exist.
    pub(super) schema: Option<String>,
    /// An existing table with a similar name, suggested if the table is missing.
    pub(super) similar: Option<String>,
}

impl InitPlan {
    /// `config` names the database, and has the effects that are there already.
    pub(super) async fn new(
        init: &Init,
        config: &Config,
        preset: Option<&Preset>,
        sample: Option<&SamplePayload>,
    ) -> anyhow::Result<Self> {
        anyhow::ensure!(
            preset.is_none() || init.table.is_some(),
            "--table is required; it determines which of the provider's events are used"
        );
        let name = init.table.as_deref().unwrap_or("items");
        check_name(name).map_err(anyhow::Error::msg)?;
        let catalogue = &Catalogue::read(config, name).await?;
        let table = catalogue.get(name);
        let mut others = find_objects(init, name, table, preset, sample)?;
        let object = others.remove(0);
        let proposed = if sample.is_some() && table.is_none() {
            NewTable::by_field(&object)
        } else {
            NewTable::whole(&object)
        };
        let mut plan = Self {
            table: name.to_owned(),
            map: Some(proposed.map(&object)),
            rivals: others.iter().map(describe_rival).collect(),
            schema: table
                .is_none()
                .then_some(proposed.sql(&config.database()?, name)),
            similar: catalogue.similar(name),
            object,
            lists: Vec::new(),
            unwritten: Vec::new(),
        };
        let Some(table) = table.filter(|table| !proposed.matches(table)) else {
            return Ok(plan);
        };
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
            may_look_up: &|other| {
                is_same_table(other, name) || !waits_for(&written, other, name, written.len())
            },
            provider: init.source_id(),
            is_first_edition: init.add && config.edition < Edition::Second,
            holds_orders: holds(name, "order") && plan.object.name != "order",
            object: &plan.object.clone(),
            table,
        };
        // Of the objects that go by this name, take the one that has most of the table's columns.
        let fit = |object: &Object| {
            Matcher { object, ..matcher }
                .map(init.key.as_deref())
                .map_or(0, |map| map.fit())
        };
        others.insert(0, plan.object);
        let best = (0..others.len())
            .min_by_key(|index| Reverse(fit(&others[*index])))
            .unwrap_or(0);
        plan.object = others.remove(best);
        plan.rivals = others.iter().map(describe_rival).collect();
        let matcher = Matcher {
            object: &plan.object,
            ..matcher
        };
        if let Some((object, list)) = as_list(init, matcher, name, preset, sample) {
            (plan.object, plan.map, plan.lists) = (object, None, vec![list]);
        } else {
            let map = matcher.map(init.key.as_deref())?;
            let children = catalogue
                .iter()
                .filter(|(child, _)| *child != name && !is_written(child) && map.is_complete());
            plan.lists = children
                .filter_map(|(child, table)| map_list(Matcher { table, ..matcher }, child, name))
                .collect();
            plan.map = Some(map);
        }
        let mut unwritten: Vec<String> = plan
            .columns()
            .filter_map(|mapped| Some(mapped.lookup.as_ref()?.table.clone()))
            .collect();
        unwritten.retain(|other| !is_written(other) && !is_same_table(other, name));
        unwritten.sort();
        unwritten.dedup();
        Ok(Self { unwritten, ..plan })
    }

    fn columns(&self) -> impl Iterator<Item = &MappedColumn> {
        let maps = self
            .map
            .iter()
            .chain(self.lists.iter().map(|list| &list.map));
        maps.flat_map(|map| &map.columns)
            .chain(self.lists.iter().map(|list| &list.parent))
    }

    /// Returns the effects as TOML.
    pub(super) fn effects(&self) -> String {
        let own = self
            .map
            .iter()
            .map(|map| effects(&self.table, &self.object, map));
        own.chain(
            self.lists
                .iter()
                .map(|list| list_effect(list, &self.object)),
        )
        .collect()
    }

    /// Describes which columns events will write and which they leave unchanged.
    pub(super) fn summary(&self, sample: Option<&SamplePayload>) -> String {
        let Self { table, object, .. } = self;
        let mut text = match (&self.schema, &self.similar) {
            (None, _) => String::new(),
            (Some(_), None) => format!(
                "there is no such table: {table}. `sekali migrate` or `sekali serve` will create it.\n\n"
            ),
            (Some(_), Some(similar)) => format!(
                "warning: there is no such table: {table}. Did you mean {similar}? Then delete the new files and run init again.\n\n"
            ),
        };
        match &self.map {
            Some(map) if map.columns.is_empty() => {
                return format!(
                    "{text}warning: no known field matches a column of {table}, so the effect is only a comment. Delete it, \
 and run init again with --sample event.json or --object NAME.\n\n"
                );
            }
            Some(RowMap { key: None, .. }) => {
                return format!(
                    "{text}warning: no column of {table} is known to hold the provider's {}, so the effect is only a comment. \
 Delete it, and run init again with --key COLUMN.\n\n",
                    object.id
                );
            }
            Some(map) => {
                text += &self.describe_object();
                if !self.rivals.is_empty() {
                    let _ = writeln!(
                        text,
                        "{table} could also hold {}; choose with --object",
                        self.rivals.join(", or ")
                    );
                }
                let _ = writeln!(
                    text,
                    "each event overwrites these columns of {table}; remove any that your application maintains:"
                );
                let read = |path: &str| sample.map(|sample| sample.value(path));
                text += &self.describe(map, None, &read);
                if let Some(attempt) = map
                    .key
                    .as_ref()
                    .and_then(|key| states::attempt(object, &key.from))
                {
                    let _ = writeln!(
                        text,
                        "a row can have several payment attempts ({attempt}), and shows the best: paid, refunded, pending, failed"
                    );
                }
                if object
                    .states
                    .as_ref()
                    .is_some_and(|states| !states.paid.is_empty() && states.refunded.is_empty())
                {
                    text += "these events do not report refunds, so a refunded payment stays paid; if you refund, keep refunds in a table of their own\n";
                }
                if !object.knows_currencies
                    && map
                        .columns
                        .iter()
                        .any(|mapped| mapped.minor_units.is_some())
                {
                    text += "amounts follow ISO 4217, so JPY is not divided; that is unconfirmed for this provider, so check your first amount in such a currency\n";
                }
                if !map.is_mirror && !object.ended.is_empty() {
                    let _ = writeln!(
                        text,
                        "no row is deleted after {}; the file says how to change that",
                        object.ended.join(" or ")
                    );
                }
            }
            None => {}
        }
        for ListMap {
            table,
            each,
            parent,
            map,
        } in &self.lists
        {
            let _ = writeln!(text, "each element of {each} is a row of {table}:");
            let read = |path: &str| {
                sample
                    .filter(|_| path != "item:index")
                    .map(|sample| sample.value(&path.replace("item:", &format!("{each}/0"))))
            };
            text += &self.describe(map, Some(parent), &read);
        }
        for other in &self.unwritten {
            let _ = writeln!(
                text,
                "an event waits until its row is in {other}; unless your application creates those rows, run `sekali init --add --table {other}`"
            );
        }
        text + "\n"
    }

    /// Says which object the table is taken to hold, since its name is only a hint.
    fn describe_object(&self) -> String {
        let Self { table, object, .. } = self;
        if object.changed.is_empty() {
            return String::new();
        }
        format!(
            "{table} gets a row for each {} in the events {}; if it holds something else, use --object\n",
            object.name,
            object.changed.join(", ")
        )
    }

    /// Lists a table's columns. `read` returns the sample's value at a path, or `None` if there is no sample.
    fn describe<'s>(
        &self,
        map: &RowMap,
        parent: Option<&MappedColumn>,
        read: &dyn Fn(&str) -> Option<Option<&'s str>>,
    ) -> String {
        let mut text = String::new();
        for mapped in parent.into_iter().chain(&map.key).chain(&map.columns) {
            let path = match self.object.path_of(&mapped.from) {
                "" => "the whole body",
                path => path,
            };
            let before = mapped
                .replaced_by
                .as_ref()
                .map(|path| format!("{path} or else "))
                .unwrap_or_default();
            let shown = if mapped.is_computed {
                format!("the filter {path}")
            } else {
                path.escape_debug().to_string()
            };
            let _ = write!(text, "  {:24} from {before}{shown}", mapped.column);
            let _ = match read(path).filter(|_| !mapped.is_computed && !path.contains('{')) {
                Some(Some(value)) => write!(text, " = {value:?}"),
                Some(None) => write!(text, ", for which the sample has no value"),
                None => Ok(()),
            };
            if let Some(lookup) = &mapped.lookup {
                let _ = write!(text, ", looked up in {}.{}", lookup.table, lookup.by);
            }
            if let Some(current) = &mapped.current {
                let _ = write!(
                    text,
                    ", which edits and refunds do not change; {current} follows them"
                );
            }
            if let Some(number) = mapped.if_null.filter(|_| mapped.is_occasional) {
                let _ = write!(text, ", or {number} if there is none");
            }
            if mapped.minor_units.is_some() {
                text.push_str(", converted from minor units such as cents");
            } else if mapped.is_minor {
                text.push_str(", kept in minor units such as cents");
            }
            text.push('\n');
        }
        for mapped in &map.starting {
            let _ = writeln!(
                text,
                "  {:24} from {}, only in a new row; change it if your model has another default",
                mapped.column, mapped.from
            );
        }
        if !map.unmapped.is_empty() {
            let names: Vec<&str> = map.unmapped.iter().map(|(name, _)| &**name).collect();
            let _ = writeln!(text, "these keep their values: {}", names.join(", "));
        }
        text
    }
}

/// Returns whether the effects of `table` look rows up in `other`, directly or through at most `depth` tables.
fn waits_for(effects: &[&EffectDefinition], table: &str, other: &str, depth: usize) -> bool {
    let own = effects
        .iter()
        .filter(|effect| effect.table().is_some_and(|own| is_same_table(own, table)));
    let mut next = own
        .flat_map(|effect| effect.looked_up())
        .filter(|next| !is_same_table(next, table));
    next.any(|next| {
        is_same_table(next, other) || (depth > 0 && waits_for(effects, next, other, depth - 1))
    })
}

/// Maps a table as the elements of a list in the object that one of its parents holds.
fn as_list(
    init: &Init,
    matcher: Matcher<'_>,
    name: &str,
    preset: Option<&Preset>,
    sample: Option<&SamplePayload>,
) -> Option<(Object, ListMap)> {
    let parents = matcher
        .table
        .columns
        .iter()
        .filter_map(|column| matcher.catalogue.reference(matcher.table, column));
    parents
        .filter(|parent| parent.name != name && init.key.is_none())
        .find_map(|parent| {
            let object = find_objects(init, parent.name, Some(parent.table), preset, sample)
                .ok()?
                .remove(0);
            let list = map_list(
                Matcher {
                    object: &object,
                    ..matcher
                },
                name,
                parent.name,
            )?;
            Some((object, list))
        })
}

/// Names an object by its events.
fn describe_rival(object: &Object) -> String {
    format!(
        "each {} in the events {}",
        object.name,
        object.changed.join(", ")
    )
}

/// Lists the objects that a table may hold, the likeliest first. There is at least one.
fn find_objects(
    init: &Init,
    table_name: &str,
    table: Option<&Table>,
    preset: Option<&Preset>,
    sample: Option<&SamplePayload>,
) -> anyhow::Result<Vec<Object>> {
    let given = init.object.as_deref().unwrap_or(table_name);
    let name = things_in(given).swap_remove(0);
    let Some(preset) = preset else {
        return sample
            .context("--table needs --preset or --sample")?
            .object(&name, table, init.key.as_deref())
            .map(|object| vec![object]);
    };
    let mut objects = Object::candidates(preset, given);
    if init.object.is_some() {
        objects.truncate(1);
    }
    if objects[0].fields.is_empty() && sample.is_none() && table.is_some() && init.object.is_some()
    {
        let known: Vec<_> = preset.payloads().objects.into_keys().collect();
        anyhow::bail!(
            "the preset {} describes no object {name}, only {known:?}; --sample event.json works for any",
            preset.name
        );
    }
    if let Some(sample) = sample {
        // The sample shows which of them is meant.
        objects.sort_by_key(|object| {
            object
                .field(&object.id)
                .is_none_or(|id| sample.value(&id.path).is_none())
        });
        objects.truncate(1);
        sample.complete(&mut objects[0], preset)?;
    }
    Ok(objects)
}
