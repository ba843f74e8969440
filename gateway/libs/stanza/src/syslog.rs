//! Syslog framing and parsing, shared by operators and listeners.

mod frames;
mod message;
mod time;

pub use frames::{Frames, Framing};
pub use message::{Cisco, Message, Priority};
pub use time::SyslogTime;
