//! Parses the TDS token stream: rows, errors and redirects.

pub mod packets;
mod values;

use values::{ColumnType, decode_utf16};

/// A parsed response.
#[derive(Debug, Default)]
pub struct TdsResponse {
    /// The column names of the first result set.
    pub columns: Vec<String>,
    /// Its rows. `None` is `NULL`.
    pub rows: Vec<Vec<Option<String>>>,
    /// The first error message.
    pub error: Option<String>,
    pub is_logged_in: bool,
    /// The server to reconnect to, as Azure SQL may request.
    pub redirect: Option<(String, u16)>,
}

impl TdsResponse {
    /// Parses a response, or returns `None` if it is malformed.
    pub fn read(message: &[u8]) -> Option<Self> {
        let mut response = Self::default();
        let mut reader = TokenReader::new(message);
        let mut columns = Vec::new();
        // Later result sets are parsed and discarded.
        let mut is_first = true;

        while let Some(token) = reader.byte() {
            match token {
                // Column names and types.
                0x81 => {
                    is_first = response.columns.is_empty();
                    columns = read_columns(&mut reader)?;
                    if is_first {
                        let names = columns.iter().map(|(name, _)| name.clone());
                        response.columns = names.collect();
                    }
                }
                // A row, with or without a null bitmap.
                0xd1 | 0xd2 if !columns.is_empty() => {
                    let missing = match token {
                        0xd2 => reader.take(columns.len().div_ceil(8))?,
                        _ => &[],
                    };
                    let mut row = Vec::with_capacity(columns.len());
                    for (index, (_, kind)) in columns.iter().enumerate() {
                        let is_missing = missing
                            .get(index / 8)
                            .is_some_and(|byte| byte >> (index % 8) & 1 == 1);
                        row.push(if is_missing {
                            None
                        } else {
                            kind.value(&mut reader)?
                        });
                    }
                    if is_first {
                        response.rows.push(row);
                    }
                }
                0xaa => {
                    let length = reader.short()?;
                    let mut error = TokenReader::new(reader.take(length.into())?);
                    // The error number, state and severity.
                    error.take(6)?;
                    let reason = error.short_text()?;
                    response.error.get_or_insert(reason);
                }
                0xe3 => {
                    let length = reader.short()?;
                    let mut change = TokenReader::new(reader.take(length.into())?);
                    const ELSEWHERE: u8 = 20;
                    if change.byte()? == ELSEWHERE {
                        // The length and the protocol.
                        change.take(3)?;
                        let port = change.short()?;
                        response.redirect = Some((change.short_text()?, port));
                    }
                }
                0xad => {
                    let length = reader.short()?;
                    reader.take(length.into())?;
                    response.is_logged_in = true;
                }
                // Informational messages, ordering, and table and column names.
                0xab | 0xa9 | 0xa4 | 0xa5 | 0xed => {
                    let length = reader.short()?;
                    reader.take(length.into())?;
                }
                0xe4 | 0xee => {
                    let length = reader.long()?;
                    reader.take(usize::try_from(length).ok()?)?;
                }
                0x79 => {
                    reader.take(4)?;
                }
                // The end of a statement.
                0xfd..=0xff => {
                    reader.take(12)?;
                }
                _ => return None,
            }
        }
        Some(response)
    }
}

fn read_columns(reader: &mut TokenReader<'_>) -> Option<Vec<(String, ColumnType)>> {
    let count = match reader.short()? {
        // "No metadata", which this client never requests.
        u16::MAX => 0,
        count => count,
    };
    let column = |_| {
        // The user type and flags.
        reader.take(6)?;
        let kind = ColumnType::read(reader)?;
        Some((reader.byte_text()?, kind))
    };
    (0..count).map(column).collect()
}

/// The unread input.
#[derive(Debug)]
struct TokenReader<'a>(&'a [u8]);

impl<'a> TokenReader<'a> {
    fn new(text: &'a [u8]) -> Self {
        Self(text)
    }

    fn rest(&self) -> &'a [u8] {
        self.0
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn byte(&mut self) -> Option<u8> {
        self.array().map(|[byte]| byte)
    }

    fn short(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    fn long(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads a string with a one-byte length.
    fn byte_text(&mut self) -> Option<String> {
        let length = self.byte()?;
        self.take(usize::from(length) * 2).map(decode_utf16)
    }

    /// Reads a string with a two-byte length.
    fn short_text(&mut self) -> Option<String> {
        let length = self.short()?;
        self.take(usize::from(length) * 2).map(decode_utf16)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn row_without_columns_is_malformed() {
        assert!(TdsResponse::read(&[0xd1]).is_none());
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(text: Vec<u8>) {
            let _ = TdsResponse::read(&text);
            let _ = TdsResponse::read(&[&[0x81, 1, 0, 0, 0, 0, 0, 0, 0][..], &text].concat());
        }
    }
}
