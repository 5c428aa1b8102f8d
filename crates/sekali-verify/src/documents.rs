//! Key documents: certificates and key sets that are fetched from a URL.
//!
//! This crate fetches nothing. It describes the document that it needs, and the caller supplies it.

use std::fmt;

use bytes::Bytes;

/// Describes how to fetch a document that holds keys.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct KeyDocument {
    /// The URL, which uses HTTPS and an allowed host.
    pub url: String,
    /// The allowed hosts. `*` matches any characters within one label, and `?` matches one letter.
    pub hosts: Vec<String>,
    /// The JSON body to POST, including credentials. `None` means GET.
    pub post: Option<String>,
    /// Whether the cached copy lacks the key, so that a newer copy is needed.
    pub is_refresh: bool,
}

// Omits `post`, which holds credentials.
impl fmt::Debug for KeyDocument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyDocument")
            .field("url", &self.url)
            .field("is_refresh", &self.is_refresh)
            .finish_non_exhaustive()
    }
}

/// Supplies fetched key documents and additional trust roots.
pub trait KeyDocuments: Sync {
    /// Finds a document that was fetched and has not expired.
    fn find(&self, document: &KeyDocument) -> Option<Bytes>;

    /// Returns additional trusted root certificates, in PEM.
    fn extra_roots(&self) -> &[u8] {
        &[]
    }

    /// Returns whether a certificate's chain, validity period and names are checked.
    /// Only tests may return `false`.
    fn checks_certificates(&self) -> bool {
        true
    }
}

/// An empty set of key documents.
#[derive(Clone, Copy, Debug)]
pub struct NoDocuments;

impl KeyDocuments for NoDocuments {
    fn find(&self, _: &KeyDocument) -> Option<Bytes> {
        None
    }
}
