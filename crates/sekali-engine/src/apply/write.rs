//! The third step of applying: gives the decided writes their values, and runs those of a whole
//! batch together.
//!
//! | module                              | job                                                              |
//! | ----------------------------------- | ---------------------------------------------------------------- |
//! | `steps`                             | gives each write its values, converted to their columns' types   |
//! | `buffer`                            | groups the writes of a whole batch                               |
//! | `rows`, `statements`, `transitions` | run the writes                                                   |
//! | `unlocked`                          | protects a guarded row that was absent when it was to be locked  |
//! | `messages`                          | builds the rows of the outbox                                    |
//! | `outcome`, `failures`               | say what became of a write, and which event a failure belongs to |

mod buffer;
pub(crate) mod earlier_runs;
mod failures;
pub(crate) mod messages;
mod outcome;
mod rows;
mod statements;
mod steps;
mod transitions;
mod unlocked;

pub(crate) use buffer::{WriteBuffer, time_limit};
pub(crate) use failures::{APPLY_STEP, blame_deferred_constraint, blame_query};
pub(crate) use outcome::{EffectResult, EventEffect, RowsChanged};
pub(crate) use rows::{absent_row, incomplete_row};
pub(crate) use steps::{ConvertedWrite, StatementsRun, WriteStep, steps};
pub(crate) use transitions::take_transition;
