//! Config, secret, setup and certificate files that are pipes, devices, or writable by every user.

use std::fs::{Permissions, set_permissions};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use super::{alone, ended, spawn};
use crate::support::{
    CA, ORDERS, ORDERS_SECRET, Server, Start, assert_has, assert_lives, at_once, eventually,
};

const FILES: [&str; 6] = [
    "sekali.toml",
    "secret",
    "schema.sql",
    "ca.pem",
    "server.pem",
    "key.pem",
];

fn with_files() -> Start {
    let source = ORDERS.replace("env:ORDERS_SECRET", "file:secret");
    let tls = "[tls]\ncertificate = 'server.pem'\nkey = 'key.pem'";
    Start::new(&format!("{source}\n{tls}\n[keys]\nca_file = 'ca.pem'"))
        .file("secret", ORDERS_SECRET)
        .file("ca.pem", CA)
        .file(
            "server.pem",
            include_str!("../../../../../fixtures/tls/server.pem"),
        )
        .file(
            "key.pem",
            include_str!("../../../../../fixtures/tls/server.key.pem"),
        )
}

fn replace_with_pipe(path: &std::path::Path) {
    std::fs::remove_file(path).unwrap();
    // `command -p` finds a POSIX utility whatever the PATH is.
    let mut shell = Command::new("/bin/sh");
    sekali_testkit::run(shell.args(["-c", "command -p mkfifo \"$0\""]).arg(path));
}

#[test]
fn a_pipe_without_a_writer_and_an_endless_device_are_refused() {
    at_once(FILES.len(), |index| {
        let start = with_files().with_real_timeouts();
        let path = start.folder.path().join(FILES[index]);
        replace_with_pipe(&path);
        let ran = ended(spawn(&mut start.command(&["check"])));
        ran.assert(1, "named pipe without a writer");
        ran.assert(1, FILES[index]);
        std::fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink("/dev/zero", &path).unwrap();
        alone(&start, &["check"]).assert(1, "does not end within 64 MiB");
    });
}

#[test]
fn a_pipe_with_a_writer_is_read() {
    for name in ["sekali.toml", "secret", "key.pem"] {
        let start = with_files();
        let (path, content) = (start.folder.path().join(name), start.read(name));
        replace_with_pipe(&path);
        std::thread::spawn(move || std::fs::write(path, content));
        alone(&start, &["check"]).assert(0, "can be used");
    }
    let start = Start::new("");
    let mut check = spawn(
        start
            .command(&["check", "--config", "/dev/stdin"])
            .stdin(Stdio::piped()),
    );
    let config = "server = { listen = '127.0.0.1:0', internal_listen = '127.0.0.1:0' }\nsource = [{ id = 'piped', unsigned = true, map.event_id = 'none' }]";
    write!(check.0.stdin.take().unwrap(), "{config}").unwrap();
    ended(check).assert(0, "source piped");
}

#[test]
fn a_reload_that_reads_nothing_keeps_the_sources() {
    let server = Server::start(ORDERS);
    std::fs::write(server.folder().join("sekali.toml"), "").unwrap();
    server.signal("HUP");
    eventually("the reload is refused", || {
        server.log().contains("the config file is empty")
    });
    assert_lives(&server, "e");
}

#[test]
fn a_secret_that_every_user_can_change_is_an_error() {
    let start = with_files();
    let chmod = |name: &str, mode| {
        set_permissions(start.folder.path().join(name), Permissions::from_mode(mode)).unwrap()
    };
    for (name, open, safe) in [
        ("secret", 0o666, 0o664),
        ("key.pem", 0o602, 0o600),
        (".", 0o777, 0o1777),
    ] {
        chmod(name, open);
        alone(&start, &["check"]).assert(1, "chmod o-w");
        chmod(name, safe);
        start.succeeds(&["check", "--strict"]);
    }
    chmod("secret", 0o666);
    assert_has(&start.refusal(), "chmod o-w");
}
