//! The calm rounds, which show the right result.
//!
//! The first sends each event once, and gives the endpoint time after each. The second must end alike. That shows that the reset works,
//! and which columns differ anyway, such as a time of creation.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::time::Instant;

use super::endpoint::Answer;
use super::round::{Baseline, MIN_QUIET, Played, Player, Round};
use super::state::State;

/// How long the first result has to last. It also lets `now()` differ in the second round, at a resolution of seconds.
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
    fn has_changed(&self, varying: &BTreeSet<usize>) -> bool {
        let mut states = self.steps.iter().chain([&self.played.found]);
        states.any(|state| state.without(varying) != self.before.without(varying))
    }
}

pub(super) async fn play(player: &mut Player<'_>) -> anyhow::Result<Calm> {
    let none = BTreeSet::new();
    let mut first = observe(player, None).await?;
    if !first.has_changed(&none) && player.renewer.overtake_own_times() {
        first = observe(player, None).await?;
    }
    if !first.has_changed(&none) {
        return Ok(Calm::Unchanged(first.played));
    }
    let second = observe(player, Some(&first)).await?;
    let (one, other) = (&first.played.found, &second.played.found);
    let varying = one
        .varying(other)
        .filter(|_| first.before.varying(&second.before).is_some());
    let varying = varying.with_context(|| {
        format!(
            "two calm rounds differ, so nothing can be compared. The first went from [{}] to [{}], and the second from [{}] to [{}]. The reset \
             must restore all that the check reads, and all that the endpoint remembers besides event ids",
            first.before.describe(),
            one.describe(),
            second.before.describe(),
            other.describe()
        )
    })?;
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
    let mut round = player.begin(&BTreeSet::new()).await?;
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
            let is_last_chance = event + 1 == len && steps.iter().all(|step| *step == before);
            found = round
                .await_change(&state, if is_last_chance { within } else { gap })
                .await?;
            if found != state {
                lag = lag.max(answered.elapsed());
            }
        }
        waiting_since.take_if(|_| found != state);
        steps.push(found.clone());
        state = found;
    }
    let found = match first {
        None => round.settle(|_| true, FIRST_QUIET + lag * 2).await?,
        Some(first) => {
            round
                .settle(
                    |state| state.varying(&first.played.found).is_some(),
                    MIN_QUIET,
                )
                .await?
        }
    };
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
        Answer::Status(status, body) => (
            status,
            body.split_whitespace().collect::<Vec<_>>().join(" "),
        ),
        Answer::Broken(cause) | Answer::Unreachable(cause) => {
            bail!("the endpoint did not answer {name}: {cause}")
        }
        Answer::Cut => bail!("the connection of {name} was cut"),
    };
    let hint = match status {
        300..400 => "redirects are not followed, so use the URL that it redirects to",
        400 | 401 | 403 => "check that it has the same secret, and verifies the raw body",
        404 | 405 => "check the URL's path",
        _ => "see its log",
    };
    bail!(
        "the endpoint answers {status} to {name}, although it was sent calmly; {hint}. Its answer: {body}"
    )
}
