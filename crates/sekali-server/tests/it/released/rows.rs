//! New events find their place among those that a release applied for the source `shop`, at the
//! seconds 1 and 5.

use serde_json::{Value, json};

use crate::handlers::model::{Model, settle};
use crate::support::{Server, TestStore, assert_has, hook};

pub(super) fn assert_order_continues(store: &TestStore, server: &Server, handlers: &Model) {
    let shop = UpgradedStore { store, server };
    shop.a_shared_row_knows_its_origins();
    shop.a_list_knows_its_rows();
    shop.a_payment_knows_its_attempts();
    shop.an_erased_entity_stays_erased();
    shop.a_stored_sort_key_compares_with_new_ones(handlers);
}

struct UpgradedStore<'s> {
    store: &'s TestStore,
    server: &'s Server,
}

impl UpgradedStore<'_> {
    /// Sends the event `ENTITY-SECOND`, and waits for its effects. Returns the answer.
    fn apply(&self, entity: &str, second: u8, mut event: Value) -> String {
        let id = format!("{entity}-{second}");
        event["id"] = json!(id);
        event["entity"] = json!(entity);
        event["at"] = json!(format!("2026-01-01T00:00:{second:02}Z"));
        let reply = hook(&id, event.to_string()).to("shop").send(self.server);
        assert!(reply.status < 300, "{id}: {}", reply.text());
        settle(self.store);
        reply.says()
    }

    fn a_shared_row_knows_its_origins(&self) {
        self.apply(
            "ann",
            3,
            json!({ "type": "user", "name": "second", "plan": "late" }),
        );
        assert_eq!(
            self.store.query("select name, plan from users"),
            "second|pro"
        );
        let writers = self
            .server
            .start
            .succeeds(&["events", "list", "--key", "ann"]);
        assert_has(&writers, "sub-5");
    }

    fn a_list_knows_its_rows(&self) {
        let items = "select sku from cart_items order by 1";
        self.apply("cart", 3, json!({ "type": "cart", "items": ["a", "late"] }));
        assert_eq!(self.store.query(items), "b\nc");
        self.apply("cart", 7, json!({ "type": "cart", "items": ["c", "d"] }));
        assert_eq!(self.store.query(items), "c\nd");
    }

    fn a_payment_knows_its_attempts(&self) {
        let payment = |status: &str| json!({ "type": "payment", "order": "o-1", "status": status });
        let shown = "select attempt, status from payments";
        self.apply("wallet", 7, payment("expired"));
        assert_eq!(self.store.query(shown), "card|paid");
        self.apply("card", 9, payment("cancelled"));
        assert_eq!(self.store.query(shown), "bank|pending");
    }

    fn an_erased_entity_stays_erased(&self) {
        let user = json!({ "type": "user", "name": "private", "plan": "free" });
        assert_has(&self.apply("forgotten", 1, user.clone()), "200 duplicate");
        self.apply("forgotten", 3, user);
        assert_eq!(self.store.query("select id from users"), "ann");
        let named = "select count(*) from webhook_inbox where event_id like 'forgotten%'";
        assert_eq!(self.store.query(named), "0");
    }

    fn a_stored_sort_key_compares_with_new_ones(&self, handlers: &Model) {
        self.apply("ticket", 3, json!({ "type": "ticket" }));
        assert_eq!(handlers.latest()["ticket"], "ticket-5");
        self.apply("ticket", 7, json!({ "type": "ticket" }));
        assert_eq!(handlers.latest()["ticket"], "ticket-7");
        assert_eq!(handlers.counted(), ["ticket-3", "ticket-5", "ticket-7"]);
    }
}
