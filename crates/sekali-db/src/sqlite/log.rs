//! Reads a write-ahead log without SQLite, to check whether it can belong to the file beside it.
//!
//! A log does not name its database. SQLite applies any log that it finds and then deletes it, even
//! if that log belongs to another file and corrupts this one.
//! The format is in <https://www.sqlite.org/fileformat.html>.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read};
use std::path::Path;

/// SQLite never writes the page that holds this byte.
const LOCK_BYTE: u64 = 1 << 30;
/// Creating Sekali's tables changes the schema more often than this.
/// SQLite's backup API restarts that count at 1 in the copy, so a fresh backup can be recognised.
const MIN_SCHEMA_CHANGES: u32 = 20;

/// Reads a big-endian `u32`.
fn number(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

/// The fields of a database's first page that help to identify the database.
#[derive(Clone, Copy)]
struct DatabaseHeader {
    page_bytes: u32,
    uses_log: bool,
    schema_changes: u32,
    user_version: u32,
}

impl DatabaseHeader {
    const BYTES: usize = 100;

    fn parse(page: &[u8]) -> Option<Self> {
        (page.len() >= Self::BYTES && page.starts_with(b"SQLite format 3\0")).then(|| Self {
            page_bytes: match u16::from_be_bytes([page[16], page[17]]) {
                1 => 65_536,
                bytes => bytes.into(),
            },
            uses_log: page[18] == 2,
            schema_changes: number(page, 40),
            user_version: number(page, 60),
        })
    }
}

/// The committed part of a log.
#[derive(Default)]
pub(super) struct WriteAheadLog {
    page_bytes: u32,
    pages: HashSet<u32>,
    /// The length of the database after the last commit, in pages.
    database_pages: u32,
    /// The first version of the database's header in the log.
    first_header: Option<DatabaseHeader>,
}

impl WriteAheadLog {
    /// Reads a log. Returns `None` if there is none, or if it has no commit.
    pub(super) fn read(path: &Path) -> io::Result<Option<Self>> {
        let mut log = Self::default();
        match File::open(path).and_then(|file| log.read_frames(BufReader::new(file))) {
            Err(error)
                if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) =>
            {
                Err(error)
            }
            _ => Ok((log.database_pages > 0).then_some(log)),
        }
    }

    /// Reads frames until one is torn, or is left over from an earlier use of the file.
    fn read_frames(&mut self, mut file: impl Read) -> io::Result<()> {
        let mut head = [0; 32];
        file.read_exact(&mut head)?;
        self.page_bytes = number(&head, 8);
        if number(&head, 0) | 1 != 0x377f_0683 || !(512..=65_536).contains(&self.page_bytes) {
            return Ok(());
        }

        let is_big_endian = head[3] & 1 == 1;
        let mut sums = checksum([0, 0], &head[..24], is_big_endian);
        let mut frame = vec![0; 24 + self.page_bytes as usize];
        let mut uncommitted = Vec::new();
        loop {
            file.read_exact(&mut frame)?;
            sums = checksum(
                checksum(sums, &frame[..8], is_big_endian),
                &frame[24..],
                is_big_endian,
            );
            // A valid frame has the salts of the log's header, and continues the checksum.
            if frame[8..16] != head[16..24] || sums != [number(&frame, 16), number(&frame, 20)] {
                return Ok(());
            }

            // A frame starts with its page number.
            // If it ends a commit, the next field has the database's length, and otherwise 0.
            uncommitted.push(number(&frame, 0));
            if number(&frame, 0) == 1 {
                self.first_header = self.first_header.or(DatabaseHeader::parse(&frame[24..]));
            }
            if let pages @ 1.. = number(&frame, 4) {
                self.database_pages = pages;
                self.pages.extend(uncommitted.drain(..));
            }
        }
    }

    /// Returns why the log cannot belong to this file, if the file's header and length show that.
    pub(super) fn mismatch(&self, path: &Path) -> io::Result<Option<&'static str>> {
        let mut start = Vec::new();
        let mut len = 0;
        if path.exists() {
            File::open(path)?
                .take(DatabaseHeader::BYTES as u64)
                .read_to_end(&mut start)?;
            len = path.metadata()?.len();
        }
        let Some(file) = DatabaseHeader::parse(&start) else {
            return Ok(Some("the file is missing, empty or not a database"));
        };

        let is_fresh_copy = self.first_header.is_some_and(|logged| {
            file.schema_changes == 1
                && logged.schema_changes > MIN_SCHEMA_CHANGES
                && logged.user_version == file.user_version
        });

        // Every page of the database must be in the file or in the log.
        let page_bytes = u64::from(self.page_bytes);
        let is_lost = |page: u32| {
            let start = u64::from(page - 1) * page_bytes;
            start >= len && start != LOCK_BYTE && !self.pages.contains(&page)
        };

        Ok(if file.page_bytes != self.page_bytes {
            Some("their pages differ in size")
        } else if !file.uses_log || is_fresh_copy {
            Some("the file is a backup")
        } else if (1..=self.database_pages).any(is_lost) {
            Some("the log continues a longer file")
        } else {
            None
        })
    }
}

fn checksum(mut sums: [u32; 2], bytes: &[u8], is_big_endian: bool) -> [u32; 2] {
    let word = |pair: &[u8], at| {
        if is_big_endian {
            number(pair, at)
        } else {
            number(pair, at).swap_bytes()
        }
    };
    for pair in bytes.as_chunks::<8>().0 {
        sums[0] = sums[0].wrapping_add(word(pair, 0)).wrapping_add(sums[1]);
        sums[1] = sums[1].wrapping_add(word(pair, 4)).wrapping_add(sums[0]);
    }
    sums
}
