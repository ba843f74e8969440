//! Decodes text files that users write, such as credentials and lists of targets.

use std::{borrow::Cow, io};

use encoding_rs::UTF_8;

/// Decodes UTF-8, or the encoding of a byte order mark, which Windows tools write.
///
/// # Errors
/// If the bytes are invalid in that encoding.
pub fn decode(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    match UTF_8.decode(bytes) {
        (text, _, false) => Ok(text),
        (_, encoding, true) => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("the content is not valid {}", encoding.name()),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_selects_the_encoding_and_invalid_bytes_are_errors() {
        for (bytes, expected) in [
            (&b"k\xc3\xb6"[..], Ok("kö")),
            (b"\xef\xbb\xbfk\xc3\xb6", Ok("kö")),
            (b"\xff\xfek\0\xf6\0", Ok("kö")),
            (b"\xfe\xff\0k\0\xf6", Ok("kö")),
            (b"k\xf6", Err("the content is not valid UTF-8")),
            (b"\xff\xfek", Err("the content is not valid UTF-16LE")),
        ] {
            let text = decode(bytes).map_err(|error| error.to_string());
            assert_eq!(text.as_deref().map_err(String::as_str), expected);
        }
    }
}
