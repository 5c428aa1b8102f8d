//! `admin.private` reaches into the document that `map.inner` reads.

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
            "edition = 2\nadmin = {{ listen = '127.0.0.1:0', private = ['{path}'] }}\n\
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
