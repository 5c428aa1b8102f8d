//! Says how to mend the fault of a case: in a hand-written endpoint, or in the handlers behind
//! Sekali.

use super::attacks::Attack;
use super::cases::{DeliveryPattern, Kind, StormCase};
use super::ending::Aftermath;
use super::round::{AttackFault, Baseline, Player, RoundResult};

const LOCK: &str = "add in SQL, or give the handlers `lock`, with the id of the row that they change, \
    so that events with one key run one after another";
const OVERLAP: &str = "raise `Wait` while a row that another event creates is missing, or give the \
    handlers `lock`, with the id of the row that they change";
pub(super) const STRICT: &str = "write only in the event's transaction, or in a task. Look for a \
    second client or database, another thread, a commit, or a table without transactions. In Go, \
    use `tx`, and never the `*sql.DB`. Remove the option `strict` if it is false, \
    and wrap a write that is meant to survive a rollback in `outside`";

pub(super) const DERIVE_FROM_STATE: &str = "derive every value from the state that the handler \
    gets, because Sekali may skip any but the newest. Correct a purchase that was booked before if \
    its worth has changed. If the handler has a start time, set it before the events' purchases. \
    Leave a log of changes out of the check";

/// The rule that a `latest` handler must follow.
pub(super) const WHOLE_STATE: &str = "a `latest` handler must write the whole state from any one \
    event, because that event may be the only one that runs";
const ROW_FOR_EACH: &str =
    "keep a row for each of them, and derive the shared value from all of those rows";

/// Returns the remedy for a round that has gone wrong.
pub(super) fn of(
    case: &StormCase,
    round: &RoundResult,
    baseline: &Baseline,
    player: &Player<'_>,
) -> String {
    // An attack is Sekali's to refuse, and never the handlers'.
    if !baseline.has_handlers || round.attack_fault.is_some() {
        let tie = swapped_tie(case, player).unwrap_or_default();
        return format!("{}{tie}", for_endpoint(case.kind, round));
    }

    match (case.kind, &case.pattern) {
        (Kind::Order, DeliveryPattern::Sequence(order)) => {
            for_order(order, round, baseline, player)
        }
        (Kind::Burst, _) => format!(
            "two handlers read a row, and one overwrites what the other wrote; {LOCK}, or change \
             the row in one statement, as in `set n = n + 1`"
        ),
        _ => format!(
            "handlers run once for each event id, so the source's map.event_id must be the \
             provider's id. If it is, different events have overlapped; {OVERLAP}"
        ),
    }
}

/// Returns the remedy for a result that does not show its story's outcome.
pub(super) fn for_ending(aftermath: Aftermath, baseline: &Baseline, player: &Player<'_>) -> String {
    const ONE_HANDLER: &str =
        "set the order's status in one `latest` handler for all of the payment's types";

    if matches!(aftermath, Aftermath::Nothing) {
        return "handle that event too".to_owned();
    }
    if matches!(aftermath, Aftermath::EarlierPurchaseEnds) {
        return format!(
            "a user may have several orders or subscriptions, and the end of one must not take \
             away what another gives; {ROW_FOR_EACH}"
        );
    }

    // The rest is about an order's payment attempts. The advice depends on what the endpoint is.
    if player.follows_states() {
        format!(
            "{ONE_HANDLER}. Or keep a row for each payment and refund in an `each` handler, and \
             derive the status from those rows"
        )
    } else if baseline.has_handlers {
        format!("send the events as messages, without follow_states = false, and {ONE_HANDLER}")
    } else if player.sekali.is_some() {
        "give the effect `states.attempt`, so that a paid attempt wins against the order's \
         other attempts"
            .to_owned()
    } else {
        "let a paid attempt win against the order's other attempts, whatever their times".to_owned()
    }
}

