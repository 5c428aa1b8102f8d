//! Decides what the rows of a table are enough for. [`super::learn`] has counted in how many of them each field agrees.
//!
//! | the rows | result |
//! | --- | --- |
//! | all agree with the field of the column's name | written |
//! | are at least 100, vary, and all agree with exactly one field | written |
//! | agree with a field, but are too few, or with several fields, or only in most | a question, and the best field is written |
//! | agree only through a table of words | the same, since an unseen word cannot be translated |
//! | contradict the field of the column's name, and agree with no other | a question, and nothing is written |
//! | are constant or empty | they prove nothing, so the name decides |

use std::cmp::Reverse;

use sekali_db::{ColumnType, TableColumn};

use super::columns::{MappedColumn, Matcher, Unwritten, is_filter};
use super::effects::jq_path;
use super::envelope::{RECEIVED_AT, is_time_of_change, is_time_of_creation, is_writable};
use super::learn::{Candidate, ColumnFindings, Conversion, Findings};
use super::object::Field;
use super::questions::Question;
use super::quoted;

impl Matcher<'_> {
    fn findings_of(&self, column: &TableColumn) -> Option<(&Findings, &ColumnFindings)> {
        let findings = &self.evidence?.findings;
        let of_column = findings.columns.get(&column.name)?;
        (findings.usable > 0).then_some((findings, of_column))
    }

    /// Returns whether the rows have values in a column that no field gives.
    pub(super) fn has_unexplained_values(&self, column: &TableColumn) -> bool {
        self.findings_of(column).is_some_and(|(_, found)| {
            found.filled > 0 && found.candidates.first().is_none_or(|best| best.errors > 0)
        })
    }

    pub(super) fn differs_in_most_rows(&self, column: &TableColumn) -> bool {
        self.findings_of(column)
            .is_some_and(|(findings, found)| found.varies() && found.distinct * 2 > findings.usable)
    }

    /// Confirms, replaces or doubts what a column's name suggests.
    pub(super) fn check_against_rows(
        &self,
        column: &TableColumn,
        by_name: Result<MappedColumn, Unwritten>,
    ) -> Result<MappedColumn, Unwritten> {
        let Some((findings, found)) = self.findings_of(column) else {
            return by_name;
        };
        if column.is_primary || !is_writable(column) {
            return by_name;
        }

        // An object from an API has no event around it, so a value of the event cannot be checked.
        let is_checkable = |mapped: &&MappedColumn| {
            !mapped.from.starts_with("event:") && !mapped.from.starts_with('{')
        };
        let named = by_name.as_ref().ok().filter(is_checkable);
        let named_errors = named.and_then(|named| {
            let is_named = |candidate: &&Candidate| {
                candidate.conversion != Conversion::UnixNumber
                    && self.mapping_of(column, candidate).is_same(named)
            };
            found
                .candidates
                .iter()
                .find(is_named)
                .map(|candidate| candidate.errors)
        });
        let is_settling = findings.is_conclusive() && found.varies();
        if let (Some(named), Some(0)) = (named, named_errors) {
            return Ok(MappedColumn {
                evidence: (found.unusual > 0).then(|| evidence(findings, 0)),
                question: named
                    .question
                    .clone()
                    .filter(|_| !is_settling || is_enum(column)),
                ..named.clone()
            });
        }

        let ranked = self.ranked(column, found);
        let agreeing: Vec<&Candidate> = ranked
            .iter()
            .copied()
            .take_while(|candidate| candidate.errors == 0)
            .collect();
        let answer = |candidate: &&Candidate| MappedColumn {
            evidence: Some(evidence(findings, candidate.errors)),
            ..self.mapping_of(column, candidate)
        };
        let is_words = ranked
            .first()
            .is_some_and(|best| matches!(best.conversion, Conversion::Words(_)));
        let has_winner = match agreeing[..] {
            [] => false,
            [_] => true,
            [best, second, ..] => {
                self.has_exact_name(column, best) && !self.has_exact_name(column, second)
            }
        };
        if is_settling && has_winner && !is_words {
            return Ok(answer(&agreeing[0]));
        }

        // A handler's own clock is close to the provider's times, so only the strict rule above can take such a column from it.
        if is_time_of_creation(column) || is_time_of_change(column) {
            return match by_name {
                Ok(mapped) if found.filled == 0 || mapped.from == RECEIVED_AT => Ok(mapped),
                _ => self.without_field(column, Unwritten::NoLikelyField),
            };
        }

        // A field that misses more than a tenth of the rows is only offered. The application probably writes the others.
        if let Some(best) = ranked
            .first()
            .filter(|best| best.errors * 10 <= findings.usable)
        {
            let doubt = if is_words {
                "is translated by a table that was learned from its rows, so an event with another word becomes a dead letter; \
                 check each word, and add those that are missing".to_owned()
            } else if best.errors > 0 {
                format!(
                    "differs from its likeliest field in {} of {} rows",
                    best.errors, findings.usable
                )
            } else if agreeing.len() > 1 {
                format!("agrees with several fields in all {} rows", findings.usable)
            } else {
                format!(
                    "agrees with a field in all {} rows, but too few of them differ to rule out chance",
                    findings.usable
                )
            };
            let answers = ranked.iter().map(answer).chain(named.cloned());
            return Question::new(doubt).offering(answers).with_likeliest();
        }

        let partly_agreeing = ranked.iter().map(answer);
        let Some(named) = named.cloned() else {
            if by_name.is_ok() || ranked.is_empty() {
                return by_name;
            }
            let question =
                Question::new("is not written, because no field agrees with enough of its rows");
            return Err(Unwritten::Asked(question.offering(partly_agreeing)));
        };
        match named_errors {
            // No event has the field, and no row a value.
            None if found.filled == 0 => Ok(named),
            Some(errors) => {
                let doubt = format!(
                    "differs from the field of its name in {errors} of {} rows",
                    findings.usable
                );
                Question::new(doubt)
                    .offering([named].into_iter().chain(partly_agreeing))
                    .with_likeliest()
            }
            None => Err(Unwritten::Asked(
                Question::new(
                    "is not written, because most of its rows differ from the field of its name",
                )
                .offering(partly_agreeing.chain([named])),
            )),
        }
    }

    /// Lists the candidates that say something about a column, the best first.
    fn ranked<'f>(&self, column: &TableColumn, found: &'f ColumnFindings) -> Vec<&'f Candidate> {
        // Any constant field agrees with a constant column, so that needs a similar name.
        let is_telling = |candidate: &&Candidate| {
            let confirms_name = found.filled > 0
                && candidate.errors == 0
                && self.likeness(column, &candidate.path).is_similar();
            found.is_explained_by(candidate) || confirms_name
        };
        let mut ranked: Vec<&Candidate> = found.candidates.iter().filter(is_telling).collect();

        // A table of words can be made for any field that goes along with the right one.
        let is_words = |candidate: &Candidate| matches!(candidate.conversion, Conversion::Words(_));
        let fewest_errors = ranked
            .iter()
            .filter(|candidate| !is_words(candidate))
            .map(|candidate| candidate.errors)
            .min();
        ranked.retain(|candidate| {
            !is_words(candidate) || fewest_errors.is_none_or(|errors| candidate.errors < errors)
        });

        let status = self.object.status().map(|field| &field.path);
        ranked.sort_by_key(|candidate| {
            let likeness = self.likeness(column, &candidate.path);
            let is_described = self.object.description.iter().any(|known| {
                known
                    .fields()
                    .any(|(name, _)| candidate.path.strip_prefix(&known.at) == Some(name))
            });
            (
                candidate.errors,
                !(is_words(candidate) && status == Some(&candidate.path)),
                is_words(candidate) && !is_described,
                Reverse(likeness.is_similar().then_some(likeness)),
                candidate.conversion != Conversion::Plain,
                !is_described && !is_filter(&candidate.path),
                !candidate.path.starts_with(&self.object.at),
                candidate.path.len(),
            )
        });
        let best_words = ranked.iter().copied().find(|candidate| is_words(candidate));
        ranked.retain(|candidate| {
            !is_words(candidate) || best_words.is_some_and(|best| best.path == candidate.path)
        });
        ranked
    }

    /// Returns whether a field on the object itself has the column's name. A subscription's `plan/active` is not its `active`.
    fn has_exact_name(&self, column: &TableColumn, candidate: &Candidate) -> bool {
        let is_own_member = candidate
            .path
            .strip_prefix(&self.object.at)
            .is_some_and(|name| !name.contains('/'));
        let is_named = self
            .field(column)
            .is_some_and(|(_, field)| field.path == candidate.path);
        is_named || (is_own_member && self.likeness(column, &candidate.path).is_exact())
    }

    /// Turns a candidate into a column's options.
    fn mapping_of(&self, column: &TableColumn, candidate: &Candidate) -> MappedColumn {
        let path = &candidate.path;
        let outside = Field {
            name: String::new(),
            path: path.clone(),
            kind: None,
        };
        let field = self.object.field_at(path).unwrap_or(&outside);
        let mut mapped = if is_filter(path) {
            self.compute(column, path)
        } else {
            self.fill(column, field)
                .unwrap_or_else(|| self.plain(column, field))
        };
        mapped.lookup.clone_from(&candidate.lookup);
        mapped.real_value.clone_from(&candidate.real_value);
        mapped.minor_units = None;

        match &candidate.conversion {
            Conversion::Plain => {}
            Conversion::UnixNumber => {
                (mapped.needs_time_as_number, mapped.needs_time_as_text) = (true, false)
            }
            Conversion::MinorUnits => match self.object.currency_of(field) {
                Some(currency) => mapped.minor_units = Some(currency),
                None => mapped.translation = Some("tonumber / 100".to_owned()),
            },
            Conversion::UpperCase => mapped.translation = Some("ascii_upcase".to_owned()),
            Conversion::LowerCase => mapped.translation = Some("ascii_downcase".to_owned()),
            Conversion::Words(table) => {
                mapped.words = table.clone().into_iter().collect();
                mapped.translation = Some(words_filter(&mapped.words));
            }
            Conversion::JoinedWith(second) => {
                mapped.from = join_filter(path, second).unwrap_or_default()
            }
        }
        mapped
    }
}

