//! Appends lines to the file of a destination, which an operator may rotate at any time.
//!
//! Messages have bodies, so a new file is for its owner alone. If it replaces a rotated file, it
//! gets that file's mode and group, so that the program that read the old one can read it too.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions, Permissions};
use std::io::{ErrorKind, Read as _, Result, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

const OWNER_ONLY: u32 = 0o600;
const OWNER_AND_OTHERS: u32 = 0o707;

/// The file that each path last led to. It stays open, because its new name is unknown after a
/// rotation. The map belongs to the process, since a rotation is often followed by a reload.
///
/// The price is that a deleted file keeps its disk space until the next message.
static LAST_FILES: Mutex<BTreeMap<PathBuf, File>> = Mutex::new(BTreeMap::new());

/// Notes the file that is at `path` now. It may be rotated before the first message.
pub(super) fn remember(path: &Path) {
    if path.is_file() {
        // An error is reported when the first message is written.
        let _ = open(path);
    }
}

/// Appends a line to a file. A failed write is rolled back.
pub(super) fn append(path: &Path, line: &[u8]) -> Result<()> {
    let mut file = open(path)?;
    let len = file.metadata()?.len();

    let mut last = *b"\n";
    if len > 0 {
        file.seek(SeekFrom::End(-1))?;
        file.read_exact(&mut last)?;
    }

    // If the process died in the middle of the previous line, that line is ended first.
    let begin: &[u8] = if last == *b"\n" { b"" } else { b"\n" };
    let written = file.write_all(&[begin, line].concat());
    // A message counts as delivered only once it is on disk.
    let written = written.and_then(|()| file.sync_data());
    if written.is_err() {
        file.set_len(len)?;
    }
    written
}

fn open(path: &Path) -> Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).append(true).mode(OWNER_ONLY);
    let (file, is_new) = match options.open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            (options.create(true).open(path)?, true)
        }
        existing => (existing?, false),
    };

    let kept = file.try_clone()?;
    let rotated = LAST_FILES
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .insert(path.to_owned(), kept);
    if is_new && let Some(rotated) = rotated {
        copy_access(&rotated, &file)?;
    }
    Ok(file)
}

fn copy_access(from: &File, to: &File) -> Result<()> {
    let former = from.metadata()?;
    // A process can give a file only to its own groups. The file then keeps another group, which
    // must not get the former one's rights.
    let mode = match fchown(to, None, Some(former.gid())) {
        Ok(()) => former.mode(),
        Err(_) => former.mode() & OWNER_AND_OTHERS,
    };
    to.set_permissions(Permissions::from_mode(mode))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().mode() & 0o777
    }

    #[test]
    fn a_torn_line_does_not_corrupt_the_next() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lines");
        append(&path, b"one\n").unwrap();
        std::fs::write(&path, "one\ntor").unwrap();
        append(&path, b"two\n").unwrap();
        append(&path, b"three\n").unwrap();
        let lines = std::fs::read_to_string(&path).unwrap();
        assert_eq!(lines, "one\ntor\ntwo\nthree\n");
    }

    #[test]
    fn a_new_file_is_private_unless_it_replaces_a_shared_one() {
        let folder = tempfile::tempdir().unwrap();
        let [path, rotated] = ["lines", "lines.1"].map(|name| folder.path().join(name));
        append(&path, b"one\n").unwrap();
        assert_eq!(mode(&path), 0o600);

        // The mode changes after the last message. Only root may choose any group.
        std::fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        let _ = std::os::unix::fs::chown(&path, None, Some(4711));
        std::fs::rename(&path, &rotated).unwrap();
        append(&path, b"two\n").unwrap();
        assert_eq!(mode(&path), 0o640);
        let group = |path: &Path| path.metadata().unwrap().gid();
        assert_eq!(group(&path), group(&rotated));
    }

    #[test]
    fn an_existing_file_keeps_its_mode_and_passes_it_on_before_the_first_message() {
        let folder = tempfile::tempdir().unwrap();
        let [path, rotated] = ["lines", "lines.1"].map(|name| folder.path().join(name));
        std::fs::write(&path, "").unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o664)).unwrap();
        remember(&path);
        std::fs::rename(&path, &rotated).unwrap();
        append(&path, b"one\n").unwrap();
        assert_eq!([mode(&rotated), mode(&path)], [0o664, 0o664]);
    }
}
