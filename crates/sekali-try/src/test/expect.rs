//! `--expect`: the final rows and messages as a TOML file, with a `[[table]]` for each row.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, bail};
use sekali_model::text::unsafe_text::escape_json;
use toml::Value;

use super::rows::{TableContents, TestRow};
use super::search::SearchResult;
use super::{diff, read_text};
use crate::samples::edit;
use crate::trial::{CaseResult, TrialCase, TrialReport, shortened};

const HEAD: &str = "# The rows that `sekali test` expects. `--update` writes this file. NULL and \
                    generated keys are left out.\n";

pub(super) fn read(path: &Path) -> anyhow::Result<TableContents> {
    let name = path.display();
    if !path.exists() {
        bail!("--expect: there is no file {name}; --update writes it");
    }

    let written: std::collections::BTreeMap<String, Vec<toml::Table>> =
        toml::from_str(&read_text("--expect", path)?)
            .with_context(|| format!("--expect: {name} must have a [[TABLE]] for each row"))?;

    let cell = |(column, value): (String, Value)| match value {
        Value::String(text) => Ok((column, text)),
        Value::Integer(number) => Ok((column, number.to_string())),
        _ => bail!(
            "--expect: in {name}, write the value of {column} in quotes, as the database spells it"
        ),
    };
    let table = |rows: Vec<toml::Table>| {
        rows.into_iter()
            .map(|row| row.into_iter().map(cell).collect())
            .collect::<anyhow::Result<Vec<TestRow>>>()
    };
    written
        .into_iter()
        .map(|(name, rows)| Ok((name, table(rows)?)))
        .collect()
}

pub(super) fn compare(path: &Path, expected: &TableContents, found: &SearchResult) -> TrialCase {
    let name = path.display();
    let normalizer = &found.normalizer;

    // The file may have columns that `--ignore` leaves out of the result.
    let mut expected = expected.clone();
    for (table, column) in &normalizer.ignored {
        for row in expected.get_mut(table).into_iter().flatten() {
            row.remove(column);
        }
        expected
            .entry(table.clone())
            .or_default()
            .retain(|row| !row.is_empty());
    }

    let differences = diff::compare(normalizer, [&found.rows(true), &expected]);
    if differences.is_empty() {
        return TrialCase::new(
            "expect",
            CaseResult::Ok,
            format!("the rows are those in {name}"),
        );
    }

    let describe =
        |difference: &diff::RowDifference| difference.describe(["after the events", "in the file"]);
    TrialCase {
        details: shortened(differences.iter().map(describe).collect()),
        remedy: Some("if the rows are right, run again with --update".to_owned()),
        facts: [("differences".to_owned(), serde_json::json!(differences))]
            .into_iter()
            .collect(),
        ..TrialCase::new(
            "expect",
            CaseResult::Fault,
            format!("the rows differ from those in {name}"),
        )
    }
}

/// Writes the file, unless the report has a fault.
/// The rows of a faulty run must not become the expected ones.
pub(super) fn update(
    path: &Path,
    found: &SearchResult,
    report: &TrialReport,
) -> anyhow::Result<TrialCase> {
    let name = path.display();
    if report.count(CaseResult::Fault) > 0 {
        return Ok(TrialCase::new(
            "expect",
            CaseResult::Skipped,
            format!("{name} was not written, because of the faults"),
        ));
    }

    let mut text = HEAD.to_owned();
    for (table, rows) in found.rows(true) {
        for row in rows {
            let _ = writeln!(text, "\n[[{}]]", key(&table));
            for (column, value) in row {
                let _ = writeln!(text, "{} = {}", key(&column), quoted(&value));
            }
        }
    }

    replace(path, &text).with_context(|| format!("could not write {name}"))?;
    Ok(TrialCase::new(
        "expect",
        CaseResult::Ok,
        format!("{name} was written"),
    ))
}

/// Writes a file through a temporary one, so that a full disk leaves the old file intact.
fn replace(path: &Path, text: &str) -> std::io::Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    if path.exists() && !path.is_file() {
        return std::fs::write(path, text);
    }

    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let mut new = tempfile::Builder::new()
        .permissions(std::fs::Permissions::from_mode(0o666))
        .tempfile_in(path.parent().unwrap_or(&path))?;
    new.write_all(text.as_bytes())?;
    new.persist(&path).map(drop).map_err(|failed| failed.error)
}

fn key(name: &str) -> String {
    let is_bare = !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    if is_bare {
        name.to_owned()
    } else {
        escape_json(&edit::quoted(name)).into_owned()
    }
}

/// Formats a TOML string. Prefers a literal string for text with quotes, such as JSON, which is
/// easier to read without escapes.
fn quoted(text: &str) -> String {
    let is_plain = !text.contains(['\'', '\n']) && escape_json(text) == text;
    if is_plain && text.contains(['"', '\\']) {
        format!("'{text}'")
    } else {
        escape_json(&edit::quoted(text)).into_owned()
    }
}
