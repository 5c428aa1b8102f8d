//! With `import.handlers`, a mirror's objects also go to the `latest` handlers.

use serde_json::{Value, json};

use super::{Api, Mirrored, Provider};
use crate::support::{Application, TestStore, eventually, on_each_store};

on_each_store! {
    handlers_wait_until_the_mirror_is_filled_and_get_each_written_object: rule;
}

fn head_of(body: &str) -> Value {
    serde_json::from_str(body.lines().next().unwrap()).unwrap()
}

fn handlers_wait_until_the_mirror_is_filled_and_get_each_written_object(store: &TestStore) {
    let application = Application::with_bodies(0, |asked| {
        let handlers = json!([{ "name": "plan", "kind": "latest", "source": "stripe", "types": ["customer.*"] }]);
        let key = &head_of(&asked["body"])["key"];
        (
            200,
            json!({ "sekali": 1, "key": key, "result": "done", "handlers": handlers }).to_string(),
        )
    });
    let calls = || {
        let heads = application
            .asked()
            .into_iter()
            .map(|asked| head_of(&asked["body"]));
        let mut entities =
            Vec::from_iter(heads.filter_map(|head| Some(head["entity"].as_str()?.to_owned())));
        entities.sort();
        entities.join(" ")
    };
    let keys = format!(
        "mirror = ['customer']\nimport.handlers = true\n[[source.effect]]\nkind = 'message'\nto = 'app'\n\
         [[destination]]\nid = 'app'\nkind = 'app'\n url = 'http://127.0.0.1:{}/'\nsecret = 'env:SECRET'",
        application.port()
    );
    let api = Api::start(Provider::Stripe);
    api.account().add_many("customer", "cus", 2);
    let shop = Mirrored::serve(store, api, &keys);
    let held = || {
        shop.count(
            "webhook_outbox where held_for is not null and status_reason = 'waiting_for_message'",
        )
    };
    eventually("the imported objects are held", || held() == 2);

    // What has changed before the first webhook is only found by an import after it.
    shop.api
        .refuse("/customers", 403, "more_permissions_required");
    shop.api.account().add("customer", "cus_3", json!({}));
    shop.announce("customer.updated", "cus_1", json!({}));
    shop.wait_for_status("could not import 1 kind");
    eventually("the webhook is held", || held() == 3);
    assert_eq!(calls(), "");

    shop.api.recover();
    eventually("the handlers are called", || {
        calls() == "cus_1 cus_1 cus_2 cus_3"
    });
    shop.wait_until_well();
    assert_eq!(shop.wrong_rows(), [""; 0]);

    let events = shop.count("webhook_inbox");
    shop.succeeds("import stripe --yes");
    assert_eq!(shop.count("webhook_inbox"), events);
    shop.succeeds("import stripe --handlers --yes");
    eventually("every object is sent again", || {
        calls() == "cus_1 cus_1 cus_1 cus_2 cus_2 cus_3 cus_3"
    });
}
