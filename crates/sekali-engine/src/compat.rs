//! What earlier releases made public and the engine no longer uses: former names, and types that
//! cannot grow.
//!
//! Only the crate that defines a type can give it methods. So these methods, and the types that
//! they take or return, cannot live in the facade crate `sekali`. They only convert and delegate,
//! and only the facade imports them.

use bytes::Bytes;
use sekali_db::error::Result;
use sekali_model::event::Receipt;

use crate::engine::{AlertEmitter, Engine};

mod events;

pub use events::{Delivery, Entry, Held, NewEvent};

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
