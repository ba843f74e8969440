//! The body of an answer: unpacked and counted as it comes, and kept only where a pattern looks at it.

use std::io::{self, Write};

use brotli_decompressor::DecompressorWriter;
use bytes::Bytes;
use flate2::write::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use http_body_util::BodyExt;
use hyper::body::Incoming;

/// Bytes that are kept for patterns where no `body_size_limit` is set: no page that somebody reads has more, and
/// a broken server must not take the memory of the process.
const KEPT_BYTES: usize = 64 << 20;

/// Bytes that are unpacked at once: at most a thousand times as many come out before they are counted.
const PIECE_BYTES: usize = 4096;

/// What was read.
#[derive(Debug, Default)]
pub(super) struct Body {
    /// Bytes, unpacked.
    pub(super) length: u64,
    pub(super) text: Vec<u8>,
    /// Why it ended before its end.
    pub(super) trouble: Option<String>,
}

/// Reads a body. What is packed otherwise than `compression` says is an error.
pub(super) async fn read(
    mut incoming: Incoming,
    compression: &str,
    length_max: u64,
    is_kept: bool,
) -> Body {
    let sink = Sink {
        body: Body::default(),
        length_max,
        is_kept,
    };
    let (mut unpacker, mut trouble) = match Unpacker::new(compression, sink) {
        Ok(unpacker) => (unpacker, None),
        Err(sink) => {
            let why = format!("compression {compression:?} is not known: use gzip, br or deflate");
            (Unpacker::Plain(sink), Some(why))
        }
    };
    while trouble.is_none() {
        match incoming.frame().await {
            None => break,
            Some(Ok(frame)) => {
                let data = frame.into_data().unwrap_or_default();
                trouble = unpacker.take(&data).err().map(|error| error.to_string());
            }
            Some(Err(error)) => trouble = Some(format!("the body broke off: {error}")),
        }
    }
    let mut body = unpacker.finish(trouble.is_none());
    body.trouble = trouble.or(body.trouble);
    body
}

/// Where the unpacked bytes go.
struct Sink {
    body: Body,
    length_max: u64,
    is_kept: bool,
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = match self.length_max {
            0 => u64::MAX,
            length_max => length_max - self.body.length,
        };
        let fitting = bytes.len().min(usize::try_from(room).unwrap_or(usize::MAX));
        let (fitting, rest) = bytes.split_at(fitting);
        self.body.length += fitting.len() as u64;
        if !rest.is_empty() {
            let why = format!(
                "the body is larger than body_size_limit = {}",
                self.length_max
            );
            return Err(io::Error::other(why));
        }
        if self.is_kept {
            if self.body.text.len() + fitting.len() > KEPT_BYTES {
                let why = format!(
                    "the body has more than {KEPT_BYTES} bytes, which is too much for patterns"
                );
                return Err(io::Error::other(why));
            }
            self.body.text.extend(fitting);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

enum Unpacker {
    Plain(Sink),
    Gzip(MultiGzDecoder<Sink>),
    /// Nothing has come yet that says which of the next two it is.
    Deflate(Option<Sink>),
    Raw(DeflateDecoder<Sink>),
    Zlib(ZlibDecoder<Sink>),
    Brotli(Box<DecompressorWriter<Sink>>),
}

impl Unpacker {
    fn new(compression: &str, sink: Sink) -> Result<Self, Sink> {
        Ok(match &*compression.to_ascii_lowercase() {
            "" | "identity" => Self::Plain(sink),
            "gzip" => Self::Gzip(MultiGzDecoder::new(sink)),
            "deflate" => Self::Deflate(Some(sink)),
            "br" => Self::Brotli(Box::new(DecompressorWriter::new(sink, PIECE_BYTES))),
            _ => return Err(sink),
        })
    }

    fn take(&mut self, data: &Bytes) -> io::Result<()> {
        if let (Self::Deflate(sink), Some(first)) = (&mut *self, data.first())
            && let Some(sink) = sink.take()
        {
            // What the standard means by the word has a head, which the original does not take.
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

    /// What came. Whether what was packed is whole is asked only where the body was read to its end.
    fn finish(mut self, is_whole: bool) -> Body {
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
        body.trouble = ended
            .err()
            .map(|error| format!("the body is cut off: {error}"));
        std::mem::take(body)
    }
}
