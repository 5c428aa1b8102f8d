//! Plays the guide for Stripe in the middle of a history, and then for a project that has a mirror.

use std::cell::Cell;
use std::fs;
use std::path::Path;

use sekali_testkit::run;
use serde_json::{Value, json};

use super::{Business, redirect_to};
use crate::docs::{manual, read, section};
use crate::import::{self, Stripe};
use crate::support::{Connection, ROOT, assert_has, eventually, now, sign};

const LAST_SECTION: &str = "From a mirror and handlers";
/// The start time before the switch.
const NEVER: &str = "9999999999";
/// What a pack of 100 credits costs.
const PACK_CENTS: i64 = 1000;

/// A business with its account at Stripe. The objects of `cus_N` have ids that end with `N`.
struct History {
    business: Business,
    stripe: Stripe,
    /// Whether each of the endpoints gets the events that happen now.
    old_view_receives: Cell<bool>,
    sekali_receives: Cell<bool>,
    /// The start time, which is an hour ahead.
    start: i64,
}

impl History {
    fn new(customers: usize) -> Self {
        let stripe = Stripe::with_customers(0);
        stripe.account().endpoint["url"] = json!("https://example.com/hooks/stripe");
        for number in 1..=customers {
            let id = format!("cus_{number}");
            let customer = json!({ "object": "customer", "id": id, "created": 1 });
            stripe.account().add(customer);
        }

        let mut business = Business::new(&[
            ("STRIPE_API_KEY", import::KEY),
            ("STRIPE_API_URL", &stripe.url()),
            ("STRIPE_WEBHOOK_SECRET", import::SECRET),
            ("BILLING_START", NEVER),
        ]);
        let url = format!("http://{}", business.page.places[0].1);
        business.page.env.push(("SEKALI_URL", url));
        Self {
            business,
            stripe,
            old_view_receives: Cell::new(false),
            sekali_receives: Cell::new(false),
            start: now() + 3600,
        }
    }

    /// Changes an object, and sends the event to the endpoints. Sekali gets it twice.
    fn happen(&self, event_type: &str, id: &str, fields: &Value) {
        let age = if self.sekali_receives.get() { 0 } else { 60 };
        let event = self.stripe.change(event_type, id, fields, age);
        if self.old_view_receives.get() {
            self.business.send_to_old_view(&event);
        }
        if self.sekali_receives.get() {
            self.send_to_sekali(&event);
            self.send_to_sekali(&event);
        }
    }

    fn send_to_sekali(&self, event: &Value) {
        let time = now().to_string();
        let signature = sign(import::SECRET, &time, event.to_string().as_bytes());
        let header = ("Stripe-Signature", &*format!("t={time},v1={signature}"));
        self.business.send_to_sekali("stripe", header, event);
    }

    /// Adds an unpaid Checkout Session for a pack.
    fn add_session(&self, number: u32, created: i64) {
        let line =
            json!({ "id": format!("li_{number}"), "price": { "id": "price_Pack" }, "quantity": 1 });
        self.stripe.account().add(json!({
            "object": "checkout.session", "id": format!("cs_{number}"), "customer": format!("cus_{number}"),
            "created": created, "mode": "payment", "status": "complete", "payment_status": "unpaid",
            "payment_intent": format!("pi_{number}"), "line_items": { "data": [line], "has_more": false },
        }));
    }

    fn pay_session(&self, number: u32, event_type: &str) {
        self.stripe.account().add(json!({
            "object": "charge", "id": format!("ch_{number}"), "customer": format!("cus_{number}"), "created": now(),
            "status": "succeeded", "payment_intent": format!("pi_{number}"), "amount": PACK_CENTS, "amount_refunded": 0,
        }));
        let paid = json!({ "payment_status": "paid" });
        self.happen(event_type, &format!("cs_{number}"), &paid);
    }

    fn buy(&self, number: u32, created: i64) {
        self.add_session(number, created);
        self.pay_session(number, "checkout.session.completed");
    }

    fn begin_debit(&self, number: u32, created: i64) {
        self.add_session(number, created);
        let id = format!("cs_{number}");
        self.happen("checkout.session.completed", &id, &json!({}));
    }

    fn complete_debit(&self, number: u32) {
        self.pay_session(number, "checkout.session.async_payment_succeeded");
    }

    fn refund(&self, number: u32, cents: i64) {
        let id = format!("ch_{number}");
        let before = self.stripe.account().object(&id)["amount_refunded"].as_i64();
        let fields = json!({ "amount_refunded": before.unwrap() + cents, "last_refund": cents });
        self.happen("charge.refunded", &id, &fields);
    }

