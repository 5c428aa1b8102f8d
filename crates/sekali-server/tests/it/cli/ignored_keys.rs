//! `check` names each key that the user wrote and that has no effect, and no other.

use serde_json::Value;

use crate::support::{Kind, Start, TestStore, assert_has};

const SOURCE: &str = "[[source]]\nid = 's'\nsecrets = ['env:ORDERS_SECRET']\nmap.event_id = '/id'";
const HMAC: &str = "[[source.scheme]]\nalgorithm = 'hmac_sha256'\nsigned = ['body']\n\
    signature = { header = 'X-Sig', encoding = 'hex' }";
const TOKEN: &str = "[[source.scheme]]\nalgorithm = 'jwt'\n\
    signature = { header = 'Token', encoding = 'text' }";
const HS256: &str = "jwt.algorithms = ['HS256']";
const CHAIN: &str = "chain = { roots = '00', leaf_purpose = '1.2.3.4', issuer_purpose = '1.2.3.5', signed_at = '/at' }";
const STRIPE: &str =
    "[[source]]\nid = 'stripe'\npreset = 'stripe'\nsecrets = ['env:ORDERS_SECRET']";

/// The comment on each line that must get a warning.
const MARK: &str = " # ignored";

fn start(lines: &[&str]) -> Start {
    Start::new(&format!("{}\n", lines.join("\n")))
}

/// Returns the messages of the warnings with this code.
fn warnings(start: &Start, code: &str) -> Vec<String> {
    let output = start.command(&["check", "--json"]).output();
    let report: Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
    let all = report["warnings"].as_array().unwrap().iter();
    all.filter(|warning| warning["code"] == code)
        .map(|warning| warning["message"].as_str().unwrap().to_owned())
        .collect()
}

/// Checks that exactly the lines with [`MARK`] get a warning, and returns the warnings.
#[track_caller]
fn assert_marked_are_ignored(start: &Start) -> String {
    let config = start.read("sekali.toml");
    let marked = (1..)
        .zip(config.lines())
        .filter(|(_, line)| line.ends_with(MARK));
    let expected = Vec::from_iter(marked.map(|(number, _)| format!("sekali.toml:{number}")));

    let messages = warnings(start, "ignored_key");
    let places = Vec::from_iter(messages.iter().map(|text| text.split(": ").next().unwrap()));
    assert_eq!(places, expected, "{messages:#?}\n{config}");
    messages.join("\n")
}

#[track_caller]
fn check(lines: &[&str]) -> String {
    assert_marked_are_ignored(&start(lines))
}

#[test]
fn it_is_an_error_that_can_be_accepted() {
    let file = [SOURCE, "tolerance = '1m' # ignored", HMAC];
    let said = start(&file).fails(&["check"]);
    assert_has(
        &said,
        "source.s.tolerance has no effect, because the source's scheme has no signed `time`",
    );
    start(&[&["check.accept = ['ignored_key']"], &file[..]].concat())
        .succeeds(&["check", "--strict=all"]);
}

#[test]
fn a_tolerance_needs_a_signed_time() {
    let keys = "tolerance = '1m' # ignored\ntolerance_future = '1m' # ignored";
    let github =
        "[[source]]\nid = 's'\npreset = 'github'\nrevision = 4\nsecrets = ['env:ORDERS_SECRET']";
    check(&[github, keys, "strict_expiry = true # ignored"]);
    check(&[github, "strict_expiry = false"]);
    check(&[STRIPE, &keys.replace(MARK, ""), "strict_expiry = true"]);

    // A token has its own expiry, but its `iat` counts only if `time` names it.
    check(&[SOURCE, keys, "strict_expiry = true", TOKEN, HS256]);
    let time = "time = { claim = 'iat', unit = 'unix_seconds' }";
    check(&[SOURCE, "tolerance = '1m'", TOKEN, HS256, time]);
}

#[test]
fn a_message_signature_has_no_chain() {
    let scheme =
        "[[source.scheme]]\nalgorithm = 'hmac_sha256'\nmessage.components = ['@target-uri']";
    let chain = format!("{CHAIN}{MARK}");
    check(&[SOURCE, scheme, &chain, "url_ports = true # ignored"]);
}

