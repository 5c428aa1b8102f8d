//! Signature verification over HTTP. The presets are tested in `providers`.

mod headers;
mod own_schemes;
mod raw_body;
mod rotation;
mod timestamps;
