//! Finds out, for many events at once, which of them would only go on waiting for a row. It locks and writes nothing.
//!
//! A try that fails costs a savepoint or a transaction. So the order is asked first what each event would write now. If one of
//! those writes needs the row that the last try missed, and that row is still absent, the event need not be tried.
//!
//! | module    | job                                                           |
//! | --------- | ------------------------------------------------------------- |
//! | `find`    | forecasts the writes of a batch, and looks for their rows     |
//! | `needs`   | says which of an event's needs explains its last failure      |
//! | `waiters` | remembers who waits for which row, to wake them when it comes |

mod find;
mod needs;
mod waiters;

pub(super) use find::{FindAwaited, StillWaitingEvent};
pub(crate) use waiters::WaitingEvents;
