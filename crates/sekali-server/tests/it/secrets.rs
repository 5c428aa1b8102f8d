//! Secrets are loaded strictly and never revealed.

mod file_modes;
mod headers;
mod inner;
mod leaks;
mod loading;
