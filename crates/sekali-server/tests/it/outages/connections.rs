//! Exhausts a database's connections.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use super::harness::{Harness, USER};
use crate::support::{Kind, PATIENCE, eventually};

/// Connections that are held until this is dropped.
pub(super) struct HeldConnections {
    _held: Vec<TcpStream>,
}

impl HeldConnections {
    /// Takes all free connections, then ends the node's connections and takes those too.
    pub(super) fn take_all(harness: &Harness) -> Self {
        let mut held = Vec::new();
        let mut take = |kind| {
            while let Some(stream) = take_one(harness, kind) {
                held.push(stream);
            }
        };
        take(harness.database.kind());
        // The node sometimes reconnects before its slot is taken.
        eventually("the node has no connection left", || {
            let had = harness.proxy.cut();
            take(harness.database.kind());
            had == 0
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
        // The server sends a greeting and waits for a login. An error has 255 in place of the protocol version.
        Kind::MySql(_) => {
            let mut greeting = [0; 5];
            stream.read_exact(&mut greeting).is_ok() && greeting[4] != 0xff
        }
    };
    is_taken.then_some(stream)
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
