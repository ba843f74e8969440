//! Estimates the memory that parsing JSON takes, so that a receiver can reserve it first.

/// The memory of a parsed key or value without its text, in a collection that grows by doubling.
pub const VALUE_BYTES: u64 = 96;

/// The approximate bytes that `json` takes as Rust structs, strings and collections.
pub fn parsed_size(json: &[u8]) -> u64 {
    let mut values = 0;
    let mut in_string = false;
    let mut is_escaped = false;
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = in_string,
            b'"' => in_string = !in_string,
            b',' | b':' | b'[' if !in_string => values += 1,
            _ => {}
        }
    }
    json.len() as u64 + values * VALUE_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn punctuation_in_strings_is_not_a_value() {
        assert_eq!(parsed_size(br#"["a\",:[",1]"#), 12 + 2 * VALUE_BYTES);
    }
}
