//! Applies events once, to tables in a scratch database, so that `init` can show what its file
//! does.

use std::collections::BTreeSet;

use sekali_db::{Database, Sandbox, is_same_table};
use sekali_model::clock::Clock;
use sekali_node::config::Config;
use sekali_sources::{Effect, NeededRow, ValuePath};

use super::runner::Runner;
use super::search::LossKind;
use super::subject::TestSubject;
use super::{explain, rows};
use crate::samples::{Sample, with_events};

/// Returns lines that show the resulting rows, and the first event that was lost.
///
/// `config` must have one source, and `schema` must be SQL for SQLite.
pub async fn preview(
    config: Config,
    schema: String,
    samples: Vec<Sample>,
) -> anyhow::Result<Vec<String>> {
    let mut subject = TestSubject::new(config, None, |source| with_events(samples, source))?;
    let needed = rows_of_application(&subject);
    subject.setup = Some(schema + &needed.iter().map(insert).collect::<String>());

    let folder = tempfile::tempdir()?;
    let sandbox = Sandbox::open(
        Database::Sqlite(folder.path().join("scratch.db")),
        None,
        Clock::manual(0),
    )
    .await?;

    // Keep only the root cause. The rest of the error is advice about the test database of
    // `sekali test`, which does not apply here.
    let runner = Runner::start(&subject, &sandbox, &[])
        .await
        .map_err(|error| anyhow::anyhow!("{}", error.root_cause()))?;
    let run = runner.run(&Vec::from_iter(0..subject.events.len())).await?;

    let tables = runner
        .normalizer
        .normalize(&run.after, &run.before, &run.period);
    let mut lines = rows::listing(&tables);
    for table in BTreeSet::from_iter(needed.iter().map(|row| &row.table)) {
        lines.push(format!(
            "the trial began with the rows that these events need in {table}"
        ));
    }

    let first_lost = run
        .deliveries
        .iter()
        .find(|delivery| LossKind::of(delivery).is_some());
    if let Some(delivery) = first_lost {
        let cause = without_filter(explain::cause(delivery).unwrap_or_default(), &subject);
        lines.push(format!(
            "warning: {} was not applied: {cause}",
            subject.events[delivery.event].name
        ));
    } else if tables.is_empty() {
        lines.push("no row is left".to_owned());
    }

    sandbox.close().await?;
    Ok(lines)
}

/// Replaces the text and the error of a failed jq filter.
/// The user has not written that filter, so they would explain nothing.
fn without_filter(cause: String, subject: &TestSubject) -> String {
    let rows = subject.source.effects.iter().filter_map(Effect::any_row);
    for (column, value) in rows.flat_map(|row| row.names().zip(row.columns())) {
        if let Some(filter @ ValuePath::Jq(_)) = value.from.0.first()
            && cause.contains(&filter.as_in_preset())
        {
            return format!("the file has no translation of its value for the column {column}");
        }
    }
    cause
}

/// Lists the rows that the events need, and that no effect creates.
fn rows_of_application(subject: &TestSubject) -> BTreeSet<NeededRow> {
    let is_created = |table: &str| {
        let mut rows = subject.source.effects.iter().filter_map(Effect::any_row);
        rows.any(|row| row.write.kind().inserts() && is_same_table(row.key.table(), table))
    };
    subject
        .events
        .iter()
        .flat_map(|event| event.readings.iter().flatten())
        .filter(|reading| reading.is_taken)
        .flat_map(|reading| &reading.needed_rows)
        .filter(|row| !row.key.is_empty() && !is_created(&row.table))
        .cloned()
        .collect()
}

fn insert(row: &NeededRow) -> String {
    let mut columns = Vec::new();
    let mut values = Vec::new();
    for (column, value) in &row.key {
        columns.push(format!("\"{column}\""));
        values.push(format!("'{}'", value.replace('\'', "''")));
    }

    format!(
        "insert or ignore into \"{}\" ({}) values ({});\n",
        row.table,
        columns.join(", "),
        values.join(", ")
    )
}
