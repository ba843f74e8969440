//! Distinguishes a secret from a name that contains the same characters. With the password
//! `postgres`, the ID `prometheus.exporter.postgres.main` must stay readable, and hiding a part of
//! it would reveal the password.

use std::ops::Range;

/// A longer string is unlikely to be a part of a name by chance.
const WORD_BYTES_MAX: usize = 20;

/// How much text before a label is searched for a component type.
const TYPE_BYTES_MAX: usize = 64;

/// Whether the match of a secret, in any letter case, is a name or a part of one.
pub(super) fn is_name(text: &[u8], range: &Range<usize>, secret: &[u8]) -> bool {
    let before = &text[..range.start];
    let matched = &text[range.clone()];
    let after = &text[range.end..];
    // This is the position of a password in an address.
    if after.starts_with(b"@") {
        return false;
    }
    if secret.iter().all(is_name_byte) && ends_with_component_type(before) {
        return true;
    }

    let is_key = [&b"="[..], b" =", b"://"]
        .iter()
        .any(|separator| after.starts_with(separator));
    (is_word(secret) || is_word(matched))
        && (is_key || continues(before.iter().rev()) || continues(after.iter()))
}

/// Whether a string looks like a word or a name, as `Password1` and `eu-west-1` do.
pub(super) fn is_word(secret: &[u8]) -> bool {
    let Some((first, rest)) = secret.split_first() else {
        return false;
    };
    let digits = rest.iter().rev().take_while(|byte| byte.is_ascii_digit());
    let mut letters = rest[..rest.len() - digits.count()].iter();
    secret.len() <= WORD_BYTES_MAX
        && first.is_ascii_alphabetic()
        && letters.all(|byte| byte.is_ascii_lowercase() || b"_-.".contains(byte))
}

/// Whether the bytes next to a word, nearest first, make it a part of a longer name or a path.
fn continues<'a>(mut bytes: impl Iterator<Item = &'a u8>) -> bool {
    match bytes.next() {
        Some(b'.' | b'-') => bytes.next().is_some_and(is_name_byte),
        Some(byte) => *byte == b'/' || is_name_byte(byte),
        None => false,
    }
}

/// Whether a text ends like `loki.write.`, so that a label follows.
fn ends_with_component_type(text: &[u8]) -> bool {
    let is_part = |byte: &&u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'.');
    let name = text.iter().rev().take(TYPE_BYTES_MAX).take_while(is_part);
    let is_ellipsis = text.ends_with(b"..");
    text.ends_with(b".") && !is_ellipsis && name.filter(|byte| **byte == b'.').count() > 1
}

fn is_name_byte(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || *byte == b'_'
}
