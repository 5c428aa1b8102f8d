//! The third step: runs what was decided.
//!
//! | module                               | job                                                     |
//! | ------------------------------------ | ------------------------------------------------------- |
//! | `steps`                              | gives each write its values, converted to their columns |
//! | `buffer`                             | groups the steps of a whole batch                       |
//! | `rows`, `statements`, `transitions`  | run them                                                |
//! | `unlocked`                           | protects a guarded row that was absent when it was read |
//! | `messages`                           | builds the rows of the outbox                           |
//! | `outcome`, `failures`                | say what became of a write, and whose fault that is     |

mod buffer;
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
pub(crate) use steps::{ConvertedWrite, WriteStep, steps};
pub(crate) use transitions::take_transition;
