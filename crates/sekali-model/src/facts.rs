//! The facts about an event that admission fixes permanently: its origin, the effects that it may
//! run, and the form of its idempotency key.
//!
//! Each fact has a column in the inbox.
//! The usual value is stored as null, so that an ordinary webhook needs no wider row.

/// Declares how a fact's unusual values are spelled in its column.
macro_rules! column_codes {
    ($name:ident { $usual:ident, $($variant:ident = $code:literal),+ }) => {
        /// The usual value, which a null stands for.
        impl Default for $name {
            fn default() -> Self {
                Self::$usual
            }
        }

        impl $name {
            /// Returns the value of its column, which is null for the usual value.
            pub fn column(self) -> Option<&'static str> {
                match self {
                    Self::$usual => None,
                    $(Self::$variant => Some($code),)+
                }
            }

            /// Parses the value of its column.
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
    /// It was read from the provider's API.
    /// It is trusted because of TLS and the API key, not a signature.
    Reconciled,
    /// Only its id is known, from the table of an earlier handler.
    Imported,
    /// It was created from an object that was read from the provider's API.
    Api,
    /// It was created from an object in an operator's file.
    File,
}

column_codes!(EventOrigin { Webhook, Reconciled = "reconciled", Imported = "imported", Api = "api", File = "file" });

/// Which of its source's effects an event may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllowedEffects {
    /// All effects that match the event.
    All,
    /// Only the effects whose writes are protected by the order.
    /// The event is an imported object, or was reconciled without an id.
    Rows,
    /// The effects of `Rows`, and the `latest` handlers of applications.
    /// The event is an imported object.
    RowsAndLatest,
    /// No effects. The event is a notice, for which an object is fetched.
    None,
}

column_codes!(AllowedEffects { All, Rows = "rows", RowsAndLatest = "rows_and_latest", None = "none" });

/// The form of a forwarded event's `Idempotency-Key`.
///
/// An event keeps its form even if the settings change later.
/// An application that has committed its work under one key would do that work again under another.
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
