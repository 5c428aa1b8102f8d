//! `init`, `check`, `serve` without a config file, `migrate`, `prune`, `completions`, and wrong
//! use.

use std::process::Command;

use super::{Ran, alone, beside};
use crate::support::{ORDERS, Server, Start, eventually, hook, now_ms, order};

#[test]
fn init_writes_a_file_that_check_accepts_and_never_overwrites_one() {
    let start = Start::new(ORDERS);
    alone(&start, &["init", "new.toml"]).assert(0, "sekali check");
    alone(&start, &["check", "--config", "new.toml"]).assert(0, "can be used");
    let written = alone(&start, &["init", "-"]);
    written.assert(0, "[server]");
    alone(&start, &["init"]).assert(1, "was not changed");
    // The existing configuration is unchanged.
    alone(&start, &["check"]).assert(0, "source orders: POST /hooks/orders");
}

#[test]
fn serve_without_a_config_file_says_how_to_get_one() {
    let start = Start::new(ORDERS);
    for command in ["serve", "check", "migrate"] {
        let ran = alone(&start, &[command, "--config", "nowhere.toml"]);
        ran.assert(1, "there is no config file nowhere.toml");
        ran.assert(1, "sekali init");
    }
    let named = start.env("SEKALI_CONFIG", "elsewhere.toml");
    alone(&named, &["serve"]).assert(1, "there is no config file elsewhere.toml");
}

#[test]
fn check_accepts_a_valid_file_and_creates_nothing() {
    let start = Start::new(ORDERS);
    alone(&start, &["check"]).assert(0, "the configuration can be used");
    let missing = alone(&start, &["events", "list"]);
    missing.assert(3, "sekali.db");
}

#[test]
fn doctor_names_effects_that_outlast_their_lease() {
    let workers = "[worker]\nlease = \"10s\"\neffect_timeout = \"8s\"\n";
    let start = Start::new(&format!("{ORDERS}\n{workers}"));
    let ran = super::beside(&start.serve(), &["doctor"]);
    ran.assert(0, "source orders: an effect may take 8s");
    ran.assert(0, "set worker.lease to at least 16s");
}

#[test]
fn check_names_the_line_and_the_nearest_key() {
    let start = Start::new(ORDERS).file("bad.toml", "[server]\n\nmax_bodi = \"1MiB\"\n");
    alone(&start, &["check", "--config", "bad.toml"]).assert(
        1,
        "bad.toml:3: the key `max_bodi` is unknown; did you mean `max_body`?",
    );
    let source = ORDERS.replace("event_id = ", "event_di = ");
    let start = Start::new(ORDERS).file("bad.toml", source);
    alone(&start, &["check", "--config", "bad.toml"]).assert(1, "did you mean `event_id`?");
}

#[test]
fn check_names_the_setting_of_a_secret_that_is_not_there() {
    let start = Start::new(ORDERS).without_env("ORDERS_SECRET");
    let ran = alone(&start, &["check"]);
    ran.assert(1, "the variable ORDERS_SECRET is not set");
    ran.assert(1, "source.orders.secrets");
}

#[test]
fn check_refuses_an_effect_on_a_table_or_column_that_is_not_there() {
    let start = Start::new(&ORDERS.replace("table = \"orders\"", "table = \"ordres\""));
    let ran = alone(&start, &["check"]);
    ran.assert(1, "source.orders.effect[0]");
    ran.assert(1, "no such table: ordres");
    let start = Start::new(&ORDERS.replace("status = {", "statsu = {"));
    alone(&start, &["check"]).assert(1, "statsu");
}

#[test]
fn migrate_makes_the_database_and_may_be_repeated_beside_a_server() {
    let start = Start::new(ORDERS);
    alone(&start, &["migrate"]).assert(0, "schema up to date");
    alone(&start, &["migrate"]).assert(0, "schema up to date");
    let listed = alone(&start, &["events", "list", "--json"]);
    listed.assert(0, "[]");
    let server = start.serve();
    beside(&server, &["migrate"]).assert(0, "schema up to date");
    beside(&server, &["check"]).assert(0, "the configuration can be used");
}

