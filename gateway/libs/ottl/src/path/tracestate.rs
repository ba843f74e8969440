//! The entries of a W3C trace state.

/// The value of a key.
pub(super) fn get<'s>(state: &'s str, key: &str) -> Option<&'s str> {
    entries(state)
        .find(|(found, _)| *found == key)
        .map(|(_, value)| value)
}

/// Sets a key and moves it to the front, as the specification requires. Returns `None` if the key
/// or value is invalid.
pub(super) fn insert(state: &str, key: &str, value: &str) -> Option<String> {
    /// Maximum number of entries.
    const ENTRIES_MAX: usize = 32;
    let is_key =
        |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-' | b'*' | b'/' | b'@');
    let is_value = |byte: u8| matches!(byte, b' '..=b'~') && !matches!(byte, b',' | b'=');
    if key.is_empty() || !key.bytes().all(is_key) || !value.bytes().all(is_value) {
        return None;
    }
    let others = entries(state).filter(|(found, _)| *found != key);
    let mut new = format!("{key}={value}");
    for (key, value) in others.take(ENTRIES_MAX - 1) {
        new.push_str(&format!(",{key}={value}"));
    }
    Some(new)
}

fn entries(state: &str) -> impl Iterator<Item = (&str, &str)> {
    let entries = state.split(',').map(str::trim);
    entries.filter_map(|entry| entry.split_once('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_and_set() {
        assert_eq!(get("a=1, b=2", "b"), Some("2"));
        assert_eq!(get("a=1", "b"), None);
        assert_eq!(insert("a=1,b=2", "b", "3").as_deref(), Some("b=3,a=1"));
        assert_eq!(insert("", "a", "1").as_deref(), Some("a=1"));
        assert_eq!(insert("a=1", "b", "x,y"), None);
    }
}
