//! The counts of a round.

use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Count {
    Statements,
    RoundTrips,
    Commits,
    /// Rows and index entries that are inserted, changed or deleted.
    Entries,
    BytesLogged,
    Allocations,
    Instructions,
    /// Callgrind hides the processor's own SHA-256, so hashing takes many times its real share.
    InstructionsWithoutHashing,
}

impl Count {
    pub(super) const ALL: [Self; 8] = [
        Self::Statements,
        Self::RoundTrips,
        Self::Commits,
        Self::Entries,
        Self::BytesLogged,
        Self::Allocations,
        Self::Instructions,
        Self::InstructionsWithoutHashing,
    ];

    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Statements => "statements",
            Self::RoundTrips => "round trips",
            Self::Commits => "commits",
            Self::Entries => "rows and index entries",
            Self::BytesLogged => "bytes logged",
            Self::Allocations => "allocations",
            Self::Instructions => "1,000 instructions",
            Self::InstructionsWithoutHashing => "without SHA-256",
        }
    }

    fn unit(self) -> f64 {
        match self {
            Self::Instructions | Self::InstructionsWithoutHashing => 1000.0,
            _ => 1.0,
        }
    }
}

/// The counts that are known.
#[derive(Clone, Debug, Default)]
pub(super) struct Cost(BTreeMap<Count, i64>);

impl Cost {
    pub(super) fn add(&mut self, count: Count, amount: i64) {
        *self.0.entry(count).or_default() += amount;
    }

    pub(super) fn without(mut self, other: Self) -> Self {
        for (count, amount) in other.0 {
            self.add(count, -amount);
        }
        self
    }

    /// Keeps the lower of each count.
    /// Periodic work may fall into a round, but nothing makes one cheaper than it is.
    pub(super) fn keep_least(&mut self, other: Self) {
        for (count, amount) in other.0 {
            let least = self.0.entry(count).or_insert(amount);
            *least = amount.min(*least);
        }
    }

    /// Returns the cells of a table's row, for one of `len` events.
    pub(super) fn cells(&self, len: usize) -> String {
        let cell = |count: Count| {
            let share = *self.0.get(&count)? as f64 / len as f64 / count.unit();
            Some(match share {
                _ if share >= 100.0 || share.fract() == 0.0 => format!("{share:.0}"),
                1.0.. => format!("{share:.1}"),
                _ => format!("{share:.3}"),
            })
        };
        Count::ALL
            .map(|count| cell(count).unwrap_or_default())
            .join(" | ")
    }
}
