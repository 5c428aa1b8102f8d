//! Other users of the machine cannot read the files that have bodies.

use std::os::unix::fs::PermissionsExt;

use crate::support::{ORDERS, Start, eventually, hook, order};

#[test]
fn new_files_with_bodies_are_for_their_owner_alone() {
    let to_file = "[[source.effect]]\nkind = 'message'\nto = 'out'\n\
        [[destination]]\nid = 'out'\nkind = 'file'\npath = 'out.jsonl'\n";
    let start = Start::new(&format!("{ORDERS}{to_file}")).with_umask("022");
    start.succeeds(&["migrate"]);
    let server = start.serve();
    hook("e1", order("o-1", 1, "new")).send(&server);
    eventually("the message is written", || {
        server.folder().join("out.jsonl").exists()
    });
    server.start.succeeds(&[
        "events",
        "export",
        "--source",
        "orders",
        "--output",
        "export.jsonl",
    ]);

    let file = |name| server.folder().join(name);
    let mode = |name| file(name).metadata().unwrap().permissions().mode() & 0o777;
    for name in [
        "sekali.db",
        "sekali.db-wal",
        "sekali.db-shm",
        "out.jsonl",
        "export.jsonl",
    ] {
        assert_eq!(mode(name), 0o600, "{name}");
    }

    std::fs::set_permissions(file("sekali.db"), PermissionsExt::from_mode(0o660)).unwrap();
    server.start.succeeds(&["migrate"]);
    assert_eq!(mode("sekali.db"), 0o660);
}
