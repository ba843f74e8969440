//! Syslog framing and parsing, shared by operators and listeners.

mod format;
mod frames;
mod message;
mod time;

pub use format::SyslogFormat;
pub use frames::{FrameDecoder, FramingConfig};
pub use message::{CiscoOptions, SyslogMessage, SyslogPriority};
pub use time::SyslogTime;