    /// Adds a subscription without an event. `sub_104` is the second of `cus_4`.
    fn add_subscription(&self, number: u32) {
        let items = json!({ "data": [{ "price": { "id": "price_Pro" } }], "has_more": false });
        self.stripe.account().add(json!({
            "object": "subscription", "id": format!("sub_{number}"), "customer": format!("cus_{}", number % 100),
            "created": 1, "status": "active", "items": items,
        }));
    }

    fn subscribe(&self, number: u32) {
        self.add_subscription(number);
        let id = format!("sub_{number}");
        self.happen("customer.subscription.created", &id, &json!({}));
    }

    fn cancel(&self, number: u32) {
        let (id, ended) = (format!("sub_{number}"), json!({ "status": "canceled" }));
        self.happen("customer.subscription.deleted", &id, &ended);
    }

    fn pay_invoice(&self, number: u32, created: i64) {
        let id = format!("in_{number}_{created}");
        let pricing = json!({ "price_details": { "price": "price_Pro" } });
        self.stripe.account().add(json!({
            "object": "invoice", "id": id, "customer": format!("cus_{number}"), "created": created, "status": "open", "total": 900,
            "parent": { "subscription_details": { "subscription": format!("sub_{number}") } },
            "lines": [{ "id": format!("il_{id}"), "amount": 900, "quantity": 1, "pricing": pricing }],
            "payments": { "data": [], "has_more": false },
        }));
        self.happen("invoice.paid", &id, &json!({ "status": "paid" }));
    }

    /// Lists the accounts of a table that have a plan or credits, as in `1:pro:100`.
    fn accounts(&self, table: &str) -> String {
        self.business.sql(&format!(
            "select string_agg(id || ':' || plan || ':' || credits, ' ' order by id) from {table} where plan <> 'free' or credits <> 0"
        ))
    }

    /// Waits until Sekali has no work left, and checks the accounts then.
    #[track_caller]
    fn assert_settled(&self, table: &str, expected: &str) {
        // The copy that `refresh` queues is due much later, and changes nothing.
        let work = |table| {
            format!(
                "(select count(*) from sekali.{table} where processed_at is null and (processing_status = 'processing' \
                 or coalesce(next_attempt_at, 0) < 1000 * extract(epoch from now()) + 3000))"
            )
        };
        let reads = "(select count(*) from sekali.webhook_customer_reads where due_at is not null)";
        let all = format!(
            "select {} + {} + {reads}",
            work("webhook_inbox"),
            work("webhook_outbox")
        );
        eventually("Sekali has no work left", || self.business.sql(&all) == "0");
        assert_eq!(self.accounts(table), expected);
    }

    fn edit(&self, name: &str, edit: impl FnOnce(String) -> String) {
        let text = edit(self.business.read(name));
        fs::write(self.business.page.folder.path().join(name), text).unwrap();
    }

    /// Applies a `diff` block of the guide. A line may go on in the file, as with a comment.
    fn apply(&self, diff: &str) {
        let (name, hunks) = diff.strip_prefix("--- ").unwrap().split_once('\n').unwrap();
        self.edit(name, |mut text| {
            for hunk in hunks.split("@@\n") {
                let without = |sign: char| {
                    let lines = hunk.lines().filter(|line| !line.starts_with(sign));
                    Vec::from_iter(lines.map(|line| &line[1..])).join("\n")
                };
                let before = without('+');
                assert_eq!(text.matches(&before).count(), 1, "{before}\nin\n{text}");
                text = text.replace(&before, &without('-'));
            }
            text
        });
    }

    /// Opens the page after Checkout as a customer.
    fn return_from_checkout(&self, number: u32) {
        let connection = Connection::open(self.business.application());
        let reply = connection.ask(&format!("GET /thanks/{number}"), &[], "");
        assert_eq!(reply.status, 302, "{}", reply.text());
    }
}

/// The route of the guide's page, with the account that a login would give it.
const THANKS_ROUTE: &str = "
def logged_in(request, id):
    request.account = views.Account.objects.get(id=id)
    return views.thanks(request)

urlpatterns += [path('thanks/<int:id>', logged_in)]
";

