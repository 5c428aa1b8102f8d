//! Loading secrets from the environment and from files.

use crate::support::{ORDERS, Server, Start, assert_has, hook, order};

fn from_file(content: &str) -> Start {
    let config = ORDERS.replace("env:ORDERS_SECRET", "file:secret.txt");
    Start::new(&config).file("secret.txt", content)
}

fn both(content: &str) -> [Start; 2] {
    [
        Start::new(ORDERS).env("ORDERS_SECRET", content),
        from_file(content),
    ]
}

#[test]
fn trailing_newlines_are_trimmed() {
    for content in ["s3cret-s3cret\n", "s3cret-s3cret\r\n"] {
        for start in both(content) {
            let server = start.serve();
            let hook = hook("e", order("o-1", 1, "paid")).secret("s3cret-s3cret");
            assert_eq!(hook.send(&server).says(), "202 accepted", "{content:?}");
        }
    }
}

#[test]
fn a_prefix_is_part_of_the_secret() {
    for content in ["v1,whsec_c2VjcmV0", "whsec_c2VjcmV0"] {
        for start in both(content) {
            let server = start.serve();
            let signed = |secret| {
                hook("e", order("o-1", 1, "paid"))
                    .secret(secret)
                    .send(&server)
            };
            assert_eq!(signed("c2VjcmV0").status, 401, "the text behind the prefix");
            assert_eq!(signed("secret").status, 401, "the decoded text");
            assert_eq!(signed(content).says(), "202 accepted");
        }
    }
}

#[test]
fn weak_secrets_are_refused_at_the_start() {
    for (content, problem) in [
        ("", "the secret is empty"),
        ("   \t ", "the secret contains only whitespace"),
        ("\n", "the secret contains only whitespace"),
        (
            " s3cret-s3cret",
            "the secret begins or ends with whitespace",
        ),
        (
            "s3cret-s3cret ",
            "the secret begins or ends with whitespace",
        ),
        ("x", "the secret is shorter than 8 bytes"),
        ("s3cret\n", "the secret is shorter than 8 bytes"),
    ] {
        for (start, place) in both(content)
            .into_iter()
            .zip(["env:ORDERS_SECRET", "file:secret.txt"])
        {
            let said = start.refusal();
            assert!(
                said.contains("source.orders.secrets"),
                "{content:?}: {said}"
            );
            assert!(
                said.contains(place) && said.contains(problem),
                "{content:?}: {said}"
            );
            assert!(
                !said.contains("s3cret"),
                "{content:?}: the value is shown: {said}"
            );
        }
    }
}

#[test]
fn a_missing_secret_is_named() {
    let said = Start::new(ORDERS).without_env("ORDERS_SECRET").refusal();
    assert!(
        said.contains("the variable ORDERS_SECRET is not set"),
        "{said}"
    );
    let said = Start::new(&ORDERS.replace("env:ORDERS_SECRET", "file:gone.txt")).refusal();
    assert!(
        said.contains("source.orders.secrets") && said.contains("gone.txt"),
        "{said}"
    );
}

#[test]
fn an_empty_secret_is_refused() {
    for value in ["", "   ", "\n"] {
        let said = Start::new(ORDERS).env("ORDERS_SECRET", value).refusal();
        assert!(said.contains("ORDERS_SECRET"), "{value:?}: {said}");
    }
    let said =
        Start::new(&ORDERS.replace("secrets = [\"env:ORDERS_SECRET\"]", "secrets = []")).refusal();
    assert!(said.contains("at least one secret is needed"), "{said}");
}

#[test]
fn a_reference_is_never_the_secret_itself() {
    let said = Start::new(ORDERS).without_env("ORDERS_SECRET").refusal();
    assert!(said.contains("ORDERS_SECRET is not set"), "{said}");
    let server = Server::start(ORDERS);
    let literal = hook("e", order("o-1", 1, "paid")).secret("env:ORDERS_SECRET");
    assert_eq!(literal.send(&server).status, 401);
}

#[test]
fn a_secret_in_place_of_its_variable_s_name_is_not_printed() {
    let error = |name: &str| Start::new(&ORDERS.replace("ORDERS_SECRET", name)).fails(&["check"]);
    for secret in [
        "rk_live_fake",
        "whsec_fake",
        "SB-Mid-server-fake",
        "xnd_development_fake0fake0fake0",
        "FAKEFAKEFAKEFAKEFAKE",
        "postgres://me:fake@localhost/shop",
    ] {
        let error = error(secret);
        assert!(
            error.contains("secrets") && !error.contains(secret),
            "{error}"
        );
    }
    for name in ["STRIPE_LIVE_KEY_2", "SK_LIVE_KEY", "my_webhook_secret"] {
        let error = error(name);
        assert!(error.contains(&format!("{name} is not set")), "{error}");
    }
}

#[test]
fn check_fails_if_any_secret_can_sign_for_the_tenant_in_the_url() {
    for (secrets, scope, fails) in [
        (2, "tail:0", true),
        (2, "query:shop", true),
        (2, "/shop", false),
        (1, "tail:0", false),
    ] {
        let secrets = &["env:ORDERS_SECRET", "env:RESEARCH_WEBHOOK_SECRET"][..secrets];
        let config = format!(
            "[[source]]\nid = 'shops'\nscheme = 'timestamped'\nsecrets = {secrets:?}\nmap = {{ event_id = '/id', scope = '{scope}' }}\n"
        );
        let start = Start::new(&config);
        if fails {
            assert_has(&start.fails(&["check"]), "[tenant_from_url]");
        } else {
            start.succeeds(&["check"]);
        }
    }
}
