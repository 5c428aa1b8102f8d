//! What `init` tells the user about the file: a [`summary`] of what events will do, the rows that a
//! [`scratch`] database gets from them, and the command for a [`trial`] on the real one.

pub(crate) mod scratch;
pub(crate) mod summary;
pub(crate) mod trial;