/// Each customer is one case:
///
/// | customer | buys | and |
/// | --- | --- | --- |
/// | 1 | before the switch | gets a part back before it, and a part after it |
/// | 2 | by bank debit before the switch | pays after the start time, and then gets a part back |
/// | 3 | before the switch | gets a part back between the preview and the switch |
/// | 4 | while Sekali's endpoint is still disabled | gets a part back later |
/// | 5 | after the start time | is back before the webhook, and gets a part back |
/// | 6 | a subscription, with an invoice on each side | |
/// | 7 | a subscription that the old view has missed | cancels later, and that webhook is lost |
/// | 8 | before the switch | gets a part back while neither side takes refunds |
/// | 9 | by bank debit after the start time | |
/// | 10 | a subscription | cancels while neither side writes plans |
/// | 11 | before the start time, while both sides run | |
/// | 12 | after the start time | loses the webhook |
#[test]
#[ignore = "needs the programs of the guide"]
fn the_guide_switches_a_business_in_the_middle_of_its_history() {
    const INIT: &str = "sekali init --preset stripe --app django\n";
    const TABLE: &str = "shop_account";
    let guide = manual("use/switch");
    let (guide, _) = guide.split_once(&format!("\n## {LAST_SECTION}")).unwrap();

    let mut history = History::new(12);
    // The store is in the application's database only so that the test can look at it.
    let trust = "sed -i \"/^.source.api.$/a ca_file = 'ca.pem'\" sekali.toml";
    let init = format!("{} --store env:DATABASE_URL\n{trust}\n", INIT.trim_end());
    history.business.page.places.push((INIT, init));
    let (business, start) = (&history.business, history.start);
    let set_endpoint = |status| history.stripe.account().endpoint["status"] = json!(status);
    let start_text = start.to_string();
    let deploy_with_start = || business.deploy_with(&[("BILLING_START", &start_text)]);

    let mut application = None;
    let mut is_switched = false;
    business.page.play_with(guide, |block| {
        if block.starts_with("# shop/models.py") {
            business.create("shop", include_str!("stripe_view.py"));
            business.sql("insert into shop_account select n, n || '@example.com', 'cus_' || n, 'free', 0 from generate_series(1, 12) n");
            application = Some(business.deploy());
            history.old_view_receives.set(true);

            let long_ago = start - 86_400;
            for number in [1, 3, 8] { history.buy(number, long_ago); }
            history.refund(1, 200);
            history.begin_debit(2, long_ago);
            for number in [6, 10] { history.subscribe(number); }
            history.pay_invoice(6, long_ago);
            history.add_subscription(7);
            set_endpoint("disabled");
        } else if block.starts_with("--- webhooks.py") {
            history.apply(block);
            history.edit("billing/models.py", |text| {
                let (imports, models) = text.split_once("class Customer").unwrap();
                format!("{imports}{}", &models[models.find("class ").unwrap()..])
            });
        } else if block.contains("manage.py migrate") {
            application = None;
            application = Some(business.deploy());
        } else if block.starts_with("cus_7 ") {
            let before = "1:free:80 3:free:100 6:pro:500 8:free:100 10:pro:0";
            assert_eq!(history.accounts(TABLE), before);
            assert_eq!(business.sql("select count(*) from billing_creditgrant"), "0");
            history.refund(3, 400);
        } else if block.starts_with("--- shop/views.py") {
            history.apply(block);
            application = None;
            application = Some(deploy_with_start());
            history.buy(4, start - 60);
            history.refund(8, 500);
            history.cancel(10);

            set_endpoint("enabled");
            history.sekali_receives.set(true);
            history.buy(11, start - 1);
        } else if block.starts_with("sekali refresh stripe --all --yes") {
            let after = "1:free:80 3:free:60 4:free:100 6:pro:500 7:pro:0 8:free:100 11:free:100";
            history.assert_settled(TABLE, after);
        } else if block.starts_with("# add to shop/views.py") {
            business.page.append("mysite/urls.py", THANKS_ROUTE);
            application = None;
            application = Some(deploy_with_start());
            after_the_start_time(&history);
            is_switched = true;
        }
    });
    assert!(is_switched && application.is_some());
}

