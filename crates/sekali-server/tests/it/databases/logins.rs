//! Logins, TLS modes and durability settings.

use std::process::Command;

use sekali_testkit::mysql::{self, Flavor, MySql};
use sekali_testkit::postgres::Postgres;

use crate::support::{ORDERS, Start, assert_has};

const TLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fixtures/tls");

fn receiver(url: &str, settings: &str) -> Start {
    Start::new("")
        .store(&format!("url = '{url}'\n{settings}"))
        .file("schema.sql", "select 1")
}

#[test]
#[ignore = "needs MySQL"]
fn the_default_login_works_with_and_without_tls_on_mysql() {
    let server = MySql::start(Flavor::MySql, &["--innodb-doublewrite=DETECT_ONLY"]);
    let url = server.database();
    for mode in ["DISABLED", "PREFERRED", "REQUIRED", "require"] {
        // The server caches logins, and would skip the full authentication next time.
        server.sql("", "flush privileges");
        let printed = receiver(&url.replace("disabled", mode), "").fails(&["check"]);
        assert_has(
            &printed,
            "error: the server runs with innodb_doublewrite = DETECT_ONLY",
        );
    }
    let verified = url.replace("disabled", "verify_ca");
    assert_has(
        &receiver(&verified, "").fails(&["check"]),
        "sslrootcert=FILE",
    );
    let authority = server.process().folder().join("data/ca.pem");
    let trusting = format!("{verified}&ssl-ca={}", authority.display());
    receiver(&trusting, "# accept: torn_pages").succeeds(&["check"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn sslmode_behaves_as_in_libpq_on_postgres() {
    let server = Postgres::start(&[]);
    let url = server.database();
    let with = |mode: &str| receiver(&url.replace("disable", mode), "");
    with("prefer").succeeds(&["check"]);
    assert_has(
        &with("require").fails(&["check"]),
        "server does not support TLS",
    );
    let encrypted = receiver(&url.replace("sslmode=disable", "ssl=true"), "");
    assert_has(&encrypted.fails(&["check"]), "server does not support TLS");

    let server = restart_with_tls(server);
    for mode in [
        "allow",
        "prefer",
        "require",
        &format!("verify-ca&sslrootcert={TLS}/ca.pem"),
    ] {
        with(mode).succeeds(&["check"]);
    }
    // The certificate is for localhost, not for 127.0.0.1.
    for mode in [
        "disable",
        "verify-ca",
        "require&channel_binding=require",
        &format!("verify-full&sslrootcert={TLS}/ca.pem"),
        &format!("require&sslrootcert={TLS}/ca.pem"),
    ] {
        with(mode).fails(&["check"]);
    }

    // A file with another authority refuses the server, also for the query of `import-keys`.
    let other = rcgen::generate_simple_self_signed(["other".to_owned()]).unwrap();
    let other = format!(
        "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
        base64::Engine::encode(&base64::prelude::BASE64_STANDARD, other.cert.der())
    );
    let distrusted = "require&sslrootcert=other.pem";
    let refused = with(distrusted).file("other.pem", &other).fails(&["check"]);
    assert_has(&refused, "certificate");
    let importer = Start::new(ORDERS).file("other.pem", other);
    importer.succeeds(&["migrate"]);
    let from = url.replace("disable", distrusted);
    let import = [
        "import-keys",
        "orders",
        "--from",
        &from,
        "--query",
        "select 'a' as event_id",
    ];
    assert_has(&importer.fails(&import), "certificate");

    // A server with which rustls shares no cipher.
    let (folder, port) = server.stop("INT");
    std::fs::write(
        folder.path().join("data/pg_hba.conf"),
        "host all all 127.0.0.1/32 trust",
    )
    .unwrap();
    let _server = Postgres::resume(
        folder,
        port,
        &[
            "ssl=on",
            "ssl_max_protocol_version=TLSv1.2",
            "ssl_ciphers=AES128-SHA",
        ],
    );
    with("prefer").succeeds(&["check"]);
    assert_has(&with("require").fails(&["check"]), "sslmode=disable");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_server_that_is_durable_in_another_way_is_accepted_on_postgres() {
    let neon = Postgres::start(&["fsync=off", "neon.timeline_id=fake"]);
    receiver(&neon.database(), "").succeeds(&["check"]);
}

#[test]
#[ignore = "needs MariaDB"]
fn a_server_that_is_durable_in_another_way_is_accepted_on_mariadb() {
    let url = mysql::server(Flavor::MariaDb).database();
    let one = "durable_without = ['innodb_flush_log_at_trx_commit']";
    assert_has(
        &receiver(&url, one).fails(&["check"]),
        "store.durable_without = [\"innodb_doublewrite\"]",
    );
    receiver(&url, &one.replace(']', ", 'innodb_doublewrite']")).succeeds(&["check"]);
}

/// Restarts a server so that it accepts only encrypted connections.
fn restart_with_tls(server: Postgres) -> Postgres {
    let (folder, port) = server.stop("INT");
    let install = format!(
        "cp {TLS}/server.pem server.crt && cp {TLS}/server.key.pem server.key && chmod 600 server.key && \
         chown --reference=. server.crt server.key && echo 'hostssl all all 127.0.0.1/32 trust' > pg_hba.conf"
    );
    sekali_testkit::run(
        Command::new("sh")
            .args(["-c", &install])
            .current_dir(folder.path().join("data")),
    );
    Postgres::resume(folder, port, &["ssl=on"])
}
