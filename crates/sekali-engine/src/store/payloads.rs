//! The stored form of an event's body: its bytes as they arrived, or one zstd frame.
//!
//! Only this module knows how a body is compressed, and every read of `webhook_payloads.body` goes
//! through it. A query that selects `body` must also select `encoding`, `raw_bytes` and the inbox's
//! `payload_hash`, and read them with [`StoredBody::read`].
//!
//! Each row names its own form in `encoding`, so a node reads both forms, whatever
//! `store.compression` says.
//!
//! The frames need no dictionary, so any zstd library opens them.

use std::cell::RefCell;

use bytes::Bytes;
use sekali_db::error::DbError;
use sekali_db::{Compression, NamedRow, Value};
use sekali_model::event::NewEvent;
use sekali_model::fingerprint::payload_hash;
use zstd::bulk::{Compressor, Decompressor};

/// The value of `encoding` for a zstd frame.
const ZSTD: &str = "zstd";
/// The zstd compression level. Higher levels save another 2 % of a webhook, and take longer.
const LEVEL: i32 = 1;
/// Shorter bodies are not compressed, because they save too little to pay for a frame's tables.
const MIN_BYTES: usize = 2048;
/// The largest body that is decompressed.
/// No database stores a longer value, and a damaged `raw_bytes` must not allocate more.
const MAX_RAW_BYTES: usize = 1 << 30;

thread_local! {
    // Each thread keeps its zstd contexts, because creating one costs as much as using it once.
    static COMPRESSOR: RefCell<Option<Compressor<'static>>> = RefCell::new(compressor());
    static DECOMPRESSOR: RefCell<Option<Decompressor<'static>>> = RefCell::new(Decompressor::new().ok());
}

fn compressor() -> Option<Compressor<'static>> {
    let mut compressor = Compressor::new(LEVEL).ok()?;
    compressor.include_checksum(true).ok()?;
    Some(compressor)
}

/// Sets the event's `zstd_body`, if the setting asks for compression and the compressed body is
/// shorter.
pub fn compress(event: &mut NewEvent, compression: Compression) {
    let body = &event.body;
    let has_suitable_size = (MIN_BYTES..=MAX_RAW_BYTES).contains(&body.len());
    if compression != Compression::Zstd || !has_suitable_size {
        return;
    }

    let frame = COMPRESSOR.with_borrow_mut(|compressor| compressor.as_mut()?.compress(body).ok());
    event.zstd_body = match frame {
        // The frame is copied, because its buffer has the capacity of the whole body.
        Some(frame) if frame.len() < body.len() => Some(Bytes::copy_from_slice(&frame)),
        _ => None,
    };
}

/// Returns the values for the columns `body`, `encoding` and `raw_bytes`.
/// The last two are null for an uncompressed body.
pub(super) fn columns(event: &NewEvent) -> [Value<'_>; 3] {
    match event.zstd_body.as_deref() {
        Some(frame) => {
            let raw_bytes = i64::try_from(event.body.len()).ok();
            [Value::Bytes(frame), Value::Text(ZSTD), raw_bytes.into()]
        }
        None => [
            Value::Bytes(&event.body),
            None::<&str>.into(),
            None::<i64>.into(),
        ],
    }
}

/// A body that was read from `webhook_payloads`.
#[derive(Debug, PartialEq, Eq)]
pub enum StoredBody {
    /// The bytes as they arrived.
    Raw(Vec<u8>),
    /// Bytes that cannot be decompressed, or that do not have the hash of the body that arrived.
    Damaged(Vec<u8>),
}

impl StoredBody {
    /// Reads the columns `body`, `encoding`, `raw_bytes` and `payload_hash`.
    /// Returns `None` if there is no body.
    ///
    /// The hash is null for a body that Sekali has built itself, such as the output of a transform.
    /// It is then not checked.
    pub fn read(row: &NamedRow<'_>) -> Result<Option<Self>, DbError> {
        let stored = Self::read_decoded(row)?;
        let hash: Option<Vec<u8>> = row.get("payload_hash")?;
        Ok(match (stored, hash) {
            (Some(Self::Raw(body)), Some(hash)) if hash != payload_hash(&body) => {
                Some(Self::Damaged(body))
            }
            (stored, _) => stored,
        })
    }

    /// Returns whether the body differs from the one that arrived.
    pub fn is_damaged(&self) -> bool {
        matches!(self, Self::Damaged(_))
    }

    /// Returns the bytes, unless the body is damaged.
    pub fn intact(self) -> Option<Vec<u8>> {
        match self {
            Self::Raw(body) => Some(body),
            Self::Damaged(_) => None,
        }
    }

    /// Reads a body and decompresses it if necessary. Does not check its hash.
    fn read_decoded(row: &NamedRow<'_>) -> Result<Option<Self>, DbError> {
        let Some(stored) = row.get::<Option<Vec<u8>>>("body")? else {
            return Ok(None);
        };
        let encoding: Option<String> = row.get("encoding")?;
        Ok(Some(match encoding {
            Some(encoding) => Self::decode(stored, &encoding, row.get("raw_bytes")?),
            None => Self::Raw(stored),
        }))
    }

    /// Reads a body's bytes, even if they are damaged.
    ///
    /// This is for a caller that compares the body's hash or fingerprint anyway, and so notices any
    /// damage itself.
    pub(super) fn read_bytes(row: &NamedRow<'_>) -> Result<Option<Vec<u8>>, DbError> {
        Ok(Self::read_decoded(row)?.map(|(Self::Raw(bytes) | Self::Damaged(bytes))| bytes))
    }

    /// Decompresses a body. It is damaged unless it is a zstd frame that expands to exactly
    /// `raw_bytes`.
    fn decode(stored: Vec<u8>, encoding: &str, raw_bytes: Option<i64>) -> Self {
        let Some(len) = raw_bytes.and_then(|len| usize::try_from(len).ok()) else {
            return Self::Damaged(stored);
        };
        if encoding != ZSTD || len > MAX_RAW_BYTES {
            return Self::Damaged(stored);
        }

        let raw = DECOMPRESSOR
            .with_borrow_mut(|decompressor| decompressor.as_mut()?.decompress(&stored, len).ok());
        match raw {
            Some(raw) if raw.len() == len => Self::Raw(raw),
            _ => Self::Damaged(stored),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_that_differs_in_any_way_is_damaged() {
        let raw = b"some words ".repeat(300);
        let frame = compressor().unwrap().compress(&raw).unwrap();
        let decode =
            |frame: &[u8], encoding, len| StoredBody::decode(frame.to_vec(), encoding, len);
        assert_eq!(decode(&frame, ZSTD, Some(3300)), StoredBody::Raw(raw));

        let word = frame.windows(4).position(|word| word == b"some").unwrap();
        let mut flipped = frame.clone();
        flipped[word] ^= 1;
        for (frame, encoding, len) in [
            (&flipped[..], ZSTD, Some(3300)),
            (&frame[..frame.len() - 1], ZSTD, Some(3300)),
            (&frame, "brotli", Some(3300)),
            (&frame, ZSTD, Some(3299)),
            (&frame, ZSTD, Some(3301)),
            (&frame, ZSTD, Some(i64::MAX)),
            (&frame, ZSTD, None),
        ] {
            assert_eq!(
                decode(frame, encoding, len),
                StoredBody::Damaged(frame.to_vec())
            );
        }
    }
}
