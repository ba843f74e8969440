//! Messages of syslog, for operators and for listeners.

mod frames;
mod message;
mod stamp;

pub use frames::{Frames, Framing};
pub use message::{Cisco, Message, Priority};
pub use stamp::Stamp;
