//! Turns what goes wrong in a write into a failure of its event, unless the event is not at fault.

use sekali_db::error::{DbError, DbErrorKind, Error, Result};
use sekali_db::{Conn, Interruption};
use sekali_model::error::Failure;
use sekali_model::reason::Reason;
use sekali_sources::Effect;

use super::outcome::GroupError;
use crate::apply::load::lookups::LookupFailure;
use crate::apply::missing_row::waiting_error;

/// The name of the apply transaction in errors.
pub(crate) const APPLY_STEP: &str = "apply events";

impl GroupError {
    /// Ends the effect's timeout, and turns the error into a failure of an event.
    /// Contention stays an `Err`, as in [`classify`].
    pub(super) fn into_failure(self, conn: &mut Conn<'_>, effect: &Effect) -> Result<Failure> {
        let interruption = conn.unguard();
        Ok(match self {
            Self::Database(error, explained) => {
                let failure = classify(effect.name(), error, interruption)?;
                let message = explained.map(|explained| format!("{}: {explained}", effect.name()));
                Failure {
                    message: message.unwrap_or(failure.message),
                    ..failure
                }
            }
            Self::Unresolvable(LookupFailure::Refused(problem)) => refused(effect, &problem),
            Self::Unresolvable(LookupFailure::Absent(problem)) | Self::Waits(problem) => Failure {
                reason: Reason::WaitingForRow,
                message: waiting_error(effect.name(), &problem),
                is_permanent: false,
                retry_after: None,
            },
            Self::BlockedByGuard => version_guard_failure(effect),
        })
    }
}

/// Returns the failure of a handler that awaited something other than its SQLite transaction.
pub(super) fn handler_blocked(effect: &Effect) -> Failure {
    let why = "on SQLite, a handler may only await its transaction";
    Failure {
        reason: Reason::HandlerFailed,
        message: format!("{}: {why}", effect.name()),
        is_permanent: true,
        retry_after: None,
    }
}

/// Returns the permanent failure of an effect with a value that cannot be converted to its column's
/// type.
pub(super) fn refused(effect: &Effect, problem: &str) -> Failure {
    Failure {
        reason: Reason::Constraint,
        message: format!("{}: {problem}", effect.name()),
        is_permanent: true,
        retry_after: None,
    }
}

/// Returns the failure of a write whose row has a higher version than the event.
fn version_guard_failure(effect: &Effect) -> Failure {
    Failure {
        reason: Reason::WriteGuard,
        message: format!("{}: {}", effect.name(), Reason::WriteGuard.sentence()),
        is_permanent: true,
        retry_after: None,
    }
}

/// Ends the effect's timeout, and turns a database error into a failure of the event.
/// Contention stays an `Err`, as in [`classify`].
pub(super) fn failure(conn: &mut Conn<'_>, effect: &Effect, error: DbError) -> Result<Failure> {
    classify(effect.name(), error, conn.unguard())
}

/// Turns a commit that a deferred constraint refused into a failure of the transaction's events.
/// They are then applied one by one, so that only the faulty event fails. Checking before the
/// commit would cost every transaction a round trip.
pub(crate) fn blame_deferred_constraint(error: Error) -> Error {
    match error {
        Error::Store {
            step: APPLY_STEP,
            source,
        } if source.may_be_deferred_constraint() => blame_all("a deferred constraint", source),
        other => other,
    }
}

/// Turns a failed query of a user's table into a failure of the transaction's events.
/// The message names the effect that needed it.
pub(crate) fn blame_query(effect: &Effect, error: DbError) -> Error {
    blame_all(effect.name(), error)
}

/// Turns a database error into a failure that names no event, so that the worker runs each event of
/// the batch alone.
fn blame_all(culprit: &str, error: DbError) -> Error {
    match classify(culprit, error, None) {
        Ok(failure) => Error::Together {
            places: Vec::new(),
            failure,
        },
        Err(error) => error,
    }
}

/// Decides on the reason for a database error, and whether a retry can help.
/// `culprit` starts the message.
///
/// Contention, such as a deadlock, is not the event's fault.
/// It is returned as an error of the store, which runs the transaction again.
fn classify(culprit: &str, error: DbError, interruption: Option<Interruption>) -> Result<Failure> {
    let (reason, is_permanent) = match (error.kind(), interruption) {
        (DbErrorKind::Contended, _) => {
            return Err(Error::Store {
                step: APPLY_STEP,
                source: error,
            });
        }
        // The row that the key refers to may yet be created, so the event waits for it.
        (DbErrorKind::Constraint, _) if error.violates_foreign_key() => {
            (Reason::WaitingForRow, false)
        }
        (DbErrorKind::Constraint, _) => (Reason::Constraint, true),
        (DbErrorKind::OutOfRange, _) => (Reason::ValueOutOfRange, true),
        (DbErrorKind::Interrupted, Some(Interruption::GaveWay)) => (Reason::Preempted, false),
        (DbErrorKind::Interrupted, _) => (Reason::EffectTimeout, false),
        (DbErrorKind::Other | DbErrorKind::Unavailable | DbErrorKind::Forbidden, _) => {
            (Reason::EffectFailed, false)
        }
    };

    Ok(Failure {
        reason,
        message: format!("{culprit}: {error}"),
        is_permanent,
        retry_after: None,
    })
}
