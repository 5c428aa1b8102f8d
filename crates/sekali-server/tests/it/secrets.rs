//! Secrets are loaded strictly and never revealed.

mod headers;
mod leaks;
mod loading;
