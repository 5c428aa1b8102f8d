//! The names that public items had in 0.1.0. Each module re-exports its own from here, so old programs still compile.
//!
//! Traits and enums are re-exported, because a type alias can neither be implemented nor have its variants imported. Rust
//! ignores `#[deprecated]` on a re-export, so those give no warning.

use std::sync::Arc;

use bytes::Bytes;
use sekali_verify::{Verifier, Verify};

use crate::engine::{AlertEmitter, Engine};
use crate::event::Receipt;
use crate::{Result, Source};

#[cfg(feature = "axum")]
pub use crate::receive as receiver;

pub(crate) mod db {
    /// The former name of [`crate::db::QueryOutput`].
    #[deprecated(note = "use `QueryOutput`")]
    pub type Done<R> = crate::db::QueryOutput<R>;
}

pub(crate) mod engine {
    /// The former name of [`crate::engine::AlertEmitter`].
    #[deprecated(note = "use `AlertEmitter`")]
    pub type Teller = crate::engine::AlertEmitter;
}

pub(crate) mod observer {
    /// The former name of [`crate::observer::DeliveryAttempt`].
    #[deprecated(note = "use `DeliveryAttempt`")]
    pub type HandedOn<'a> = crate::observer::DeliveryAttempt<'a>;
}

pub(crate) mod outbox {
    pub use crate::outbox::Publisher as Outlet;
}

pub(crate) mod store {
    pub use crate::store::DatabaseWarning as Strain;

    /// The former name of [`crate::store::AlertCondition`].
    #[deprecated(note = "use `AlertCondition`")]
    pub type Concern = crate::store::AlertCondition;
    /// The former name of [`crate::store::AlertConditions`].
    #[deprecated(note = "use `AlertConditions`")]
    pub type Concerns = crate::store::AlertConditions;
    /// The former name of [`crate::store::QueueDepth`].
    #[deprecated(note = "use `QueueDepth`")]
    pub type LineDepth = crate::store::QueueDepth;
    /// The former name of [`crate::store::AnswerLatency`].
    #[deprecated(note = "use `AnswerLatency`")]
    pub type Answered = crate::store::AnswerLatency;
    /// The former name of [`crate::store::AuditEntry`].
    #[deprecated(note = "use `AuditEntry`")]
    pub type Act = crate::store::AuditEntry;
    /// The former name of [`crate::store::IdempotentChange`].
    #[deprecated(note = "use `IdempotentChange`")]
    pub type Once<T> = crate::store::IdempotentChange<T>;
    /// The former name of [`crate::store::ReadAlertConditions`].
    #[deprecated(note = "use `ReadAlertConditions`")]
    pub type ReadConcerns = crate::store::ReadAlertConditions;
    /// The former name of [`crate::store::ReadAlertConditions`], as a value.
    #[deprecated(note = "use `ReadAlertConditions`")]
    #[expect(non_upper_case_globals, reason = "it stands for a unit struct")]
    pub const ReadConcerns: crate::store::ReadAlertConditions = crate::store::ReadAlertConditions;
    /// The former name of [`crate::store::ReadDatabaseWarnings`].
    #[deprecated(note = "use `ReadDatabaseWarnings`")]
    pub type ReadStrains = crate::store::ReadDatabaseWarnings;
    /// The former name of [`crate::store::ReadDatabaseWarnings`], as a value.
    #[deprecated(note = "use `ReadDatabaseWarnings`")]
    #[expect(non_upper_case_globals, reason = "it stands for a unit struct")]
    pub const ReadStrains: crate::store::ReadDatabaseWarnings = crate::store::ReadDatabaseWarnings;
}

impl Engine {
    /// The former name of [`Self::emitter`].
    #[deprecated(note = "use `emitter`")]
    pub fn teller(&self, source: &str) -> Option<AlertEmitter> {
        self.emitter(source)
    }

    /// The former name of [`Self::pause`].
    #[deprecated(note = "use `pause`")]
    pub fn rest(&self) {
        self.pause()
    }
}

impl AlertEmitter {
    /// The former name of [`Self::emit`].
    #[deprecated(note = "use `emit`")]
    pub async fn tell(&self, body: &Bytes) -> Result<Receipt> {
        self.emit(body).await
    }
}

impl Source {
    /// The former name of [`Self::verified_by`].
    #[deprecated(note = "use `verified_by`")]
    pub fn proven_by(self, verify: Arc<dyn Verify>) -> Self {
        self.verified_by(verify)
    }

    /// The former name of [`Self::verifier`].
    #[deprecated(note = "use `verifier`")]
    pub fn prover(&self) -> Option<&Verifier> {
        self.verifier()
    }
}
