//! Sanitizes the JSON queries of MongoDB, Elasticsearch and OpenSearch.

use serde::de::IgnoredAny;

/// Replaces each value with `"?"`. A truncated query ends with `...`, and input that is not JSON is
/// returned unchanged.
pub fn json(query: &str) -> String {
    let is_query = query.trim_start().starts_with(['{', '[']);
    let read = serde_json::from_str::<IgnoredAny>(query);
    let is_cut_off = match &read {
        Err(error) if error.is_eof() => true,
        Err(_) => return query.to_owned(),
        Ok(_) => false,
    };
    if !is_query {
        return query.to_owned();
    }

    let mut sanitized = String::new();
    let mut rest = query.trim_start();
    while let Some(first) = rest.chars().next() {
        let end = match first {
            '{' | '}' | '[' | ']' | ':' | ',' => {
                sanitized.push(first);
                1
            }
            '"' => {
                let end = text_end(rest);
                // A string before a colon is a key.
                if rest[end..].trim_start().starts_with(':') {
                    sanitized.push_str(&rest[..end])
                } else {
                    sanitized.push_str("\"?\"")
                }
                end
            }
            _ => {
                sanitized.push_str("\"?\"");
                let is_end = |char: char| char.is_whitespace() || ",]}".contains(char);
                rest.find(is_end).unwrap_or(rest.len())
            }
        };
        rest = rest[end..].trim_start();
    }

    if is_cut_off {
        sanitized.push_str("...");
    }
    sanitized
}

/// The length of a string literal, including its quotes.
fn text_end(text: &str) -> usize {
    let mut is_escaped = false;
    let end = text.bytes().skip(1).position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    end.map_or(text.len(), |end| end + 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_masked_and_keys_kept() {
        for (before, after) in [
            (
                r#"{"find": "users", "filter": {"a\"b": [1, true, null, "x:"], "c": -1.5}}"#,
                r#"{"find":"?","filter":{"a\"b":["?","?","?","?"],"c":"?"}}"#,
            ),
            (r#" [{"a": {}}]"#, r#"[{"a":{}}]"#),
            (r#"{"a": "secr"#, r#"{"a":"?"..."#),
            (r#"{"a": 1, "b"#, r#"{"a":"?","?"..."#),
            ("find users", "find users"),
            ("[INFO] it is 5", "[INFO] it is 5"),
            ("12", "12"),
            ("", ""),
        ] {
            assert_eq!(json(before), after, "{before}");
        }
    }
}