/// Chooses the advice by what the order has swapped: events of one entity, of different ones, or
/// both.
fn for_order(
    order: &[usize],
    round: &RoundResult,
    baseline: &Baseline,
    player: &Player<'_>,
) -> String {
    // An event without a handler changes nothing, wherever it is in the order.
    // There are no routes if the store could not be read.
    let mut order = order.to_vec();
    if !baseline.routes.is_empty() {
        order.retain(|event| baseline.reaches_handler(*event));
    }

    let mut swaps_within_entity = false;
    let mut swaps_entities = false;
    for (index, newer) in order.iter().enumerate() {
        for older in order[index..].iter().filter(|later| *later < newer) {
            if player.share_an_entity(*newer, *older) {
                swaps_within_entity = true;
            } else {
                swaps_entities = true;
            }
        }
    }

    let mut advice = Vec::new();
    if round.has_late_handler {
        advice.push(format!(
            "{WHOLE_STATE}. Here an event was skipped as late. Handle all of the entity's event \
             types with one `latest` function, which writes the row from the event's object. It \
             must create the row if it is missing, and cover every status, including a refund. To \
             skip an event that says nothing about the state, use `when`, not an early return. \
             Work that must run for every event belongs in `each`"
        ));
    } else if swaps_within_entity {
        advice.push(format!(
            "handle all events that set the state with one `latest` function, so that a late event \
             does not undo a newer one; {WHOLE_STATE}"
        ));
    }
    if swaps_entities {
        advice.push(format!(
            "if several orders or subscriptions write one value, such as a user's plan, \
             {ROW_FOR_EACH} under `lock`. If a handler needs a row that another event creates, \
             raise `Wait` while it is missing"
        ));
    }

    if advice.is_empty() {
        return format!(
            "the swapped events have no handler, so the likely cause is that other events ran at \
             the same time; {OVERLAP}"
        );
    }
    advice.join(". Also, ")
}

/// Adds to the remedy if an order swaps two events that no time or version can put back.
fn swapped_tie(case: &StormCase, player: &Player<'_>) -> Option<String> {
    let (Kind::Order, DeliveryPattern::Sequence(order)) = (case.kind, &case.pattern) else {
        return None;
    };
    let position = |event: usize| order.iter().position(|other| *other == event);
    let tie = player
        .ties
        .iter()
        .find(|[earlier, later]| position(*later) < position(*earlier))?;

    let [one, other] = tie.map(|event| &player.names[event]);
    Some(format!(
        ". {one} and {other} have the same time or version, so also let the later state win, or \
         fetch the object from the provider"
    ))
}

fn for_endpoint(kind: Kind, round: &RoundResult) -> &'static str {
    if let Some(AttackFault::Unanswered(_)) = round.attack_fault {
        return "answer a request that does not verify with 400, and catch what the verification \
            throws; otherwise anybody can keep your connections open";
    }

    match kind {
        // The attacks changed nothing, but the real events that followed them were not applied.
        Kind::Attack(_) if round.attack_fault.is_none() => {
            "verify a request before you store its id"
        }
        Kind::Attack(Attack::Forged | Attack::Tampered) => {
            "verify the signature over the raw body, and stop if it is wrong"
        }
        Kind::Attack(Attack::Unsigned) => "refuse a request that has no signature",
        Kind::Attack(Attack::Expired) => {
            "refuse a signed time that is more than a few minutes old; anybody who has captured a \
             request can replay it"
        }
        Kind::Duplicates => {
            "insert the event's id into a column with a unique index, in the transaction that \
             applies the event"
        }
        Kind::Twins => {
            "if the endpoint looks the id up and then inserts it, two concurrent copies both get \
             through; insert the id first, and let a unique index refuse the second"
        }
        Kind::Order => {
            "store the event's time or version with the row, and skip older events. If a row that \
             the event needs is missing, answer with an error, so that it is retried"
        }
        Kind::Burst => {
            "two requests read a row, and one overwrites what the other wrote; change it in one \
             statement, as in `set n = n + 1`, or lock it with `select … for update`"
        }
        Kind::Cut => {
            "store the event's id and its changes in one transaction, and let that finish or roll \
             back if the client disconnects"
        }
        Kind::Rollback => STRICT,
    }
}
