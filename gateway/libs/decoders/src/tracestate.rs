//! The W3C `tracestate` header, whose `ot` member holds a span's sampling state.

pub mod threshold;

use threshold::{Randomness, RejectionThreshold};

/// The field number of a span's trace state.
pub const TRACE_STATE: u32 = 3;

/// Maximum size of a trace state and of its `ot` member.
const LENGTH_MAX: usize = 1024;
const MEMBER_MAX: usize = 256;

/// Enough for a threshold and a randomness value.
const USUAL_LENGTH: usize = 40;

/// The Collector treats a trace state with this many members as invalid.
const MEMBERS_MAX: usize = 32;

/// The name of OpenTelemetry's member.
const MEMBER: &str = "ot";

/// A parsed trace state.
#[derive(Debug, Default)]
pub struct TraceState<'a> {
    pub threshold: Option<RejectionThreshold>,
    pub randomness: Option<Randomness>,
    /// The other fields of the `ot` member.
    fields: Vec<(&'a str, &'a str)>,
    /// Other members.
    members: Vec<(&'a str, &'a str)>,
}

impl<'a> TraceState<'a> {
    /// Parses a trace state. Returns `None` if it or its sampling fields are invalid.
    pub fn parse(text: &'a str) -> Option<Self> {
        let mut state = Self::default();
        if text.len() > LENGTH_MAX {
            return None;
        }
        for (index, member) in text.split(',').enumerate() {
            let member = member.trim_matches([' ', '\t']);
            if member.is_empty() {
                continue;
            }
            let (name, value) = member.split_once('=')?;
            if index + 1 >= MEMBERS_MAX || !is_name(name) || !is_value(value) {
                return None;
            }
            match name {
                MEMBER => state.parse_member(value)?,
                _ => state.members.push((name, value)),
            }
        }
        Some(state)
    }

    /// Parses the usable parts of a trace state, and leaves space for the `ot` member.
    #[inline]
    pub fn parse_leniently(text: &'a str) -> Self {
        let mut state = Self::default();
        if text.is_empty() {
            return state;
        }

        for member in text.split(',') {
            match member.trim_matches([' ', '\t']).split_once('=') {
                Some((MEMBER, value)) => {
                    // The fields before an invalid one are kept.
                    state.parse_member(value);
                }
                Some(member) if state.members.len() + 2 < MEMBERS_MAX => state.members.push(member),
                _ => {}
            }
        }
        state
    }

    fn parse_member(&mut self, text: &'a str) -> Option<()> {
        (self.threshold, self.randomness) = (None, None);
        self.fields.clear();
        if text.len() > MEMBER_MAX {
            return None;
        }
        for field in text.split(';') {
            let (name, value) = field.split_once(':')?;
            let is_name = name.starts_with(|first: char| first.is_ascii_lowercase())
                && name.bytes().all(is_lower_or_digit);
            let is_value =
                |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
            if !is_name || !value.bytes().all(is_value) {
                return None;
            }
            match name {
                "th" => self.threshold = Some(RejectionThreshold::parse(value)?),
                "rv" => self.randomness = Some(Randomness::parse(value)?),
                _ => self.fields.push((name, value)),
            }
        }
        Some(())
    }

    /// Formats the trace state.
    pub fn text(&self) -> String {
        let mut text = String::with_capacity(USUAL_LENGTH);
        let mut add_field = |name: &str, value: &str| {
            let prefix = if text.is_empty() { "ot=" } else { ";" };
            text.extend([prefix, name, ":", value]);
        };
        if let Some(randomness) = self.randomness {
            add_field("rv", &randomness.text());
        }
        if let Some(threshold) = self.threshold {
            add_field("th", &threshold.text());
        }
        for &(name, value) in &self.fields {
            add_field(name, value);
        }

        for &(name, value) in &self.members {
            let separator = if text.is_empty() { "" } else { "," };
            text.extend([separator, name, "=", value]);
        }
        text
    }
}

/// Whether a member name is valid: `vendor` or `tenant@vendor`.
fn is_name(name: &str) -> bool {
    let all = |text: &str| {
        let other = |byte| matches!(byte, b'_' | b'-' | b'*' | b'/');
        text.bytes()
            .all(|byte| is_lower_or_digit(byte) || other(byte))
    };
    let begins_small = |text: &str| text.starts_with(|first: char| first.is_ascii_lowercase());
    match name.split_once('@') {
        None => name.len() <= 256 && begins_small(name) && all(name),
        Some((tenant, system)) => {
            let begins = tenant.bytes().next().is_some_and(is_lower_or_digit);
            let fits = tenant.len() <= 241 && system.len() <= 14;
            fits && begins && begins_small(system) && all(tenant) && all(system)
        }
    }
}

/// Whether a member value is valid: printable, without `,` or `=`, and without a trailing space.
fn is_value(value: &str) -> bool {
    let allowed = |byte| matches!(byte, b' '..=b'~') && byte != b',' && byte != b'=';
    (1..=256).contains(&value.len()) && !value.ends_with(' ') && value.bytes().all(allowed)
}

fn is_lower_or_digit(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit()
}