fn after_the_start_time(history: &History) {
    const TABLE: &str = "shop_account";
    let (business, start) = (&history.business, history.start);

    history.sekali_receives.set(false);
    history.buy(5, start);
    history.return_from_checkout(5);
    assert_has(&history.accounts(TABLE), " 5:free:100 ");
    history.sekali_receives.set(true);
    history.happen("checkout.session.completed", "cs_5", &json!({}));

    history.complete_debit(2);
    history.begin_debit(9, start);
    history.pay_invoice(6, start);
    history.assert_settled(
        TABLE,
        "1:free:80 2:free:100 3:free:60 4:free:100 5:free:100 6:pro:1000 7:pro:0 8:free:50 11:free:100",
    );

    for number in [1, 2, 4, 5] {
        history.refund(number, 300);
    }

    // The old endpoint is deleted, and two webhooks are lost.
    // Sekali has had none of the second type.
    history.old_view_receives.set(false);
    history.complete_debit(9);
    history.add_session(12, start);
    let paid = json!({ "payment_status": "paid" });
    history
        .stripe
        .change("checkout.session.completed", "cs_12", &paid, 0);
    let ended = json!({ "status": "canceled" });
    history
        .stripe
        .change("customer.subscription.deleted", "sub_7", &ended, 0);
    run(&mut business.sekali("reconcile stripe --fill"));
    history.assert_settled(
        TABLE,
        "1:free:50 2:free:70 3:free:60 4:free:70 5:free:70 6:pro:1000 8:free:50 9:free:100 11:free:100 12:free:100",
    );

    assert_has(&business.status(), "All is well");
    let receipts = business.read("django.log").matches("You bought").count();
    assert_eq!(receipts, 4, "customers 5, 6, 9 and 12");
}

/// Runs a project as `init` and the guide of release 0.1.5 had it, in `with_mirror`. Then follows
/// the upgrade page's repairs, and the last section of the guide.
///
/// Customer 1 is ordinary. 2 has paid in the gap, 3 is linked late, and 4 has a wrong plan.
#[test]
#[ignore = "needs the programs of the guide"]
fn a_project_with_a_mirror_works_is_repaired_and_moves_on() {
    const TABLE: &str = "billing_account";
    const SERVE: &str = "sekali serve &\n";
    let mut history = History::new(4);
    let time = |age: i64| {
        jiff::Timestamp::from_second(now() - age)
            .unwrap()
            .to_string()
    };
    let gap = [("OFF", time(600)), ("ADDED", time(10))];
    history.business.page.env.extend(gap);
    let (business, start) = (&history.business, history.start);

    history.pay_invoice(2, start - 86_400);
    create_with_mirror(business);
    let mut application = Some(business.deploy());

    for number in [1, 2, 4] {
        history.add_subscription(number);
    }

    let upgrade = manual("run/upgrade");
    let guide = manual("use/switch");
    let page = [
        &format!(
            "\n```sh\n{}\n{SERVE}```\n",
            redirect_to(&history.stripe.url())
        ),
        section(&upgrade, "Check the accounts of a Stripe business"),
        section(&guide, LAST_SECTION),
    ];
    let mut is_switched = false;
    business.page.play_with(&page.concat(), |block| {
        if block.ends_with(SERVE) {
            history.sekali_receives.set(true);
            history.pay_invoice(1, start - 7200);
            let first = "1:pro:100 2:pro:0 4:pro:0";
            eventually("the handlers have run", || history.accounts(TABLE) == first);

            // These handlers wait for the account, until their time is over.
            history.add_subscription(3);
            let created = "customer.subscription.created";
            history.send_to_sekali(&history.stripe.change(created, "sub_3", &json!({}), 3600));
            history.pay_invoice(3, start - 7200);
            let waiting = "select count(*) from sekali.webhook_outbox where status_reason = 'waiting_for_row'";
            eventually("the handlers wait", || business.sql(waiting) == "2");
            let failed = "select count(*) from sekali.webhook_outbox where processing_status = 'dead_letter'";
            eventually("the waits are over", || {
                business.sql(AGE_WAITS);
                business.sql(waiting) == "1" && business.sql(failed) == "1"
            });

            // The endpoint lacks this type until the project moves on.
            history.stripe.account().add(json!({
                "object": "charge", "id": "ch_1", "customer": "cus_1", "created": now(), "status": "succeeded",
                "payment_intent": "pi_1", "amount": 900, "amount_refunded": 0,
            }));
            history.stripe.change("charge.succeeded", "ch_1", &json!({}), 1);

            business.sql("update billing_account set stripe_customer_id = 'cus_3' where id = 3");

            // The webhook of a new subscription is lost, and the old one ends.
            history.add_subscription(104);
            history.cancel(4);
            eventually("the plan is wrong", || history.accounts(TABLE) == "1:pro:100 2:pro:0");
        } else if block.starts_with("sekali import") {
            history.assert_settled(TABLE, "1:pro:100 2:pro:100 3:pro:100 4:pro:0");
        } else if block.starts_with("--- sekali.toml") {
            history.apply(&block.replace("2027-01-04T09:30:00Z", &time(0)));
            copy_new_files(&history);
            application = None;
            application = Some(business.deploy());
            history.cancel(104);
            history.assert_settled(TABLE, "1:pro:100 2:pro:100 3:pro:100");
            run(&mut business.sekali("refresh stripe --all"));
        } else if block.starts_with("--- webhooks.py") {
            history.apply(block);
            history.edit("webhooks.py", |text| {
                let parts = text.split("\n\n\n");
                Vec::from_iter(parts.filter(|part| !part.contains("def derive_plan"))).join("\n\n\n")
            });
            application = None;
            application = Some(business.deploy_with(&[("BILLING_START", &start.to_string())]));
            history.cancel(3);
        } else if block.starts_with("sekali reload") {
            history.pay_invoice(1, start - 1);
            history.pay_invoice(2, start);
            history.assert_settled(TABLE, "1:pro:200 2:pro:200 3:free:100");
            run(&mut business.sekali("import stripe --yes"));
            run(&mut business.sekali("destinations dismiss app derive_plan"));
            assert_has(&business.status(), "All is well");
            is_switched = true;
        }
    });
    assert!(is_switched && application.is_some());
}

