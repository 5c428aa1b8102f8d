//! Destinations and the messages that they receive.

pub use sekali_sources::outbox::{
    Answer, Destination, Edit, Endpoint, Message, Publisher, Sending,
};

pub use self::Publisher as Outlet;
