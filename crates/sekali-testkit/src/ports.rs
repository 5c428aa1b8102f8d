//! Ports for the servers of tests.
//!
//! A port looks free until its server has started, and again while that server restarts.
//! So each test process reserves blocks of ports, and hands out every port once.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::sync::Mutex;

use socket2::{Domain, Socket, Type};

/// These are below the ephemeral range, so no outgoing connection takes one.
const PORTS: Range<u16> = 12_000..32_000;
const BLOCK_LEN: u16 = 50;

/// The ports of one process.
struct Reserved {
    /// A listener on the first port of a block keeps other processes out of that block.
    locks: Vec<TcpListener>,
    unused: Range<u16>,
}

/// Returns a free port that no other test has been given, in this process or in another one that
/// still runs.
///
/// # Panics
///
/// Panics if no port is free.
pub fn free_port() -> u16 {
    static RESERVED: Mutex<Reserved> = Mutex::new(Reserved::new());
    RESERVED.lock().unwrap().next_port()
}

impl Reserved {
    const fn new() -> Self {
        Self {
            locks: Vec::new(),
            unused: 0..0,
        }
    }

    fn next_port(&mut self) -> u16 {
        loop {
            match self.unused.find(|port| is_free(*port)) {
                Some(port) => return port,
                None => self.reserve_block(),
            }
        }
    }

    fn reserve_block(&mut self) {
        let mut firsts: Vec<u16> = PORTS.step_by(BLOCK_LEN.into()).collect();
        // Start at a random block. The first free one may belong to a process whose servers are
        // still stopping.
        let start = RandomState::new().build_hasher().finish() as usize % firsts.len();
        firsts.rotate_left(start);
        let (first, lock) = firsts
            .into_iter()
            .find_map(|first| Some((first, listen_on(first)?)))
            .expect("a free block of ports");
        self.locks.push(lock);
        self.unused = first + 1..first + BLOCK_LEN;
    }
}

fn listen_on(port: u16) -> Option<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()
}

/// Returns whether a server could listen on a port.
///
/// The check binds the port, but must not listen on it. If another thread starts a program at this
/// moment, the child has a copy of the socket until it has loaded that program. A copy that listens
/// accepts connections, so a server that is still starting on this port would seem ready.
fn is_free(port: u16) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();

    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    socket.bind(&address.into()).is_ok()
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::process::Command;
    use std::thread;

    use super::*;

    #[test]
    fn two_processes_never_get_the_same_port() {
        let (mut one, mut other) = (Reserved::new(), Reserved::new());
        let ports: HashSet<u16> = (0..500)
            .flat_map(|_| [one.next_port(), other.next_port()])
            .collect();
        assert_eq!(ports.len(), 1000);
    }

    #[test]
    fn a_port_with_a_listener_is_not_free() {
        let port = free_port();
        let _server = listen_on(port).unwrap();
        assert!(!is_free(port));
    }

    #[test]
    fn a_free_port_accepts_no_connection_while_other_threads_start_programs() {
        let port = free_port();
        let start_programs = || {
            for _ in 0..100 {
                crate::run(Command::new("/bin/sh").args(["-c", ":"]));
            }
        };

        thread::scope(|scope| {
            let starters = [scope.spawn(start_programs), scope.spawn(start_programs)];
            while !starters.iter().all(thread::ScopedJoinHandle::is_finished) {
                assert!(is_free(port));
                assert!(!crate::listens(port));
            }
        });
    }
}
