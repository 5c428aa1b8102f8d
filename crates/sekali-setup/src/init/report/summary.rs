//! Tells the user what events will do to a table, and what they cannot show.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use sekali_verify::{Preset, singular};

use crate::init::decide::children::ListMap;
use crate::init::decide::columns::{Lookup, MappedColumn, RowMap, Unwritten};
use crate::init::decide::envelope::RECEIVED_AT;
use crate::init::decide::forms::map_form;
use crate::init::decide::plan::InitPlan;
use crate::init::read::events::EventReader;
use crate::init::read::finder::Finder;
use crate::init::read::sample::SamplePayload;
use crate::init::write::states;

impl InitPlan {
    /// Describes what becomes of each column.
    pub(crate) fn summary(&self, finder: Finder<'_>) -> String {
        let Self { table, object, .. } = self;
        let mut text = match (&self.schema, &self.similar) {
            (None, _) => String::new(),
            (Some(_), None) => format!(
                "there is no such table: {table}. `sekali migrate` or `sekali serve` will create \
                 it.\n\n"
            ),
            (Some(_), Some(similar)) if finder.init.add => format!(
                "warning: there is no such table: {table}. Did you mean {similar}? Then remove its \
                 effects and its statement in store.setup, and run init again.\n\n"
            ),
            (Some(_), Some(similar)) => format!(
                "warning: there is no such table: {table}. Did you mean {similar}? Then delete the \
                 new files and run init again.\n\n"
            ),
        };

        let of_preset = EventReader::new(finder.preset).examples(object);
        let examples: Vec<&SamplePayload> = match finder.shown_sample() {
            Some(sample) => vec![sample],
            None => of_preset.iter().collect(),
        };
        let example = |path: &str| examples.iter().find_map(|event| event.value(path));

        if let Some(map) = &self.map {
            if map.is_complete() {
                text += &self.describe_object(finder);
            } else {
                text += &self.describe_failure(finder, map);
            }
            if !self.rows_note.is_empty() {
                let _ = writeln!(text, "{}", self.rows_note);
            }
            text += &self.describe(map, None, &example);
            if !map.is_complete() {
                return text;
            }
            text += &self.caveats(map);
        }

        for ListMap {
            table,
            each,
            parent,
            map,
        } in &self.lists
        {
            let _ = writeln!(text, "each element of {each} is a row of {table}:");
            let of_element = |path: &str| example(&path.replace("item:", &format!("{each}/0")));
            text += &self.describe(map, Some(parent), &of_element);
        }

        text + &self.notes(finder) + "\n"
    }

    /// Lists the warnings and limits that follow the tables of columns.
    fn notes(&self, finder: Finder<'_>) -> String {
        let object = &self.object;
        let mut text = String::new();
        if let Some(preset) = finder.preset
            && object.description.is_some()
            && !object.is_checked
        {
            let _ = writeln!(
                text,
                "no checked sample confirms the types and fields of {}'s {}; compare them with \
                 your events",
                preset.title, object.name
            );
        }

        for mapped in self.columns() {
            if let Some(current) = &mapped.current {
                let _ = writeln!(
                    text,
                    "edits and refunds do not change {}; the value after them is in {current}",
                    mapped.column
                );
            }
        }

        text += &self.missing_indexes();
        text += &self.retired_fields();
        for other in &self.unwritten {
            let _ = writeln!(
                text,
                "an event waits until its row is in {other}; unless your application creates those \
                 rows, run `sekali init --add --table {other}`"
            );
        }

        for limit in finder.preset.iter().flat_map(|preset| self.limits(preset)) {
            // Presets begin each limit of an old revision with these words.
            // A new file has the newest revision.
            let is_of_old_revision = limit.starts_with("without revision");
            if finder.init.add || !is_of_old_revision {
                let _ = writeln!(text, "limit: {limit}");
            }
        }
        text
    }

    /// Names the unique index that each lookup lacks, also if the lookup is only an answer to a
    /// question.
    fn missing_indexes(&self) -> String {
        let questions = self.map.iter().flat_map(RowMap::questions);
        let offered = questions.flat_map(|(_, question)| &question.answers);
        let lookups = self
            .columns()
            .chain(offered)
            .filter_map(|mapped| mapped.lookup.as_ref());

        let mut lines = BTreeSet::new();
        for Lookup { table, by, .. } in lookups.filter(|lookup| !lookup.is_indexed) {
            let index = format!("{}_{by}_sekali", table.replace('.', "_"));
            lines.insert(format!(
                "warning: a lookup needs a unique index on {table}.{by}; add it in a migration: \
                 create unique index {index} on {table} ({by});\n"
            ));
        }
        lines.into_iter().collect()
    }

