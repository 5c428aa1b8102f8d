//! State machines: the transitions that an entity may take from each state. No I/O.
//!
//! Events arrive in any order, so there are three reasons not to allow a transition: the state is
//! already reached, it is not reachable yet, or it is no longer reachable. A late event must never
//! restore a state that the entity has left permanently.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The states of an entity and the transitions between them.
#[derive(Clone, Debug)]
pub struct Machine {
    initial: String,
    /// The successors of each state. A final state has none.
    next: BTreeMap<String, BTreeSet<String>>,
}

/// Whether a transition is possible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// It is allowed now.
    Allowed,
    /// The entity is already in the target state.
    Reached,
    /// Other transitions have to come first.
    Early,
    /// The target state is no longer reachable.
    Closed,
}

/// Two transitions whose order of arrival decides the entity's final state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Race {
    /// The state before both.
    pub from: String,
    /// The two target states.
    pub to: [String; 2],
    /// The final states: `ends[i]` results if `to[i]` arrives first.
    pub ends: [String; 2],
}

impl Machine {
    /// Validates the transitions and creates the machine.
    /// The error is meant to be printed after the setting's name.
    pub fn new(initial: &str, steps: &BTreeMap<String, Vec<String>>) -> Result<Self, String> {
        // A final state is only named as a target, but needs an entry too.
        let mut next: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (from, to) in steps {
            if to.contains(from) {
                return Err(format!("{from} has a transition to itself; remove it"));
            }
            next.entry(from.clone())
                .or_default()
                .extend(to.iter().cloned());
            for state in to {
                next.entry(state.clone()).or_default();
            }
        }

        if let Some(name) = next.keys().find(|name| name.is_empty() || name.len() > 64) {
            return Err(format!(
                "the state name {name:?} must be 1 to 64 bytes long"
            ));
        }

        let machine = Self {
            initial: initial.to_owned(),
            next,
        };
        if !machine.next.contains_key(initial) {
            return Err(format!(
                "no transition starts at the initial state {initial}"
            ));
        }

        let unreachable = machine.next.keys().find(|state| {
            let state = state.as_str();
            state != initial && !machine.is_reachable(initial, state)
        });
        match unreachable {
            Some(state) => Err(format!("no transitions lead from {initial} to {state}")),
            None => Ok(machine),
        }
    }

    /// Returns the initial state.
    pub fn initial(&self) -> &str {
        &self.initial
    }

    /// Lists the states.
    pub fn states(&self) -> impl Iterator<Item = &str> {
        self.next.keys().map(String::as_str)
    }

    /// Returns whether the machine has this state.
    pub fn knows(&self, state: &str) -> bool {
        self.next.contains_key(state)
    }

    /// Decides whether an entity in the state `from` may go to the state `to`.
    ///
    /// Example: the transitions are `pending` → `paid`, `pending` → `expired` and `paid` →
    /// `refunded`.
    ///
    /// - The refund of a `pending` order is [`Step::Early`].
    ///   Its payment's event may still be on the way.
    /// - A second payment event of a `paid` order is [`Step::Reached`].
    /// - The payment event of a `refunded` order is [`Step::Closed`], so the order stays refunded.
    pub fn judge(&self, from: &str, to: &str) -> Step {
        if from == to {
            return Step::Reached;
        }
        let Some(successors) = self.next.get(from) else {
            return Step::Closed;
        };

        if successors.contains(to) {
            Step::Allowed
        } else if self.is_reachable(from, to) {
            Step::Early
        } else {
            Step::Closed
        }
    }

    /// Lists the states that have a direct transition to `to`.
    pub fn before(&self, to: &str) -> impl Iterator<Item = &str> {
        self.next
            .iter()
            .filter(move |(_, next)| next.contains(to))
            .map(|(from, _)| from.as_str())
    }

    /// Returns whether one or more transitions lead from `from` to `to`.
    fn is_reachable(&self, from: &str, to: &str) -> bool {
        let mut seen = BTreeSet::new();
        let mut to_visit = vec![from];
        while let Some(state) = to_visit.pop() {
            let successors = self.next.get(state).into_iter().flatten();
            for successor in successors.map(String::as_str) {
                if successor == to {
                    return true;
                }
                if seen.insert(successor) {
                    to_visit.push(successor);
                }
            }
        }
        false
    }

    /// Finds the pairs of events whose order of arrival decides the final state.
    /// Each pair is listed once, for the state closest to the initial one.
    ///
    /// Example: a `pending` order can become `paid` or `expired`, and no transition leads from
    /// either to the other. If the provider sends both events, the one that arrives first wins.
    /// That is a race.
    pub fn races(&self) -> Vec<Race> {
        let mut races = Vec::new();
        let mut reported_pairs = BTreeSet::new();

        // The search is breadth-first, so that it meets each pair first in the state closest to the
        // initial one.
        let mut seen = BTreeSet::from([self.initial.as_str()]);
        let mut to_visit = VecDeque::from([self.initial.as_str()]);
        while let Some(from) = to_visit.pop_front() {
            let successors: Vec<&str> = self.next[from].iter().map(String::as_str).collect();

            // An event for the current state does nothing now, but may be a transition back later.
            let targets: Vec<&str> = successors.iter().copied().chain([from]).collect();
            for (index, first) in targets.iter().enumerate() {
                for second in &targets[index + 1..] {
                    let ends = [
                        self.final_state(from, [first, second]),
                        self.final_state(from, [second, first]),
                    ];
                    let order_matters = ends[0] != ends[1];
                    if order_matters && reported_pairs.insert([*first, *second]) {
                        races.push(Race {
                            from: from.to_owned(),
                            to: [(*first).to_owned(), (*second).to_owned()],
                            ends: ends.map(str::to_owned),
                        });
                    }
                }
            }

            for successor in successors {
                if seen.insert(successor) {
                    to_visit.push_back(successor);
                }
            }
        }
        races
    }

