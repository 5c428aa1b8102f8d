//! Reads a table's rows and the provider's objects, and pairs them for
//! [`crate::init::decide::learn`]. It only reads, and a bounded number of each.

use std::collections::{BTreeMap, HashMap};

use anyhow::Context as _;
use sekali_db::{
    ColumnType, Database, ReferredValue, SampleRows, SampledColumn, Sandbox, Store, TableColumn,
};
use sekali_model::clock::Clock;
use sekali_node::config::{Config, DEFAULT_FILE};
use sekali_terminal::output;
use serde_json::Value;

use super::events::EventReader;
use super::finder::Finder;
use super::names::normalize;
use super::object::Object;
use super::{catalogue, sample_file};
use crate::init::decide::columns::{DATA, Lookup, MappedColumn, Matcher, constant_default};
use crate::init::decide::envelope::is_writable;
use crate::init::decide::learn::{
    self, ColumnValues, ENOUGH_ROWS, EventValues, Findings, History, PairedRows,
};
use crate::init::write::{api, file};
use sekali_try::samples::Sample;

/// More rows would only confirm what these show.
const MAX_ROWS: usize = 1000;

type Rows = Vec<Vec<Option<String>>>;

/// What a table's rows show.
#[derive(Default)]
pub(crate) struct Evidence {
    pub(crate) key: Vec<MappedColumn>,
    /// Whether some rows have null in the key, so that no event can have created them.
    pub(crate) has_rows_without_key: bool,
    /// Whether the table has a column `data`, and that holds something other than the objects.
    pub(crate) has_other_data: bool,
    pub(crate) findings: Findings,
    /// A line for the user: how much was compared, or why nothing was.
    pub(crate) note: String,
}

/// Reads the rows of one table.
struct RowReader<'a> {
    store: Store,
    matcher: Matcher<'a>,
}

impl Evidence {
    /// Compares rows and objects. If that is not possible, the note says why, and `init` uses only
    /// names.
    pub(crate) async fn gather(
        finder: Finder<'_>,
        config: &Config,
        matcher: Matcher<'_>,
    ) -> anyhow::Result<Self> {
        let mut evidence = Self {
            key: matcher.keys(finder.init.key.as_deref())?,
            ..Self::default()
        };
        let reader = RowReader {
            store: catalogue::open(config).await?,
            matcher,
        };

        let outcome = evidence.compare(finder, config, &reader).await;
        output::progress("");
        if let Err(error) = outcome {
            evidence.note = format!(
                "warning: the rows of {} were not compared, so only names were used: {error:#}",
                matcher.name
            );
        }
        Ok(evidence)
    }

    async fn compare(
        &mut self,
        finder: Finder<'_>,
        config: &Config,
        reader: &RowReader<'_>,
    ) -> anyhow::Result<()> {
        let Matcher {
            name,
            object,
            table,
            ..
        } = reader.matcher;
        let key_column = self
            .key
            .first()
            .map_or(&table.columns[0].name, |key| &key.column);
        let stored_keys = reader.column(key_column, None).await?;
        if stored_keys.is_empty() {
            return Ok(());
        }
        self.has_rows_without_key = !self.key.is_empty() && stored_keys.contains(&None);

        let ids: Vec<String> = stored_keys.into_iter().flatten().collect();
        let Some(requests) = objects(finder, config, reader.matcher, &ids).await? else {
            self.note = format!(
                "{name} has rows, which can show what each column holds; {}",
                advice(finder)
            );
            return Ok(());
        };

        output::progress(&format!(
            "comparing the rows of {name} with {} events or objects",
            requests.len()
        ));
        let events_reader = EventReader::new(finder.preset);
        let events = events_reader.values(object, &requests);
        anyhow::ensure!(!events.is_empty(), "no {} was found", object.name);

        let Some((column, path)) = self.find_key(finder, reader, &events).await? else {
            if let [key] = &mut self.key[..] {
                *key = key
                    .clone()
                    .doubted("is the key, but no row has the id of any object that was read");
            }
            anyhow::bail!("no row belongs to any of the objects; they may be of another account");
        };

        let histories = newest_histories(&events, &path);
        let paired_ids = histories.keys().map(|id| (*id).to_owned()).collect();
        let (columns, keys) = reader.paired(column, paired_ids).await?;
        let rows = PairedRows {
            columns,
            histories: keys.iter().map(|key| History(&histories[&**key])).collect(),
            time_offset: events_reader.time_offset(),
        };

        self.has_other_data = has_other_data(&rows, object);
        self.findings = learn::learn(&rows);
        self.describe(reader.matcher, keys.len(), histories.len());
        Ok(())
    }

