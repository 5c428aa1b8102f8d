//! The binary of 0.1.5 beside this one. `./soak released` builds it.

use super::upgrade::{orders_with_edition, schema_version};
use crate::support::{Kind, Server, TestStore, assert_has, eventually, hook, order};

const SCHEMA: &str = "create table if not exists orders (entity_id varchar(64) primary key, status text, version bigint, last_event_id text not null)";

#[expect(
    clippy::disallowed_methods,
    reason = "the binary is named in the environment"
)]
fn old_node(store: &TestStore) -> Server {
    let mut old = store.receiver(&orders_with_edition(), SCHEMA);
    old.program = std::env::var_os("SEKALI_RELEASED").expect("SEKALI_RELEASED names the binary");
    old.serve()
}

fn send(node: &Server, id: &str) -> u16 {
    hook(id, order(id, 1, "paid")).send(node).status
}

fn an_old_node_stops_the_migration_and_a_missed_one_stores_nothing(store: &TestStore) {
    let mut old = old_node(store);
    assert_eq!(send(&old, "first"), 202);
    store.wait_applied();

    let new = || store.receiver(&orders_with_edition(), SCHEMA);
    new().succeeds(&["check"]);
    for refusal in [new().fails(&["migrate"]), new().refusal()] {
        assert_has(&refusal, "an earlier version still runs");
        assert_has(&refusal, "(0.1.5)");
    }
    assert_eq!(schema_version(store), "24");
    assert_eq!(send(&old, "second"), 202);
    store.wait_applied();

    if store.kind.is_some() {
        // The node is missed, as if it had been frozen.
        eventually("it migrates between two reports", || {
            store.run("update webhook_nodes set report = '{}'");
            let migrate = new().command(&["migrate"]).output();
            migrate.unwrap().status.success()
        });
        assert_eq!(send(&old, "third"), 503);
        assert_eq!(store.query("select count(*) from webhook_inbox"), "2");
    }
    old.terminate();
    old.wait_ended();

    let server = new().serve();
    assert_eq!([send(&server, "first"), send(&server, "third")], [200, 202]);
}

#[test]
#[ignore = "needs the binary of 0.1.5"]
fn no_old_node_runs_beside_a_new_one() {
    an_old_node_stops_the_migration_and_a_missed_one_stores_nothing(&TestStore::sqlite());
    for kind in [Kind::Postgres, Kind::MARIADB, Kind::MYSQL] {
        an_old_node_stops_the_migration_and_a_missed_one_stores_nothing(&TestStore::on(kind));
    }
}
