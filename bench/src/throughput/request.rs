//! Signs events, and sends them with a minimal HTTP client.
//! Requests are written as raw bytes to keep sending cheap.

use sekali_verify::{Preset, Scheme, Secret, Settings, Verifier, Window};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::error::Result;
use crate::event::{Event, Shape};

pub(crate) const SECRET: &str = "bench-secret-for-loopback-only";

/// Signs events.
pub(crate) struct Signer {
    verifier: Verifier,
}

impl Signer {
    pub(crate) fn new(shape: Shape) -> Result<Self> {
        let window = Window {
            past_ms: 0,
            future_ms: 0,
        };
        let schemes = match shape.preset().and_then(Preset::find) {
            Some(preset) => preset.schemes.clone(),
            None => vec![Scheme::standard()],
        };
        let secrets = [Secret::new(SECRET)?];
        Ok(Self {
            verifier: Verifier::new(&schemes, &secrets, Settings::default(), window)?,
        })
    }

    /// Replaces the buffer's contents with a signed request.
    pub(crate) fn write(&self, request: &mut Vec<u8>, event: &Event, now_ms: i64) {
        let headers = self.verifier.sign(&event.body, now_ms).unwrap_or_default();
        request.clear();
        let head = format!(
            "POST /hooks/{} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n",
            event.source
        );
        request.extend_from_slice(head.as_bytes());
        for (name, value) in &headers {
            request.extend_from_slice(name.as_str().as_bytes());
            request.extend_from_slice(b": ");
            request.extend_from_slice(value.as_bytes());
            request.extend_from_slice(b"\r\n");
        }
        let rest = format!(
            "{}content-length: {}\r\n\r\n",
            event.headers,
            event.body.len()
        );
        request.extend_from_slice(rest.as_bytes());
        request.extend_from_slice(&event.body);
    }
}

/// A keep-alive connection.
pub(crate) struct Connection {
    stream: TcpStream,
    answer: Vec<u8>,
}

impl Connection {
    pub(crate) async fn open(address: std::net::SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream,
            answer: vec![0; 4096],
        })
    }

    /// Sends a request, reads the whole answer, and returns its status.
    pub(crate) async fn exchange(&mut self, request: &[u8]) -> Result<u16> {
        self.send(request).await?;
        self.read_status().await
    }

    pub(crate) async fn send(&mut self, request: &[u8]) -> Result<()> {
        Ok(self.stream.write_all(request).await?)
    }

    /// Reads a whole answer, and returns its status.
    pub(crate) async fn read_status(&mut self) -> Result<u16> {
        let mut len = 0;
        loop {
            let read = self.stream.read(&mut self.answer[len..]).await?;
            if read == 0 {
                return Err("the connection was closed, or an answer was too long".into());
            }
            len += read;
            if let Some(status) = status_of(&self.answer[..len])? {
                return Ok(status);
            }
        }
    }
}

/// Returns the status once the answer is complete, by its content length or its final chunk.
fn status_of(answer: &[u8]) -> Result<Option<u16>> {
    let Some(head) = answer.windows(4).position(|end| end == b"\r\n\r\n") else {
        return Ok(None);
    };
    let mut lines = std::str::from_utf8(&answer[..head])?.split("\r\n");
    let status = lines.next().and_then(|line| line.get(9..12)?.parse().ok());
    let mut is_complete = true;
    for (name, value) in lines.filter_map(|line| line.split_once(": ")) {
        if name.eq_ignore_ascii_case("content-length") {
            is_complete = answer.len() >= head + 4 + value.parse::<usize>()?;
        } else if name.eq_ignore_ascii_case("transfer-encoding") {
            is_complete = answer.ends_with(b"\r\n0\r\n\r\n");
        }
    }
    let status = status.ok_or("an answer without a status")?;
    Ok(is_complete.then_some(status))
}