#[test]
fn prune_reports_what_it_removed() {
    let retention = "[retention]\npayloads = \"1ms\"\naudit = \"1ms\"\nkeys = \"forever\"\n";
    let server = Server::start(&format!("{ORDERS}\n{retention}"));
    for id in ["a", "b"] {
        assert_eq!(hook(id, order(id, 1, "paid")).send(&server).status, 202);
    }
    server.wait_applied();
    let received = now_ms();
    eventually("the rows are old enough", || now_ms() > received + 1);
    let pruned = beside(&server, &["prune", "--json"]).json();
    assert_eq!(pruned["payloads"], 2, "{pruned}");
    assert_eq!(pruned["deliveries"], 2, "{pruned}");
    assert_eq!(pruned["attempts"], 2, "{pruned}");
    assert_eq!(pruned["keys"], 0, "{pruned}");
    beside(&server, &["prune"]).assert(0, "payloads");
    assert_eq!(server.count("select count(*) from webhook_inbox", &[]), 2);
}

#[test]
fn completions_are_written_for_known_shells() {
    let start = Start::new(ORDERS);
    let ran = alone(&start, &["completions", "bash"]);
    ran.assert(0, "_sekali()");
    ran.assert(0, "redrive");
    alone(&start, &["completions", "nonsense"]).assert(2, "bash");
}

