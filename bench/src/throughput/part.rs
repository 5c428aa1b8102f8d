//! The types that describe a part of the comparison. The parts themselves are listed in `parts`.

use crate::contender::ContenderKind;
use crate::event::Ids;
use crate::product::Mode;
use crate::servers::Store;

/// One comparison, whose cases run in turn.
pub(crate) struct Part {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) cases: Vec<Case>,
    /// An extra measurement that runs once. Its rows follow those of the cases.
    pub(crate) scenario: Option<Scenario>,
    pub(crate) ratios: Vec<Ratio>,
}

/// A measurement with its own procedure.
#[derive(Clone, Copy)]
pub(crate) enum Scenario {
    Sustained(&'static [Store]),
    Snapshot,
    Backlog,
    SlowEffects,
    Neighbours,
    Deliver,
}

/// A contender with its store and traffic, which yields one table row.
#[derive(Clone, Copy)]
pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) who: ContenderKind,
    pub(crate) store: Store,
    pub(crate) ids: Ids,
    pub(crate) duplicates: usize,
    /// Whether the inbox is prefilled.
    pub(crate) is_full: bool,
}

/// Compares two rows, given by index, in rate and processor time.
pub(crate) struct Ratio {
    pub(crate) of: usize,
    pub(crate) over: usize,
}

impl Ratio {
    pub(crate) const fn new(of: usize, over: usize) -> Self {
        Self { of, over }
    }
}

impl Case {
    pub(crate) const fn new(name: &'static str, who: ContenderKind, store: Store) -> Self {
        Self {
            name,
            who,
            store,
            ids: Ids::Rising,
            duplicates: 0,
            is_full: false,
        }
    }

    pub(crate) fn random(self) -> Self {
        Self {
            ids: Ids::Random,
            ..self
        }
    }

    pub(crate) fn with_duplicates(self) -> Self {
        Self {
            duplicates: 20,
            ..self
        }
    }

    pub(crate) fn full(self) -> Self {
        Self {
            is_full: true,
            ..self
        }
    }
}

pub(crate) const ADMIT: ContenderKind = ContenderKind::Product(Mode::Admit);
pub(crate) const APPLY: ContenderKind = ContenderKind::Product(Mode::Apply);
pub(crate) const ANSWER: ContenderKind = ContenderKind::Product(Mode::Answer);
