//! Requests with an unexpected route, encoding or body.

mod compression;
mod routes;
mod surrogates;
mod unusable;
