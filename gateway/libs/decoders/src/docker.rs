//! Decodes Docker's log stream into lines.
//!
//! Each chunk starts with a timestamp. A long line spans several chunks, and only the last ends
//! with a newline. A container's final output may lack one, in which case the output after a
//! restart follows directly. Without a TTY, each chunk is framed with a header that identifies its
//! stream.

use std::collections::VecDeque;

use gocompat::time::parse_rfc3339;

/// Longer lines are split, so that output without newlines cannot exhaust memory.
pub const LINE_BYTES_MAX: usize = 2 << 20;

/// Larger frames are invalid: Docker splits at 16 KiB.
const CHUNK_BYTES_MAX: usize = 1 << 20;

/// Size of every chunk of a long line except the last.
const CHUNK_BYTES: usize = 16 << 10;

/// Size of the frame header, which holds the stream and the length.
const HEADER_BYTES: usize = 8;

/// Stdout or stderr. A TTY has only stdout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputStream {
    Out,
    Error,
}

/// A line with its Unix time in nanoseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DockerLine {
    pub stream: OutputStream,
    pub time: i64,
    pub line: String,
}

/// An incremental decoder.
#[derive(Debug)]
pub struct LogDecoder {
    has_terminal: bool,
    buffer: Vec<u8>,
    start: usize,
    /// The incomplete line of each stream.
    open: [Option<PartialLine>; 2],
    /// Complete lines.
    found: VecDeque<DockerLine>,
    /// Number of chunks without a timestamp.
    pub invalid_chunks: u64,
    /// Whether a line was split at [`LINE_BYTES_MAX`].
    pub has_split: bool,
}

/// An incomplete line.
#[derive(Debug)]
struct PartialLine {
    time: i64,
    text: Vec<u8>,
    /// Whether the last chunk had the maximum size, which means that the line continues.
    is_cut: bool,
}

/// The input is not a Docker log stream.
#[derive(Debug, PartialEq, Eq)]
pub struct InvalidStreamError;

impl LogDecoder {
    pub fn new(has_terminal: bool) -> Self {
        Self {
            has_terminal,
            buffer: Vec::new(),
            start: 0,
            open: [None, None],
            found: VecDeque::new(),
            invalid_chunks: 0,
            has_split: false,
        }
    }

    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next complete line.
    ///
    /// # Errors
    /// Fails if the framing is invalid.
    pub fn next_line(&mut self) -> Result<Option<DockerLine>, InvalidStreamError> {
        let line = self.decode_line()?;
        if line.is_none() {
            // The container may now be silent for a long time.
            self.buffer.drain(..self.start);
            self.start = 0;
            self.buffer.shrink_to(2 * self.buffer.len());
        }
        Ok(line)
    }

    fn decode_line(&mut self) -> Result<Option<DockerLine>, InvalidStreamError> {
        loop {
            if let Some(found) = self.found.pop_front() {
                return Ok(Some(found));
            }

            let rest = &self.buffer[self.start..];
            let (stream, header, length) = if self.has_terminal {
                match rest.iter().position(|byte| *byte == b'\n') {
                    Some(end) => (OutputStream::Out, 0, end + 1),
                    None if rest.len() > LINE_BYTES_MAX => (OutputStream::Out, 0, rest.len()),
                    None => return Ok(None),
                }
            } else {
                let Some((header, _)) = rest.split_first_chunk::<HEADER_BYTES>() else {
                    return Ok(None);
                };
                let [stream, 0, 0, 0, length @ ..] = *header else {
                    return Err(InvalidStreamError);
                };
                let length = u32::from_be_bytes(length) as usize;
                let stream = match stream {
                    1 => OutputStream::Out,
                    2 => OutputStream::Error,
                    _ => return Err(InvalidStreamError),
                };
                if length > CHUNK_BYTES_MAX {
                    return Err(InvalidStreamError);
                }
                (stream, HEADER_BYTES, length)
            };

            let Some(chunk) = rest.get(header..header + length) else {
                return Ok(None);
            };
            let chunk = chunk.to_vec();
            self.start += header + length;
            self.add(stream, &chunk);
        }
    }

    /// Flushes the incomplete lines of a stopped container.
    pub fn rest(&mut self) -> Vec<DockerLine> {
        if self.has_terminal {
            let rest = self.buffer.split_off(self.start);
            self.add(OutputStream::Out, &rest);
        }
        self.end(OutputStream::Out);
        self.end(OutputStream::Error);
        self.found.drain(..).collect()
    }

