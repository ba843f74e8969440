//! Syslog framing and parsing, shared by operators and listeners.

mod frames;
mod message;
mod stamp;

pub use frames::{Frames, Framing};
pub use message::{Cisco, Message, Priority};
pub use stamp::SyslogTime;
