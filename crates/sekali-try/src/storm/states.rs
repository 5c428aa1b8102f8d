//! The case `states`, for a source with `fetch_customers`: the result must follow from a customer's
//! newest state alone.
//!
//! How many states the handlers get depends on how the webhooks arrive, because events that come
//! together share one read. A handler for which that number matters would fail most other cases,
//! each time under a wrong name. So this case comes first, and its fault ends the storm.
//!
//! | round                          | the handlers get                                   |
//! | ------------------------------ | -------------------------------------------------- |
//! | calm                           | a state after each event, as the story goes on     |
//! | this case, and all later ones  | only the story's last state, once or several times |

use super::round::{Baseline, MIN_QUIET, Player};
use super::verdict::{self, Verdict};

/// The case's name in the report.
pub(super) const NAME: &str = "states";
pub(super) const PASSED: &str = "a repeated state changes nothing, and the last state alone gives \
                                 the same result";

pub(super) async fn play(player: &mut Player<'_>, baseline: &Baseline) -> anyhow::Result<Verdict> {
    let len = player.names.len();
    let quiet = MIN_QUIET + baseline.lag;
    let mut round = player.begin(&baseline.varying).await?;
    round.send_in_order(0..len, baseline).await?;
    round.retry().await?;
    round.await_states().await?;
    let (once, _) = round.settle(|_| true, quiet).await?;

    round.repeat_states().await?;
    round.await_states().await?;
    let (twice, _) = round.settle(|_| true, quiet).await?;
    round.await_retries().await?;

    if round.has_given_up {
        return Ok(Verdict::Skipped(
            "the customers were not read and handled in time; raise --within".to_owned(),
        ));
    }
    if twice != once {
        return Ok(verdict::state_applied_twice(round.end(once, twice)));
    }

    // The application may hand work to a queue of its own.
    let (found, _) = round
        .settle(|state| *state == baseline.after, quiet)
        .await?;
    if found != baseline.after {
        let played = round.end(baseline.after.clone(), found);
        return Ok(verdict::needs_earlier_states(played));
    }
    Ok(Verdict::Right(Vec::new()))
}
