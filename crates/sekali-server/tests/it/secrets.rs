//! Secrets are loaded strictly and never revealed.

mod headers;
mod inner;
mod leaks;
mod loading;