    /// Corrects the key by the rows. Returns the column and the path by which rows and objects are
    /// paired.
    async fn find_key<'r>(
        &mut self,
        finder: Finder<'_>,
        reader: &'r RowReader<'_>,
        events: &[EventValues],
    ) -> anyhow::Result<Option<(&'r TableColumn, String)>> {
        let matcher = &reader.matcher;
        let fields = learn::identifying_values(events, &matcher.object.id_path());
        let values: Vec<String> = fields
            .values()
            .flatten()
            .map(|value| (*value).to_owned())
            .collect();

        let is_chosen = finder.init.key.is_some();
        let mut stored = Vec::new();
        let mut nulls = HashMap::new();
        for column in &matcher.table.columns {
            let is_in_key = self.key.iter().any(|part| part.column == column.name);
            let is_candidate = is_in_key || (!is_chosen && matcher.may_be_key(column));
            if !is_candidate {
                continue;
            }

            let among = Some((column.clone(), values.clone()));
            let matching_cells = reader.column(&column.name, among).await?;
            stored.push((
                column.name.clone(),
                matching_cells.into_iter().flatten().collect(),
            ));

            let sampled_cells = reader.column(&column.name, None).await?;
            let null_count = sampled_cells.iter().filter(|cell| cell.is_none()).count();
            nulls.insert(column.name.clone(), null_count);
        }

        let matches = learn::find_keys(&fields, &stored);
        let Some(best) = matcher.correct_key(&mut self.key, &matches, &nulls) else {
            return Ok(None);
        };
        self.has_rows_without_key = nulls[&best.column] > 0;
        Ok(matcher
            .column(&best.column)
            .map(|column| (column, best.path.clone())))
    }

    fn describe(&mut self, matcher: Matcher<'_>, rows: usize, objects: usize) {
        let findings = &self.findings;
        if let [key] = &mut self.key[..] {
            key.evidence = Some(format!("finds the rows of {rows} of {objects} objects"));
            let is_by_likeness = key
                .question
                .as_ref()
                .is_some_and(|question| question.is_by_likeness);
            if findings.is_conclusive() && is_by_likeness {
                key.question = None;
            }
        }

        self.note = format!(
            "{rows} rows of {} were compared with their objects",
            matcher.name
        );
        if findings.usable < ENOUGH_ROWS {
            self.note += &format!(
                "; with fewer than {ENOUGH_ROWS} usable ones, init asks you to confirm the \
                 columns that match a field by their values but not by their names"
            );
        } else if !findings.is_conclusive() {
            self.note += &format!(
                "; {} look stale, so init asks you to confirm the columns that match a field \
                 by their values but not by their names",
                findings.stale
            );
        }
    }
}

/// Returns whether some row has a value in `data` that lacks the id of the row's object.
fn has_other_data(rows: &PairedRows<'_>, object: &Object) -> bool {
    let Some(data) = rows
        .columns
        .iter()
        .find(|column| normalize(&column.name) == DATA)
    else {
        return false;
    };

    let is_object = |text: &str, history: &History<'_>| {
        let document: Value = serde_json::from_str(text).unwrap_or_default();
        let stored_id = document
            .pointer(&format!("/{}", object.id))
            .map(|id| id.to_string().replace('"', ""));
        stored_id.as_deref() == history.value(&object.id_path())
    };

    // An empty object is the usual default of a JSON column, and says as little as null.
    let mut cells = data.cells.iter().zip(&rows.histories);
    cells.any(|(cell, history)| {
        cell.as_deref()
            .is_some_and(|text| text != "{}" && !is_object(text, history))
    })
}

/// Returns whether the values of a lookup tell the referred rows apart.
/// `own` has the column that refers to them.
///
/// Example: a subscription's price equals `users.price` in every row.
/// But many users have that price, so it cannot find one.
fn finds_one_row(looked_up: &ColumnValues, own: &ColumnValues) -> bool {
    let mut referred = HashMap::new();
    for (value, key) in looked_up.cells.iter().zip(&own.cells) {
        if value.is_none() {
            continue;
        }
        let first_key = *referred.entry(value).or_insert(key);
        if first_key != key {
            return false;
        }
    }
    true
}

/// Names the options that would give `init` objects, without those that it was given.
fn advice(finder: Finder<'_>) -> String {
    let mut ways = vec![if finder.sample.is_some() {
        "put many events into the sample"
    } else {
        "run init again with --sample and a file of many events or objects"
    }];
    if finder.init.given_api_key().is_none() && api::has_objects(finder.preset) {
        ways.push("pass --api-key");
    }
    ways.join(", or ")
}