#[test]
fn a_token_has_no_elements_and_no_ports() {
    let keys = "each = '/items/*' # ignored\nurl_ports = true # ignored";
    check(&[SOURCE, TOKEN, HS256, keys]);
}

#[test]
fn a_body_cannot_contain_its_hash_and_keeps_its_replay_guard() {
    let hash = "body_hash.json = '/hash' # ignored";
    let source = SOURCE.replace("'/id'", "'header:X-Id'\nreplay_guard = true");
    check(&[&source, TOKEN, HS256, hash]);
    assert_has(&check(&[SOURCE, HMAC, hash]), "refuses every request");
}

#[test]
fn a_time_in_a_claim_has_no_entries() {
    let time = "time.claim = 'iat'\ntime.unit = 'unix_seconds'";
    let entries = "time.separator = ',' # ignored\ntime.label = 't=' # ignored";
    check(&[SOURCE, TOKEN, HS256, time, entries]);
}

#[test]
fn a_key_set_has_no_certificate() {
    let keys = "key = 'jwks'\njwt.algorithms = ['RS256']\n\
        keys.url = 'https://127.0.0.1/keys'\nkeys.hosts = ['127.0.0.1']";
    let names = "keys.names = ['example.test'] # ignored\nkeys.alone = true # ignored";
    check(&[SOURCE, TOKEN, keys, names]);
}

#[test]
fn a_chain_reads_only_its_token() {
    let source = "[[source]]\nid = 's'\nmap.event_id = '/id'";
    let secrets = "secrets = ['env:ORDERS_SECRET'] # ignored";
    let scheme = "[[source.scheme]]\nalgorithm = 'jwt'\njwt.algorithms = ['ES256']\n\
        signature = { json = '/token', encoding = 'text' }";
    let keys = "body_hash.claim = 'hash' # ignored\neach = '/items/*' # ignored";
    check(&[source, secrets, scheme, CHAIN, keys]);
    let preset = "[[source]]\nid = 's'\npreset = 'app-store'\nsettings.bundle_id = 'test.app'";
    check(&[preset, secrets]);
}

#[test]
fn a_text_scheme_needs_what_its_options_refer_to() {
    let options = "key_prefix_needed = true # ignored\nurl_ports = true # ignored";
    check(&[SOURCE, HMAC, options]);
    let with_url = HMAC.replace("'body'", "'url', 'body'");
    let prefix = "key_prefix = 'orders-'";
    check(&[SOURCE, &with_url, prefix, &options.replace(MARK, "")]);

    // The second of two schemes, and a single scheme as an inline table.
    check(&[SOURCE, HMAC, HMAC, options]);
    let inline = "scheme = { algorithm = 'equals', signature = { header = 'Token', \
        encoding = 'text', label_optional = true } } # ignored";
    check(&[SOURCE, inline]);
}

#[test]
fn keys_that_refuse_requests_say_so() {
    let algorithms = "jwt.algorithms = [\n'HS256',\n'HS512', # ignored\n'none', # ignored\n]";
    let said = check(&[SOURCE, TOKEN, algorithms]);
    assert_has(&said, "It refuses every token with HS512");

    let said = check(&[STRIPE, "allow_from = [] # ignored"]);
    assert_has(&said, "refuses every request");

    let time = "time = { claim = 'iat', unit = 'unix_seconds' } # ignored";
    assert_has(&check(&[SOURCE, HMAC, time]), "refuses every request");
}

#[test]
fn a_setting_needs_a_rule_that_reads_it() {
    check(&[SOURCE, "settings.audience = 'shop' # ignored", TOKEN, HS256]);

    let settings = "settings = { audience = 'shop', team = 'a', verify = 'b', salt = 'c' }";
    let rules = "jwt.audience = '{audience}'\njwt.claims.team = '{team}'";
    let salted = HMAC.replace("'body'", "'body', { setting = 'salt' }");
    let handshake = "[[source.handshake]]\nname = 'ping'\nmethods = ['GET']\n\
        require = [{ query = 'token', setting = 'verify' }]";
    check(&[SOURCE, settings, TOKEN, HS256, rules, &salted, handshake]);
}

