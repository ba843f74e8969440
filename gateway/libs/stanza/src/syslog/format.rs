//! Checks that a message has the header of a standard syslog format.

use std::{fmt, sync::LazyLock};

use regex::Regex;

use super::SyslogMessage;

static RFC3164: LazyLock<Regex> =
    LazyLock::new(|| header(r" *[A-Z][a-z]{2} +\d\d? \d\d:\d\d:\d\d"));
static RFC5424: LazyLock<Regex> = LazyLock::new(|| {
    header(r"[1-9]\d{0,2} (-|\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d))")
});

fn header(pattern: &str) -> Regex {
    Regex::new(&format!(r"(?-u)^(<\d+>)?{pattern} ")).expect("the pattern is valid")
}

/// A standard syslog format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyslogFormat {
    /// BSD syslog.
    Rfc3164,
    /// The IETF syslog protocol.
    Rfc5424,
}

impl SyslogFormat {
    /// Whether `text`, which was parsed as `message`, has this format.
    pub(crate) fn matches(self, text: &str, message: &SyslogMessage<'_>) -> bool {
        match self {
            Self::Rfc3164 => message.time.is_some() && RFC3164.is_match(text),
            Self::Rfc5424 => !message.data.is_empty() && RFC5424.is_match(text),
        }
    }
}

impl fmt::Display for SyslogFormat {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Rfc3164 => "RFC 3164",
            Self::Rfc5424 => "RFC 5424",
        })
    }
}
