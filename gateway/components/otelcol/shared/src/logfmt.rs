//! A logfmt encoder that matches Alloy's output.

/// Encodes pairs as one line.
pub fn line<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let pairs = pairs.into_iter();
    let written = pairs.map(|(name, text)| format!("{}={}", sanitize_key(name), quote_value(text)));
    written.collect::<Vec<_>>().join(" ")
}

/// Whether a character is invalid in a key and requires quoting in a value.
fn is_special(letter: char) -> bool {
    letter <= ' ' || matches!(letter, '=' | '"' | '\u{fffd}')
}

/// Removes invalid characters from a key.
fn sanitize_key(key: &str) -> String {
    key.chars().filter(|letter| !is_special(*letter)).collect()
}

/// Quotes a value if necessary.
fn quote_value(value: &str) -> String {
    if value.contains(is_special) {
        serde_json::Value::from(value).to_string()
    } else {
        value.to_owned()
    }
}
