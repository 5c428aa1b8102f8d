//! `admin.private` reaches into the document that `map.inner` reads, and into the elements of a
//! batch.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;

use crate::handlers::post;
use crate::support::{Server, assert_has, eventually};

const DOCUMENT: &str = r#"{"type":"joined","email":"person@example.test"}"#;

#[test]
fn either_spelling_hides_the_value_in_commands_and_messages() {
    for (path, is_base64) in [
        ("/email", false),
        ("/Message/email", false),
        ("/email", true),
    ] {
        let server = Server::start(&format!(
            "admin = {{ listen = '127.0.0.1:0', private = ['{path}'] }}\n\
             [[source]]\nid = 's'\nunsigned = true\nmap.event_id = '/id'\n\
             map.event_type = 'inner:/type'\nmap.inner = {{ json = '/Message', base64 = {is_base64} }}\n\
             effect = [{{ kind = 'message', to = 'log' }}]\n\
             [[destination]]\nid = 'log'\nkind = 'file'\npath = 'log.jsonl'\nhide_private = true"
        ));
        let wrap = |document: &str| {
            if is_base64 {
                json!(BASE64_STANDARD.encode(document))
            } else {
                json!(document)
            }
        };
        post(
            &server,
            "s",
            &json!({ "id": "e", "Message": wrap(DOCUMENT) }),
        );
        let log = || std::fs::read_to_string(server.folder().join("log.jsonl")).unwrap_or_default();
        eventually("the message is sent", || log().ends_with('\n'));

        let hidden = wrap(&DOCUMENT.replace("person@example.test", "•••")).to_string();
        let run = |arguments: &[&str]| server.start.succeeds(arguments);
        for shown in [
            log(),
            run(&["events", "export"]),
            run(&["events", "show", "e", "--body"]),
        ] {
            assert_has(&shown, &hidden);
            assert!(!shown.contains("person@"), "{shown}");
        }
        assert_has(
            &run(&["events", "export", "--private"]),
            &wrap(DOCUMENT).to_string(),
        );
    }
}

#[test]
fn a_path_may_start_at_the_top_of_a_batch_and_count_from_the_end() {
    let server = Server::start(
        "\
         admin = { listen = '127.0.0.1:0', private = ['/events/*/email', '/cards/-1'] }\n\
         [[source]]\nid = 's'\nunsigned = true\nmap.event_id = '/id'\nbatch = ['/events/*']",
    );
    let event = json!({ "id": "e", "email": "person@example.test", "cards": ["old", "new"] });
    post(&server, "s", &json!({ "events": [event] }));

    let shown = server.start.succeeds(&["events", "export"]);
    assert_has(&shown, r#""email":"•••""#);
    assert_has(&shown, r#"["old","•••"]"#);
}