#[test]
fn completions_know_the_sources_of_the_config_file() {
    let start = Start::new(ORDERS);
    alone(&start, &["completions", "zsh"]).assert(0, ":SOURCE:(orders)");
    alone(&start, &["completions", "fish"]).assert(0, r#"-a "orders\t''""#);
}

#[test]
#[ignore = "needs bash"]
fn tab_completes_a_source_in_bash() {
    let start = Start::new(ORDERS);
    let press = r#"
        COMP_WORDS=(sekali events list --source "")
        COMP_CWORD=4
        _sekali sekali "" --source
        echo "${COMPREPLY[@]}""#;
    let script = alone(&start, &["completions", "bash"]).out + press;
    let pressed = Command::new(sekali_testkit::program("bash", "bash", &[]))
        .arg("-c")
        .arg(script)
        .output();
    let ran = Ran::from(pressed.unwrap());
    assert_eq!(ran.out, "orders\n", "{}", ran.err);
}

#[test]
fn usage_errors_differ_from_failures() {
    let start = Start::new(ORDERS);
    for arguments in [
        &["nonsense"][..],
        &[],
        &["events"],
        &["events", "list", "--status", "nonsense"],
        &["events", "list", "--limit", "0"],
        &["events", "show"],
        &["send"],
        &["send", "--url", "http://127.0.0.1:1/"],
        &["serve", "--nonsense"],
    ] {
        alone(&start, arguments).assert(2, "");
    }
    alone(&start, &["--help"]).assert(0, "Other commands: backup");
    alone(&start, &["help"]).assert(0, "Other commands: backup");
    alone(&start, &["help", "--all"]).assert(0, "Exit codes");
    alone(&start, &["help", "events", "list"]).assert(0, "--limit");
    alone(&start, &["help", "evnets"]).assert(2, "events");
    alone(&start, &["completions", "bash"]).assert(0, "sekali,handshakes)");
    alone(&start, &["--version"]).assert(0, "sekali ");
}

#[test]
fn init_knows_the_columns_of_a_table() {
    let start = Start::new("").file(
        "schema.sql",
        "create table issues (number bigint primary key, title text not null, state text, n integer default 0);",
    );
    let store = "[store]\nurl = \"sqlite:own.db\"\nsetup = \"schema.sql\"\n";
    let start = start.file("own.toml", store);
    alone(&start, &["migrate", "--config", "own.toml"]).assert(0, "up to date");
    let init = [
        "init",
        "github.toml",
        "--preset",
        "github",
        "--store",
        "sqlite:own.db",
    ];
    alone(&start, &[&init[..], &["--table", "issues"]].concat()).assert(0, "GITHUB_WEBHOOK_SECRET");
    let written = start.read("github.toml");
    for line in [
        "when = [\"issues.opened\", ",
        "when = [\"issues.deleted\", \"issues.transferred\"]",
        "key = { number = \"/issue/number\" }",
        "title = { from = \"/issue/title\"",
        "state = { from = \"/issue/state\", missing = \"keep\" }",
        "no field is likely for issues.n,",
    ] {
        assert!(written.contains(line), "{line} is not in:\n{written}");
    }
    let start = start.env("GITHUB_WEBHOOK_SECRET", "a-fake-secret-of-github");
    start.confirm_guesses("github.toml");
    alone(&start, &["check", "--config", "github.toml"]).assert(0, "can be used");
    alone(&start, &["init", "x.toml", "--preset", "gihtub"]).assert(1, "is unknown");
    alone(&start, &[&init[..], &["--table", "a;b"]].concat())
        .assert(1, "is not a valid table or column name");
}

#[test]
fn init_writes_deployment_files_for_an_existing_configuration() {
    let start = Start::new(ORDERS);
    let config = start.read("sekali.toml");
    alone(&start, &["init", "--systemd"]).assert(0, "sekali.service was written");
    assert!(start.read("sekali.service").contains("sekali.toml"));
    let both = alone(&start, &["init", "--systemd", "--docker"]);
    both.assert(0, "sekali.service already exists and was not changed");
    both.assert(0, "compose.yaml was written");
    both.assert(0, "server.listen = \"0.0.0.0:8686\"");
    assert!(start.read("Dockerfile").contains("ENTRYPOINT"));
    assert!(start.read("Dockerfile").contains("ca-certificates.crt"));
    let mount = "./schema.sql:/data/schema.sql:ro";
    assert!(start.read("compose.yaml").contains(mount));
    assert_eq!(start.read("sekali.toml"), config);
    // A preset asks for a new configuration.
    let other = ["init", "--docker", "--preset", "stripe"];
    alone(&start, &other).assert(1, "sekali.toml already exists");
}

#[test]
fn init_makes_a_schema_for_each_file() {
    let start = Start::new("").env("STRIPE_WEBHOOK_SECRET", "whsec_fake_secret_of_a_test");
    for (file, table) in [("one", "customers"), ("two", "invoices")] {
        let config = format!("{file}.toml");
        let init = ["init", &config, "--preset", "stripe", "--table", table];
        alone(&start, &init).assert(0, "STRIPE_WEBHOOK_SECRET");
        let schema = start.read(&format!("{file}.sql"));
        assert!(schema.contains(&format!("exists {table:?} (")), "{schema}");
        alone(&start, &["check", "--config", &config]).assert(0, "can be used");
    }
    alone(&start, &["init", "one.toml", "--docker"]).assert(0, "compose.yaml was written");
    let compose = start.read("compose.yaml");
    assert!(compose.contains("./one.sql:/data/one.sql:ro"), "{compose}");
    let init = ["init", "-", "--preset", "github", "--table", "issues"];
    alone(&start, &init).assert(0, "create table if not exists \"issues\"");
}

#[test]
fn doctor_reports_problems_and_their_fixes() {
    let server = Server::start(ORDERS);
    beside(&server, &["doctor"])
        .assert(0, "source orders accepts a request signed with its secret");
    let closed = format!("127.0.0.1:{}", sekali_testkit::free_port());
    let around = |url: &str| {
        let text = std::fs::read_to_string(server.folder().join("sekali.toml")).unwrap();
        let text = text.replace("[server]\n", &format!("[server]\npublic_url = \"{url}\"\n"));
        let destination = format!(
            "[[destination]]\nid = \"away\"\nkind = \"http\"\nurl = \"http://{closed}/\"\n"
        );
        std::fs::write(
            server.folder().join("around.toml"),
            format!("{text}\n{destination}"),
        )
        .unwrap();
        beside(&server, &["doctor", "--config", "around.toml"])
    };
    let asked = around(&server.url(""));
    asked.assert(
        1,
        "ok       source orders is reachable at http://127.0.0.1:",
    );
    asked.assert(
        1,
        &format!("error    destination away at {closed}: the connection is refused"),
    );
    asked.assert(1, "messages stay queued");
    around(&format!("http://{closed}")).assert(1, "error    source orders is not reachable");
}

#[test]
fn doctor_recognizes_a_custom_refusal_and_explains_a_404() {
    let sources = "[[source]]\nid = 'books'\npreset = 'xero'\nsecrets = ['env:ORDERS_SECRET']\n\
        [[source]]\nid = 'shop'\npreset = 'stripe'\nsecrets = ['env:ORDERS_SECRET']\n\
        answer.refused_body = 'NO'\n";
    let server = Server::start(sources);
    let text = std::fs::read_to_string(server.folder().join("sekali.toml")).unwrap();
    let public = format!("[server]\npublic_url = \"{}\"\n", server.url(""));
    let edited = text.replace("[server]\n", &public) + ORDERS;
    std::fs::write(server.folder().join("edited.toml"), edited).unwrap();

    let asked = beside(&server, &["doctor", "--config", "edited.toml"]);
    asked.assert(1, "ok       source books is reachable");
    asked.assert(1, "ok       source shop is reachable");
    asked.assert(1, "/hooks/orders: the answer is 404");
    asked.assert(1, "if the source is new, run `sekali reload`");
}
