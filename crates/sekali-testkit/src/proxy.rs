//! A TCP proxy that injects network faults between a client and a database.
//!
//! It forwards bytes to a local port until a test sets a [`Fault`].
//! Faults delay or drop bytes but never corrupt them, just as on a real TCP connection.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use crate::wire::{NamedTransaction, Protocol, Reader, Transcript};

/// A network fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Delays each chunk of data.
    Delay(Duration),
    /// Collects an answer for this long, and forwards it in one piece.
    Gather(Duration),
    /// Holds all data until the fault is cleared, then forwards it.
    Stall,
    /// Forwards nothing. Connections that were open during the fault stay silent after it is
    /// cleared.
    BlackHole,
    /// Accepts new connections and closes them immediately. Open connections keep working.
    Refuse,
    /// Forwards the first half of an answer, then closes the connection.
    Halve,
    /// Drops a request that contains one of these words, and closes the connection.
    LoseRequest(&'static [&'static str]),
    /// Forwards a request that contains one of these words, then drops its answer and closes the
    /// connection.
    LoseAnswer(&'static [&'static str]),
}

/// A proxy that runs until it is dropped.
pub struct Proxy {
    port: u16,
    shared: Arc<Shared>,
}

struct Shared {
    target: AtomicU16,
    /// Set if statements are recorded.
    protocol: Option<Protocol>,
    state: Mutex<State>,
    changed: Condvar,
    came: AtomicUsize,
    lost: AtomicUsize,
}

#[derive(Default)]
struct State {
    fault: Option<Fault>,
    has_ended: bool,
    connections: Vec<Arc<Connection>>,
    transcript: Transcript,
}

/// A proxied connection: its client and server sockets, and its fault state.
struct Connection {
    sockets: [TcpStream; 2],
    reader: Option<Mutex<Reader>>,
    has_ended: AtomicBool,
    is_black_holed: AtomicBool,
    loses_answer: AtomicBool,
    /// Set once half of an answer is on its way.
    is_halved: AtomicBool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    ToServer,
    ToClient,
}

impl Proxy {
    /// Starts a proxy in front of a local port.
    ///
    /// # Panics
    ///
    /// Panics if no port is free.
    pub fn start(target: u16) -> Self {
        Self::listen(target, None)
    }

    /// Starts a proxy that also records the statements of its clients.
    pub fn recording(target: u16, protocol: Protocol) -> Self {
        Self::listen(target, Some(protocol))
    }

    /// Returns what was recorded since the last call.
    pub fn take_transcript(&self) -> Transcript {
        std::mem::take(&mut self.shared.lock().transcript)
    }

    /// Returns the named transactions since the last [`Self::take_transcript`].
    pub fn named_transactions(&self) -> Vec<NamedTransaction> {
        self.shared.lock().transcript.named.clone()
    }

    fn listen(target: u16, protocol: Option<Protocol>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let shared = Arc::new(Shared {
            target: AtomicU16::new(target),
            protocol,
            state: Mutex::default(),
            changed: Condvar::new(),
            came: AtomicUsize::new(0),
            lost: AtomicUsize::new(0),
        });
        let accepting = shared.clone();
        thread::spawn(move || accepting.accept(&listener));
        Self { port, shared }
    }

    /// Returns the port to connect to.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Injects a fault until [`Self::resume`] is called.
    pub fn spoil(&self, fault: Fault) {
        let mut state = self.shared.lock();
        state.fault = Some(fault);
        if fault == Fault::BlackHole {
            for connection in &state.connections {
                connection.is_black_holed.store(true, Ordering::SeqCst);
            }
        }
        self.shared.changed.notify_all();
    }

    /// Clears the fault.
    pub fn resume(&self) {
        self.shared.lock().fault = None;
        self.shared.changed.notify_all();
    }

    /// Forwards new connections to another port.
    pub fn aim(&self, target: u16) {
        self.shared.target.store(target, Ordering::SeqCst);
    }

    /// Closes all connections and returns how many were open.
    pub fn cut(&self) -> usize {
        let connections = std::mem::take(&mut self.shared.lock().connections);
        connections
            .iter()
            .filter(|connection| connection.cut())
            .count()
    }

    /// Returns the number of connections that are open now.
    pub fn open_connections(&self) -> usize {
        let state = self.shared.lock();
        let is_open = |connection: &&Arc<Connection>| !connection.has_ended();
        state.connections.iter().filter(is_open).count()
    }

    /// Returns the number of connections so far, including refused ones.
    pub fn came(&self) -> usize {
        self.shared.came.load(Ordering::SeqCst)
    }

