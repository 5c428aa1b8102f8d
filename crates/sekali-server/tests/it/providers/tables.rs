//! For every provider, the output of `init` works unchanged and turns an event into a row.

use http::{HeaderName, HeaderValue};
use sekali_model::pattern::matches_pattern;
use sekali_verify::{Preset, singular};

use super::{VECTORS, request, secret, send_as_is, settings, vector, verifier};
use crate::support::{Server, Start, now_ms};

/// The table for each vector's entity, if the provider's event types name it.
const TABLES: &[(&str, &str)] = &[
    ("airwallex", "payment_intents"),
    ("asana", "tasks"),
    ("azure-devops", "work_items"),
    ("bigcommerce", "orders"),
    ("bitbucket", "repositories"),
    ("braintree", "transactions"),
    ("brex", "transfers"),
    ("buildkite", "builds"),
    ("chargebee", "subscriptions"),
    ("circleci", "workflows"),
    ("clerk", "users"),
    ("clickup", "tasks"),
    ("coinbase-commerce", "charges"),
    ("contentful", "entries"),
    ("discord", "applications"),
    ("dwolla", "transfers"),
    ("easypost", "trackers"),
    ("gitea", "issues"),
    ("github", "releases"),
    ("gitlab", "pushes"),
    ("gocardless", "payments"),
    ("greenhouse", "applications"),
    ("help-scout", "conversations"),
    ("heroku", "releases"),
    ("hubspot", "contacts"),
    ("intercom", "conversations"),
    ("jira", "issues"),
    ("lemon-squeezy", "subscriptions"),
    ("linear", "comments"),
    ("mollie", "payment_links"),
    ("notion", "pages"),
    ("openai", "responses"),
    ("paddle", "subscriptions"),
    ("pagerduty", "incidents"),
    ("patreon", "members"),
    ("paypal", "plans"),
    ("pipedrive", "deals"),
    ("polar", "subscriptions"),
    ("quickbooks", "customers"),
    ("razorpay", "payments"),
    ("recurly", "subscriptions"),
    ("resend", "emails"),
    ("sentry", "issues"),
    ("shippo", "trackers"),
    ("shopify", "products"),
    ("square", "customers"),
    ("statuspage", "components"),
    ("strava", "activities"),
    ("stripe", "customers"),
    ("telnyx", "messages"),
    ("trello", "cards"),
    ("vercel", "deployments"),
    ("webflow", "collection_items"),
    ("wise", "transfers"),
    ("woocommerce", "orders"),
    ("workos", "directory_users"),
    ("xero", "contacts"),
    ("zendesk", "tickets"),
    ("zoom", "meetings"),
];

/// Bodies for providers whose vector is a ping, has no time, or is signed with a key that the tests
/// lack.
const BODIES: &[(&str, &str)] = &[
    (
        "braintree",
        "<notification><kind>transaction_settled</kind><timestamp>2025-10-09T08:53:10Z</timestamp>\
         <subject><transaction><id>7</id></transaction></subject></notification>",
    ),
    (
        "clerk",
        r#"{"type":"user.created","timestamp":1759999990123,"data":{"id":"u_1"}}"#,
    ),
    (
        "resend",
        r#"{"type":"email.sent","created_at":"2025-10-09T08:53:10.123Z","data":{"email_id":"e_1"}}"#,
    ),
    (
        "square",
        r#"{"type":"customer.created","event_id":"s_1","created_at":"2025-10-09T08:53:10.123Z","data":{"id":"c_1","object":{"customer":{"id":"c_1"}}}}"#,
    ),
    (
        "standard-webhooks",
        r#"{"type":"user.created","timestamp":"2025-10-09T08:53:10.123Z","data":{"id":"w_1"}}"#,
    ),
    (
        "svix",
        r#"{"type":"user.created","timestamp":"2025-10-09T08:53:10.123Z","data":{"id":"x_1"}}"#,
    ),
];

/// Providers whose bodies are not JSON. Their tables record what happened, and when.
const WITHOUT_JSON: [&str; 9] = [
    "acuity",
    "crossref",
    "salesforce",
    "braintree",
    "duitku",
    "gumroad",
    "mailchimp",
    "orcid",
    "twilio",
];

/// Providers whose vector cannot become a row: a push without a project, a session without a
/// target, a call without a status, an XML feed.
const WITHOUT_ROW: [&str; 4] = ["gitlab", "okta", "twilio", "websub"];

fn table_of(name: &str) -> String {
    TABLES
        .iter()
        .find(|(provider, _)| *provider == name)
        .map_or_else(|| name.replace('-', "_"), |(_, table)| (*table).to_owned())
}