#[test]
fn a_source_key_needs_the_key_that_it_refines() {
    for (keys, enabling) in [
        ("volatile = ['/at']", ""),
        ("batch_when = [{ json = '/many' }]", "batch = ['/items/*']"),
        ("answer.content_type = 'text/xml'", "answer.body = '<ok/>'"),
        ("answer.in_progress = 409", "mode = 'sync'"),
        ("equal_version = 'tie_break'", "map.version = '/v'"),
        ("tie = 'arrival'", "map.entity_id = '/order'"),
        (
            "order.gap_wait = '1m'",
            "order.contiguous = true\nmap.version = '/v'\nmap.entity_id = '/order'",
        ),
        (
            "confirm_handshakes = true",
            "handshake = [{ name = 'a', when = [{ json = '/url' }], \
             confirm = { url.json = '/url', hosts = ['127.0.0.1'] } }]",
        ),
    ] {
        let marked = format!("{keys}{MARK}");
        check(&[SOURCE, &marked, "fingerprint = 'raw'", HMAC]);
        check(&[SOURCE, keys, enabling, HMAC]);
    }
}

#[test]
fn an_order_needs_what_it_orders_by() {
    let contiguous = "map.version = '/v'\norder.contiguous = true # ignored";
    check(&[SOURCE, contiguous, HMAC]);

    let effect = "map.entity_id = '/order'\neffect = [{ kind = 'upsert', table = 'orders', \
        key.entity_id = '/order', columns.last_event_id = 'event:id' }]";
    let (time, limit) = ("map.occurred_at = '/at'", "max_future = '1m' # ignored");
    check(&[SOURCE, time, &limit.replace(MARK, ""), effect, HMAC]);
    check(&[SOURCE, time, limit, HMAC]);
    let version = "map.version = '/at'\nmap.version_is = 'time'";
    check(&[SOURCE, version, limit, effect, HMAC]);
}

#[test]
fn an_unsigned_source_without_ids_verifies_and_compares_nothing() {
    let source = "[[source]]\nid = 's'\nunsigned = true\nmap.event_id = 'none'\n\
        map.event_id_same_as = 'header:X-Id' # ignored";
    let handshake = "[[source.handshake]]\nname = 'ping'\nmethods = ['GET']\n\
        verified = true # ignored\nreply.json.ok = { literal = 'yes' }\n\
        reply.text = [{ literal = 'ok' }] # ignored";
    check(&[source, handshake]);
}

#[test]
fn the_options_of_a_schedule_need_one() {
    let api = "api.key = 'env:ORDERS_SECRET'";
    let options = "reconcile.fill = true # ignored\nreconcile.overlap = '1h' # ignored";
    check(&[STRIPE, api, options, "import.write = true # ignored"]);
    check(&[
        STRIPE,
        api,
        &options.replace(MARK, ""),
        "reconcile.every = '1h'",
    ]);
    let resend = "reconcile.resend = false\nreconcile.resend_wait = '1m' # ignored";
    check(&[STRIPE, api, resend]);
}

#[test]
fn what_init_writes_for_an_api_has_no_ignored_key() {
    for preset in ["stripe", "midtrans"] {
        let start = Start::new("");
        let key = "--api-key=env:ORDERS_SECRET";
        let output = start
            .command(&["init", "-", "--preset", preset, key])
            .output();
        let config = String::from_utf8(output.unwrap().stdout).unwrap();
        assert_has(&config, "[source.import]");
        let variable = format!("{}_WEBHOOK_SECRET", preset.to_uppercase());
        let start = start
            .file("sekali.toml", config)
            .env(&variable, "fake-secret-for-tests-only");
        assert_eq!(warnings(&start, "ignored_key"), [""; 0]);
    }
}

#[test]
fn sqlite_has_no_server_and_an_asynchronous_source_no_lock() {
    let store = "[store]\ndirect_url = 'sqlite:other.db' # ignored\n\
        durable_without = ['fsync'] # ignored";
    let lock = "lock = { url = 'redis://127.0.0.1:1' }";
    check(&[&format!("{lock}{MARK}"), store, STRIPE]);
    check(&[lock, STRIPE, "mode = 'sync'"]);
}

#[test]
fn a_configured_id_is_not_retired() {
    let retired = "retired = [\n'gone',\n'stripe', # ignored\n'log', # ignored\n]";
    let destination = "[[destination]]\nid = 'log'\nkind = 'stdout'";
    check(&[retired, STRIPE, destination]);
}

