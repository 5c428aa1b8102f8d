//! The cases of a storm. To add one, add it to [`all`]; a new [`DeliveryPattern`] also needs its
//! requests in `round` and its words in `verdict` and `remedy`.

use std::time::Duration;

use anyhow::bail;
use sekali_model::text::counted;

use super::attacks::Attack;
use super::endpoint::Cut;
use super::states;
use crate::trial::orders;
use crate::trial::orders::DeliveryOrder;

/// How many shuffled orders are sent.
const SHUFFLES: usize = 4;
/// How many swaps of neighbours are sent.
/// With more events, the shuffled orders have to find the rest.
const MAX_SWAPS: usize = 20;
/// More concurrent requests would overflow the backlog of a development server.
pub(super) const MAX_AT_ONCE: usize = 5;
/// How often different events are raced.
const BURSTS: usize = 4;
/// The twins of each case: how many copies, and how many milliseconds apart.
const TWINS: [(usize, u64); 4] = [(2, 0), (2, 3), (2, 15), (MAX_AT_ONCE, 1)];
/// How many more cases send as many twins as possible at the same moment. The gap between a check
/// and an insert can be very short, and a busy machine often runs the twins one after the other.
const CLOSEST_RACES: usize = 16;

/// The groups in which cases are reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Duplicates,
    Twins,
    Order,
    Burst,
    Cut,
    Rollback,
    Attack(Attack),
}

/// How the events of a case are delivered.
#[derive(Clone, Debug)]
pub(super) enum DeliveryPattern {
    /// One after the other, in this order.
    Sequence(DeliveryOrder),
    /// Each as several concurrent copies.
    Twins { copies: usize, apart: Duration },
    /// Different ones concurrently.
    Burst,
    /// Each on a connection that is cut, and then again.
    Cut(Cut),
    /// Each to an application's handlers, which roll back, and then as the provider sends it.
    Rollback,
    /// All as attacks, which must change nothing, and then as the provider sends them.
    Attack(Attack),
}

#[derive(Clone, Debug)]
pub(super) struct StormCase {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) pattern: DeliveryPattern,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Duplicates => "duplicates",
            Self::Twins => "twins",
            Self::Order => "order",
            Self::Burst => "burst",
            Self::Cut => "cut",
            Self::Rollback => "rollback",
            Self::Attack(attack) => attack.name(),
        }
    }

    /// Returns whether it finds a fault only if the endpoint handles two requests at the same
    /// moment.
    pub(super) fn is_race(self) -> bool {
        matches!(self, Self::Twins | Self::Burst)
    }

    /// Returns the kind whose fault would also fail this one, and hide its own.
    pub(super) fn builds_on(self) -> Option<Self> {
        match self {
            Self::Twins | Self::Cut => Some(Self::Duplicates),
            Self::Burst => Some(Self::Order),
            _ => None,
        }
    }

    /// Says what it means that `count` cases of this kind have passed.
    pub(super) fn passed(self, count: usize) -> String {
        match self {
            Self::Duplicates => "a repeated event changes nothing".to_owned(),
            Self::Twins => format!(
                "concurrent copies count once, in {}",
                counted(count, "race")
            ),
            Self::Order => format!(
                "the result is the same in {}",
                counted(count, "other order")
            ),
            Self::Burst => format!("concurrent events all count, in {}", counted(count, "race")),
            Self::Cut => {
                "an event counts once if its connection is cut and it is retried".to_owned()
            }
            Self::Rollback => "handlers that are rolled back leave no accidental change".to_owned(),
            Self::Attack(attack) => format!("a request {} changes nothing", attack.description()),
        }
    }
}

/// Lists the cases for `len` events that `only` names, or all.
pub(super) fn plan(len: usize, seed: u64, only: &[String]) -> anyhow::Result<Vec<StormCase>> {
    let mut cases = all(len, seed);
    let fits = |case: &StormCase, name: &String| case.name == *name || case.kind.name() == name;
    // The case `states` is always played if the source has any, so it is not in the list.
    for name in only.iter().filter(|name| *name != states::NAME) {
        if !cases.iter().any(|case| fits(case, name)) {
            let names: Vec<&str> = cases.iter().map(|case| &*case.name).collect();
            bail!("--only: there is no case {name}, only {}", names.join(", "));
        }
    }

    cases.retain(|case| only.is_empty() || only.iter().any(|name| fits(case, name)));
    Ok(cases)
}

/// Lists every case for `len` events, in the order in which they are played.
fn all(len: usize, seed: u64) -> Vec<StormCase> {
    let closest = [(MAX_AT_ONCE, 0); CLOSEST_RACES];
    let twins = TWINS
        .into_iter()
        .chain(closest)
        .map(|(copies, ms)| DeliveryPattern::Twins {
            copies,
            apart: Duration::from_millis(ms),
        });

    // The sample has the calm order, then every swap of neighbours, then the rest.
    // Drop the first, and the swaps above the limit.
    let mut orders = orders::sample(len, seed, SHUFFLES).split_off(1);
    orders.drain(MAX_SWAPS.min(len - 1)..len - 1);

    let duplicates = orders::with_duplicates(len).map(DeliveryPattern::Sequence);
    let orders = orders.into_iter().map(DeliveryPattern::Sequence);
    let burst_count = if len > 1 { BURSTS } else { 0 };
    let cuts = [Cut::BeforeAnswer, Cut::InBody].map(DeliveryPattern::Cut);

    // These kinds have several cases, with names such as `twins-3`.
    let numbered: [(Kind, Vec<DeliveryPattern>); 5] = [
        (Kind::Duplicates, duplicates.into()),
        (Kind::Twins, twins.collect()),
        (Kind::Order, orders.collect()),
        (Kind::Burst, vec![DeliveryPattern::Burst; burst_count]),
        (Kind::Cut, cuts.into()),
    ];
    let mut cases = Vec::new();
    for (kind, patterns) in numbered {
        for (number, pattern) in (1..).zip(patterns) {
            let name = format!("{}-{number}", kind.name());
            cases.push(StormCase {
                name,
                kind,
                pattern,
            });
        }
    }

    // These have one case, which has the kind's name.
    let single = |kind: Kind, pattern| StormCase {
        name: kind.name().to_owned(),
        kind,
        pattern,
    };
    cases.push(single(Kind::Rollback, DeliveryPattern::Rollback));
    for attack in Attack::ALL {
        cases.push(single(
            Kind::Attack(attack),
            DeliveryPattern::Attack(attack),
        ));
    }
    cases
}
