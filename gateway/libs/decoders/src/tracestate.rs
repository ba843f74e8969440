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

/// The W3C maximum number of members. The Collector's samplers accept one member fewer.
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
        self.threshold = None;
        self.randomness = None;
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

    /// Formats the trace state. Omits unknown `ot` fields and trailing vendor members that exceed
    /// the size limits, because the next sampler would drop a span with an oversized trace state.
    pub fn text(&self) -> String {
        let mut text = String::with_capacity(USUAL_LENGTH);
        let mut add_field = |name: &str, value: &str| {
            let prefix = if text.is_empty() { "ot=" } else { ";" };
            let length = text.len() + prefix.len() + name.len() + ":".len() + value.len();
            if length <= "ot=".len() + MEMBER_MAX {
                text.extend([prefix, name, ":", value]);
            }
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

        let vendors_max = MEMBERS_MAX - 1 - usize::from(!text.is_empty());
        for &(name, value) in self.members.iter().take(vendors_max) {
            let separator = if text.is_empty() { "" } else { "," };
            if text.len() + separator.len() + name.len() + "=".len() + value.len() > LENGTH_MAX {
                break;
            }
            text.extend([separator, name, "=", value]);
        }
        text
    }
}

/// Returns the sampling threshold of a trace state, even if its other parts are invalid.
#[inline]
pub fn find_threshold(state: &str) -> Option<RejectionThreshold> {
    let mut members = state.split(',');
    let fields = members.find_map(|member| member.trim().strip_prefix("ot="))?;
    let digits = fields
        .split(';')
        .find_map(|field| field.strip_prefix("th:"))?;
    RejectionThreshold::parse(digits)
}

/// Returns the value of a key in a W3C trace state, or `None` if the state is invalid.
pub fn find_member<'a>(state: &'a str, key: &str) -> Option<&'a str> {
    let whitespace = [' ', '\t'];
    let mut found = None;
    let mut members = 0;
    for member in state.split(',') {
        if member.trim_matches(whitespace).is_empty() {
            continue;
        }
        let (name, value) = member.split_once('=')?;
        let name = name.trim_start_matches(whitespace);
        let value = value.trim_end_matches(whitespace);
        members += 1;
        let is_duplicate = name == key && found.is_some();
        if name.is_empty() || value.is_empty() || is_duplicate || members > MEMBERS_MAX {
            return None;
        }
        if name == key {
            found = Some(value);
        }
    }
    found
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_state_lookup_rejects_invalid_states() {
        for (state, expected) in [
            ("", None),
            ("a=1", Some("1")),
            ("b=2,a=1", Some("1")),
            ("b=2 , a=1\t", Some("1")),
            ("b=2,,a=1", Some("1")),
            ("a=1=2", Some("1=2")),
            ("ab=1", None),
            ("a=1,a=2", None),
            ("a=1,b", None),
            ("a=1,=2", None),
        ] {
            assert_eq!(find_member(state, "a"), expected, "{state:?}");
        }
        let many = "x=1,".repeat(MEMBERS_MAX) + "a=1";
        assert_eq!(find_member(&many, "a"), None);
    }

    #[test]
    fn threshold_displaces_fields_only_from_a_full_member() {
        for (length, is_kept) in [(249, true), (250, false)] {
            let field = format!("x:{}", "y".repeat(length));
            let input = format!("ot={field},a=1");
            let mut state = TraceState::parse(&input).unwrap();
            state.threshold = RejectionThreshold::parse("8");

            let expected = if is_kept {
                format!("ot=th:8;{field},a=1")
            } else {
                "ot=th:8,a=1".to_owned()
            };
            assert_eq!(state.text(), expected);
            assert!(TraceState::parse(&expected).is_some());
        }
    }

    #[test]
    fn threshold_displaces_members_only_from_a_full_state() {
        // Input member count, value length, and output member count.
        for (count, length, kept) in [(30, 1, 30), (31, 1, 30), (4, 249, 4), (4, 250, 3)] {
            let value = "v".repeat(length);
            let members: Vec<_> = (0..count).map(|n| format!("m{n:02}={value}")).collect();
            let input = members.join(",");
            let mut state = TraceState::parse(&input).unwrap();
            state.threshold = RejectionThreshold::parse("8");

            let expected = format!("ot=th:8,{}", members[..kept].join(","));
            assert_eq!(state.text(), expected);
            assert!(TraceState::parse(&expected).is_some());
        }
    }
}
