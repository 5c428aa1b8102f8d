//! Which effects a reconciled event runs.

use std::time::Duration;

use super::{RECORD, START, STRIPE, StandIn, applied, missing, prepare, report, serve};
use crate::support::Application;

/// A sender whose event id is in a header that its log lacks.
const WITHOUT_IDS: &str = "
[[source]]
id = 'shop'
scheme = 'timestamped'
secrets = ['env:SECRET']
map.event_id = 'header:X-Webhook-Id'
map.event_type = '/type'
map.entity_id = '/data/object/id'
map.version = '/created'
api.key = 'file:api.key'
api.ca_file = 'ca.pem'
api.description.keeps = '30d'
{settings}

[source.api.description.log]
request = { path = '/v1/events', query = { 'created[gte]' = '{since_unix}', 'created[lte]' = '{until_unix}' } }
next = { by = 'last_item', parameter = 'starting_after', at = '/id' }
items = '/data'
time = '/created'

[[source.effect]]
kind = 'upsert'
table = 'latest'
key = { id = '/data/object/id' }
columns = { event_id = 'event:id' }
";

fn forward(application: &Application) -> String {
    let port = application.port();
    format!(
        "
mode = 'sync'
forward.url = 'http://127.0.0.1:{port}/webhook'
forward.secret = 'env:BASE64_SECRET'
forward.allow_private = true
"
    )
}

#[test]
fn an_event_without_an_id_runs_only_upserts_unless_all_effects_are_asked_for() {
    for (flags, others) in [(vec!["--fill"], 0), (vec!["--fill", "--all-effects"], 1)] {
        let api = StandIn::start(&STRIPE);
        let application = Application::start(Duration::ZERO);
        let settings = format!(
            "{START}api.description.url = '{}'{}",
            api.url(),
            forward(&application)
        );
        let server = prepare(&(WITHOUT_IDS.replace("{settings}", &settings) + RECORD)).serve();
        api.lose(1);
        let filled = report(&server, &flags);
        assert_eq!(filled["missing"][0]["recovery"], "reconciled", "{filled}");
        assert_eq!(filled["missing"][0]["has_id"].as_bool(), Some(false));
        assert_eq!(missing(&server, &flags), "");
        assert_eq!(applied(&server).len(), others, "{flags:?}");
        assert_eq!(application.asked().len(), others, "{flags:?}");
        assert_eq!(server.column("select id from latest", &[]), ["cus_1"]);
    }
}

#[test]
fn a_synchronous_source_forwards_once_and_keeps_the_answer() {
    let application = Application::answering(0, |_| 201);
    let (api, server) = serve(&STRIPE, &(forward(&application) + RECORD));
    api.lose(1);
    assert_eq!(missing(&server, &["--fill"]), "evt_1 reconciled");
    assert_eq!(applied(&server), ["evt_1"]);
    assert_eq!(api.send(&api.event(1)).status, 201);
    assert_eq!(applied(&server), ["evt_1"]);
    assert_eq!(application.asked().len(), 1);
}

#[test]
fn a_filled_event_is_compressed_and_its_late_webhook_is_a_duplicate() {
    let api = StandIn::start(&STRIPE);
    let start = prepare(&api.source(&format!("{START}{RECORD}")));
    let server = api.connect(start.store("url = 'sqlite:sekali.db'\ncompression = 'zstd'"));
    let mut event = api.event(1);
    event.body["data"]["object"]["description"] = "many words ".repeat(300).into();
    api.account().record(event.clone());
    assert_eq!(missing(&server, &["--fill"]), "evt_1 reconciled");
    let forms = server.column("select encoding from webhook_payloads", &[]);
    assert_eq!(forms, ["zstd"]);
    assert_eq!(api.send(&event).says(), "200 duplicate");
    assert_eq!(applied(&server), ["evt_1"]);
}
