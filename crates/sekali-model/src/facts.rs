//! What admission decides about an event for good: its origin, the effects that it may run, and the form of its key.
//!
//! Each fact has a column in the inbox. The usual value is stored as null, so that an ordinary webhook needs no wider row.

/// Declares how a fact's unusual values are spelled in its column.
macro_rules! column_codes {
    ($name:ident { $usual:ident, $($variant:ident = $code:literal),+ }) => {
        impl $name {
            /// Returns the value of its column, which is null for the usual value.
            #[doc(hidden)]
            pub fn column(self) -> Option<&'static str> {
                match self {
                    Self::$usual => None,
                    $(Self::$variant => Some($code),)+
                }
            }

            /// Parses the value of its column.
            #[doc(hidden)]
            pub fn from_column(code: &str) -> Option<Self> {
                match code {
                    $($code => Some(Self::$variant),)+
                    _ => None,
                }
            }
        }
    };
}

/// How an event entered the inbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum EventOrigin {
    /// The sender delivered it.
    Webhook,
    /// It was read from the provider's API. It is trusted because of TLS and the API key, not a signature.
    Reconciled,
    /// Only its id is known, from the table of an earlier handler.
    Imported,
    /// It was made of an object that was read from the provider's API.
    Api,
    /// It was made of an object in an operator's file.
    File,
}

column_codes!(EventOrigin { Webhook, Reconciled = "reconciled", Imported = "imported", Api = "api", File = "file" });

/// Which of its source's effects an event may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllowedEffects {
    /// All that match it.
    All,
    /// Only those that the order protects. The event is an imported object, or was reconciled without an id.
    Rows,
    /// Those, and the `latest` handlers of applications. The event is an imported object.
    RowsAndLatest,
    /// None. The event is a notice, for which an object is fetched.
    None,
}

column_codes!(AllowedEffects { All, Rows = "rows", RowsAndLatest = "rows_and_latest", None = "none" });

/// The form of a forwarded event's `Idempotency-Key`.
///
/// An application that committed under one key would do its work again under another, so later settings do not change it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdempotencyKeyForm {
    /// The event id.
    Plain,
    /// The event id, percent-encoded.
    Percent,
    /// The SHA-256 of source, tenant and event id.
    Scoped,
}

column_codes!(IdempotencyKeyForm { Plain, Percent = "percent", Scoped = "scoped" });
