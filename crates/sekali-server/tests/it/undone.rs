//! An event that has finished without doing its job is a problem, and an event that is merely late
//! or repeated is not.

use serde_json::Value;

use crate::support::Shop;

mod environment;
mod transitions;

/// Lists the problems of `status`, each as its kind and its count.
fn problems(shop: &Shop<'_>) -> String {
    let status = shop.json("status");
    let problems = status["problems"].as_array().unwrap().iter();
    let words =
        |problem: &Value| format!("{} {}", problem["kind"].as_str().unwrap(), problem["count"]);
    Vec::from_iter(problems.map(words)).join(", ")
}
