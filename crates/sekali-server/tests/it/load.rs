//! The server under light, heavy and mixed load.

mod bursts;
mod commands;
mod counts;
mod idle;
mod mixed;
mod resting;
mod sqlite_writers;
