//! Character encodings by IANA name.

use encoding_rs::{Encoding, UTF_8, UTF_16LE, X_USER_DEFINED};
use oem_cp::code_table;

/// The upper halves of the DOS code pages, which Windows consoles still use.
static PAGES: [(u16, &[char; 128]); 9] = [
    (437, &code_table::DECODING_TABLE_CP437),
    (850, &code_table::DECODING_TABLE_CP850),
    (852, &code_table::DECODING_TABLE_CP852),
    (855, &code_table::DECODING_TABLE_CP855),
    (858, &code_table::DECODING_TABLE_CP858),
    (860, &code_table::DECODING_TABLE_CP860),
    (862, &code_table::DECODING_TABLE_CP862),
    (863, &code_table::DECODING_TABLE_CP863),
    (865, &code_table::DECODING_TABLE_CP865),
];

/// The private-use character to which `x-user-defined` decodes byte 0x80.
const FIRST: u32 = 0xf780;

/// A character encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Charset {
    /// The encoding used to decode bytes.
    pub encoding: &'static Encoding,
    /// The upper half of a DOS code page. Its bytes first decode to private-use characters.
    page: Option<&'static [char; 128]>,
}

impl From<&'static Encoding> for Charset {
    fn from(encoding: &'static Encoding) -> Self {
        Self {
            encoding,
            page: None,
        }
    }
}

impl Charset {
    /// Looks up an encoding by name.
    pub fn named(name: &str) -> Option<Self> {
        if let Some(encoding) = Encoding::for_label(name.as_bytes()) {
            return Some(encoding.into());
        }
        let name = name.trim().to_ascii_lowercase();
        let mut prefixes = ["ccsid", "ibm", "cp"].into_iter();
        let number = prefixes.find_map(|prefix| name.strip_prefix(prefix));
        let number: u16 = number.unwrap_or(&name).parse().ok()?;
        let &(_, characters) = PAGES.iter().find(|(page, _)| *page == number)?;
        Some(Self {
            encoding: X_USER_DEFINED,
            page: Some(characters),
        })
    }

    /// Like [`Charset::named`], with the Collector's aliases. It reads ASCII as UTF-8.
    pub fn named_in_collector(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "" | "utf-8-raw" | "utf8-raw" | "ascii" | "us-ascii" => Some(UTF_8.into()),
            "utf16" => Some(UTF_16LE.into()),
            other => Self::named(other),
        }
    }

    /// Maps the private-use characters in decoded text to those of the code page.
    pub fn text(&self, read: String) -> String {
        let Some(page) = self.page.filter(|_| !read.is_ascii()) else {
            return read;
        };
        let letter = |letter: char| {
            let index = u32::from(letter).checked_sub(FIRST);
            let found = index.and_then(|index| page.get(usize::try_from(index).ok()?));
            found.copied().unwrap_or(letter)
        };
        read.chars().map(letter).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_by_iana_name() {
        for (name, bytes, expected) in [
            ("IBM850", &b"gr\x81\xe1e \xff"[..], "grüße \u{a0}"),
            ("cp437", b"\x80 \xc4", "Ç ─"),
            ("IBM00858", b"5 \xd5", "5 €"),
            ("852", b"\x9f", "č"),
            ("cp855", b"\x80\xef", "ђ№"),
            ("cp860", b"\x84\x9f", "ãÓ"),
            ("cp862", b"\x80", "א"),
            ("cp863", b"\x84\x8f", "Â§"),
            ("cp865", b"\x9b\xaf", "ø¤"),
            ("IBM866", b"\x80", "А"),
            ("windows-1252", b"\x80", "€"),
        ] {
            let charset = Charset::named(name).unwrap();
            let read = charset.encoding.decode(bytes).0.into_owned();
            assert_eq!(charset.text(read), expected, "{name}");
        }
        for name in ["", "webdings", "IBM", "cp999999", "1"] {
            assert_eq!(Charset::named(name), None, "{name}");
        }
    }
}
