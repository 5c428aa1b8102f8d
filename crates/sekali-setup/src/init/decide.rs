//! The second step of `init`: decides which field fills each column. [`plan`] runs it.
//!
//! | what | modules |
//! | --- | --- |
//! | find the key | [`keys`], [`key_questions`] |
//! | find the fields that are named like the columns | [`columns`], [`doubts`] |
//! | map the tenant, the time and the state | [`envelope`], [`state_column`] |
//! | check the names against the table's rows | [`learn`], [`agreement`] |
//! | give every other column a question, or leave it to the application | [`account`], [`likely`] |
//! | map child tables, and other forms of the object's events | [`children`], [`forms`] |
//! | ask the open questions at a terminal | [`questions`], [`ask`] |
//! | propose a table if there is none | [`new_table`] |
//!
//! Do not teach it another name for a field. A column that only resembles a field is a question.

pub(crate) mod account;
pub(crate) mod agreement;
pub(crate) mod ask;
pub(crate) mod children;
pub(crate) mod columns;
pub(crate) mod doubts;
pub(crate) mod envelope;
pub(crate) mod forms;
pub(crate) mod key_questions;
pub(crate) mod keys;
pub(crate) mod learn;
pub(crate) mod likely;
pub(crate) mod new_table;
pub(crate) mod plan;
pub(crate) mod questions;
pub(crate) mod state_column;
