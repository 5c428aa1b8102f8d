//! A mock application that records the requests it receives.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A recorded request: its headers, plus entries for its first `line`, the `body` and the
/// `answered` status.
pub(crate) type Asked = BTreeMap<String, String>;

type Answer = dyn Fn(&Asked) -> (u16, String) + Send + Sync;

pub(crate) struct Application {
    port: u16,
    asked: Arc<Mutex<Vec<Asked>>>,
}

impl Application {
    /// Starts on a free port, and accepts every request after a delay.
    pub(crate) fn start(answers_after: Duration) -> Self {
        Self::at(0, answers_after)
    }

    /// Starts on the given port.
    pub(crate) fn at(port: u16, answers_after: Duration) -> Self {
        Self::answering(port, move |_| {
            std::thread::sleep(answers_after);
            204
        })
    }

    /// Starts with a function that chooses each answer.
    pub(crate) fn answering(
        port: u16,
        answer: impl Fn(&Asked) -> u16 + Send + Sync + 'static,
    ) -> Self {
        Self::with_bodies(port, move |asked| (answer(asked), String::new()))
    }

    /// Starts with a function that chooses each answer's status and body.
    pub(crate) fn with_bodies(
        port: u16,
        answer: impl Fn(&Asked) -> (u16, String) + Send + Sync + 'static,
    ) -> Self {
        Self::with_headers(port, "", answer)
    }

    /// Like [`Self::with_bodies`], with header lines that every answer has.
    pub(crate) fn with_headers(
        port: u16,
        headers: &'static str,
        answer: impl Fn(&Asked) -> (u16, String) + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let asked = Arc::<Mutex<Vec<_>>>::default();

        let kept = asked.clone();
        let answer: Arc<Answer> = Arc::new(answer);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let kept = kept.clone();
                let answer = answer.clone();
                std::thread::spawn(move || serve(stream, &kept, &*answer, headers));
            }
        });
        Self { port, asked }
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    /// Returns the requests so far.
    pub(crate) fn asked(&self) -> Vec<Asked> {
        self.asked.lock().unwrap().clone()
    }
}

/// Reads requests, each with its headers and its body, and answers them.
fn serve(mut stream: TcpStream, kept: &Mutex<Vec<Asked>>, answer: &Answer, headers: &str) {
    let mut read = Vec::new();
    loop {
        let Some((mut request, len)) = first_request(&read) else {
            let mut more = [0; 16 << 10];
            match stream.read(&mut more) {
                Ok(len @ 1..) => read.extend_from_slice(&more[..len]),
                _ => return,
            }
            continue;
        };
        read.drain(..len);

        // A test sees the request while its answer is still being chosen.
        let place = {
            let mut kept = kept.lock().unwrap();
            kept.push(request.clone());
            kept.len() - 1
        };
        let (status, body) = answer(&request);
        request.insert("answered".into(), status.to_string());
        kept.lock().unwrap()[place] = request;

        let length_header = if status == 204 {
            String::new()
        } else {
            format!("Content-Length: {}\r\n", body.len())
        };
        let answer = format!("HTTP/1.1 {status} Said\r\n{headers}{length_header}\r\n{body}");
        if stream.write_all(answer.as_bytes()).is_err() {
            return;
        }
    }
}

/// Parses the first request, and returns it with its length. Returns `None` if it is incomplete.
fn first_request(read: &[u8]) -> Option<(Asked, usize)> {
    let head_len = read.windows(4).position(|end| end == b"\r\n\r\n")?;
    let head = String::from_utf8_lossy(&read[..head_len]);
    let mut request: Asked = head
        .lines()
        .filter_map(|line| line.split_once(": "))
        .map(|(name, value)| (name.to_lowercase(), value.to_owned()))
        .collect();

    let body_start = head_len + 4;
    let body_len = request
        .get("content-length")
        .map_or(0, |len| len.parse().unwrap());
    request.insert("line".into(), head.lines().next()?.to_owned());
    let body = read.get(body_start..body_start + body_len)?;
    request.insert("body".into(), String::from_utf8_lossy(body).into_owned());
    Some((request, body_start + body_len))
}
