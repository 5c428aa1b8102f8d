//! A model test of rows: whatever happens on the way, the tables end as if the events had been applied in their true order.
//!
//! A seed makes a small shop's [`history`], and the [`oracle`] says what its tables hold at the end. Several shops share a
//! database, and a [`run`] delivers their events in a random order while an operator interferes.

use super::permutations::seeds;
use super::support::store_name;

mod history;
mod oracle;
mod run;

/// How many seeds share a database.
const SHOPS_PER_RUN: usize = 10;

async fn play(lane: usize) {
    let seeds: Vec<u64> = seeds(if store_name() == "sqlite" { 60 } else { 20 }).collect();
    for shops in seeds.chunks(SHOPS_PER_RUN).skip(lane).step_by(2) {
        run::play(shops).await;
    }
}

#[tokio::test]
async fn rows_end_as_in_the_true_order_in_even_runs() {
    play(0).await;
}

#[tokio::test]
async fn rows_end_as_in_the_true_order_in_odd_runs() {
    play(1).await;
}