/// Returns the events or objects to compare with, or `None` if there is neither a sample of many
/// nor a key.
async fn objects(
    finder: Finder<'_>,
    config: &Config,
    matcher: Matcher<'_>,
    ids: &[String],
) -> anyhow::Result<Option<Vec<Sample>>> {
    if let Some(sample) = finder.sample.filter(|sample| !sample.all.is_empty()) {
        return Ok(Some(sample.all.clone()));
    }

    let init = finder.init;
    let Some(preset) = finder.preset else {
        return Ok(None);
    };
    if !api::has_objects(Some(preset)) {
        return Ok(None);
    }

    // With `--add`, the file may have the key already.
    let existing = config.source.iter().find(|source| {
        let is_meant = init
            .source
            .as_ref()
            .map_or(source.preset == init.preset, |id| *id == source.id);
        is_meant && source.api.is_some()
    });
    let drafted;
    let (config, id) = match (existing, init.given_api_key()) {
        (Some(source), _) => (config, &*source.id),
        (None, Some(reference)) => {
            let source = file::source(init, preset, "UNUSED") + &api::key_table(reference);
            drafted = Config::parse(&source, DEFAULT_FILE)?;
            (&drafted, preset.name)
        }
        (None, None) => return Ok(None),
    };
    let sources = config.sources_without_secrets()?;
    let sample = config.provider(&sources, id)?.object_sample()?;

    // The client records the pauses that an API asks for, which must not happen in the user's
    // database.
    let folder = tempfile::tempdir()?;
    let scratch = Sandbox::open(
        Database::Sqlite(folder.path().join("scratch.db")),
        None,
        Clock::System,
    )
    .await?;
    scratch.begin(None).await?;

    let title = &preset.title;
    let on_progress = |count| output::progress(&format!("read {count} objects from {title}"));
    let read = sample
        .read(&matcher.object.name, ids, scratch.store(), &on_progress)
        .await;
    scratch.close().await?;

    let as_request = |json: String| Sample {
        place: "the API".to_owned(),
        headers: http::HeaderMap::new(),
        body: sample_file::as_event(matcher.object, json.into()),
        ending: None,
    };
    Ok(Some(read?.into_iter().map(as_request).collect()))
}

/// Groups events by their value at `path`.
/// If there are too many groups, it keeps those that changed last.
fn newest_histories<'e>(
    events: &'e [EventValues],
    path: &str,
) -> BTreeMap<&'e str, Vec<&'e EventValues>> {
    let mut histories = BTreeMap::<&str, Vec<&EventValues>>::new();
    for event in events.iter().rev() {
        if let Some(Some(id)) = event.get(path)
            && (histories.len() < MAX_ROWS || histories.contains_key(&**id))
        {
            histories.entry(id).or_default().push(event);
        }
    }
    histories.values_mut().for_each(|history| history.reverse());
    histories
}

impl RowReader<'_> {
    async fn read(
        &self,
        columns: Vec<SampledColumn>,
        among: Option<(TableColumn, Vec<String>)>,
    ) -> anyhow::Result<Rows> {
        let limit = among
            .as_ref()
            .map_or(MAX_ROWS, |(_, values)| 2 * values.len());
        let table = self.matcher.name.to_owned();

        let rows = self
            .store
            .read(SampleRows {
                table,
                columns,
                among,
                limit,
            })
            .await;
        rows.context("could not read them")
    }

    async fn column(
        &self,
        name: &str,
        among: Option<(TableColumn, Vec<String>)>,
    ) -> anyhow::Result<Vec<Option<String>>> {
        let column = SampledColumn {
            name: name.to_owned(),
            through: None,
        };
        Ok(self.read(vec![column], among).await?.concat())
    }

    /// Reads the rows that have one of these ids in `key`.
    /// Returns their columns, and the id of each row.
    async fn paired(
        &self,
        key: &TableColumn,
        ids: Vec<String>,
    ) -> anyhow::Result<(Vec<ColumnValues>, Vec<String>)> {
        let mut columns = vec![self.without_cells(key, None)];
        for column in &self.matcher.table.columns {
            if column.name == key.name || !is_writable(column) {
                continue;
            }
            columns.push(self.without_cells(column, None));
            for lookup in self.matcher.possible_lookups(column) {
                columns.push(self.without_cells(column, Some(lookup)));
            }
        }

        let sampled = |column: &ColumnValues| SampledColumn {
            name: column.name.clone(),
            through: column.lookup.clone().map(|lookup| ReferredValue {
                table: lookup.table,
                referred: lookup.take,
                read: lookup.by,
            }),
        };
        let among = Some((key.clone(), ids.clone()));
        let mut rows = self
            .read(columns.iter().map(sampled).collect(), among)
            .await?;

        // Several rows can share an id if the key also has a tenant.
        // We cannot tell which one belongs to the object, so all are skipped.
        let mut counts: HashMap<String, usize> = ids.into_iter().map(|id| (id, 0)).collect();
        for id in rows.iter().filter_map(|row| row[0].as_ref()) {
            counts.entry(id.clone()).and_modify(|count| *count += 1);
        }
        rows.retain(|row| row[0].as_ref().is_some_and(|id| counts.get(id) == Some(&1)));

        for row in rows {
            for (column, cell) in columns.iter_mut().zip(row) {
                column.cells.push(cell);
            }
        }
        let keys = columns.remove(0).cells.into_iter().flatten().collect();

        let is_usable = |column: &&ColumnValues| {
            let own = columns.iter().find(|own| own.name == column.name);
            column.lookup.is_none() || own.is_some_and(|own| finds_one_row(column, own))
        };
        Ok((columns.iter().filter(is_usable).cloned().collect(), keys))
    }

    fn without_cells(&self, column: &TableColumn, lookup: Option<Lookup>) -> ColumnValues {
        ColumnValues {
            name: column.name.clone(),
            column_type: if lookup.is_some() {
                ColumnType::Other
            } else {
                column.column_type.clone()
            },
            lookup,
            is_nullable: column.is_nullable,
            default: constant_default(column).map(str::to_owned),
            is_required: column.is_required_in(self.matcher.database),
            cells: Vec::new(),
        }
    }
}
