//! The console and its API: authentication, permissions, and escaping of the senders' content.

use serde_json::{Value, json};

use crate::support::{Connection, ORDERS, Reply, Server, Start, eventually, hook, order};

mod api;
mod audit;
mod browser;
mod browser_repairs;
mod bulk;
mod cross_site;
mod customers;
mod entity;
mod explore;
mod fields;
mod handlers;
mod health;
mod ignored;
mod mismatches;
mod redaction;
mod repeats;
mod results;
mod scripts;
mod search;
mod secrets;
mod stalls;
mod support;
mod viewer;

// The space before `listen` keeps `Start` from removing that line.
const ADMIN: &str =
    "\n[admin]\n# accept: ignored_key\n listen = \"127.0.0.1:0\"\nprivate = [\"/status\"]\n";

/// A viewer who may read bodies, and is logged in to the console of any server.
pub(crate) struct Visit {
    address: String,
    cookie: String,
}

impl Visit {
    pub(crate) fn of(server: &Server) -> Self {
        let address = server.admin_address();
        let name = format!("viewer{}", fastrand::u32(..));
        let made = server.run(&["token", "create", &name, "--bodies"]);
        let form = format!("token={}", String::from_utf8(made.stdout).unwrap().trim());
        let reply = Connection::open(&address).ask("POST /login", &[], &form);
        let cookie = reply.header("set-cookie").unwrap().split(';').next();
        Self {
            cookie: cookie.unwrap().to_owned(),
            address,
        }
    }

    pub(crate) fn page(&self, path: &str) -> String {
        let cookie = [("Cookie", self.cookie.as_str())];
        let reply = Connection::open(&self.address).ask(&format!("GET {path}"), &cookie, "");
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
        reply.text()
    }
}

/// A server with a console.
struct Console {
    server: Server,
    address: String,
}

impl Console {
    fn start(config: &str) -> Self {
        Self::start_with(config, &[])
    }

    /// Starts one with variables in its environment.
    fn start_with(config: &str, env: &[(&str, &str)]) -> Self {
        let start = Start::new(&format!("{config}{ADMIN}"));
        let set = |start: Start, (name, value): &(&str, &str)| start.env(name, value);
        let server = env.iter().fold(start, set).serve();
        let address = server.admin_address();
        Self { server, address }
    }

    /// Creates a token. The role `reader` stands for a viewer who may read bodies.
    fn token(&self, name: &str, role: &str) -> String {
        let made = match role {
            "reader" => self.server.run(&["token", "create", name, "--bodies"]),
            _ => self.server.run(&["token", "create", name, "--role", role]),
        };
        assert!(made.status.success());
        String::from_utf8(made.stdout).unwrap().trim().to_owned()
    }

    fn ask(&self, request: &str, headers: &[(&str, &str)], body: &str) -> Reply {
        Connection::open(&self.address).ask(request, headers, body)
    }

    /// Sends a request to the API.
    fn api(&self, request: &str, token: &str, body: &Value) -> Reply {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let authorization = format!("Bearer {token}");
        self.ask(request, &[("Authorization", &authorization)], &body)
    }

    /// Opens a session, and returns its cookie.
    fn log_in(&self, token: &str) -> String {
        let reply = self.ask("POST /login", &[], &format!("token={token}"));
        assert_eq!((reply.status, reply.header("location")), (303, Some("/")));
        let cookie = reply.header("set-cookie").unwrap();
        assert!(cookie.contains("HttpOnly; SameSite=Strict"), "{cookie}");
        cookie.split(';').next().unwrap().to_owned()
    }

    fn page(&self, path: &str, cookie: &str) -> Reply {
        self.ask(&format!("GET {path}"), &[("Cookie", cookie)], "")
    }
}

/// Returns the CSRF token of a page's forms.
pub(crate) fn form_key(page: &str) -> String {
    let key = page.split("name=\"form\" value=\"").nth(1).unwrap();
    key.split('"').next().unwrap().to_owned()
}

/// Sends an event that fails, one that contains markup, and a conflicting duplicate.
fn some_events(server: &Server) {
    assert_eq!(
        hook("fine", order("o-1", 1, "paid")).send(server).status,
        202
    );
    let markup = r#"<img src=x onerror=\"document.title='run'\">"#;
    assert_eq!(
        hook("markup", order(markup, 1, "new")).send(server).status,
        202
    );
    assert_eq!(
        hook("fine", order("o-1", 1, "cancelled"))
            .send(server)
            .status,
        200
    );
    server.wait_applied();

    server.break_table("orders");
    assert_eq!(
        hook("fails", order("o-3", 1, "paid")).send(server).status,
        202
    );
    eventually("the event is given up", || {
        server.status("fails") == "dead_letter"
    });
    server.mend_table("orders");
}

fn orders() -> String {
    crate::support::orders_with("retry = { base = \"10ms\", cap = \"10ms\", max_attempts = 2 }")
}

