//! Secrets are loaded strictly and never revealed.

mod leaks;
mod loading;
