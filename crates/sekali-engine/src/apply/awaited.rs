//! Finds out, for many events at once, which of them would only go on waiting for a row.
//! It locks and writes nothing.
//!
//! An event that needs an absent row waits for it, and is retried again and again. Each try that
//! fails costs a savepoint or a transaction. So before a worker retries such events, this module
//! calls `decide` without locks, to learn what each event would write now. If one of those writes
//! needs the row that the last try missed, and that row is still absent, the event can go on
//! waiting without a try. `worker::waits` makes that choice.
//!
//! Example: a claim has 200 events that look up customer 7, who is not in `customers` yet. A few
//! shared queries show that the row is still absent, and all 200 are rescheduled. When a worker of
//! this node writes customer 7, it wakes them.
//!
//! | module    | job                                                                          |
//! | --------- | ---------------------------------------------------------------------------- |
//! | `find`    | predicts the writes of waiting events, and looks for the rows that they need |
//! | `needs`   | finds the rows whose absence explains an event's last failure                |
//! | `waiters` | remembers which events wait for which row, to wake them when it is written   |

mod find;
mod needs;
mod waiters;

pub(super) use find::{FindAwaited, StillWaitingEvent};
pub(crate) use waiters::WaitingEvents;