fn is_enum(column: &TableColumn) -> bool {
    matches!(column.column_type, ColumnType::Enum(_))
}

/// Example: "agrees in 194 of 200 rows; 6 rows look stale".
fn evidence(findings: &Findings, errors: usize) -> String {
    let agrees = format!(
        "agrees in {} of {} rows",
        findings.usable - errors,
        findings.usable + findings.stale
    );
    match findings.stale {
        0 => agrees,
        1 => agrees + "; 1 row looks stale",
        stale => format!("{agrees}; {stale} rows look stale"),
    }
}

/// Writes the jq filter that translates words. An unknown word fails, since any value that we made up could be taken for a real one.
fn words_filter(words: &[(String, String)]) -> String {
    let pairs: Vec<String> = words
        .iter()
        .map(|(theirs, own)| format!("{}: {}", quoted(theirs), quoted(own)))
        .collect();
    format!(
        r#"tostring as $word | {{{}}}[$word] // error("no translation for " + $word)"#,
        pairs.join(", ")
    )
}

/// Writes the jq filter that joins two members of one object. An event without the first leaves the column as it is.
fn join_filter(first: &str, second: &str) -> Option<String> {
    let ((parent, first), (_, second)) = first.rsplit_once('/').zip(second.rsplit_once('/'))?;
    Some(format!(
        r#"{} | objects | select(has({})) | [{}, {}] | map(select(. != null and . != "")) | if . == [] then null else join(" ") end"#,
        jq_path(parent)?,
        quoted(first),
        jq_path(&format!("/{first}"))?,
        jq_path(&format!("/{second}"))?
    ))
}
