//! Exhausts a database's connections.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use super::harness::{Harness, USER};
use crate::support::{Kind, PATIENCE, eventually};

/// The `max_connections` with which the test starts its server.
const MAX_CONNECTIONS: usize = 16;

/// Connections that are held until this is dropped.
pub(super) struct HeldConnections {
    _held: Vec<TcpStream>,
}

impl HeldConnections {
    /// Takes all free connections, then ends the node's connections and takes those too.
    pub(super) fn take_all(harness: &Harness) -> Self {
        // PostgreSQL keeps three for superusers. MySQL greets one more client than its limit.
        let kind = harness.database.kind();
        let slots = match kind {
            Kind::Postgres => MAX_CONNECTIONS - 3,
            Kind::MySql(_) => MAX_CONNECTIONS + 1,
        };
        // This ends the test's own session, which would hold one.
        harness.database.sql("select 1");

        // The node sometimes reconnects before its slot is taken. And the server frees a slot only
        // when it notices the cut, so a refusal does not show that all slots are ours.
        let mut held = Vec::new();
        eventually("all connections are held", || {
            held.extend(std::iter::from_fn(|| take_one(harness, kind)));
            harness.proxy.cut();
            held.len() == slots
        });
        Self { _held: held }
    }
}

/// Opens a connection. Returns `None` if the server has none left.
fn take_one(harness: &Harness, kind: Kind) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", harness.database.port())).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();

    let is_taken = match kind {
        Kind::Postgres => {
            let names = format!("user\0{USER}\0database\0{USER}\0\0");
            let len = u32::try_from(8 + names.len()).unwrap().to_be_bytes();
            let version = 196_608_u32.to_be_bytes();
            let start = [&len[..], &version[..], names.as_bytes()].concat();
            stream.write_all(&start).unwrap();
            becomes_ready(&mut stream)
        }
        // The server sends a greeting and waits for a login.
        // An error has 255 in place of the protocol version.
        Kind::MySql(_) => {
            let mut greeting = [0; 5];
            stream.read_exact(&mut greeting).is_ok() && greeting[4] != 0xff
        }
    };
    if is_taken { Some(stream) } else { None }
}

/// Reads what PostgreSQL says until it waits for a query, or has refused.
fn becomes_ready(stream: &mut TcpStream) -> bool {
    let mut head = [0; 5];
    while stream.read_exact(&mut head).is_ok() {
        let len = u32::from_be_bytes([head[1], head[2], head[3], head[4]]);
        let mut rest = vec![0; usize::try_from(len).unwrap() - 4];
        stream.read_exact(&mut rest).unwrap();
        match head[0] {
            b'Z' => return true,
            b'E' => return false,
            _ => {}
        }
    }
    false
}
