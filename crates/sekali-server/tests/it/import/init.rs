//! With a key, `init` compares a table's rows with the objects of the provider's API.

use super::{KEY, SECRET, Stripe, run};
use crate::support::{CA, Start, TestStore, assert_has};

#[test]
fn init_learns_from_the_api_and_changes_nothing_in_the_database() {
    let store = TestStore::sqlite();
    let stripe = Stripe::with_customers(130);
    store.run("create table people (ref text primary key, contact text)");
    for number in 1..=120 {
        let id = format!("cus_{number}");
        let email = stripe.account().object(&id)["email"]
            .as_str()
            .unwrap()
            .to_owned();
        store.run(&format!("insert into people values ('{id}', '{email}')"));
    }
    let database = || std::fs::read(store.url.strip_prefix("sqlite:").unwrap()).unwrap();
    let before = database();

    let init = |key: &str| {
        let start = Start::new("")
            .env("SECRET", SECRET)
            .file("new.toml", stripe.source(""))
            .file("ca.pem", CA)
            .file("api.key", key);
        let line = format!(
            "init new.toml --add --store {} --table people --object customer",
            store.url
        );
        (run(&start, &line), start.read("new.toml"))
    };
    let (printed, file) = init(KEY);
    assert_has(&printed, "agrees in 120 of 120 rows");
    assert_has(&file, "\ncontact = { from = \"/data/object/email\"");
    assert!(
        !file.contains("sekali-guess") && database() == before,
        "{file}"
    );

    let (printed, file) = init("rk_fake_and_wrong");
    assert_has(&printed, "the rows of people were not compared");
    assert_has(&file, "people.contact");
}
