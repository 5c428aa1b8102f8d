//! An event is applied once, however often it is delivered.

mod content;
mod ids;
mod keys;
mod resends;
mod shared_database;