    /// Appends a chunk to the incomplete line, or starts a new line.
    fn add(&mut self, stream: OutputStream, chunk: &[u8]) {
        let space = chunk.iter().position(|byte| *byte == b' ');
        let time = space.and_then(|at| parse_rfc3339(std::str::from_utf8(&chunk[..at]).ok()?));
        let text = match (time, space) {
            (Some(_), Some(at)) => &chunk[at + 1..],
            _ => chunk,
        };

        let open = self.open[stream as usize].as_ref();
        // All chunks of a line have the same timestamp, except in old Docker versions.
        let is_other =
            |open: &PartialLine| !open.is_cut && time.is_some_and(|time| time != open.time);
        if open.is_some_and(is_other) {
            self.end(stream);
        }

        let open = &mut self.open[stream as usize];
        if open.is_none() {
            let Some(time) = time else {
                self.invalid_chunks += u64::from(!chunk.is_empty());
                return;
            };
            *open = Some(PartialLine {
                time,
                text: Vec::new(),
                is_cut: false,
            });
        }
        let Some(line) = open else {
            return;
        };

        line.text.extend_from_slice(text);
        line.is_cut = text.len() >= CHUNK_BYTES;
        let time = line.time;
        let is_long = line.text.len() > LINE_BYTES_MAX;
        let ends = text.ends_with(b"\n");
        if ends || is_long {
            self.end(stream);
        }
        if !ends && is_long {
            self.has_split = true;
            self.open[stream as usize] = Some(PartialLine {
                time,
                text: Vec::new(),
                is_cut: true,
            });
        }
    }

    /// Completes the current line of a stream.
    fn end(&mut self, stream: OutputStream) {
        let Some(PartialLine { time, mut text, .. }) = self.open[stream as usize].take() else {
            return;
        };
        if text.is_empty() {
            return;
        }
        if text.ends_with(b"\n") {
            text.pop();
            if text.ends_with(b"\r") {
                text.pop();
            }
        }
        let mut lines = vec![(time, text)];
        if self.has_terminal {
            remove_times(&mut lines[0].1, time);
            while let Some(next) = lines
                .last_mut()
                .and_then(|(time, text)| next_start(text, *time))
            {
                lines.push(next);
            }
        }
        let found = lines.into_iter().map(|(time, line)| DockerLine {
            stream,
            time,
            line: String::from_utf8_lossy(&line).into_owned(),
        });
        self.found.extend(found);
    }
}

/// Length of a Docker timestamp, such as `2026-01-02T03:04:05.000000006Z`.
const TIME_BYTES: usize = 30;

/// Splits off the output after a restart if the previous run ended without a newline. It is
/// recognized by a Docker timestamp directly after other text.
fn next_start(text: &mut Vec<u8>, time: i64) -> Option<(i64, Vec<u8>)> {
    let ends = memchr::memmem::find_iter(text, b"Z ");
    let starts = ends.filter_map(|end| (end + 1).checked_sub(TIME_BYTES).filter(|at| *at > 0));
    let found = starts.into_iter().find_map(|at| {
        let is_glued = text[at - 1].is_ascii_alphanumeric() || text[at - 1] == b'.';
        let found = std::str::from_utf8(&text[at..at + TIME_BYTES]).ok()?;
        let found = parse_rfc3339(found).filter(|found| is_glued && *found > time)?;
        Some((at, found))
    });
    let (at, time) = found?;
    let next = text[at + TIME_BYTES + 1..].to_vec();
    text.truncate(at);
    Some((time, next))
}

