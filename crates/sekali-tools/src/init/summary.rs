//! Tells the user what events will do to a table, and what they cannot show.

use std::fmt::Write as _;

use sekali_verify::{Preset, singular};

use super::children::ListMap;
use super::columns::{MappedColumn, RowMap};
use super::finder::Finder;
use super::forms::map_form;
use super::plan::InitPlan;
use super::states;

impl InitPlan {
    /// Describes which columns events will write and which they leave unchanged.
    pub(super) fn summary(&self, finder: Finder<'_>) -> String {
        let sample = finder.sample;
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
            Some(map) if !map.has_fields() => {
                let advice = if let Some(cause) = map.guesses.first() {
                    cause
                } else if sample.is_some() {
                    "Name the path of each column there, as in `email = \"/data/contact/email\"`"
                } else {
                    "Delete it, and run init again with --sample event.json or --object NAME"
                };
                return format!(
                    "{text}warning: no known field matches a column of {table}, so the effect is only a comment. {advice}.\n\n"
                );
            }
            Some(map) if map.key.is_empty() => {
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
                text += &self.caveats(map);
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
                sample.map(|sample| sample.value(&path.replace("item:", &format!("{each}/0"))))
            };
            text += &self.describe(map, Some(parent), &read);
        }
        for other in &self.unwritten {
            let _ = writeln!(
                text,
                "an event waits until its row is in {other}; unless your application creates those rows, run `sekali init --add --table {other}`"
            );
        }
        for limit in finder.preset.iter().flat_map(|preset| self.limits(preset)) {
            // A new file has the newest revision.
            if finder.init.add || !limit.starts_with("without revision") {
                let _ = writeln!(text, "limit: {limit}");
            }
        }
        text + "\n"
    }

    /// Says how the table's rows differ from what a user may expect.
    fn caveats(&self, map: &RowMap) -> String {
        let object = &self.object;
        let mut text = String::new();
        if map.is_update {
            text += "the table has required columns that no event fills, so your application creates the rows, and an event waits for its row; \
                the amount stays yours, and is not compared with the payment\n";
        }
        if let Some(attempt) = states::attempt(object, &map.key) {
            let _ = writeln!(
                text,
                "a row can have several payment attempts ({attempt}), and shows the best: paid, refunded, pending, failed"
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
        if object.has_paid_states()
            && object
                .states
                .iter()
                .all(|states| states.refunded.is_empty())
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
        text
    }

    /// Lists the limits of the object, and those of the preset that name it or a mapped field. Any may concern an undescribed object.
    fn limits<'l>(&'l self, preset: &'l Preset) -> Vec<&'l String> {
        let object = &self.object;
        let fields = self
            .columns()
            .filter_map(|mapped| mapped.from.rsplit('/').next());
        // A plain word such as `created` or `id` occurs in sentences about other things.
        let names: Vec<String> = (fields
            .filter(|field| field.contains(|letter: char| !letter.is_lowercase())))
        .chain(object.name.rsplit('_').next())
        .map(|name| singular(&name.to_lowercase()))
        .collect();
        let concerns_table = |limit: &&String| {
            let mut words = limit.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
            object.description.is_none()
                || words.any(|word| names.contains(&singular(&word.to_lowercase())))
        };
        let own = object.description.iter().flat_map(|known| &known.limits);
        own.chain(preset.limits.iter().filter(concerns_table))
            .collect()
    }

    /// Says which object the table is taken to hold, since its name is only a hint.
    fn describe_object(&self) -> String {
        let Self { table, object, .. } = self;
        if object.changed.iter().all(|types| types == "*") {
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
            let shown = if mapped.is_computed() {
                format!("the filter {path}")
            } else {
                path.escape_debug().to_string()
            };
            let _ = write!(text, "  {:24} from {before}{shown}", mapped.column);
            let is_in_body = path.starts_with('/') || path.starts_with("item:/");
            let _ = match read(path).map(|value| value.or_else(|| read(mapped.formerly.as_ref()?)?))
            {
                _ if !is_in_body => Ok(()),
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
                "  {:24} from {}, only in a new row",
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
