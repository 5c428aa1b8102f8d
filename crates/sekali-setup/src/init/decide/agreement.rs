//! Decides for each column whether its rows identify its field, or leave a question.
//! [`super::learn`] has counted the rows in which each field agrees.
//!
//! | the rows | result |
//! | --- | --- |
//! | all agree with the field of the column's name, and no other is as well named | written |
//! | are at least 100, vary, and all agree with exactly one field | written |
//! | all agree with a field, but are too few | one question for all such columns, and the field is written |
//! | agree with several fields, or only in nine of ten | a question, and the best field is written |
//! | contradict the field of the column's name, and agree with no other | a question, and nothing is written |
//! | are constant or empty | they prove nothing, so all such columns share a question, and the field of its name is written |
//! | refute a lookup | it is neither written nor offered |
//!
//! A column with a few words, such as a state, also follows the rules in [`words`].

use std::cmp::Reverse;

use sekali_db::{ColumnType, TableColumn};

use super::columns::{MappedColumn, Matcher, Unwritten, is_filter};
use super::envelope::{RECEIVED_AT, is_time_of_change, is_time_of_creation, is_writable};
use super::learn::{Candidate, ColumnFindings, Conversion, Findings};
use super::questions::Question;
use crate::init::quoted;
use crate::init::read::object::Field;
use crate::init::write::effects::jq_path;

mod words;

impl Matcher<'_> {
    fn findings_of(&self, column: &TableColumn) -> Option<(&Findings, &ColumnFindings)> {
        let findings = &self.evidence?.findings;
        if findings.usable == 0 {
            return None;
        }
        Some((findings, findings.columns.get(&column.name)?))
    }

    /// Returns whether the rows have values in a column that no field gives.
    pub(crate) fn has_unexplained_values(&self, column: &TableColumn) -> bool {
        self.findings_of(column).is_some_and(|(_, found)| {
            found.filled > 0 && found.candidates.first().is_none_or(|best| best.errors > 0)
        })
    }

    pub(crate) fn differs_in_most_rows(&self, column: &TableColumn) -> bool {
        self.findings_of(column)
            .is_some_and(|(findings, found)| found.varies() && found.distinct * 2 > findings.usable)
    }

    /// Confirms, replaces or doubts what a column's name suggests.
    pub(crate) fn check_against_rows(
        &self,
        column: &TableColumn,
        by_name: Result<MappedColumn, Unwritten>,
    ) -> Result<MappedColumn, Unwritten> {
        let Some((findings, found)) = self.findings_of(column) else {
            return by_name;
        };
        // The whole object is no field, and was compared by its id.
        if column.is_primary || !is_writable(column) || self.whole_object(column).is_some() {
            return by_name;
        }

        let check = ColumnCheck {
            matcher: self,
            column,
            findings,
            found,
            ranked: self.ranked(column, found),
        };
        let by_name = check.without_refuted_lookups(by_name);

        // An object from an API has no event around it, so a value of the event cannot be checked.
        let is_checkable = |mapped: &&MappedColumn| {
            !mapped.from.starts_with("event:") && !mapped.from.starts_with('{')
        };
        let named = by_name.as_ref().ok().filter(is_checkable);

        // An enum that may lack the provider's values is not written, but its question has the
        // field of its name.
        let namesake = match &by_name {
            Err(Unwritten::Asked(question)) => question.answers.first(),
            _ => named,
        };
        let copy = check.copy_of_words(namesake);
        if copy.is_none()
            && let Some(table) = check.table_of_state(namesake)
        {
            return Err(check.ask_for_translation(table, namesake));
        }

        if let Some(named) = named.filter(|named| check.errors_of(named) == Some(0)) {
            return check.confirm(named);
        }
        if copy.is_none()
            && let Some(table) = check.table_of_followed_field()
        {
            return Err(check.ask_for_translation(table, namesake));
        }
        if let Some(learned) = check.learn(named) {
            return learned;
        }
        if let Some(copy) = copy {
            return copy.with_likeliest();
        }

        // No field agrees. If the column is named like a time of the row itself, it has the old
        // handler's own clock.
        if is_time_of_creation(column) || is_time_of_change(column) {
            return match by_name {
                Ok(mapped) if found.filled == 0 || mapped.from == RECEIVED_AT => Ok(mapped),
                _ => self.without_field(column, Unwritten::NoLikelyField),
            };
        }

        match named {
            Some(named) => check.contradict(named),
            None if by_name.is_ok() || check.ranked.is_empty() => by_name,
            None => {
                let question = Question::new(
                    "is not written, because no field clearly matches the values in your rows",
                );
                Err(Unwritten::Asked(question.offering(check.answers())))
            }
        }
    }

    /// Lists the candidates that say something about a column, the best first.
    fn ranked<'f>(&self, column: &TableColumn, found: &'f ColumnFindings) -> Vec<&'f Candidate> {
        // Any constant field agrees with a constant column, so that needs a similar name.
        let is_telling = |candidate: &&Candidate| {
            let confirms_name = found.filled > 0
                && candidate.errors == 0
                && self.likeness(column, &candidate.path).is_similar();
            let is_refuted_lookup = candidate.lookup.is_some()
                && candidate.errors > 1
                && candidate.errors * 10 > found.filled;
            let is_supported =
                found.is_explained_by(candidate) || found.has_values_of(candidate) || confirms_name;
            is_supported && !is_refuted_lookup
        };
        let mut ranked: Vec<&Candidate> = found.candidates.iter().filter(is_telling).collect();

        // Fewer errors come first. Equals are told apart by a similar name, no conversion, a field
        // that the preset knows, a field of the object itself, and a short path.
        ranked.sort_by_key(|candidate| {
            let likeness = self.likeness(column, &candidate.path);
            (
                candidate.errors,
                Reverse(likeness.if_similar()),
                candidate.conversion != Conversion::Plain,
                !self.is_described(&candidate.path) && !is_filter(&candidate.path),
                !candidate.path.starts_with(&self.object.at),
                candidate.path.len(),
            )
        });
        ranked
    }

    /// Returns whether the preset knows a field.
    fn is_described(&self, path: &str) -> bool {
        self.object.description.iter().any(|known| {
            known
                .fields()
                .any(|(name, _)| path.strip_prefix(&known.at) == Some(name))
        })
    }

    /// Returns whether a field on the object itself has the column's name.
    /// A subscription's `plan/active` is not its `active`.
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
                mapped.needs_time_as_number = true;
            }
            Conversion::MinorUnits => match self.object.currency_of(field) {
                Some(currency) => mapped.minor_units = Some(currency),
                None => mapped.translation = Some("tonumber / 100".to_owned()),
            },
            // With this zone, the time is not moved to UTC.
            Conversion::LocalTime => mapped.translation = Some(r#". + " UTC""#.to_owned()),
            Conversion::UpperCase => mapped.translation = Some("ascii_upcase".to_owned()),
            Conversion::LowerCase => mapped.translation = Some("ascii_downcase".to_owned()),
            Conversion::Capitalized => {
                let filter = "(.[:1] | ascii_upcase) + (.[1:] | ascii_downcase)";
                mapped.translation = Some(filter.to_owned());
            }
            Conversion::JoinedWith(second) => {
                mapped.from = join_filter(path, second).unwrap_or_default()
            }
        }
        mapped
    }
}

