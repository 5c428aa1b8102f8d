//! An import writes no amount in the wrong unit.

use super::{SCHEMA, Stripe, StripeShop, prepare};
use crate::support::{Kind, Shop, TestStore, assert_has, eventually, on_each_store};

on_each_store! {
    a_schedule_and_a_rebuild_write_nothing_until_the_effect_converts;
}

const PLAIN: &str = "columns.total = '/data/object/total'";
const CONVERTED: &str =
    "columns.total = { from = '/data/object/total', minor_units = '/data/object/currency' }";
const WARNING: &str = "gets 1999 for 19.99";

/// Starts with a column for cents, and then gives it decimals.
fn start(store: &TestStore) -> StripeShop<'_> {
    let stripe = Stripe::with_customers(2);
    let effect = format!(
        "# schedule\n[[source.effect]]\nname = 'bills'\nkind = 'upsert'\nwhen = ['invoice.*']\ntable = 'bills'\n\
         key.id = '/data/object/id'\n{PLAIN}\n# more\n"
    );
    let schema = format!(
        "{SCHEMA}create table if not exists bills (id varchar(64) primary key, total integer);"
    );
    let start = prepare(store, &stripe.source(&effect), &schema).with_short_timings();
    let shop = Shop::serve(store, start);
    store.run(match store.kind {
        Some(Kind::Postgres) => "alter table bills alter total type decimal(10, 2)",
        Some(Kind::MySql(_)) => "alter table bills modify total decimal(10, 2)",
        None => "alter table bills drop total; alter table bills add total decimal(10, 2)",
    });
    StripeShop { stripe, shop }
}

fn a_schedule_and_a_rebuild_write_nothing_until_the_effect_converts(store: &TestStore) {
    let shop = start(store);
    shop.edit_config("# schedule", "import = { every = '1s', write = true }");
    shop.server.reload();
    shop.wait_for_status(WARNING);
    assert_has(&shop.fails("rebuild bills --yes"), WARNING);
    assert_eq!(shop.count("bills"), 0);

    shop.edit_config(PLAIN, CONVERTED);
    shop.server.reload();
    eventually("it writes", || shop.count("bills where total = 19.9") == 2);
}

#[test]
fn a_preview_warns_and_an_import_refuses_until_cents_are_accepted() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    let warnings = &shop.json("import shop")["warnings"];
    assert_has(warnings[0].as_str().unwrap(), WARNING);
    assert_has(&shop.fails("import shop --yes"), WARNING);
    assert_eq!(shop.count("bills"), 0);

    shop.edit_config("# more", "# accept: wrong_units:bills");
    shop.server.reload();
    assert!(!shop.succeeds("import shop --yes").contains(WARNING));
    shop.succeeds("status");
}
