//! A model test on several nodes, with random deliveries, crashes, lost leases, clock jumps and
//! restarts.
//!
//! A seed determines the steps of a run. The model knows only the requests and their answers, not
//! leases, batches or tables. After each step, the database is checked against the [`invariants`]
//! of `ARCHITECTURE.md`. At the end, every answered event must be stored and the user's table must
//! match the model.

use std::time::Duration;

use super::permutations::seeds;

mod answers;
mod checks;
mod events;
mod injector;
mod invariants;
mod world;

use answers::{Answers, Request};
use checks::Seen;
use events::Events;
use injector::CommitSide;
use world::{NodeFault, World};

/// Steps per run.
const STEPS: usize = 60;

const MORE_SEEDS: std::ops::Range<u64> = 9_000..9_020;

/// One step of a run.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Requests to any of the nodes, with known events and variants among them.
    Deliver,
    /// One delivery to every node at the same time.
    ConcurrentDuplicates,
    /// A node crashes at a commit, with deliveries and events in flight.
    Crash,
    /// A node's commits are lost for a moment, but it keeps running.
    Cut,
    /// A worker claims events and never comes back.
    Claim,
    /// The database's clock jumps, forwards or a little backwards.
    Jump,
    /// A node shuts down cleanly and starts again.
    Restart,
    /// A table is rebuilt in place while the nodes write it.
    Rebuild,
    /// The nodes work for a moment.
    Wait,
}

fn step(rng: &mut fastrand::Rng) -> Step {
    match rng.u32(..100) {
        0..3 => Step::Rebuild,
        3..40 => Step::Deliver,
        40..48 => Step::ConcurrentDuplicates,
        48..63 => Step::Crash,
        63..72 => Step::Cut,
        72..81 => Step::Claim,
        81..91 => Step::Jump,
        91..96 => Step::Restart,
        _ => Step::Wait,
    }
}

#[test]
fn whatever_happens_every_event_is_applied_once_and_in_order() {
    let mut unanswered = [0, 0];
    let usual: Vec<u64> = seeds(1).collect();
    // Timing also decides which side of a commit a crash hits.
    // Run more seeds until both sides have been hit.
    for (number, seed) in usual.iter().copied().chain(MORE_SEEDS).enumerate() {
        if number >= usual.len() && !unanswered.contains(&0) {
            break;
        }
        let of_run = run(seed);
        unanswered = [unanswered[0] + of_run[0], unanswered[1] + of_run[1]];
    }
    println!(
        "deliveries without an answer: {} lost, {} stored",
        unanswered[0], unanswered[1]
    );
    assert!(
        !unanswered.contains(&0),
        "crashes did not hit both sides of a commit: {unanswered:?}"
    );
}

/// Runs one seed. Returns how many unanswered deliveries were lost and how many were stored.
fn run(seed: u64) -> [usize; 2] {
    let mut run = Run::new(seed);
    let mut steps = Vec::new();
    for _ in 0..STEPS {
        let step = step(&mut run.rng);
        steps.push(step);
        let wrong = [run.take(step), run.wrong()].concat();
        assert_eq!(wrong, [""; 0], "seed {seed}, after {steps:?}");
    }

    // Send everything again, as senders do if they got no answer.
    for body in run.events.all() {
        let request = vec![(0, vec![body.clone()])];
        let outcomes = run.world.deliver_all(request.clone());
        run.answers.record(&request, outcomes);
    }
    run.world.drain();
    let wrong = [
        run.wrong(),
        run.world.mismatches(&run.events),
        run.world.wrong_contacts(),
    ]
    .concat();
    assert_eq!(wrong, [""; 0], "seed {seed}, at the end of {steps:?}");

    run.world.replay_and_accept();
    run.world.drain();
    assert_eq!(
        run.world.wrong_contacts(),
        [""; 0],
        "seed {seed}, after replays and variants"
    );
    run.answers.unanswered
}

struct Run {
    rng: fastrand::Rng,
    events: Events,
    world: World,
    answers: Answers,
    seen: Seen,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        Self {
            events: Events::generate(&mut rng),
            rng,
            world: World::start(seed),
            answers: Answers::default(),
            seen: Seen::default(),
        }
    }

    fn wrong(&mut self) -> Vec<String> {
        let violations = self.world.violations(&self.answers, &mut self.seen);
        [self.answers.wrong(), violations].concat()
    }

    /// Takes a step, and returns the violations that are only visible right after it.
    fn take(&mut self, step: Step) -> Vec<String> {
        match step {
            Step::Deliver => {
                let sent = self.requests();
                return self.send(sent, World::deliver_all);
            }
            Step::ConcurrentDuplicates => {
                let body = self.events.pick(&mut self.rng);
                let sent = (0..world::NODES).map(|node| (node, vec![body.clone()]));
                return self.send(sent.collect(), World::deliver_all);
            }
            Step::Crash => {
                let (sent, fault) = self.random_fault();
                return self.send(sent, |world, sent| world.crash(sent, fault));
            }
            Step::Cut => {
                let (sent, fault) = self.random_fault();
                return self.send(sent, |world, sent| world.cut(sent, fault));
            }
            Step::Rebuild => self.world.rebuild_contacts(),
            Step::Claim => self.world.claim_and_die(),
            Step::Jump => self.world.jump(self.rng.i64(-5_000..60_000)),
            Step::Restart => self.world.restart(self.rng.usize(..world::NODES)),
            Step::Wait => std::thread::sleep(Duration::from_millis(self.rng.u64(..30))),
        }
        Vec::new()
    }

    /// Returns random requests. Some carry several events.
    fn requests(&mut self) -> Vec<Request> {
        let request = |rng: &mut fastrand::Rng| {
            let len = [1, 1, 1, 2, 5][rng.usize(..5)];
            let node = rng.usize(..world::NODES);
            (node, (0..len).map(|_| self.events.pick(rng)).collect())
        };
        let len = self.rng.usize(1..10);
        (0..len).map(|_| request(&mut self.rng)).collect()
    }

    /// Returns random requests, and a fault to inject while they are in flight.
    fn random_fault(&mut self) -> (Vec<Request>, NodeFault) {
        let side = if self.rng.bool() {
            CommitSide::Before
        } else {
            CommitSide::After
        };
        let after = [0, 0, 1000, 4000][self.rng.usize(..4)];
        let sent = self.requests();
        let fault = NodeFault {
            node: self.rng.usize(..world::NODES),
            after: Duration::from_micros(after),
            side,
        };
        (sent, fault)
    }

    fn send(
        &mut self,
        sent: Vec<Request>,
        by: impl FnOnce(&mut World, Vec<Request>) -> Vec<Option<Vec<sekali_model::reason::Outcome>>>,
    ) -> Vec<String> {
        let before = self.world.stored();
        let outcomes = by(&mut self.world, sent.clone());
        let after = self.world.stored();
        self.answers
            .record_unanswered(&sent, &outcomes, &before, &after);
        self.answers.record(&sent, outcomes);
        self.world.torn(&sent, &before)
    }
}
