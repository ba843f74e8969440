//! Selects the span, event and resource attributes that become labels.

/// Attributes that become labels of a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dimension {
    /// A single attribute.
    Named {
        /// The attribute key.
        name: String,
        /// The value to use if the attribute is missing. Without a default, the label is omitted.
        default: Option<String>,
    },
    /// All attributes whose keys match a glob, in which `*` matches any characters and `?` matches
    /// one.
    Glob(String),
}

/// Matches `text` against a glob. It backtracks only to the last `*`, so the time is bounded by the
/// product of the two lengths.
pub fn matches(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
    let (mut at, mut from) = (0, 0);
    // The pattern offset after the last `*`, and the text offset up to which that `*` has matched.
    let mut star = None;
    while from < text.len() {
        match pattern.get(at) {
            Some(b'*') => {
                at += 1;
                star = Some((at, from));
            }
            Some(byte) if *byte == b'?' || *byte == text[from] => {
                at += 1;
                from += 1;
            }
            _ => {
                let Some((behind, end)) = star else {
                    return false;
                };
                at = behind;
                from = end + 1;
                star = Some((behind, from));
            }
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn patterns_match_whole_keys() {
        for (pattern, text, is_match) in [
            ("http.*", "http.method", true),
            ("http.*", "https.method", false),
            ("*.id", "user.id.id", true),
            ("*.id", "user.id.x", false),
            ("a?c", "abc", true),
            ("a?c", "ac", false),
            ("a*b*c", "a-b-b-c", true),
            ("*", "", true),
            ("", "a", false),
        ] {
            assert_eq!(matches(pattern, text), is_match, "{pattern} {text}");
        }
    }
}