#[test]
fn a_private_path_must_be_able_to_match() {
    let private = "admin.private = [\n'/data/object/email',\n'/data/object/emial', # ignored\n\
        '/data/object/metadata/anything',\n'/data/*/phone',\n'/email', # ignored\n]";
    let said = check(&[private, STRIPE]);
    assert_has(&said, "did you mean /data/object/email?");

    // Another source may have any field.
    check(&[
        "admin.private = ['/email', '/Created']",
        STRIPE,
        SOURCE,
        HMAC,
    ]);
    let typo = "admin.private = ['/data/object/emial'] # ignored";
    check(&[typo, STRIPE, SOURCE, HMAC]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_driver_checks_no_demand_of_libpq_on_postgres() {
    let store = TestStore::on(Kind::Postgres);
    for (parameter, mark) in [
        ("require_auth=scram-sha-256", MARK),
        ("target_session_attrs=standby", MARK),
        ("target_session_attrs=any", ""),
    ] {
        let url = format!("{}&{parameter}", store.url);
        let start = start(&[STRIPE])
            .store(&format!(
                "allow_unsafe_durability = true\nurl = 'env:DATABASE_URL'{mark}"
            ))
            .file("schema.sql", "")
            .env("DATABASE_URL", &url);
        assert_marked_are_ignored(&start);
    }
}

#[test]
fn an_own_scheme_is_warned_of_an_unsigned_hash_or_tenant() {
    let signing = |parts: &str| HMAC.replace("'body'", parts);
    let unsigned = |lines: &[&str]| warnings(&start(lines), "unsigned_value").join("\n");

    let hash = "body_hash.header = 'X-Hash'";
    let said = unsigned(&[SOURCE, &signing("{ header = 'X-Id' }"), hash]);
    assert_has(&said, "does not cover the field of body_hash");
    assert_has(&unsigned(&[SOURCE, TOKEN, HS256, hash]), "body_hash");
    assert_eq!(
        unsigned(&[SOURCE, &signing("{ header = 'X-Hash' }"), hash]),
        ""
    );
    assert_eq!(unsigned(&[SOURCE, HMAC, hash]), "");

    for (place, part) in [
        ("header:x-account", "{ header = 'X-Account' }"),
        ("query:account", "{ query = 'account' }"),
        ("tail:0", "'path'"),
    ] {
        let scope = format!("map.scope = '{place}'");
        let said = unsigned(&[SOURCE, &scope, HMAC]);
        assert_has(&said, &format!("does not cover the tenant ({place})"));
        let covering = signing(&format!("{part}, 'body'"));
        assert_eq!(unsigned(&[SOURCE, &scope, &covering]), "");
    }
    assert_eq!(unsigned(&[SOURCE, "map.scope = '/account'", HMAC]), "");
    assert_eq!(
        unsigned(&[&STRIPE.replace("stripe", "shopify"), "revision = 4"]),
        ""
    );

    let message = "[[source.scheme]]\nalgorithm = 'hmac_sha256'\nmessage.components = ['@query']";
    assert_has(
        &unsigned(&[SOURCE, "map.scope = 'tail:0'", message]),
        "tenant",
    );
    assert_eq!(unsigned(&[SOURCE, "map.scope = 'query:shop'", message]), "");
}

#[test]
fn a_request_with_signed_elements_must_be_split() {
    let unsigned = |lines: &[&str]| warnings(&start(lines), "unsigned_value").join("\n");
    let each = "[[source.scheme]]\nalgorithm = 'hmac_sha256'\neach = '/items/*'\n\
        signed = [{ json = '/id' }]\nsignature = { json = '/sig', encoding = 'hex' }";
    let batch = "batch = ['/items/*']";
    let when = "when = [{ json = '/type', is = 'batch' }]";
    let batch_when = format!("batch_{when}");

    assert_has(&unsigned(&[SOURCE, each]), "not split");
    assert_has(&unsigned(&[SOURCE, batch, &batch_when, each]), "not split");
    assert_eq!(unsigned(&[SOURCE, batch, each]), "");
    assert_eq!(unsigned(&[SOURCE, batch, &batch_when, each, when]), "");
}
