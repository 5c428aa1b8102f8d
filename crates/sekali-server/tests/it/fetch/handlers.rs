//! Which handlers get the objects of thin events.

use std::process::Stdio;

use sekali_testkit::free_port;
use tempfile::TempDir;

use super::thin::{set_name, thin, update};
use super::{ApiShop, FETCH, SECRETS};
use crate::handlers::model::settle;
use crate::handlers::order::send_as_stripe;
use crate::support::{
    Connection, Group, Language, ORDERS_SECRET, TestStore, assert_has, eventually,
};

#[test]
#[ignore = "needs Python"]
fn each_handlers_need_accept_fetched_in_python() {
    let (folder, port) = (TempDir::new().unwrap(), free_port());
    let deploy = |handlers| std::fs::write(folder.path().join("deployed"), handlers).unwrap();
    deploy("latest shop keep customer.*");
    let _application = Group::start(
        Language::Python
            .interpreter(folder.path(), "")
            .args(["-c", include_str!("../handlers/one_handler/app.py")])
            .env("PORT", port.to_string())
            .env("SEKALI_APP_SECRET", ORDERS_SECRET)
            .stderr(Stdio::null()),
    );
    eventually("the application listens", || {
        Connection::try_open(&format!("127.0.0.1:{port}")).is_ok()
    });
    let store = TestStore::sqlite();
    // The space keeps `Start` from taking it for the store's URL.
    let config = format!(
        "{SECRETS}{FETCH}[[source.effect]]\nkind = 'message'\nto = 'app'\naccept_fetched = false\n\
         [[destination]]\nid = 'app'\nkind = 'app'\n url = 'http://127.0.0.1:{port}/'\nsecret = 'env:ORDERS_SECRET'\n"
    );
    let shop = ApiShop::start(&store, "stripe", &config);
    let runs = |handler: &str| -> String {
        settle(&store);
        let database = rusqlite::Connection::open(folder.path().join("app.db")).unwrap();
        let sql = "select coalesce(group_concat(event, ' '), '') from runs where handler = ?";
        database
            .query_row(sql, [handler], |row| row.get(0))
            .unwrap()
    };

    let late = thin("evt_0", "created");
    update(&shop, "evt_1", "Ada");
    assert_eq!(runs("keep"), "evt_1");
    set_name(&shop, "Bea");
    send_as_stripe(&shop.server, &late);
    assert_eq!(runs("keep"), "evt_1 evt_0");
    shop.succeeds("check");
    shop.assert_well();

    deploy("latest shop keep customer.*\neach shop pay customer.updated");
    update(&shop, "evt_2", "Cy");
    assert_eq!(runs("keep"), "evt_1 evt_0 evt_2");
    assert_eq!(runs("pay"), "");
    assert_has(&shop.succeeds("events show evt_2"), "accept_fetched = true");
    shop.succeeds("destinations test app");
    assert_has(&shop.fails("check"), "accept_fetched = true");

    shop.change("accept_fetched = false", "accept_fetched = true");
    shop.succeeds("check");
    update(&shop, "evt_3", "Di");
    assert_eq!(runs("pay"), "evt_3");
    shop.succeeds(&shop.remedy("events redrive"));
    assert_eq!(runs("keep"), "evt_1 evt_0 evt_2 evt_3");
    assert_eq!(runs("pay"), "evt_3 evt_2");
    shop.assert_well();
}
