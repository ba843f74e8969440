//! Which attributes of spans, events and resources become labels of a series.

/// Attributes that tell series apart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dimension {
    /// One attribute.
    Named {
        /// Its key.
        name: String,
        /// The value where it is missing; without one there is no label then.
        default: Option<String>,
    },
    /// All attributes whose keys match: `*` stands for any characters, `?` for one.
    Glob(String),
}

/// Whether `text` is what `pattern` says. Goes back to the last `*` only, so it takes at most the product
/// of both lengths.
pub(crate) fn matches(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
    let (mut at, mut from) = (0, 0);
    // Behind the last `*`, and where in the text it ended at the last attempt.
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
