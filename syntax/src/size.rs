//! Byte sizes, such as `5MiB`, `512KB` and `1GiB512MiB`.

use std::fmt;
use std::str::FromStr;

/// A size in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByteSize(pub u64);

const BINARY: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

impl ByteSize {
    /// The number of bytes.
    pub const fn bytes(self) -> u64 {
        self.0
    }
}

impl FromStr for ByteSize {
    type Err = String;

    /// Parses a sequence of numbers with units, such as `5MiB` or `1GiB512MiB`. As in Alloy, all
    /// units are powers of 1024, so `MB` equals `MiB`. Unlike in Alloy, a bare number means bytes,
    /// the final `B` is optional, and units are case-insensitive.
    fn from_str(text: &str) -> Result<Self, String> {
        let invalid =
            || format!("is not a valid byte size: {text:?}; expected a value such as \"5MiB\"");
        let too_large = || format!("is too large for a byte size: {text:?}");

        let trimmed = text.trim();
        let mut rest = trimmed.strip_prefix('+').unwrap_or(trimmed);
        let mut bytes = 0u64;
        if rest.is_empty() {
            return Err(invalid());
        }

        while !rest.is_empty() {
            let digit = |ch: char| ch.is_ascii_digit() || ch == '.';
            let number_end = rest.find(|ch| !digit(ch)).unwrap_or(rest.len());
            let (number, tail) = rest.split_at(number_end);
            let (unit, tail) = tail.split_at(tail.find(digit).unwrap_or(tail.len()));
            let scale = unit_bytes(unit.trim()).ok_or_else(invalid)?;
            let part = match number.parse::<u64>() {
                Ok(whole) => whole.checked_mul(scale).ok_or_else(too_large)?,
                Err(_) => {
                    let part = number.parse::<f64>().map_err(|_| invalid())? * scale as f64;
                    // No real size is this large, and a float would be inexact.
                    let fits = part < (1u64 << 63) as f64;
                    fits.then_some(part as u64).ok_or_else(too_large)?
                }
            };
            bytes = bytes.checked_add(part).ok_or_else(too_large)?;
            rest = tail;
        }
        Ok(Self(bytes))
    }
}

/// Returns the number of bytes in a unit.
fn unit_bytes(unit: &str) -> Option<u64> {
    let unit = unit.to_ascii_lowercase();
    let unit = unit.strip_suffix('b').unwrap_or(&unit);
    let prefix = match unit.strip_suffix('i') {
        Some("") => return None,
        Some(prefix) => prefix,
        None => unit,
    };
    let prefixes = ["", "k", "m", "g", "t", "p", "e"];
    let power = prefixes.iter().position(|known| *known == prefix)?;
    Some(1 << (10 * power))
}

impl fmt::Display for ByteSize {
    /// Uses the largest binary unit that divides the size exactly.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let power = match self.0 {
            0 => 0,
            bytes => (bytes.trailing_zeros() / 10).min(6),
        };
        write!(f, "{}{}", self.0 >> (10 * power), BINARY[power as usize])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sizes() {
        let table = [
            ("0", 0),
            ("1024", 1024),
            ("5MiB", 5 << 20),
            ("5mib", 5 << 20),
            ("5 MiB", 5 << 20),
            ("5Mi", 5 << 20),
            ("5MB", 5 << 20),
            ("1.5KiB", 1536),
            (".5KB", 512),
            ("10B", 10),
            ("+1KiB", 1024),
            ("1GiB512MiB", 1536 << 20),
            ("1KiB 1B", 1025),
        ];
        for (text, bytes) in &table {
            assert_eq!(text.parse(), Ok(ByteSize(*bytes)), "{text}");
        }

        for text in [
            "",
            "B",
            "5XB",
            "-5MB",
            "16EiB",
            "1.2.3KB",
            "1,000B",
            ".",
            "5iB",
            "é",
            "99999999999999999999",
        ] {
            assert!(text.parse::<ByteSize>().is_err(), "{text}");
        }
    }

    #[test]
    fn formatting_round_trips() {
        for bytes in [0, 1, 1000, 1024, 5 << 20, (5 << 20) + 1, u64::MAX, 1 << 63] {
            let text = ByteSize(bytes).to_string();
            assert_eq!(text.parse(), Ok(ByteSize(bytes)), "{text}");
        }
        assert_eq!(ByteSize(5 << 20).to_string(), "5MiB");
    }
}
