//! Programs that were written for a release still compile.
//! Nothing runs here: the test is that this target builds.
//!
//! Together, the modules use every public item of every release.
//! `fixtures/released/README.md` says how.

#[rustfmt::skip]
#[path = "../../../fixtures/released/0.1.0/items.rs"]
mod of_0_1_0;

#[rustfmt::skip]
#[path = "../../../fixtures/released/0.1.1/items.rs"]
mod of_0_1_1;

#[rustfmt::skip]
#[path = "../../../fixtures/released/0.1.2/items.rs"]
mod of_0_1_2;

#[rustfmt::skip]
#[path = "../../../fixtures/released/0.1.3/items.rs"]
mod of_0_1_3;

#[rustfmt::skip]
#[path = "../../../fixtures/released/0.1.4/items.rs"]
mod of_0_1_4;
