//! Repairs invalid UTF-8 in encoded messages.

use std::ops::Range;
use std::str;

use crate::budget::NESTING;
use crate::field::Fields;
use crate::schema::{FieldKind, MessageName};

/// Replaces an invalid byte. It is one byte long, so no length prefix changes.
const MARK: u8 = b'?';

/// Replaces invalid UTF-8 bytes in the strings of a message of type `root`. Data after a malformed
/// field may stay unrepaired.
pub(crate) fn replace_invalid_utf8(root: MessageName, message: &mut [u8]) {
    replace_within(root, message, NESTING);
}

fn replace_within(name: MessageName, message: &mut [u8], levels: u32) {
    let start = message.as_ptr() as usize;
    let contents: Vec<(u32, Range<usize>)> = Fields::new(message)
        .filter_map(|field| {
            let content = field.value.bytes()?;
            let at = content.as_ptr() as usize - start;
            Some((field.number, at..at + content.len()))
        })
        .collect();
    for (number, range) in contents {
        let content = &mut message[range];
        match name.field(number).map(|field| field.kind) {
            Some(FieldKind::Text) => replace_in_text(content),
            Some(FieldKind::Message(inner)) if levels > 0 => {
                replace_within(inner, content, levels - 1)
            }
            _ => {}
        }
    }
}

fn replace_in_text(text: &mut [u8]) {
    let mut at = 0;
    while let Err(error) = str::from_utf8(&text[at..]) {
        let start = at + error.valid_up_to();
        let end = error.error_len().map_or(text.len(), |len| start + len);
        text[start..end].fill(MARK);
        at = end;
    }
}
