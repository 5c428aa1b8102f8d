//! The stored form of an event's body: its bytes as they arrived, or one zstd frame.
//!
//! Each row names its own form, so a node reads both, whatever `store.compression` says. Every query that selects
//! `webhook_payloads.body` must also select `encoding`, `raw_bytes` and the inbox's `payload_hash`, and read them with [`StoredBody::read`].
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
/// Higher levels save another 2 % of a webhook, and take longer.
const LEVEL: i32 = 1;
/// A shorter body saves too little to pay for a frame's tables.
const MIN_BYTES: usize = 2048;
/// No database stores a longer value. A damaged `raw_bytes` must not ask for more memory than that.
const MAX_RAW_BYTES: usize = 1 << 30;

thread_local! {
    // Creating a context costs as much as using it once.
    static COMPRESSOR: RefCell<Option<Compressor<'static>>> = RefCell::new(compressor());
    static DECOMPRESSOR: RefCell<Option<Decompressor<'static>>> = RefCell::new(Decompressor::new().ok());
}

fn compressor() -> Option<Compressor<'static>> {
    let mut compressor = Compressor::new(LEVEL).ok()?;
    compressor.include_checksum(true).ok()?;
    Some(compressor)
}

/// Gives an event the compressed form of its body, if the setting asks for one and it is shorter.
pub fn compress(event: &mut NewEvent, compression: Compression) {
    let body = &event.body;
    if compression == Compression::Zstd && (MIN_BYTES..=MAX_RAW_BYTES).contains(&body.len()) {
        event.zstd_body = COMPRESSOR
            .with_borrow_mut(|compressor| compressor.as_mut()?.compress(body).ok())
            .filter(|frame| frame.len() < body.len())
            // The buffer is as long as the body.
            .map(|frame| Bytes::copy_from_slice(&frame));
    }
}

/// Returns the values for the columns `body`, `encoding` and `raw_bytes`.
pub(super) fn columns(event: &NewEvent) -> [Value<'_>; 3] {
    let frame = event.zstd_body.as_deref();
    [
        Value::Bytes(frame.unwrap_or(&event.body)),
        frame.map(|_| ZSTD).into(),
        frame
            .and_then(|_| i64::try_from(event.body.len()).ok())
            .into(),
    ]
}

/// A body that was read from `webhook_payloads`.
#[derive(Debug, PartialEq, Eq)]
pub enum StoredBody {
    /// The bytes as they arrived.
    Raw(Vec<u8>),
    /// The stored bytes, which cannot be decompressed or do not have the hash of those that arrived.
    Damaged(Vec<u8>),
}

impl StoredBody {
    /// Reads the columns `body`, `encoding`, `raw_bytes` and `payload_hash`. Returns `None` if there is no body.
    ///
    /// The hash is null for a body that Sekali has built itself.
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

    /// Returns whether it differs from the body that arrived.
    pub fn is_damaged(&self) -> bool {
        matches!(self, Self::Damaged(_))
    }

    /// Returns its bytes, unless it is damaged.
    pub fn intact(self) -> Option<Vec<u8>> {
        match self {
            Self::Raw(body) => Some(body),
            Self::Damaged(_) => None,
        }
    }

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

    /// Reads a body for a caller that compares its hash or its fingerprint, which reveals a damaged one.
    pub(super) fn read_bytes(row: &NamedRow<'_>) -> Result<Option<Vec<u8>>, DbError> {
        Ok(Self::read_decoded(row)?.map(|(Self::Raw(bytes) | Self::Damaged(bytes))| bytes))
    }

    fn decode(stored: Vec<u8>, encoding: &str, raw_bytes: Option<i64>) -> Self {
        let decompress = |len: usize| {
            DECOMPRESSOR
                .with_borrow_mut(|decompressor| {
                    decompressor.as_mut()?.decompress(&stored, len).ok()
                })
                .filter(|raw| raw.len() == len)
        };
        raw_bytes
            .and_then(|len| usize::try_from(len).ok())
            .filter(|len| encoding == ZSTD && *len <= MAX_RAW_BYTES)
            .and_then(decompress)
            .map_or(Self::Damaged(stored), Self::Raw)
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
