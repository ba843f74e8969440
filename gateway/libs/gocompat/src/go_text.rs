//! String handling that matches Go where Rust is stricter.

/// Truncates a string to at most `limit` bytes, at a character boundary.
pub fn cut(text: &mut String, limit: usize) {
    if text.len() > limit {
        text.truncate(text.floor_char_boundary(limit));
    }
}

/// Uppercases a character, unless that would produce several characters.
pub fn upper(letter: char) -> char {
    let mut upper = letter.to_uppercase();
    match upper.len() {
        1 => upper.next().unwrap_or(letter),
        _ => letter,
    }
}

/// Lowercases a character, regardless of its position in the word.
pub fn lower(letter: char) -> char {
    letter.to_lowercase().next().unwrap_or(letter)
}

pub fn to_upper(text: &str) -> String {
    text.chars().map(upper).collect()
}

pub fn to_lower(text: &str) -> String {
    text.chars().map(lower).collect()
}