/// What the rows say about one column.
struct ColumnCheck<'a> {
    matcher: &'a Matcher<'a>,
    column: &'a TableColumn,
    findings: &'a Findings,
    found: &'a ColumnFindings,
    /// The candidates that say something about it, the best first.
    ranked: Vec<&'a Candidate>,
}

impl ColumnCheck<'_> {
    fn answer(&self, candidate: &Candidate) -> MappedColumn {
        MappedColumn {
            evidence: Some(evidence(self.findings, candidate.errors)),
            ..self.matcher.mapping_of(self.column, candidate)
        }
    }

    /// Lists the candidates as answers. If one agrees in all rows, those that do not are left out.
    fn answers(&self) -> impl Iterator<Item = MappedColumn> {
        let offered = if self.agreeing().is_empty() {
            &self.ranked
        } else {
            self.agreeing()
        };
        offered.iter().map(|candidate| self.answer(candidate))
    }

    /// Returns the candidates that agree in all rows.
    fn agreeing(&self) -> &[&Candidate] {
        let count = self
            .ranked
            .partition_point(|candidate| candidate.errors == 0);
        &self.ranked[..count]
    }

    /// Returns `None` if the mapping gives less than half of the column's values, or no event has
    /// its field.
    fn errors_of(&self, mapped: &MappedColumn) -> Option<usize> {
        let gives_mapping = |candidate: &&Candidate| {
            candidate.conversion != Conversion::UnixNumber
                && self
                    .matcher
                    .mapping_of(self.column, candidate)
                    .is_same(mapped)
        };
        Some(self.found.candidates.iter().find(gives_mapping)?.errors)
    }

    /// Removes the lookups that the names suggest, and that more than a tenth of the rows
    /// contradict.
    fn without_refuted_lookups(
        &self,
        by_name: Result<MappedColumn, Unwritten>,
    ) -> Result<MappedColumn, Unwritten> {
        let is_refuted = |mapped: &MappedColumn| {
            let is_tolerable = |errors| errors <= 1 || errors * 10 <= self.findings.usable;
            mapped.lookup.is_some()
                && self.found.filled > 0
                && !self.errors_of(mapped).is_some_and(is_tolerable)
        };

        let Ok(mut mapped) = by_name else {
            return by_name;
        };
        if let Some(question) = &mut mapped.question {
            question.answers.retain(|answer| !is_refuted(answer));
        }
        if !is_refuted(&mapped) {
            return Ok(mapped);
        }

        match mapped.question {
            Some(question) if !question.answers.is_empty() => question.with_likeliest(),
            _ => Err(Unwritten::NoLikelyField),
        }
    }

    /// Returns whether there are enough rows with different values to rule out chance.
    fn is_conclusive(&self) -> bool {
        self.findings.is_conclusive() && self.found.varies()
    }

    /// Accepts the field of the column's name, which agrees in all rows.
    fn confirm(&self, named: &MappedColumn) -> Result<MappedColumn, Unwritten> {
        let Self {
            matcher, column, ..
        } = self;
        let is_constant = self.found.unusual == 0;

        let mut mapped = named.clone();
        mapped.evidence = if is_constant {
            None
        } else {
            Some(evidence(self.findings, 0))
        };
        if self.is_conclusive() && !is_enum(column) {
            mapped.question = None;
        }

        // A constant column proves nothing.
        // Example: the application's own `locked` is false in every row, and so is GitHub's.
        if is_constant && !matcher.is_named_after_provider(named) {
            let doubt = "has one value or none in all rows that were compared, so init cannot \
                tell whether the provider or your application sets it";
            mapped.question.get_or_insert(Question::shared(doubt));
        }

        // Example: Paddle's `details/adjusted_totals/total` equals `details/totals/total` until
        // there is a refund.
        let at = &matcher.object.at;
        let is_nested = |path: &str| path.strip_prefix(at).is_some_and(|name| name.contains('/'));
        let is_twin = |candidate: &&&Candidate| {
            candidate.path != named.from
                && is_nested(&candidate.path)
                && matcher.likeness(column, &candidate.path).has_whole_name
        };
        let twins: Vec<MappedColumn> = self
            .agreeing()
            .iter()
            .filter(is_twin)
            .map(|twin| self.answer(twin))
            .collect();
        if !is_nested(&named.from) || twins.is_empty() {
            return Ok(mapped);
        }

        Question::new("matches the values of several fields that have its name")
            .offering([mapped].into_iter().chain(twins))
            .with_likeliest()
    }

    /// Takes the best candidate, with a question unless the rows settle it.
    /// Returns `None` if it is not good enough to be written.
    fn learn(&self, named: Option<&MappedColumn>) -> Option<Result<MappedColumn, Unwritten>> {
        let best = *self.ranked.first()?;
        let rows = self.findings.usable;
        let is_close = best.errors * 10 <= rows;
        let is_good_enough =
            is_close || (self.found.has_values_of(best) && self.found.filled * 2 >= rows);
        if !is_good_enough {
            return None;
        }

        let has_exact_name = |candidate| self.matcher.has_exact_name(self.column, candidate);
        let is_tie = self
            .agreeing()
            .get(1)
            .is_some_and(|second| !has_exact_name(best) || has_exact_name(second));

        let doubt = if best.errors > 0 {
            format!(
                "differs from its likeliest field in {} of {rows} rows",
                best.errors
            )
        } else if is_tie {
            format!("agrees with several fields in all {rows} rows")
        } else if !self.is_conclusive() {
            let doubt = format!(
                "agrees with a field in all {rows} usable rows, which is not enough to be sure"
            );

            // If the column's name suggests another field, the user has to choose between the two.
            if named.is_none_or(|named| named.from == best.path) {
                let question = Question::shared(doubt).offering(self.answers());
                return Some(question.with_likeliest());
            }
            doubt
        } else {
            return Some(Ok(self.answer(best)));
        };

        let question = Question::new(doubt).offering(self.answers().chain(named.cloned()));
        Some(question.with_likeliest())
    }

    /// Asks about the field of the column's name, from which some rows differ.
    fn contradict(&self, named: &MappedColumn) -> Result<MappedColumn, Unwritten> {
        let errors = self.errors_of(named);
        let rows = self.findings.usable;
        if errors.is_none() && self.found.filled == 0 {
            // No event has the field, and no row a value.
            return self.confirm(named);
        }

        let is_harmless = self.found.filled == 0;
        let is_needed = errors.is_some() && self.column.is_required_in(self.matcher.database);
        let is_close = errors.is_some_and(|errors| errors <= 1 || errors * 10 <= rows);
        if is_harmless || is_needed || is_close {
            let count = errors.map_or("most".to_owned(), |errors| errors.to_string());
            return Question::new(format!(
                "differs from the field of its name in {count} of {rows} rows"
            ))
            .offering([named.clone()].into_iter().chain(self.answers()))
            .with_likeliest();
        }

        let question = Question::new(
            "is not written, because too many of its values differ from the field of its name",
        );
        Err(Unwritten::Asked(
            question.offering(self.answers().take(2).chain([named.clone()])),
        ))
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

/// Writes the jq filter that joins two members of one object.
/// An event without the first leaves the column as it is.
fn join_filter(first: &str, second: &str) -> Option<String> {
    let (parent, first) = first.rsplit_once('/')?;
    let (_, second) = second.rsplit_once('/')?;
    Some(format!(
        "{} | objects | select(has({})) | [{}, {}] | map(select(. != null and . != \"\")) | \
         if . == [] then null else join(\" \") end",
        jq_path(parent)?,
        quoted(first),
        jq_path(&format!("/{first}"))?,
        jq_path(&format!("/{second}"))?
    ))
}
