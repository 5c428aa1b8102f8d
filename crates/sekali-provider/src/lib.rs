//! Calls a provider's API, to find and fill in what its webhooks did not bring.
//!
//! | module        | reads                                                 | and admits                               |
//! | ------------- | ----------------------------------------------------- | ---------------------------------------- |
//! | [`reconcile`] | the provider's log                                    | the events that never arrived            |
//! | [`import`]    | objects                                               | each one that corrects or records a row  |
//! | [`fetch`]     | the object of a notice, for the worker that holds it  | what the notice announced                |
//! | [`customers`] | all that belongs to one customer                      | that customer's state                    |
//! | [`mirror`]    | the objects of a mirror, whose rows it writes itself  | only what is for handlers                |
//! | [`endpoint`]  | the webhook's settings                                | nothing                                  |
//!
//! [`api`] makes all requests, from descriptions that are data. No provider has code of its own.
//! Except for a mirror's rows, everything that is read enters through admission. So the inbox's
//! unique key and the rules of order protect it just like a webhook.
//!
//! # Imported objects
//!
//! To find out whether an object's rows differ, `sekali_engine::apply::side_paths::import` reads
//! them, and asks `sekali_order::decide` what a worker would write.
//!
//! An imported object only writes rows and runs `latest` handlers. What it has to leave alone is
//! stored with its event, as an [`ImportWriteMask`](sekali_sources::ImportWriteMask), so that
//! replays and rebuilds do the same. Its entity also keeps the position of the last event that the
//! provider sent. Everything but rows is ordered by that position.
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may
//! change any item. Programs depend on `sekali`.

pub mod api;
pub mod customers;
pub mod endpoint;
pub mod fetch;
pub mod import;
pub mod mirror;
pub mod reconcile;
