//! State machines: which steps a thing may take, from the state it is in. No I/O.
//!
//! Events arrive in any order, so a step that is not allowed has three meanings: the state is reached already, its time has
//! not come yet, or it never will. What must not happen is that a late event brings a state back that was left for good.

use std::collections::{BTreeMap, BTreeSet};

/// The states of a thing and the steps between them.
#[derive(Clone, Debug)]
pub struct Machine {
    initial: String,
    /// The states that each may be followed by; none behind one that is final.
    next: BTreeMap<String, BTreeSet<String>>,
}

/// What a step to a state means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// It is allowed now.
    Allowed,
    /// The thing is in that state.
    Reached,
    /// Other steps have to come first.
    Early,
    /// No way leads there any more.
    Closed,
}

/// Two states that a thing may be sent to, where the order of arrival decides which it ends in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Race {
    /// Where the thing stands before.
    pub from: String,
    /// The two states.
    pub to: [String; 2],
    /// Where it ends, for each of them being the first.
    pub ends: [String; 2],
}

impl Machine {
    /// Checks the steps; the message reads after the setting's name.
    pub fn new(initial: &str, steps: &BTreeMap<String, Vec<String>>) -> Result<Self, String> {
        let mut next: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (from, to) in steps {
            if to.contains(from) {
                return Err(format!(
                    "{from} leads to itself; a state that is reached again is no step"
                ));
            }
            next.entry(from.clone())
                .or_default()
                .extend(to.iter().cloned());
            for state in to {
                next.entry(state.clone()).or_default();
            }
        }
        if let Some(name) = next.keys().find(|name| name.is_empty() || name.len() > 64) {
            return Err(format!("a state has 1 to 64 bytes, and {name:?} has not"));
        }
        let machine = Self {
            initial: initial.to_owned(),
            next,
        };
        if !machine.next.contains_key(initial) {
            return Err(format!("no step begins at the initial state {initial}"));
        }
        let lost = machine.next.keys().find(|state| {
            let state = state.as_str();
            state != initial && !machine.leads(initial, state)
        });
        match lost {
            Some(state) => Err(format!("no way leads from {initial} to {state}")),
            None => Ok(machine),
        }
    }

    /// Returns the state in which things begin.
    pub fn initial(&self) -> &str {
        &self.initial
    }

    /// Lists the states.
    pub fn states(&self) -> impl Iterator<Item = &str> {
        self.next.keys().map(String::as_str)
    }

    /// Tells whether a state is one of its own.
    pub fn knows(&self, state: &str) -> bool {
        self.next.contains_key(state)
    }

    /// Says what a step means.
    pub fn judge(&self, from: &str, to: &str) -> Step {
        match self.next.get(from) {
            _ if from == to => Step::Reached,
            Some(next) if next.contains(to) => Step::Allowed,
            Some(_) if self.leads(from, to) => Step::Early,
            _ => Step::Closed,
        }
    }

    /// Lists the states from which a step leads to one.
    pub fn before(&self, to: &str) -> impl Iterator<Item = &str> {
        self.next
            .iter()
            .filter(move |(_, next)| next.contains(to))
            .map(|(from, _)| from.as_str())
    }

    /// Tells whether some way leads from one state to another.
    fn leads(&self, from: &str, to: &str) -> bool {
        let (mut seen, mut open) = (BTreeSet::new(), vec![from]);
        while let Some(state) = open.pop() {
            let next = self.next.get(state).into_iter().flatten();
            for state in next.map(String::as_str) {
                if state == to {
                    return true;
                }
                if seen.insert(state) {
                    open.push(state);
                }
            }
        }
        false
    }

    /// Finds the pairs of events whose order of arrival decides how a thing ends, each where it is met first.
    pub fn races(&self) -> Vec<Race> {
        let (mut races, mut met) = (Vec::new(), BTreeSet::new());
        let (mut seen, mut open) = (BTreeSet::new(), std::collections::VecDeque::new());
        open.push_back(self.initial.as_str());
        seen.insert(self.initial.as_str());
        while let Some(from) = open.pop_front() {
            let next: Vec<&str> = self.next[from].iter().map(String::as_str).collect();
            // News of the state it is in means nothing now, and may mean a step back later.
            let told: Vec<&str> = next.iter().copied().chain([from]).collect();
            for (index, one) in told.iter().enumerate() {
                for other in &told[index + 1..] {
                    let ends = [self.end(from, [one, other]), self.end(from, [other, one])];
                    if ends[0] != ends[1] && met.insert([*one, *other]) {
                        races.push(Race {
                            from: from.to_owned(),
                            to: [(*one).to_owned(), (*other).to_owned()],
                            ends: ends.map(str::to_owned),
                        });
                    }
                }
            }
            open.extend(next.into_iter().filter(|state| seen.insert(state)));
        }
        races
    }

    /// Returns where a thing ends that is sent to two states; what is early waits.
    fn end<'m>(&self, from: &'m str, events: [&'m str; 2]) -> &'m str {
        let (mut state, mut waiting) = (from, Vec::from(events));
        while let Some(place) = waiting
            .iter()
            .position(|to| self.judge(state, to) != Step::Early)
        {
            let to = waiting.remove(place);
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
    fn steps_are_judged_by_the_state() {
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
        // A payment that failed may still come; one that expired may not.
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
    fn every_order_of_arrival_ends_the_same_where_there_is_no_race() {
        let machine = Machine::new(
            "new",
            &steps("new > open; open > held closed; held > closed"),
        )
        .unwrap();
        assert!(machine.races().is_empty());
        assert_eq!(machine.end("new", ["closed", "open"]), "closed");
        assert_eq!(machine.end("new", ["open", "closed"]), "closed");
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
        fn races_are_those_that_trying_everything_finds(len in 3usize..7, ways in 0u64..u64::MAX) {
            let name = |state: usize| format!("s{state}");
            let leads = |from: usize, to: usize| from != to && ways >> (from * 7 + to) & 1 == 1;
            let steps = (0..len).map(|from| {
                let to = (0..len).filter(|to| leads(from, *to));
                (name(from), to.map(name).collect())
            });
            // States that nothing leads to are no part of a machine.
            let mut steps: BTreeMap<String, Vec<String>> = steps.collect();
            let whole = Machine { initial: name(0), next: steps.iter().map(|(from, to)| (from.clone(), to.iter().cloned().collect())).collect() };
            steps.retain(|state, _| *state == name(0) || whole.leads("s0", state));
            let Ok(machine) = Machine::new("s0", &steps) else { return Ok(()) };
            let states: Vec<&str> = machine.states().collect();
            let mut tried = BTreeSet::new();
            for from in &states {
                for one in &states {
                    for other in &states {
                        if machine.end(from, [one, other]) != machine.end(from, [other, one]) {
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