    /// Names the columns whose fields the provider's newest API no longer has.
    fn retired_fields(&self) -> String {
        let retired = self
            .object
            .description
            .iter()
            .flat_map(|known| &known.retired);
        let paths = Vec::from_iter(retired.map(|name| format!("{}{name}", self.object.at)));
        let columns = self.columns().filter(|mapped| paths.contains(&mapped.from));
        let names = Vec::from_iter(columns.map(|mapped| &*mapped.column));
        if names.is_empty() {
            return String::new();
        }
        format!(
            "limit: only an endpoint with an older API version fills {}\n",
            names.join(", ")
        )
    }

    /// Says how the table's rows differ from what a user may expect.
    fn caveats(&self, map: &RowMap) -> String {
        let object = &self.object;
        let mut text = String::new();
        if map.is_update && object.is_payment() {
            text += "your application creates the rows, so Sekali does not write the amount, and \
                does not compare it with the payment\n";
        }
        if let Some(attempt) = states::attempt(object, &map.key) {
            let _ = writeln!(
                text,
                "a row can have several payment attempts ({attempt}), and shows the best one: \
                 paid, then refunded, then pending, then failed"
            );
        }

        if let Some(described) = &object.description {
            for form in &described.forms {
                let result = match map_form(map, described, form) {
                    Some(_) => "have an effect of their own",
                    None => "are ignored, because they lack this table's key or columns",
                };
                let _ = writeln!(
                    text,
                    "the events {} ({}) {result}",
                    form.changed.join(", "),
                    form.name
                );
            }
        }

        let reports_refunds = object
            .states
            .iter()
            .any(|states| !states.refunded.is_empty());
        if object.has_paid_states() && !reports_refunds {
            let has_effect = object.description.as_ref().is_some_and(|described| {
                described
                    .refund
                    .as_ref()
                    .is_some_and(|form| map_form(map, described, form).is_some())
            });
            let remedy = if has_effect {
                "uncomment the file's effect for refunds"
            } else {
                "keep refunds in a table of their own"
            };
            let _ = writeln!(
                text,
                "these events do not report refunds, so a refunded payment stays paid; if you \
                 refund, {remedy}"
            );
        }

        let converts_amounts = map
            .columns
            .iter()
            .any(|mapped| mapped.minor_units.is_some());
        if converts_amounts && !object.knows_currencies {
            text += "amounts follow ISO 4217, so JPY is not divided; that is unconfirmed for this \
                provider, so check your first amount in such a currency\n";
        }

        if !map.is_mirror && !object.ended.is_empty() {
            let _ = writeln!(
                text,
                "no row is deleted after {}; the file says how to change that",
                object.ended.join(" or ")
            );
        }
        text
    }

    /// Lists the limits of the object, and those of the preset that name it or one of the mapped
    /// fields.
    ///
    /// `sekali providers` has the others, which are the same for every table.
    fn limits<'l>(&'l self, preset: &'l Preset) -> Vec<&'l String> {
        let object = &self.object;
        let last_word =
            |name: &str| singular(&name.rsplit('_').next().unwrap_or(name).to_lowercase());

        // A plain word such as `created` or `id` occurs in sentences about other things.
        let mut own_names: Vec<String> = self
            .columns()
            .filter_map(|mapped| mapped.from.rsplit('/').next())
            .filter(|field| field.contains(|letter: char| !letter.is_lowercase()))
            .map(|field| singular(&field.to_lowercase()))
            .collect();
        own_names.push(last_word(&object.name));
        own_names.extend(
            object
                .description
                .iter()
                .flat_map(|known| &known.names)
                .map(|name| last_word(name)),
        );

        let concerns_table = |limit: &&String| {
            let mut words = limit.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
            words.any(|word| own_names.contains(&singular(&word.to_lowercase())))
        };

        // A limit of the first item concerns only a table that has a column of it.
        let has_item = self.columns().any(|mapped| mapped.from.contains("/0/"));
        let own = object.description.iter().flat_map(|known| &known.limits);
        own.filter(|limit| has_item || !limit.ends_with("first item"))
            .chain(preset.limits.iter().filter(concerns_table))
            .collect()
    }

    /// Says which object the table is taken to hold, since its name is only a hint.
    fn describe_object(&self, finder: Finder<'_>) -> String {
        let Self { table, object, .. } = self;
        let mut text = String::new();

        if object.changed.iter().any(|types| types != "*") {
            let is_update = self.map.as_ref().is_some_and(|map| map.is_update);
            let verb = if is_update {
                "is updated for"
            } else {
                "gets a row for"
            };
            let advice = if finder.init.object.is_some() {
                ""
            } else {
                "; if it holds something else, use --object"
            };
            let _ = writeln!(
                text,
                "{table} {verb} each {} in the events {}{advice}",
                object.name,
                object.changed.join(", ")
            );
        }

        if !self.rivals.is_empty() {
            let _ = writeln!(
                text,
                "{table} could also hold {}; choose with --object",
                self.rivals.join(", or ")
            );
        }
        text
    }

