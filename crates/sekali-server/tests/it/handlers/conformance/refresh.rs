//! The cases for a customer's state: the library's `refresh`, and a handler's changes.

use serde_json::json;

use super::{Setup, message, receiver};
use crate::import::{KEY, SECRET, Stripe, reply};
use crate::support::{CA, Connection, Server, assert_has, now};

const CUSTOMER: &str = "cus_1";

impl Setup<'_> {
    fn start_with_api(&self, stripe: &Stripe) -> Server {
        let config = format!(
            "[[source]]\nid = 'shop'\npreset = 'stripe'\nsecrets = ['env:SECRET']\nfetch_customers = true\n\
             api = {{ key = 'env:KEY', url = '{}', ca_file = 'ca.pem', read.interval = '1ms' }}\n\
             effect = [{{ kind = 'message', to = 'app' }}]\n\
             [[destination]]\nid = 'app'\nkind = 'app'\n url = 'http://{}/sekali'\nsecret = 'env:SEKALI_APP_SECRET'\n",
            stripe.url(),
            self.app.address(),
        );
        receiver(&config)
            .on_port(self.app.sekali_port)
            .file("ca.pem", CA)
            .env("SECRET", SECRET)
            .env("KEY", KEY)
            .serve()
    }

    /// Opens the page after Checkout, and returns the changes or the error.
    fn checkout(&self) -> String {
        Connection::open(&self.app.address()).page(&format!("/checkout/{CUSTOMER}"))
    }

    /// Returns the customer's name, and how often the handler has committed and the task has run.
    fn account(&self) -> (String, String, usize) {
        let mails = self.app.mails().matches(" renamed-").count();
        (self.state(CUSTOMER), self.ledger_rows(CUSTOMER), mails)
    }

    pub(super) fn a_customers_state(&self) {
        let stripe = Stripe::with_customers(1);
        let rename = |name: &str| stripe.account().object(CUSTOMER)["name"] = json!(name);
        let account = |name: &str, runs: usize| (name.to_owned(), runs.to_string(), runs);
        self.open_state(CUSTOMER);
        let sekali = self.start_with_api(&stripe);

        // The preview changes nothing. It also shows that a state may have megabytes, which is
        // more than Django and Express accept by default.
        rename("renamed-1");
        stripe.account().object(CUSTOMER)["description"] = json!("x".repeat(3 << 20));
        assert_has(
            &sekali.start.succeeds(&["refresh", "shop", CUSTOMER]),
            "name: renamed-1",
        );
        assert_eq!(self.account(), account("", 0));
        stripe.account().object(CUSTOMER)["description"].take();

        // Sekali does not call the application meanwhile, so one worker cannot deadlock.
        assert_eq!(self.checkout(), "name: renamed-1");
        assert_eq!(self.account(), account("renamed-1", 1));
        assert_eq!(
            sekali.count("select count(*) from webhook_outbox_attempts", &[]),
            0
        );
        assert_has(&deliver_copy(&sekali), "handled before");
        assert_eq!(self.account(), account("renamed-1", 1));

        // If the handler fails in the caller's process, the copy does the work.
        rename("renamed-2");
        let broken = self.app.set("broken");
        assert_has(&self.checkout(), "it is broken");
        drop(broken);
        assert_eq!(self.account(), account("renamed-1", 1));
        assert_has(&deliver_copy(&sekali), "ran derive");
        assert_eq!(self.account(), account("renamed-2", 2));

        stripe.intercept(|_| Some(reply(500, &json!({}))));
        assert_has(&self.checkout(), "Sekali answered 502: ");
        drop(sekali);
        assert_has(&self.checkout(), "could not refresh cus_1 of shop: ");
        assert_eq!(self.account(), account("renamed-2", 2));
    }
}

/// Makes the queued copy of the last refresh due, and returns what the application has answered.
fn deliver_copy(sekali: &Server) -> String {
    let waiting = "processing_status = 'received'";
    assert_eq!(
        sekali.count(
            &format!("select count(*) from webhook_inbox where {waiting}"),
            &[]
        ),
        1
    );
    let id = sekali
        .column(
            &format!("select event_id from webhook_inbox where {waiting}"),
            &[],
        )
        .concat();
    sekali.edit(&format!(
        "update webhook_inbox set next_attempt_at = {} where {waiting}",
        now() * 1000
    ));
    // An idle server would look again only after some seconds.
    sekali.reload();
    message(sekali, &id, "processed")
}