/// Creates the project with a mirror, and its accounts. The third has no customer yet.
fn create_with_mirror(business: &Business) {
    let project = Path::new(ROOT).join("crates/sekali-server/tests/it/switch/business/with_mirror");
    for name in [
        "sekali.toml",
        "webhooks.py",
        "billing/models.py",
        "mirror/__init__.py",
        "mirror/models.py",
        "mirror/plan.py",
    ] {
        business
            .page
            .write(name, &fs::read_to_string(project.join(name)).unwrap());
    }
    business.create("billing", "def view(request): ...\n");
    let apps = "INSTALLED_APPS += ['sekali_app.django', 'mirror']\n";
    business.page.append("mysite/settings.py", apps);
    let route = "from webhooks import webhooks\nurlpatterns += [path('sekali', webhooks.view)]\n";
    business.page.append("mysite/urls.py", route);
    run(&mut business.python("manage.py makemigrations mirror"));
    run(&mut business.python("manage.py migrate"));
    business.sql(
        "insert into billing_account (id, email, stripe_customer_id, plan, credits) \
         select n, n || '@example.com', nullif('cus_' || n, 'cus_3'), 'free', 0 from generate_series(1, 4) n",
    );
}

/// Makes the handlers' waits ten days old, and due.
const AGE_WAITS: &str = "set session_replication_role = replica;
update sekali.webhook_outbox_attempts set started_at = started_at - 864000000 where reason = 'waiting_for_row';
update sekali.webhook_outbox set next_attempt_at = 1000 * extract(epoch from now())
where processing_status = 'received' and status_reason = 'waiting_for_row'";

/// Adds the rules, the ledger and the function that `init` writes to the project with a mirror.
fn copy_new_files(history: &History) {
    let business = &history.business;
    let template = |name| {
        read(&format!(
            "crates/sekali-setup/templates/django/stripe/{name}"
        ))
    };
    let definitions = |name, wanted: &[&str]| {
        let text = template(name);
        let parts = text.split("\n\n\n");
        let parts = parts.filter(|part| wanted.iter().any(|name| part.contains(name)));
        format!("\n{}\n", Vec::from_iter(parts).join("\n\n\n"))
    };

    let rules = template("billing/rules.py").replace("500", "100");
    business.page.write("billing/rules.py", &rules);
    let ledger = definitions("billing/models.py", &["class CreditGrant"]);
    business.page.append("billing/models.py", &ledger);

    // The project's own `plan_of` and `send_receipt` keep their names.
    let function = definitions("webhooks.py", &["def start_time", "def update_account"])
        .replace(
            "Customer.objects.filter(id=",
            "Account.objects.filter(stripe_customer_id=",
        )
        .replace(
            r#""sekali.customer""#,
            r#""sekali.customer", group="default""#,
        )
        .replace("plan_of(", "rules.plan_of(")
        .replace("purchases_of(", "rules.purchases_of(")
        .replace("customer.email, difference", "customer.email");
    let imports = "\nfrom billing import rules\nfrom billing.models import CreditGrant\n\n";
    business
        .page
        .append("webhooks.py", &format!("{imports}{function}"));
    run(&mut business.python("manage.py makemigrations billing"));
    run(&mut business.python("manage.py migrate"));
}

#[test]
fn the_guide_is_short() {
    let guide = manual("use/switch");
    let (steps, _) = guide.split_once(&format!("\n## {LAST_SECTION}")).unwrap();
    assert_has(&read("README.md"), "(docs/use/switch.md)");
    let words = (manual("start/install") + steps).split_whitespace().count();
    assert!(words <= 2000, "{words} words");
    assert!(!guide.contains("../reference/") && !guide.contains("jq"));
}
