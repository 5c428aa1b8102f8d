//! The server survives a log that cannot be written.

use std::fs::File;
use std::process::Stdio;

use super::fill_disk;
use crate::support::{Connection, Group, ORDERS, Start, eventually, hook, order};

/// Starts a server that logs every delivery, and returns its address.
fn serve(stderr: impl FnOnce(&Start) -> Stdio) -> (Group, Start, String) {
    let start = Start::new(&format!(
        "[log]\nlevel = 'debug'\nformat = 'json'\n{ORDERS}"
    ));
    let address = format!("127.0.0.1:{}", sekali_testkit::free_port());
    let config = start
        .read("sekali.toml")
        .replacen("127.0.0.1:0", &address, 1);
    let start = start.file("sekali.toml", config);

    let server = Group::start(start.command(&["serve"]).stderr(stderr(&start)));
    eventually("it listens", || Connection::try_open(&address).is_ok());
    (server, start, address)
}

fn send(address: &str, entity: &str) -> u16 {
    hook(entity, order(entity, 1, "new"))
        .send_to(address)
        .unwrap()
        .status
}

#[test]
fn the_receiver_recovers_by_itself_from_a_full_disk() {
    let (mut server, start, address) = serve(|start| {
        File::create(start.folder.path().join("log"))
            .unwrap()
            .into()
    });
    assert_eq!(send(&address, "before"), 202);
    fill_disk(server.process().id(), true);
    for _ in 0..20 {
        assert_eq!(send(&address, "full"), 503);
    }
    fill_disk(server.process().id(), false);
    assert_eq!(send(&address, "a\u{202e}b\u{2028}c"), 202);
    eventually("the loss is logged", || {
        start.read("log").contains("log lines were lost")
    });
    eventually("a sender's text is escaped", || {
        start.read("log").contains(r"a\u202eb\u2028c")
    });
}

#[test]
fn a_log_that_nobody_reads_holds_up_nothing() {
    let (_server, _start, address) = serve(|_| Stdio::piped());
    // Several times what a pipe holds.
    for number in 0..200 {
        assert_eq!(send(&address, &format!("{number:0250}")), 202);
    }
}
