//! An amount that a migration has put into the wrong unit is a problem, until the rows are right or
//! that is accepted.

use serde_json::json;

use super::{SCHEMA, Stripe, StripeShop, prepare};
use crate::support::{Kind, Shop, TestStore, assert_has, on_each_store};

on_each_store! {
    a_column_that_gets_decimals_is_a_problem_until_the_table_is_rebuilt;
}

const PLAIN: &str = "columns.total = '/data/object/total'";
const CONVERTED: &str =
    "columns.total = { from = '/data/object/total', minor_units = '/data/object/currency' }";
const WARNING: &str = "gets 1999 for 19.99";

fn start<'s>(store: &'s TestStore, column_type: &str) -> StripeShop<'s> {
    let stripe = Stripe::with_customers(2);
    let effect = format!(
        "[[source.effect]]\nname = 'bills'\nkind = 'upsert'\nwhen = ['invoice.*']\ntable = 'bills'\n\
         key.id = '/data/object/id'\n{PLAIN}\n# more\n"
    );
    let schema = format!(
        "{SCHEMA}create table if not exists bills (id varchar(64) primary key, total {column_type});"
    );
    let start = prepare(store, &stripe.source(&effect), &schema).with_short_timings();
    let shop = Shop::serve(store, start);
    StripeShop { stripe, shop }
}

fn pay(shop: &StripeShop<'_>, id: &str) {
    shop.announce("invoice.paid", id, json!({ "total": 1999 }));
}

fn a_column_that_gets_decimals_is_a_problem_until_the_table_is_rebuilt(store: &TestStore) {
    let shop = start(store, "integer");
    pay(&shop, "in_1");
    assert!(!shop.succeeds("import shop").contains(WARNING));

    store.run(match store.kind {
        Some(Kind::Postgres) => "alter table bills alter total type decimal(10, 2)",
        Some(Kind::MySql(_)) => "alter table bills modify total decimal(10, 2)",
        None => "alter table bills drop total; alter table bills add total decimal(10, 2)",
    });
    pay(&shop, "in_2");
    shop.wait_for_status("wrong unit to bills.total");

    shop.edit_config(PLAIN, CONVERTED);
    shop.server.reload();
    assert_has(&shop.fails("status"), WARNING);
    shop.succeeds(&shop.remedy("rebuild"));
    assert_eq!(shop.count("bills where total = 19.99"), 2);
    shop.succeeds("status");
}

#[test]
fn a_preview_warns_before_it_advises_to_write() {
    let store = TestStore::sqlite();
    let shop = start(&store, "decimal(10, 2)");
    let preview = shop.succeeds("import shop");
    assert!(
        preview.find(WARNING).unwrap() < preview.find("add --yes").unwrap(),
        "{preview}"
    );
    assert_has(
        shop.json("import shop")["warnings"][0].as_str().unwrap(),
        WARNING,
    );
    shop.succeeds("status");

    shop.succeeds("import shop --yes");
    assert_has(&shop.fails("status"), WARNING);
    shop.edit_config(PLAIN, CONVERTED);
    shop.server.reload();
    shop.succeeds("import shop");
    assert_has(&shop.fails("status"), WARNING);
    shop.succeeds("import shop --yes");
    shop.succeeds("status");
}

#[test]
fn cents_that_are_meant_are_accepted_or_dismissed() {
    let store = TestStore::sqlite();
    let shop = start(&store, "decimal(10, 2)");
    pay(&shop, "in_1");
    shop.wait_for_status(WARNING);

    let accept = "[check]\naccept = ['wrong_units:bills']";
    shop.edit_config("# more", accept);
    shop.server.reload();
    shop.succeeds("status");
    assert!(!shop.succeeds("import shop").contains(WARNING));

    shop.edit_config(accept, "");
    shop.server.reload();
    shop.succeeds(&shop.remedy("sources dismiss"));
    assert_has(&shop.succeeds("import shop --yes"), "1 written");
    shop.succeeds("status");
}
