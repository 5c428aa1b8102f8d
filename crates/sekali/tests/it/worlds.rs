//! A model test of rows: whatever happens on the way, the tables end as if the events had been
//! applied in their true order.
//!
//! A seed makes a small shop's [`history`], and the [`oracle`] says what its tables hold at the
//! end. Several shops share a database, and a [`run`] delivers their events in a random order while
//! an operator interferes. The application is a second writer: it has rows from before the first
//! event, changes and deletes rows, and has its tables [renamed](names).

use super::permutations::seeds;
use super::support::store_name;

mod history;
mod names;
mod oracle;
mod run;

/// How many seeds share a database.
const SHOPS_PER_RUN: usize = 10;

#[tokio::test]
async fn rows_end_as_in_the_true_order() {
    let seeds: Vec<u64> = seeds(if store_name() == "sqlite" { 20 } else { 10 }).collect();
    for shops in seeds.chunks(SHOPS_PER_RUN) {
        run::play(shops).await;
    }
}
