//! Decodes the journal export format. Each field is a `NAME=value` line, or `NAME`, a length and
//! raw bytes for multiline and binary values. An empty line ends an entry.

use protos::prometheus::LabelSet;

use stanza::journal_cursor::JournalCursor;

/// Longer field values are truncated. Programs sometimes log whole files.
pub(super) const VALUE_BYTES_MAX: usize = 2 << 20;

/// Maximum total size of an entry's fields.
pub(super) const ENTRY_BYTES_MAX: usize = 8 << 20;

/// A journal entry.
#[derive(Clone, Debug, Default)]
pub(super) struct JournalEntry {
    pub(super) cursor: Option<JournalCursor>,
    /// The fields, excluding address fields such as `__CURSOR`.
    pub(super) fields: LabelSet,
    bytes: usize,
    /// Whether a value was truncated, or a field was omitted.
    pub(super) is_truncated: bool,
}

/// An incremental decoder.
#[derive(Debug, Default)]
pub(super) struct ExportDecoder {
    buffer: Vec<u8>,
    start: usize,
    state: DecoderState,
    entry: JournalEntry,
}

/// What the decoder expects next.
#[derive(Debug, Default)]
enum DecoderState {
    #[default]
    Line,
    /// The remainder of an oversized line.
    RestOfLine,
    /// The length of this field's binary value.
    Length(String),
    /// A binary value and its newline. Holds the name, the data so far, the value's length and the
    /// number of bytes remaining.
    Value(String, Vec<u8>, usize, usize),
}

impl JournalEntry {
    fn add(&mut self, name: &str, value: &[u8]) {
        self.is_truncated |= value.len() > VALUE_BYTES_MAX;
        let value = &value[..value.len().min(VALUE_BYTES_MAX)];
        let value = String::from_utf8_lossy(value);
        if name == "__CURSOR" {
            self.cursor = JournalCursor::parse(&value);
        }
        self.bytes += name.len() + value.len();
        self.is_truncated |= self.bytes > ENTRY_BYTES_MAX;
        if !name.starts_with("__") && self.bytes <= ENTRY_BYTES_MAX {
            self.fields.push(name, &value);
        }
    }
}

impl ExportDecoder {
    /// The buffer to append input to.
    pub(super) fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Discards consumed input. Call it when [`ExportDecoder::next`] returns false.
    pub(super) fn compact(&mut self) {
        self.buffer.drain(..self.start);
        self.start = 0;
    }

    /// Decodes the next complete entry into `entry`. Returns false if there is none.
    pub(super) fn next(&mut self, entry: &mut JournalEntry) -> bool {
        loop {
            let rest = &self.buffer[self.start..];
            let line_end = rest.iter().position(|byte| *byte == b'\n');

            match std::mem::take(&mut self.state) {
                DecoderState::Line => {
                    let line = match line_end {
                        Some(end) => &rest[..end],
                        None if rest.len() > VALUE_BYTES_MAX => {
                            self.entry.is_truncated = true;
                            self.state = DecoderState::RestOfLine;
                            rest
                        }
                        None => return false,
                    };
                    self.start += line.len() + usize::from(line_end.is_some());
                    if line.is_empty() {
                        std::mem::swap(entry, &mut self.entry);
                        self.entry.fields.clear();
                        self.entry.cursor = None;
                        self.entry.bytes = 0;
                        self.entry.is_truncated = false;
                        return true;
                    }

                    match line.iter().position(|byte| *byte == b'=') {
                        Some(at) => {
                            let name = String::from_utf8_lossy(&line[..at]);
                            self.entry.add(&name, &line[at + 1..]);
                        }
                        None => {
                            let name = String::from_utf8_lossy(line).into_owned();
                            self.state = DecoderState::Length(name);
                        }
                    }
                }
                DecoderState::RestOfLine => match line_end {
                    Some(end) => self.start += end + 1,
                    None => {
                        self.start = self.buffer.len();
                        self.state = DecoderState::RestOfLine;
                        return false;
                    }
                },
                DecoderState::Length(name) => {
                    let Some((length, _)) = rest.split_first_chunk::<8>() else {
                        self.state = DecoderState::Length(name);
                        return false;
                    };
                    let length = usize::try_from(u64::from_le_bytes(*length)).unwrap_or(usize::MAX);
                    self.start += 8;
                    let missing = length.saturating_add(1);
                    self.state = DecoderState::Value(name, Vec::new(), length, missing);
                }
                DecoderState::Value(name, mut value, length, missing) => {
                    let available = rest.len().min(missing);
                    let capacity = VALUE_BYTES_MAX.min(length).saturating_sub(value.len());
                    value.extend_from_slice(&rest[..available.min(capacity)]);
                    self.start += available;
                    if available < missing {
                        self.state = DecoderState::Value(name, value, length, missing - available);
                        return false;
                    }
                    self.entry.is_truncated |= length > value.len();
                    self.entry.add(&name, &value);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CURSOR: &str = "s=1;i=2;b=3;m=4;t=5;x=6";

    /// Decodes input in chunks of `size` bytes and returns each entry's fields.
    fn decode_entries(bytes: &[u8], size: usize) -> Vec<Vec<(String, String)>> {
        let mut export = ExportDecoder::default();
        let mut entry = JournalEntry::default();
        let mut found = Vec::new();
        for piece in bytes.chunks(size) {
            export.buffer().extend_from_slice(piece);
            while export.next(&mut entry) {
                assert_eq!(entry.cursor, JournalCursor::parse(CURSOR));
                let fields = entry.fields.iter();
                found.push(
                    fields
                        .map(|(name, value)| (name.into(), value.into()))
                        .collect(),
                );
            }
            export.compact();
        }
        found
    }

    #[test]
    fn decoding_is_independent_of_read_size() {
        let mut bytes = format!("__CURSOR={CURSOR}\n__REALTIME_TIMESTAMP=5\nMESSAGE=a=b\n\n");
        bytes += &format!("__CURSOR={CURSOR}\nMESSAGE\n");
        let mut bytes = bytes.into_bytes();
        bytes.extend_from_slice(&4_u64.to_le_bytes());
        bytes.extend_from_slice(b"x\n\xffy\nPRIORITY=6\n\n");
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let expected = [
            vec![pair("MESSAGE", "a=b")],
            vec![pair("MESSAGE", "x\n\u{fffd}y"), pair("PRIORITY", "6")],
        ];
        for size in 1..=bytes.len() {
            assert_eq!(decode_entries(&bytes, size), expected, "by {size}");
        }
    }

    #[test]
    fn oversized_values_are_truncated() {
        let long = "x".repeat(VALUE_BYTES_MAX + 9);
        let mut bytes = format!("__CURSOR={CURSOR}\nA={long}\nB\n").into_bytes();
        bytes.extend_from_slice(&(long.len() as u64).to_le_bytes());
        bytes.extend_from_slice(format!("{long}\nC=d\n\n").as_bytes());
        let found = decode_entries(&bytes, 1 << 16);
        let sizes: Vec<(&str, usize)> = found[0]
            .iter()
            .map(|(name, value)| (name.as_str(), value.len()))
            .collect();
        assert_eq!(
            sizes,
            [("A", VALUE_BYTES_MAX), ("B", VALUE_BYTES_MAX), ("C", 1)]
        );
    }
}