    /// Returns the final state after two events, given by their target states in the order of
    /// arrival. An early event waits for the other.
    fn final_state<'m>(&self, from: &'m str, events: [&'m str; 2]) -> &'m str {
        let mut state = from;
        let mut waiting = Vec::from(events);
        while let Some(index) = waiting
            .iter()
            .position(|to| self.judge(state, to) != Step::Early)
        {
            let to = waiting.remove(index);
            if self.judge(state, to) == Step::Allowed {
                state = to;
            }
        }
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(text: &str) -> BTreeMap<String, Vec<String>> {
        let lines = text
            .split(';')
            .map(|line| line.trim().split_once('>').unwrap());
        let states = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        lines
            .map(|(from, to)| (from.trim().to_owned(), states(to)))
            .collect()
    }

    fn order() -> Machine {
        let steps = steps(
            "pending > paid failed expired; failed > paid; paid > refunded disputed; disputed > paid refunded",
        );
        Machine::new("pending", &steps).unwrap()
    }

    #[test]
    fn transitions_depend_on_the_state() {
        for (from, to, step) in [
            ("pending", "paid", Step::Allowed),
            ("paid", "paid", Step::Reached),
            ("pending", "refunded", Step::Early),
            ("paid", "failed", Step::Closed),
            ("expired", "paid", Step::Closed),
            ("refunded", "refunded", Step::Reached),
            ("unheard of", "paid", Step::Closed),
        ] {
            assert_eq!(order().judge(from, to), step, "{from} > {to}");
        }
        let before: Vec<_> = order().before("paid").map(str::to_owned).collect();
        assert_eq!(before, ["disputed", "failed", "pending"]);
    }

    #[test]
    fn races_are_found_with_their_shortest_example() {
        let races = order().races();
        let pairs: Vec<String> = races
            .iter()
            .map(|race| {
                format!(
                    "{}: {} {} > {} {}",
                    race.from, race.to[0], race.to[1], race.ends[0], race.ends[1]
                )
            })
            .collect();
        // A failed payment can still succeed. An expired one cannot.
        assert_eq!(
            pairs,
            [
                "pending: expired failed > expired failed",
                "pending: expired paid > expired paid",
                "paid: disputed paid > paid disputed",
                "disputed: paid disputed > disputed paid",
            ]
        );
        let line = Machine::new("a", &steps("a > b; b > c")).unwrap();
        assert!(line.races().is_empty());
    }

    #[test]
    fn arrival_order_does_not_matter_without_a_race() {
        let machine = Machine::new(
            "new",
            &steps("new > open; open > held closed; held > closed"),
        )
        .unwrap();
        assert!(machine.races().is_empty());
        assert_eq!(machine.final_state("new", ["closed", "open"]), "closed");
        assert_eq!(machine.final_state("new", ["open", "closed"]), "closed");
    }

    #[test]
    fn machines_that_cannot_work_are_refused() {
        for (initial, text, part) in [
            ("x", "a > b", "initial state x"),
            ("a", "a > a b", "itself"),
            ("a", "a > b; c > d", "to c"),
        ] {
            let problem = Machine::new(initial, &steps(text)).unwrap_err();
            assert!(problem.contains(part), "{problem}");
        }
    }

    proptest::proptest! {
        #[test]
        fn races_match_an_exhaustive_search(len in 3usize..7, edges in 0u64..u64::MAX) {
            let name = |state: usize| format!("s{state}");
            let leads = |from: usize, to: usize| from != to && edges >> (from * 7 + to) & 1 == 1;
            let steps = (0..len).map(|from| {
                let to = (0..len).filter(|to| leads(from, *to));
                (name(from), to.map(name).collect())
            });
            // A machine must not have unreachable states.
            let mut steps: BTreeMap<String, Vec<String>> = steps.collect();
            let whole = Machine { initial: name(0), next: steps.iter().map(|(from, to)| (from.clone(), to.iter().cloned().collect())).collect() };
            steps.retain(|state, _| *state == name(0) || whole.is_reachable("s0", state));
            let Ok(machine) = Machine::new("s0", &steps) else { return Ok(()) };
            let states: Vec<&str> = machine.states().collect();
            let mut tried = BTreeSet::new();
            for from in &states {
                for one in &states {
                    for other in &states {
                        if machine.final_state(from, [one, other]) != machine.final_state(from, [other, one]) {
                            tried.insert([*one.min(other), *one.max(other)]);
                        }
                    }
                }
            }
            let races = machine.races();
            let found: BTreeSet<[&str; 2]> = races.iter().map(|race| {
                let [one, other] = &race.to;
                [one.min(other).as_str(), one.max(other).as_str()]
            }).collect();
            proptest::prop_assert_eq!(found, tried);
        }
    }
}
