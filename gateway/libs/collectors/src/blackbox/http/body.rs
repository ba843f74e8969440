//! Reads a response body. It is decompressed and counted as a stream, and buffered only for regular
//! expression checks.

use std::io::{self, Write};

use brotli_decompressor::DecompressorWriter;
use bytes::Bytes;
use flate2::write::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use http_body_util::BodyExt;
use hyper::body::Incoming;

/// Maximum buffered size if `body_size_limit` is not set, so that a broken server cannot exhaust
/// memory.
const STORED_BYTES_MAX: usize = 64 << 20;

/// Compressed bytes to decode at a time before checking limits. They expand at most 1000-fold.
const PIECE_BYTES: usize = 4096;

/// The result of reading a body.
#[derive(Debug, Default)]
pub(super) struct BodySummary {
    /// Uncompressed size in bytes.
    pub(super) length: u64,
    pub(super) text: Vec<u8>,
    /// The error that ended reading early, if any.
    pub(super) error: Option<String>,
}

/// Reads a body. It is an error if its encoding differs from `compression`.
pub(super) async fn read_body(
    mut incoming: Incoming,
    compression: &str,
    length_max: u64,
    stores_body: bool,
) -> BodySummary {
    let sink = BodySink {
        body: BodySummary::default(),
        length_max,
        stores_body,
    };
    let (mut decompressor, mut read_error) = match Decompressor::new(compression, sink) {
        Ok(decompressor) => (decompressor, None),
        Err(sink) => {
            let message =
                format!("unknown compression {compression:?}: expected gzip, br or deflate");
            (Decompressor::Plain(sink), Some(message))
        }
    };

    while read_error.is_none() {
        match incoming.frame().await {
            None => break,
            Some(Ok(frame)) => {
                let data = frame.into_data().unwrap_or_default();
                read_error = decompressor
                    .write_chunk(&data)
                    .err()
                    .map(|error| error.to_string());
            }
            Some(Err(error)) => read_error = Some(format!("failed to read the body: {error}")),
        }
    }

    let mut body = decompressor.finish(read_error.is_none());
    body.error = read_error.or(body.error);
    body
}

/// Counts and optionally buffers decompressed bytes.
struct BodySink {
    body: BodySummary,
    length_max: u64,
    stores_body: bool,
}

impl Write for BodySink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let remaining = match self.length_max {
            0 => u64::MAX,
            length_max => length_max - self.body.length,
        };
        let accepted = bytes
            .len()
            .min(usize::try_from(remaining).unwrap_or(usize::MAX));
        let (accepted, rest) = bytes.split_at(accepted);
        self.body.length += accepted.len() as u64;
        if !rest.is_empty() {
            let message = format!(
                "the body is larger than body_size_limit = {}",
                self.length_max
            );
            return Err(io::Error::other(message));
        }
        if self.stores_body {
            if self.body.text.len() + accepted.len() > STORED_BYTES_MAX {
                let message = format!(
                    "the body is larger than {STORED_BYTES_MAX} bytes, the limit for regular \
                     expression checks"
                );
                return Err(io::Error::other(message));
            }
            self.body.text.extend(accepted);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

enum Decompressor {
    Plain(BodySink),
    Gzip(MultiGzDecoder<BodySink>),
    /// No byte has arrived yet to tell raw deflate from zlib.
    Deflate(Option<BodySink>),
    Raw(DeflateDecoder<BodySink>),
    Zlib(ZlibDecoder<BodySink>),
    Brotli(Box<DecompressorWriter<BodySink>>),
}

impl Decompressor {
    fn new(compression: &str, sink: BodySink) -> Result<Self, BodySink> {
        Ok(match &*compression.to_ascii_lowercase() {
            "" | "identity" => Self::Plain(sink),
            "gzip" => Self::Gzip(MultiGzDecoder::new(sink)),
            "deflate" => Self::Deflate(Some(sink)),
            "br" => Self::Brotli(Box::new(DecompressorWriter::new(sink, PIECE_BYTES))),
            _ => return Err(sink),
        })
    }

    fn write_chunk(&mut self, data: &Bytes) -> io::Result<()> {
        if let (Self::Deflate(sink), Some(first)) = (&mut *self, data.first())
            && let Some(sink) = sink.take()
        {
            // The standard defines `deflate` with a zlib header, while blackbox_exporter accepts
            // only raw deflate. Accept both.
            *self = match first & 0xf {
                8 => Self::Zlib(ZlibDecoder::new(sink)),
                _ => Self::Raw(DeflateDecoder::new(sink)),
            };
        }
        let writer: &mut dyn Write = match self {
            Self::Plain(sink) => sink,
            Self::Gzip(writer) => writer,
            Self::Raw(writer) => writer,
            Self::Zlib(writer) => writer,
            Self::Brotli(writer) => writer,
            Self::Deflate(_) => return Ok(()),
        };
        let mut pieces = data.chunks(PIECE_BYTES);
        pieces.try_for_each(|piece| writer.write_all(piece))
    }

    /// Returns the body. The compressed stream is checked for truncation only if it was read to the
    /// end.
    fn finish(mut self, is_whole: bool) -> BodySummary {
        let ended = match &mut self {
            _ if !is_whole => Ok(()),
            Self::Gzip(writer) => writer.try_finish(),
            Self::Raw(writer) => writer.try_finish(),
            Self::Zlib(writer) => writer.try_finish(),
            Self::Brotli(writer) => writer.close(),
            Self::Plain(_) | Self::Deflate(_) => Ok(()),
        };
        let sink = match &mut self {
            Self::Plain(sink) => Some(sink),
            Self::Gzip(writer) => Some(writer.get_mut()),
            Self::Raw(writer) => Some(writer.get_mut()),
            Self::Zlib(writer) => Some(writer.get_mut()),
            Self::Brotli(writer) => Some(writer.get_mut()),
            Self::Deflate(sink) => sink.as_mut(),
        };
        let mut body = sink.map(|sink| std::mem::take(&mut sink.body));
        let body = body.get_or_insert_default();
        body.error = ended
            .err()
            .map(|error| format!("the body is truncated: {error}"));
        std::mem::take(body)
    }
}
