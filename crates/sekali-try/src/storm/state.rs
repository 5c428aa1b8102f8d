//! What a check returned, in a form that two rounds can share.

use std::collections::{BTreeMap, BTreeSet};

use sekali_db::TextRows;

use super::renew::Renewed;
use crate::samples::edit::names_an_id;
use crate::trial::noise::{MaskUnit, Noise, NoiseCause, RunPeriod, VARIES};
use crate::trial::spelled;

/// What differs between two calm rounds, by the index of its column.
pub(super) type Varying = BTreeMap<usize, Noise>;

/// The rows of a check, sorted.
#[derive(Clone, Debug, Default)]
pub(super) struct State {
    /// Empty for a command, and for a server that returned no row.
    columns: Vec<String>,
    pub(super) rows: Vec<Vec<Option<String>>>,
    present: RunPeriod,
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        self.rows == other.rows
    }
}

impl State {
    pub(super) fn new(
        TextRows { columns, mut rows }: TextRows,
        round: &Renewed,
        began_ms: i64,
    ) -> Self {
        for value in rows.iter_mut().flatten().flatten() {
            *value = round.translate(value);
        }
        rows.sort_unstable();
        Self {
            columns,
            rows,
            present: RunPeriod::since(began_ms, None),
        }
    }

    /// Reads rows that are separated by `;`, whose values are separated by `,`.
    #[cfg(test)]
    pub(super) fn parse(rows: &str) -> Self {
        let row = |row: &str| row.split(',').map(|value| Some(value.into())).collect();
        Self {
            rows: rows.split(';').map(row).collect(),
            ..Self::default()
        }
    }

    /// Returns the state in which what varies is masked.
    pub(super) fn without(&self, varying: &Varying) -> Self {
        let mut state = self.clone();
        for row in &mut state.rows {
            for (index, noise) in varying {
                if let Some(Some(value)) = row.get_mut(*index) {
                    *value = noise.mask(value, &self.present);
                }
            }
        }
        state.rows.sort_unstable();
        state
    }

    /// Adds how it differs from another calm round to `varying`. Fails with the name of what
    /// differs if that does not look like a time or a generated key. A count or an amount that
    /// differs is no noise: it shows that the reset is incomplete. Nor is a status.
    pub(super) fn learn(&self, other: &Self, varying: &mut Varying) -> Result<(), String> {
        if self.rows.len() != other.rows.len() {
            return Err("the number of rows".to_owned());
        }

        for index in 0..self.width() {
            let values = self.column(index);
            let other_values = other.column(index);
            if values == other_values && !varying.contains_key(&index) {
                continue;
            }

            let has_only_tokens = values.iter().all(|value| is_token(value));
            let runs = [(values, &self.present), (other_values, &other.present)];
            let noise = varying.entry(index).or_default();
            noise.learn(&runs, NoiseCause::ChanceOrFault);

            let is_key = self
                .columns
                .get(index)
                .is_some_and(|name| names_an_id(name));
            let is_generated = noise.unit < MaskUnit::Words || is_key || has_only_tokens;
            if !is_generated || !noise.makes_alike(&runs) {
                return Err(self.column_name(index));
            }
        }

        if self.without(varying) == other.without(varying) {
            Ok(())
        } else {
            Err("their rows".to_owned())
        }
    }

    /// Finds a column `id` that a counter fills in new rows. If the reset restarts that counter,
    /// calm rounds get the same numbers, and other orders do not. `entities` has the events' own
    /// ids.
    pub(super) fn counter(
        &self,
        before: &Self,
        entities: &BTreeSet<String>,
    ) -> Option<(usize, Noise)> {
        let index = self
            .columns
            .iter()
            .position(|name| name.eq_ignore_ascii_case("id"))?;
        let old = BTreeSet::from_iter(before.column(index).into_iter().map(str::to_owned));
        let mut new = self.column(index);
        new.retain(|id| !old.contains(*id));

        let has_only_small_numbers = new.iter().all(|id| is_small_number(id));
        let has_generated_id = new.iter().any(|id| !entities.contains(*id));
        let has_other_columns = self.columns.len() > 1;
        if has_only_small_numbers && has_generated_id && has_other_columns {
            Some((index, Noise::all_but(old)))
        } else {
            None
        }
    }

    /// Returns whether two states would be equal without the columns that are named like ids and
    /// hold small numbers.
    pub(super) fn differs_only_in_keys(&self, other: &Self) -> bool {
        let mut keys = Varying::new();
        for (index, name) in self.columns.iter().enumerate() {
            let is_key = names_an_id(name) && self.column(index).into_iter().all(is_small_number);
            if is_key {
                keys.insert(index, Noise::all_but(BTreeSet::new()));
            }
        }
        self.without(&keys) == other.without(&keys)
    }

    /// Returns the number of columns.
    pub(super) fn width(&self) -> usize {
        self.rows.iter().map(Vec::len).max().unwrap_or(0)
    }

    /// Lists the values of a column that are not NULL.
    pub(super) fn column(&self, index: usize) -> Vec<&str> {
        let mut values: Vec<_> = self
            .rows
            .iter()
            .filter_map(|row| row.get(index)?.as_deref())
            .collect();
        values.sort_unstable();
        values
    }

    /// Counts the rows that have a value in a column.
    pub(super) fn count(&self, index: usize, value: &str) -> usize {
        let values = self.column(index);
        values.into_iter().filter(|other| *other == value).count()
    }

    pub(super) fn column_name(&self, index: usize) -> String {
        let is_alone = self.rows.iter().all(|row| row.len() == 1);
        match self.columns.get(index).filter(|name| *name != "?column?") {
            Some(name) => name.clone(),
            None if is_alone => "the result".to_owned(),
            None => format!("column {}", index + 1),
        }
    }

    /// Returns whether it has rows, and every value in them is masked.
    pub(super) fn has_only_varying(&self) -> bool {
        !self.rows.is_empty()
            && self
                .rows
                .iter()
                .flatten()
                .all(|value| value.as_deref() == Some(VARIES))
    }

    /// Formats the first rows on one line.
    pub(super) fn describe(&self) -> String {
        const SHOWN: usize = 5;
        let value = |(index, value): (usize, &Option<String>)| {
            let text: Option<String> = value.as_ref().map(|text| text.chars().take(80).collect());
            let name = self
                .columns
                .get(index)
                .map(|name| format!("{name} = "))
                .unwrap_or_default();
            name + &spelled(text.as_deref())
        };
        let row = |row: &Vec<_>| {
            row.iter()
                .enumerate()
                .map(value)
                .collect::<Vec<_>>()
                .join(", ")
        };

        let mut rows: Vec<String> = self.rows.iter().take(SHOWN).map(row).collect();
        match self.rows.len() {
            0 => rows.push("no rows".to_owned()),
            len if len > SHOWN => rows.push(format!("and {} more rows", len - SHOWN)),
            _ => {}
        }
        rows.join("; ")
    }
}

/// Returns whether a value looks like a generated token: long, and neither a sentence nor a list.
fn is_token(value: &str) -> bool {
    let digits = value.bytes().filter(u8::is_ascii_digit).count();
    let is_long = digits >= 10 || value.len() >= 20;
    is_long && !value.contains([' ', '"', ','])
}

fn is_small_number(value: &str) -> bool {
    value.parse::<u16>().is_ok()
}
