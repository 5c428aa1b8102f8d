//! The calm rounds, which show the right result.
//!
//! The first sends each event once, and is watched for all of `--within`, because an endpoint may apply one part at once and another
//! later. The second must end alike. That shows that the reset works, and what differs anyway, such as a time of creation.

use std::time::Duration;

use anyhow::{bail, ensure};
use tokio::time::Instant;

use super::endpoint::Answer;
use super::round::{Baseline, MIN_QUIET, Played, Player, Round};
use super::state::{State, Varying};

/// The least time for which the first result has to last. It lets `now()` differ in the second round, at a resolution of seconds.
const FIRST_QUIET: Duration = Duration::from_secs(1);

pub(super) enum Calm {
    Applied(Baseline),
    /// The endpoint accepted every event, and the check never changed.
    Unchanged(Played),
}

/// One calm round.
struct Observed {
    before: State,
    steps: Vec<State>,
    lag: Duration,
    played: Played,
}

impl Observed {
    fn has_changed(&self, varying: &Varying) -> bool {
        let mut states = self.steps.iter().chain([&self.played.found]);
        states.any(|state| state.without(varying) != self.before.without(varying))
    }
}

pub(super) async fn play(player: &mut Player<'_>) -> anyhow::Result<Calm> {
    let none = Varying::new();
    let mut first = observe(player, None).await?;
    if !first.has_changed(&none) && player.renewer.move_to_present() {
        first = observe(player, None).await?;
    }
    if !first.has_changed(&none) {
        return Ok(Calm::Unchanged(first.played));
    }
    let second = observe(player, Some(&first)).await?;
    let (one, other) = (&first.played.found, &second.played.found);
    let mut varying = Varying::new();
    let learnt = one.learn(other, &mut varying);
    if let Err(what) = learnt.and_then(|()| first.before.learn(&second.before, &mut varying)) {
        bail!(
            "two calm rounds differ in {what}, so nothing can be compared. The first went from [{}] to [{}], and the second from [{}] to [{}]. \
             If the endpoint generates that value, leave it out of the check. Otherwise the reset must restore all that the check reads, and all \
             that the endpoint remembers besides event ids",
            first.before.describe(),
            one.describe(),
            second.before.describe(),
            other.describe()
        );
    }
    varying.extend(other.counter(&second.before, &player.entities));
    let after = other.without(&varying);
    ensure!(
        second.has_changed(&varying) && !after.has_only_varying(),
        "all that the events change in the check differs between two calm rounds: [{}] and [{}]; select a value that the events give",
        one.describe(),
        other.describe()
    );
    Ok(Calm::Applied(Baseline {
        before: second.before.without(&varying),
        steps: second
            .steps
            .iter()
            .map(|state| state.without(&varying))
            .collect(),
        lag: first.lag.max(second.lag),
        after,
        varying,
    }))
}

/// Plays a calm round. `first` is the round before it.
async fn observe(player: &mut Player<'_>, first: Option<&Observed>) -> anyhow::Result<Observed> {
    let (len, within) = (player.names.len(), player.within);
    let mut round = player.begin(&Varying::new()).await?;
    let before = round.check().await?;
    let gap = MIN_QUIET + first.map_or(Duration::ZERO, |first| first.lag.min(within));
    let (mut state, mut steps, mut lag) = (before.clone(), Vec::new(), Duration::ZERO);
    // When the oldest event was answered whose effect has not shown yet.
    let mut waiting_since = None;
    for event in 0..len {
        round.send_all([event]).await?;
        round.retry().await?;
        expect_accepted(&round)?;
        let answered = *waiting_since.get_or_insert_with(Instant::now);
        let mut found = round.check().await?;
        if found == state {
            found = round.await_change(&state, gap).await?;
            if found != state {
                lag = lag.max(answered.elapsed());
            }
        }
        waiting_since.take_if(|_| found != state);
        steps.push(found.clone());
        state = found;
    }
    let sent = Instant::now();
    let (found, took) = match first {
        None => round.settle(|_| true, within.max(FIRST_QUIET)).await?,
        Some(first) => {
            let is_alike = |state: &State| {
                state
                    .learn(&first.played.found, &mut Varying::new())
                    .is_ok()
            };
            round.settle(is_alike, MIN_QUIET + first.lag).await?
        }
    };
    if found != state {
        lag = lag.max(took + waiting_since.map_or(Duration::ZERO, |since| sent - since));
    }
    Ok(Observed {
        played: round.end(found.clone(), found),
        before,
        steps,
        lag,
    })
}

fn expect_accepted(round: &Round<'_, '_>) -> anyhow::Result<()> {
    let Some(request) = round.unanswered().pop() else {
        return Ok(());
    };
    let name = &request.name;
    let (status, body) = match &request.exchange.answer {
        Answer::Status(status, body) => (status, body),
        Answer::Broken(cause) | Answer::Unreachable(cause) => {
            bail!("the endpoint did not answer {name}: {cause}")
        }
        Answer::Cut => bail!("the connection of {name} was cut"),
    };
    let hint = match status {
        300..400 => "redirects are not followed, so use the URL that it redirects to",
        400 | 401 => "check that it has the same secret, and verifies the raw body",
        403 | 419 => {
            "check that the route is exempt from CSRF protection, has the same secret, and verifies the raw body"
        }
        404 | 405 => "check the URL's path",
        _ => "see its log",
    };
    bail!(
        "the endpoint answers {status} to {name}, although it was sent calmly; {hint}. Its answer: {body}"
    )
}
