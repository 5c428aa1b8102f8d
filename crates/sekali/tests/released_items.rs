//! Programs that were written for a release still compile. Nothing runs here: the test is that this target builds.
//!
//! Each module uses every public item of one release. `fixtures/released/README.md` says how.

#[rustfmt::skip]
#[path = "../../../fixtures/released/0.1.0/items.rs"]
mod of_0_1_0;

#[rustfmt::skip]
#[path = "../../../fixtures/released/0.1.1/items.rs"]
mod of_0_1_1;