/// Runs `init` for a provider, and returns the source and the schema that it writes.
fn init(start: &Start, preset: &Preset) -> (String, String) {
    let name = preset.name;
    let table = table_of(name);
    let file = format!("{name}.toml");
    let arguments = ["init", &file, "--preset", name, "--table", &table];
    let ran = start.command(&arguments).output().unwrap();
    let said = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{name}: {said}");

    // Some vectors are test events.
    let any = if preset.rules().environment_mark.is_some() {
        "environment = 'any'\n"
    } else {
        ""
    };
    let written = super::init::without_store(&start.read(&file));
    let (_, source) = written.split_once("\n[[source]]\n").unwrap();
    let source = format!("\n[[source]]\n{any}{}{source}", super::without_api(preset));
    let settings = settings(preset).into_iter();
    let source = settings.fold(source, |text, (key, value)| {
        let asked = format!("settings.{key} = \"?\"");
        text.replace(&asked, &format!("settings.{key} = \"{value}\""))
    });
    (source, start.read(&format!("{name}.sql")))
}

/// Signs the event of a provider's vector again, and sends it.
fn deliver(server: &Server, preset: &Preset) {
    let vector = vector(&preset.vectors.id);
    let own = BODIES.iter().find(|(name, _)| *name == preset.name);
    let body = match own {
        Some((_, body)) => *body,
        None => vector["body"].as_str().unwrap_or_default(),
    };
    let path = match preset.name {
        "orcid" => "orcid/0000-0002-7253-3645",
        name => name,
    };

    let mut event = request(server, path, body);
    if own.is_none()
        && let Some(headers) = vector["headers"].as_object()
    {
        for (name, value) in headers {
            let name: HeaderName = name.parse().unwrap();
            let value: HeaderValue = value.as_str().unwrap().parse().unwrap();
            if name != http::header::CONTENT_LENGTH {
                event.headers.insert(name, value);
            }
        }
    }

    let signed = verifier(preset).sign_request(event, now_ms()).unwrap();
    let reply = send_as_is(server, &signed);
    assert!(reply.status < 300, "{}: {}", preset.name, reply.text());
}

fn has_row(server: &Server, name: &str) -> bool {
    let value = if WITHOUT_JSON.contains(&name) {
        "event_type"
    } else {
        "data"
    };
    let sql = format!(
        "select count(*) from {} where {value} is not null \
         and id in (select entity_id from webhook_inbox where source = ?)",
        table_of(name)
    );
    server.count(&sql, &[&name]) > 0
}

#[test]
fn a_table_of_every_provider_is_kept_current_by_what_init_writes() {
    let all: Vec<&'static Preset> = Preset::all().collect();
    let folder = Start::new("");
    let written = all.iter().map(|preset| init(&folder, preset));
    let (sources, schemas): (Vec<String>, Vec<String>) = written.unzip();
    let start = Start::new(&sources.concat()).file("schema.sql", schemas.concat());
    let start = all.iter().fold(start, |start, preset| {
        let name = preset.name.to_uppercase().replace('-', "_");
        start.env(&format!("{name}_WEBHOOK_SECRET"), &secret(preset))
    });
    let server = start.serve();
    let checked = server.run(&["check"]);
    let said = String::from_utf8_lossy(&checked.stderr);
    assert!(checked.status.success(), "{said}");
    let able: Vec<&Preset> = all.into_iter().filter(|preset| preset.can_sign()).collect();
    able.iter().for_each(|preset| deliver(&server, preset));
    server.wait_applied();
    let without: Vec<&str> = able
        .iter()
        .map(|preset| preset.name)
        .filter(|name| !has_row(&server, name))
        .collect();
    assert_eq!(without, WITHOUT_ROW);
}

#[test]
fn the_types_of_a_provider_fit_its_entities() {
    let named = |preset: &&Preset| !preset.things.changed.is_empty();
    // Square's vectors are only test notifications, and Braintree's are about another entity.
    // Vectors have the types of revision 1, which lack the action for Linear and Sentry.
    for preset in Preset::all()
        .filter(named)
        .filter(|preset| !["square", "braintree", "linear", "sentry"].contains(&preset.name))
    {
        let changing = preset.things.changing(&singular(&table_of(preset.name)));
        let types: Vec<&str> = VECTORS
            .iter()
            .filter(|vector| vector["provider"] == preset.name)
            .filter_map(|vector| vector["event_type"].as_str())
            .collect();
        let fits = |pattern: &String| types.iter().any(|known| matches_pattern(pattern, known));
        assert!(
            changing.iter().any(fits),
            "{}: {changing:?} {types:?}",
            preset.name
        );
    }
}