    /// Says why the effect is only a comment, and which of the options that were not given may
    /// help.
    fn describe_failure(&self, finder: Finder<'_>, map: &RowMap) -> String {
        let table = &self.table;
        let init = finder.init;

        let mut options = Vec::new();
        let cause = if map.has_fields() {
            if init.key.is_none() {
                options.push("--key COLUMN");
            }
            format!(
                "no column of {table} is known to hold the provider's {}",
                self.object.id
            )
        } else {
            if init.sample.is_none() {
                options.push("--sample event.json");
            }
            if init.object.is_none() {
                options.push("--object NAME");
            }
            format!("no field is known to fill a column of {table}")
        };

        let mut text = format!(
            "warning: {cause}, so the effect is only a comment. Answer its questions and uncomment \
             it"
        );
        if !options.is_empty() {
            let _ = write!(
                text,
                ", or delete it and run init again with {}",
                options.join(" or ")
            );
        }
        text + ".\n"
    }

    /// Writes a line for each column of a table.
    /// `example` returns a value for a path, if one is known and may be shown.
    fn describe<'s>(
        &self,
        map: &RowMap,
        parent: Option<&MappedColumn>,
        example: &dyn Fn(&str) -> Option<&'s str>,
    ) -> String {
        let keys = parent.into_iter().chain(&map.key);
        let written = keys
            .map(|mapped| (mapped, " (key)"))
            .chain(map.columns.iter().map(|mapped| (mapped, "")))
            .chain(map.starting.iter().map(|mapped| (mapped, " (new rows)")));

        let mut lines = vec![["column", "filled by", "example", "why"].map(str::to_owned)];
        for (mapped, role) in written {
            let shown = MappedColumn {
                from: self.object.path_of(&mapped.from).to_owned(),
                ..mapped.clone()
            };
            let value = example(&shown.from).or_else(|| example(mapped.formerly.as_ref()?));
            lines.push([
                format!("{}{role}", mapped.column),
                describe_source(&shown),
                value.map_or(NOTHING.to_owned(), shorten),
                reason(mapped),
            ]);
        }

        for (column, why) in &map.unmapped {
            let why = match why {
                Unwritten::Own(reason) => reason,
                Unwritten::Asked(_) | Unwritten::NoLikelyField => QUESTION,
                Unwritten::SetAtCreation => "a new row needs it",
            };
            lines.push([column, "your application", NOTHING, why].map(str::to_owned));
        }
        format!("\n{}\n", align(&lines))
    }
}

const NOTHING: &str = "-";
const QUESTION: &str = "a question";

fn describe_source(mapped: &MappedColumn) -> String {
    let mut text = mapped.source_name();
    if let Some(newer) = &mapped.replaced_by {
        text = format!("{newer} or else {text}");
    }
    if let Some(number) = mapped.if_null
        && mapped.is_occasional
    {
        let _ = write!(text, ", or {number} if there is none");
    }
    if mapped.is_minor && mapped.minor_units.is_none() && mapped.translation.is_none() {
        text += " (kept in minor units)";
    }
    text
}

fn reason(mapped: &MappedColumn) -> String {
    match (&mapped.question, &mapped.evidence) {
        (Some(_), Some(evidence)) => format!("{QUESTION}: {evidence}"),
        (Some(_), None) => QUESTION.to_owned(),
        (None, Some(evidence)) => evidence.clone(),
        (None, None) if mapped.from.starts_with("uuid:") => "it is your own key".to_owned(),
        (None, None) if mapped.from == RECEIVED_AT => "it is the row's own time".to_owned(),
        (None, None) => "its name".to_owned(),
    }
}

fn shorten(value: &str) -> String {
    const MAX_CHARS: usize = 24;
    match value.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}…", &value[..end]),
        None => value.to_owned(),
    }
}

/// Pads each cell to the width of its column.
fn align(lines: &[[String; 4]]) -> String {
    let width = |index: usize| {
        lines
            .iter()
            .map(|line| line[index].chars().count())
            .max()
            .unwrap_or(0)
    };
    let [first, second, third] = [0, 1, 2].map(width);

    let mut text = String::new();
    for [column, source, example, why] in lines {
        let line = format!("  {column:first$}  {source:second$}  {example:third$}  {why}");
        let _ = writeln!(text, "{}", line.replace(char::is_control, " "));
    }
    text
}