    /// Returns how many requests and answers were dropped or halved so far.
    pub fn lost(&self) -> usize {
        self.shared.lost.load(Ordering::SeqCst)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.lock().has_ended = true;
        self.shared.changed.notify_all();
        self.cut();
        // Wake the accepting thread, so that it exits.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn accept(self: &Arc<Self>, listener: &TcpListener) {
        for client in listener.incoming() {
            let fault = {
                let state = self.lock();
                if state.has_ended {
                    return;
                }
                state.fault
            };

            self.came.fetch_add(1, Ordering::SeqCst);
            // If the database is down, the client's connection is closed immediately.
            if let Ok(client) = client
                && fault != Some(Fault::Refuse)
                && let Ok(server) =
                    TcpStream::connect(("127.0.0.1", self.target.load(Ordering::SeqCst)))
            {
                self.join(client, server, fault == Some(Fault::BlackHole));
            }
        }
    }

    fn join(self: &Arc<Self>, client: TcpStream, server: TcpStream, is_black_holed: bool) {
        let connection = Arc::new(Connection {
            sockets: [client, server],
            reader: self.protocol.map(Reader::new).map(Mutex::new),
            has_ended: AtomicBool::new(false),
            is_black_holed: AtomicBool::new(is_black_holed),
            loses_answer: AtomicBool::new(false),
            is_halved: AtomicBool::new(false),
        });

        {
            let mut state = self.lock();
            state
                .connections
                .retain(|connection| !connection.has_ended());
            state.connections.push(connection.clone());
        }

        for direction in [Direction::ToServer, Direction::ToClient] {
            let shared = self.clone();
            let connection = connection.clone();
            thread::spawn(move || {
                // When one direction ends, for any reason, close the other too.
                let _ = shared.copy(&connection, direction);
                connection.cut();
            });
        }
    }

    fn copy(&self, connection: &Connection, direction: Direction) -> std::io::Result<()> {
        let [client, server] = &connection.sockets;
        let (mut from, mut to) = match direction {
            Direction::ToServer => (client, server),
            Direction::ToClient => (server, client),
        };
        to.set_nodelay(true)?;
        let mut chunk = vec![0; 64 * 1024];

        loop {
            if direction == Direction::ToClient {
                self.gather(from)?;
            }
            let len = from.read(&mut chunk)?;
            if len == 0 {
                return Ok(());
            }
            let Some(len) = self.pass(connection, direction, &chunk[..len]) else {
                return Ok(());
            };

            if let Some(reader) = &connection.reader {
                let mut reader = reader.lock().unwrap();
                match direction {
                    Direction::ToServer => {
                        reader.request(&chunk[..len], &mut self.lock().transcript)
                    }
                    Direction::ToClient => reader.answer(&chunk[..len]),
                }
            }

            to.write_all(&chunk[..len])?;
            if connection.is_halved.load(Ordering::SeqCst) && direction == Direction::ToClient {
                return Ok(());
            }
        }
    }

    /// Waits for an answer to begin, and with [`Fault::Gather`] for the rest of it.
    fn gather(&self, server: &TcpStream) -> std::io::Result<()> {
        server.peek(&mut [0])?;
        let fault = self.lock().fault;
        if let Some(Fault::Gather(time)) = fault {
            thread::sleep(time);
        }
        Ok(())
    }