#[test]
fn the_api_asks_for_a_token_and_changes_need_an_operator() {
    let console = Console::start(&orders());
    some_events(&console.server);
    let (viewer, operator) = (
        console.token("eve", "viewer"),
        console.token("ada", "operator"),
    );
    for (token, status, code) in [("", 401, "token_unknown"), ("sek_00", 401, "token_unknown")] {
        let reply = console.api("GET /api/v1/events", token, &Value::Null);
        assert_eq!(
            (reply.status, reply.json()["code"].as_str()),
            (status, Some(code))
        );
    }
    let events = console
        .api(
            "GET /api/v1/events?status=dead_letter",
            &viewer,
            &Value::Null,
        )
        .json();
    assert_eq!(events["events"][0]["event_id"], "fails");
    let redrive = "POST /api/v1/events/redrive";
    let refused = console.api(redrive, &viewer, &json!({}));
    assert_eq!(
        (refused.status, refused.json()["code"].as_str()),
        (403, Some("role_insufficient"))
    );
    let why = json!({ "why": "the table is back" });
    assert_eq!(
        console.api(redrive, &operator, &why).json(),
        json!({ "count": 1 })
    );
    console.server.wait_applied();
    assert_eq!(console.server.status("fails"), "processed");
    let acts = console
        .api("GET /api/v1/audit", &viewer, &Value::Null)
        .json();
    let act = ["who", "action", "why"].map(|name| acts[0][name].as_str().unwrap_or_default());
    assert_eq!(act, ["ada", "events.redrive", "the table is back"]);
    let variants = console
        .api("GET /api/v1/variants", &viewer, &Value::Null)
        .json();
    assert_eq!(variants[0]["event_id"], "fine");
    let dismiss = "POST /api/v1/events/fine/variants/1/dismiss";
    assert_eq!(
        console.api(dismiss, &operator, &Value::Null).json(),
        json!({ "count": 1 })
    );
    assert_eq!(console.api(dismiss, &operator, &Value::Null).status, 409);
    assert_eq!(
        console
            .api("GET /api/v1/variants", &viewer, &Value::Null)
            .json(),
        json!([])
    );
    let wrong = console.api("GET /api/v1/events?limit=0", &viewer, &Value::Null);
    assert_eq!(
        (wrong.status, wrong.json()["code"].as_str()),
        (400, Some("request_invalid"))
    );
    assert_eq!(
        console
            .api("GET /api/v1/events/nobody", &viewer, &Value::Null)
            .status,
        404
    );
}

#[test]
fn every_endpoint_is_described_and_answers() {
    let console = Console::start(&orders());
    some_events(&console.server);
    let token = console.token("ada", "operator");
    let document = console
        .api("GET /api/v1/openapi.json", "", &Value::Null)
        .json();
    let paths = document["paths"].as_object().unwrap();
    assert!(paths.len() > 15, "{}", paths.len());
    let known = [
        ("id", "fine"),
        ("variant", "1"),
        ("source", "orders"),
        ("step", "pause"),
        ("q", "cus_1"),
    ];
    for (path, methods) in paths {
        for (method, described) in methods.as_object().unwrap() {
            // This id is a source's, and not an event's.
            let mut filled = path.replace("/sources/{id}/types", "/sources/orders/types");
            let mut query = Vec::new();
            for parameter in described["parameters"].as_array().unwrap() {
                let name = parameter["name"].as_str().unwrap();
                let Some((_, value)) = known.iter().find(|(known, _)| *known == name) else {
                    continue;
                };
                match parameter["in"].as_str() {
                    Some("path") => filled = filled.replace(&format!("{{{name}}}"), value),
                    _ => query.push(format!("{name}={value}")),
                }
            }
            // That is the id of an event; this one is an entity's.
            let query = query.join("&").replace(
                "id=fine",
                if path == "/entity" {
                    "id=o-1"
                } else {
                    "id=fine"
                },
            );
            let request = format!("{} /api/v1{filled}?{query}", method.to_uppercase());
            let reply = console.api(&request, &token, &Value::Null);
            let said = reply.text();
            match method.as_str() {
                "get" => assert_eq!(reply.status, 200, "{request}: {said}"),
                // Missing and conflicting resources are reported without a server error.
                _ => assert!(
                    reply.status < 400
                        || (reply.status < 500 && reply.json()["detail"].is_string()),
                    "{request}: {said}"
                ),
            }
        }
    }
}

#[test]
fn a_page_needs_a_session_and_a_form_its_csrf_token() {
    let console = Console::start(&orders());
    some_events(&console.server);
    let away = console.page("/events", "");
    assert_eq!(
        (away.status, away.header("location")),
        (303, Some("/login?next=%2Fevents"))
    );
    assert_eq!(console.ask("POST /login", &[], "token=sek_00").status, 401);
    let cookie = console.log_in(&console.token("ada", "operator"));
    let page = console.page("/events?status=dead_letter", &cookie).text();
    let send = |key: &str, cookie: &str| {
        let body = format!("form={key}&why=again");
        console
            .ask("POST /events/redrive", &[("Cookie", cookie)], &body)
            .status
    };
    assert_eq!(send("", &cookie), 403);
    let viewer = console.log_in(&console.token("eve", "viewer"));
    assert!(
        !console
            .page("/events?status=dead_letter", &viewer)
            .text()
            .contains("name=\"form\"")
    );
    assert_eq!(send(&form_key(&page), &viewer), 403);
    assert_eq!(console.server.status("fails"), "dead_letter");
    assert_eq!(send(&form_key(&page), &cookie), 303);
    console.server.wait_applied();
    assert_eq!(console.server.status("fails"), "processed");
    // Revoking a token ends its sessions.
    let tokens: Value =
        serde_json::from_slice(&console.server.run(&["token", "list", "--json"]).stdout).unwrap();
    let id = tokens[0]["id"].as_str().unwrap();
    assert!(
        console
            .server
            .run(&["token", "revoke", id])
            .status
            .success()
    );
    assert_eq!(console.page("/events", &cookie).status, 303);
    assert_eq!(console.page("/events", &viewer).status, 200);
}

#[test]
fn the_console_is_off_unless_configured() {
    let server = Server::start(ORDERS);
    assert!(server.log().contains(" admin=none "));
}