/// Removes the timestamps of continuation chunks in unframed TTY output.
fn remove_times(line: &mut Vec<u8>, time: i64) {
    let mut at = CHUNK_BYTES;
    while let Some(rest) = line.get(at..) {
        let length = rest.iter().take(40).position(|byte| *byte == b' ');
        let text = length.and_then(|length| std::str::from_utf8(&rest[..length]).ok());
        match (length, text.and_then(parse_rfc3339)) {
            (Some(length), Some(found)) if found == time => drop(line.drain(at..=at + length)),
            _ => return,
        }
        at += CHUNK_BYTES;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TIME: &str = "2026-01-02T03:04:05.000000006Z";

    fn encode_frame(stream: u8, text: &str) -> Vec<u8> {
        let mut frame = vec![stream, 0, 0, 0];
        frame.extend_from_slice(&(text.len() as u32).to_be_bytes());
        frame.extend_from_slice(text.as_bytes());
        frame
    }

    fn decode_lines(
        has_terminal: bool,
        bytes: &[u8],
        size: usize,
    ) -> Result<Vec<(OutputStream, String)>, InvalidStreamError> {
        let mut output = LogDecoder::new(has_terminal);
        let mut found = Vec::new();
        for chunk in bytes.chunks(size) {
            output.push(chunk);
            while let Some(DockerLine { stream, time, line }) = output.next_line()? {
                assert_eq!(Some(time), parse_rfc3339(TIME));
                found.push((stream, line));
            }
        }
        Ok(found)
    }

    #[test]
    fn decoding_is_independent_of_read_size() {
        let mut bytes = encode_frame(1, &format!("{TIME} one\n"));
        bytes.extend(encode_frame(1, &format!("{TIME} long ")));
        bytes.extend(encode_frame(2, &format!("{TIME} other\r\n")));
        bytes.extend(encode_frame(1, &format!("{TIME} line\n")));
        bytes.extend(encode_frame(2, &format!("{TIME} \n")));
        let expected = [
            (OutputStream::Out, "one".to_owned()),
            (OutputStream::Error, "other".to_owned()),
            (OutputStream::Out, "long line".to_owned()),
            (OutputStream::Error, String::new()),
        ];
        for size in 1..=bytes.len() {
            assert_eq!(
                decode_lines(false, &bytes, size).unwrap(),
                expected,
                "by {size}"
            );
        }

        let terminal = format!("{TIME} a\r\n{TIME} b\n");
        let expected = [
            (OutputStream::Out, "a".to_owned()),
            (OutputStream::Out, "b".to_owned()),
        ];
        for size in 1..=terminal.len() {
            assert_eq!(
                decode_lines(true, terminal.as_bytes(), size).unwrap(),
                expected,
                "by {size}"
            );
        }
    }

    #[test]
    fn long_tty_lines_are_joined() {
        let chunk = "x".repeat(CHUNK_BYTES);
        let bytes = format!("{TIME} {chunk}{TIME} {chunk}{TIME} end\r\n");
        let found = decode_lines(true, bytes.as_bytes(), 1000).unwrap();
        assert_eq!(found, [(OutputStream::Out, format!("{chunk}{chunk}end"))]);
    }

    #[test]
    fn final_output_without_newline_is_a_line() {
        const NEXT: &str = "2026-01-02T03:04:07.000000006Z";
        let framed = [
            encode_frame(1, &format!("{TIME} panic")),
            encode_frame(1, &format!("{NEXT} up\n")),
        ]
        .concat();
        let terminal = format!("{TIME} panic{NEXT} up\r\n{NEXT} at {TIME} it\r\n{NEXT} $ ");
        for (has_terminal, bytes, expected) in [
            (false, framed, vec!["panic", "up"]),
            (
                true,
                terminal.into_bytes(),
                vec!["panic", "up", &format!("at {TIME} it"), "$ "],
            ),
        ] {
            let mut output = LogDecoder::new(has_terminal);
            output.push(&bytes);
            let mut found = Vec::new();
            while let Some(line) = output.next_line().unwrap() {
                found.push(line.line);
            }
            found.extend(output.rest().into_iter().map(|line| line.line));
            assert_eq!(found, expected);
            assert!(output.rest().is_empty());
        }
    }

    #[test]
    fn invalid_framing_is_rejected_and_long_lines_are_split() {
        assert_eq!(
            decode_lines(false, b"<html>404</html>", 99),
            Err(InvalidStreamError)
        );
        assert_eq!(
            decode_lines(false, &[1, 0, 0, 0, 255, 0, 0, 0], 99),
            Err(InvalidStreamError)
        );
        let mut output = LogDecoder::new(false);
        output.push(&encode_frame(1, "no time\n"));
        assert_eq!((output.next_line(), output.invalid_chunks), (Ok(None), 1));
        let endless = format!("{TIME} {}", "x".repeat(LINE_BYTES_MAX + 100));
        let found = decode_lines(true, endless.as_bytes(), 1 << 16).unwrap();
        assert!(found[0].1.len() > LINE_BYTES_MAX);
    }

    proptest! {
        #[test]
        fn lines_do_not_depend_on_read_sizes(
            has_terminal: bool,
            frames in prop::collection::vec((0..4_u8, "[aä \r\n]{0,6}"), 0..6),
            garbage in prop::collection::vec(any::<u8>(), 0..12),
            size in 1..20_usize,
        ) {
            let mut bytes = Vec::new();
            for (stream, text) in frames {
                bytes.extend(encode_frame(stream, &format!("{TIME} {text}")));
            }
            bytes.extend(garbage);

            let expected = decode_lines(has_terminal, &bytes, usize::MAX);
            prop_assert_eq!(decode_lines(has_terminal, &bytes, size), expected);
        }
    }

    #[test]
    fn idle_decoder_keeps_only_the_incomplete_line() {
        let mut decoder = LogDecoder::new(true);
        decoder.push(format!("2026-01-01T00:00:00Z {}\n2026", "x".repeat(1 << 20)).as_bytes());
        assert_eq!(
            std::iter::from_fn(|| decoder.next_line().unwrap()).count(),
            1
        );
        assert_eq!(decoder.buffer, b"2026");
        assert!(decoder.buffer.capacity() < 100);
    }
}
