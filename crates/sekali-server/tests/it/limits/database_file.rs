//! An SQLite file that is linked, removed or replaced while the server runs.

use std::fs;

use crate::support::{ORDERS, Server, Start, assert_has, assert_lives, hook, order};

#[test]
fn a_second_server_is_refused_under_any_name() {
    let mut server = Server::start(ORDERS);
    for link in [std::os::unix::fs::symlink, fs::hard_link] {
        let second = Start::new(ORDERS);
        link(
            server.folder().join("sekali.db"),
            second.folder.path().join("sekali.db"),
        )
        .unwrap();
        assert_has(&second.refusal(), "already served");
    }
    // A link that nothing uses, as in a backup, does no harm.
    fs::hard_link(
        server.folder().join("sekali.db"),
        server.folder().join("backup.db"),
    )
    .unwrap();
    server.restart();
    assert_lives(&server, "e");
    server.start.succeeds(&["events", "list"]);
}

#[test]
fn nothing_is_acknowledged_into_a_file_that_was_removed_or_replaced() {
    for (name, is_replaced) in [
        ("sekali.db", false),
        ("sekali.db", true),
        ("sekali.db-wal", false),
    ] {
        let server = Server::start(ORDERS);
        let [path, away] = [name, "away"].map(|name| server.folder().join(name));
        fs::rename(&path, &away).unwrap();
        if is_replaced {
            fs::copy(&away, &path).unwrap();
        }
        assert_eq!(server.internal("/readyz").status, 503);
        assert_eq!(hook("e", order("o", 1, "new")).send(&server).status, 503);
        fs::rename(&away, &path).unwrap();
        assert_lives(&server, "e");
    }
}