    /// Waits until a chunk may pass, and returns how many bytes to forward.
    /// `None` closes the connection.
    fn pass(&self, connection: &Connection, direction: Direction, chunk: &[u8]) -> Option<usize> {
        if connection.loses_answer.load(Ordering::SeqCst) && direction == Direction::ToClient {
            self.lost.fetch_add(1, Ordering::SeqCst);
            return None;
        }

        let fault = self.lock().fault;
        if let Some(Fault::Delay(delay)) = fault {
            thread::sleep(delay);
        }

        let mut state = self.lock();
        loop {
            let is_black_holed = connection.is_black_holed.load(Ordering::SeqCst);
            if state.has_ended || connection.has_ended() {
                return None;
            }
            match state.fault {
                _ if is_black_holed => {}
                Some(Fault::Stall | Fault::BlackHole) => {}
                Some(Fault::Halve) if direction == Direction::ToClient => {
                    self.lost.fetch_add(1, Ordering::SeqCst);
                    connection.is_halved.store(true, Ordering::SeqCst);
                    return Some(chunk.len() / 2);
                }
                Some(Fault::LoseRequest(words))
                    if direction == Direction::ToServer && contains(chunk, words) =>
                {
                    self.lost.fetch_add(1, Ordering::SeqCst);
                    return None;
                }
                Some(Fault::LoseAnswer(words)) if direction == Direction::ToServer => {
                    connection
                        .loses_answer
                        .fetch_or(contains(chunk, words), Ordering::SeqCst);
                    return Some(chunk.len());
                }
                _ => return Some(chunk.len()),
            }

            // Poll, because a connection can close without a notification.
            let wait = self.changed.wait_timeout(state, Duration::from_millis(50));
            state = wait.unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

fn contains(chunk: &[u8], words: &[&str]) -> bool {
    let contains = |word: &&str| {
        chunk
            .windows(word.len())
            .any(|found| found == word.as_bytes())
    };
    words.iter().any(contains)
}

impl Connection {
    /// Closes the connection and returns whether it was open.
    fn cut(&self) -> bool {
        // Set the flag first. The shutdown wakes the copying threads, which would otherwise set it
        // before this one.
        let was_open = !self.has_ended.swap(true, Ordering::SeqCst);
        for socket in &self.sockets {
            // The peer may have closed the socket already.
            let _ = socket.shutdown(Shutdown::Both);
        }
        was_open
    }

    fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    use crate::PATIENCE;

    /// Starts a server that answers each line with the same line.
    fn echo() -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                thread::spawn(move || {
                    let mut chunk = [0; 64];
                    while let Ok(len @ 1..) = stream.read(&mut chunk) {
                        let _ = stream.write_all(&chunk[..len]);
                    }
                });
            }
        });
        port
    }

    /// How long a test listens before it concludes that no answer comes.
    const SILENCE: Duration = Duration::from_millis(300);

    fn open(proxy: &Proxy) -> TcpStream {
        TcpStream::connect(("127.0.0.1", proxy.port())).unwrap()
    }

    /// Sends text and returns the echo, which may be truncated.
    /// Returns `None` if the connection fails.
    fn exchange(mut stream: &TcpStream, text: &str) -> Option<String> {
        stream.write_all(text.as_bytes()).ok()?;
        receive(stream, text.len(), PATIENCE).ok()
    }

    /// Sends text, and returns whether the connection stays open without an answer.
    fn is_silent(mut stream: &TcpStream, text: &str) -> bool {
        stream.write_all(text.as_bytes()).unwrap();
        receive(stream, text.len(), SILENCE)
            .is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    fn receive(stream: &TcpStream, len: usize, timeout: Duration) -> io::Result<String> {
        stream.set_read_timeout(Some(timeout))?;
        // A plain `read` with a timeout can be interrupted when a child process of another test
        // exits. This one reads on.
        io::read_to_string(stream.take(len as u64))
    }

    #[test]
    fn stalled_connections_recover_and_black_holed_ones_do_not() {
        let proxy = Proxy::start(echo());
        let stream = open(&proxy);
        assert_eq!(exchange(&stream, "first").as_deref(), Some("first"));

        proxy.spoil(Fault::Stall);
        assert!(is_silent(&stream, "late"));
        proxy.resume();
        assert_eq!(receive(&stream, 4, PATIENCE).unwrap(), "late");
        assert_eq!(exchange(&stream, "more").as_deref(), Some("more"));

        proxy.spoil(Fault::BlackHole);
        let meanwhile = open(&proxy);
        while proxy.came() < 2 {
            std::thread::yield_now();
        }
        assert!(is_silent(&meanwhile, "never"));
        proxy.resume();
        assert!(is_silent(&stream, "never"));
        assert!(is_silent(&meanwhile, "never"));
        assert_eq!(exchange(&open(&proxy), "new").as_deref(), Some("new"));
    }

    #[test]
    fn connections_are_cut_and_refused() {
        let proxy = Proxy::start(echo());
        let stream = open(&proxy);
        assert_eq!(exchange(&stream, "first").as_deref(), Some("first"));
        assert_eq!(proxy.cut(), 1);
        assert_eq!(exchange(&stream, "second").unwrap_or_default(), "");
        proxy.spoil(Fault::Refuse);
        assert_eq!(exchange(&open(&proxy), "third").unwrap_or_default(), "");
        proxy.resume();
        assert_eq!(exchange(&open(&proxy), "fourth").as_deref(), Some("fourth"));
        assert_eq!(proxy.came(), 3);
    }

    #[test]
    fn answers_are_halved_and_lost() {
        let proxy = Proxy::start(echo());
        proxy.spoil(Fault::Halve);
        assert_eq!(exchange(&open(&proxy), "four").as_deref(), Some("fo"));
        proxy.spoil(Fault::LoseAnswer(&["commit"]));
        let stream = open(&proxy);
        assert_eq!(exchange(&stream, "begin").as_deref(), Some("begin"));
        assert_eq!(exchange(&stream, "a commit").as_deref(), Some(""));
        assert_eq!(proxy.lost(), 2);
        proxy.spoil(Fault::LoseRequest(&["commit"]));
        let stream = open(&proxy);
        assert_eq!(exchange(&stream, "begin").as_deref(), Some("begin"));
        assert_eq!(exchange(&stream, "a commit").unwrap_or_default(), "");
        assert_eq!(proxy.lost(), 3);
    }
}
