//! Checks who can change the files that hold secrets.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use sekali_model::warning::{Warning, WarningCode};

use super::Config;
use super::references::references;

impl Config {
    /// Warns of secret files that every user of the machine can change or replace.
    pub(super) fn writable_secrets(&self) -> Vec<Warning> {
        let document = self.document();
        let mut paths =
            BTreeSet::from_iter(references("file:", &document).into_iter().map(Path::new));
        paths.extend(self.env_file.as_deref());
        paths.extend(self.tls.as_ref().map(|tls| tls.key.as_path()));
        paths
            .iter()
            .filter_map(|path| writable_secret(&self.resolver.path(path)))
            .collect()
    }
}

fn writable_secret(path: &Path) -> Option<Warning> {
    const OTHERS_WRITE: u32 = 0o002;
    /// In a folder with this bit, only a file's owner can replace it.
    const STICKY: u32 = 0o1000;
    let file = path.canonicalize().ok()?;
    let writable = [&file, file.parent()?].into_iter().find(|path| {
        path.metadata().is_ok_and(|metadata| {
            let is_protected = metadata.is_dir() && metadata.mode() & STICKY != 0;
            metadata.mode() & OTHERS_WRITE != 0 && !is_protected
        })
    })?;
    let message = format!(
        "every user of this machine can change the secret in {}; run: chmod o-w {}",
        path.display(),
        writable.display()
    );
    Some(Warning::new(WarningCode::WritableSecret, message))
}
