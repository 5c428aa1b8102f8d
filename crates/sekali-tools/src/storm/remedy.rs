//! Says how to mend the fault of a case: in a hand-written endpoint, or in the handlers behind Sekali.

use super::attacks::Attack;
use super::cases::{Kind, StormCase, Way};
use super::round::{Baseline, Played, Player};

const LOCK: &str = "give the handlers `lock`, with a key such as the customer's id, so that events with one key run one after another";
pub(super) const STRICT: &str = "set the option `strict` of Handlers, which puts the statements of the application's client into the transaction \
     or refuses them. If it is set, look for a second client, a commit, or a table without transactions. Wrap a write that is meant to stay in \
     `outside`";

pub(super) fn of(
    case: &StormCase,
    played: &Played,
    baseline: &Baseline,
    player: &Player<'_>,
) -> String {
    if baseline.has_handlers && !played.has_taken_attack {
        for_handlers(case, played, player)
    } else {
        let tie = swapped_tie(case, player).unwrap_or_default();
        format!("{}{tie}", for_endpoint(case.kind, played))
    }
}

fn for_handlers(case: &StormCase, played: &Played, player: &Player<'_>) -> String {
    match (case.kind, &case.way) {
        (Kind::Order, Way::Sequence(order)) => for_order(order, played, player),
        (Kind::Burst, _) => format!(
            "two handlers read a row, and one overwrites what the other wrote; {LOCK}, or change the row in one statement, as in `set n = n + 1`"
        ),
        _ => format!(
            "handlers run once for each event id, so the source's map.event_id must be the provider's id. If it is, different events have \
             overlapped; {LOCK}"
        ),
    }
}

/// Chooses by what the order has swapped: events of one entity, of different ones, or both.
fn for_order(order: &[usize], played: &Played, player: &Player<'_>) -> String {
    let swapped = order.iter().enumerate().flat_map(|(at, first)| {
        let older = order[at..].iter().filter(move |then| *then < first);
        older.map(move |then| [*first, *then].map(|event| &player.entities[event]))
    });
    let (own, foreign): (Vec<_>, Vec<_>) =
        swapped.partition(|[one, other]| one.intersection(other).any(|id| !id.is_empty()));
    let advice = [
        (
            !own.is_empty() && !played.has_late_handler,
            "handle the events that set a state with `latest`, in one `group`, so that a late event does not undo a newer one",
        ),
        (
            played.has_late_handler,
            "a `latest` handler has skipped an event as late. If it returns early for some events, say so with `when`, because a return still \
             hides older events; and what every event must do belongs in `each`",
        ),
        (
            !foreign.is_empty(),
            "if a handler needs a row that another event creates, raise `Wait` while it is missing. If several entities write one row, use \
             `latest` with `by`, or keep a row for each and derive the shared value under `lock`",
        ),
    ];
    let fitting = advice
        .into_iter()
        .filter_map(|(fits, text)| fits.then_some(text));
    Vec::from_iter(fitting).join(". Also, ")
}

/// Adds to the remedy if an order swaps two events that no time or version can put back.
fn swapped_tie(case: &StormCase, player: &Player<'_>) -> Option<String> {
    let (Kind::Order, Way::Sequence(order)) = (case.kind, &case.way) else {
        return None;
    };
    let at = |event: usize| order.iter().position(|other| *other == event);
    let tie = player
        .ties
        .iter()
        .find(|[earlier, later]| at(*later) < at(*earlier))?;
    let [one, other] = tie.map(|event| &player.names[event]);
    Some(format!(
        ". {one} and {other} have the same time or version, so also let the later state win, or fetch the object from the provider"
    ))
}

fn for_endpoint(kind: Kind, played: &Played) -> &'static str {
    match kind {
        Kind::Attack(_) if !played.has_taken_attack => "verify a request before you store its id",
        Kind::Attack(Attack::Forged | Attack::Tampered) => {
            "verify the signature over the raw body, and stop if it is wrong"
        }
        Kind::Attack(Attack::Unsigned) => "refuse a request that has no signature",
        Kind::Attack(Attack::Expired) => {
            "refuse a signed time that is more than a few minutes old; anybody who has captured a request can replay it"
        }
        Kind::Duplicates => {
            "insert the event's id into a column with a unique index, in the transaction that applies the event"
        }
        Kind::Twins => {
            "a check followed by an insert lets both twins through; insert the id first, and let a unique index refuse the second"
        }
        Kind::Order => {
            "store the event's time or version with the row, and skip older events. If a row that the event needs is missing, answer with an \
             error, so that it is retried"
        }
        Kind::Burst => {
            "two requests read a row, and one overwrites what the other wrote; change it in one statement, as in `set n = n + 1`, or lock it \
             with `select … for update`"
        }
        Kind::Cut => {
            "store the event's id and its changes in one transaction, and let that finish or roll back if the client disconnects"
        }
        Kind::Rollback => STRICT,
    }
}
