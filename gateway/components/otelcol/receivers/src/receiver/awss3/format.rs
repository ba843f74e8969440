//! Decompresses an object, and splits it into log records or OTLP resources.

use std::{
    io::{self, BufRead, BufReader, Read},
    sync::Arc,
};

use engine::batch::Codec;
use flate2::bufread::MultiGzDecoder;
use otelcol_shared::{
    handler::{LogDecoder, RecordSink},
    json_stream::JsonStream,
};
use protos::{Budget, Signal, write};

use super::{
    SuffixDecoder,
    download::{DownloadError, permanent},
    pieces::PieceBuilder,
};

const BUFFER_BYTES: usize = 64 << 10;

/// The protobuf wire type of all fields of an OTLP request.
const LENGTH_DELIMITED: u64 = 2;

const VARINT_BYTES_MAX: usize = 10;

/// A longer JSON key does not name the resources of a request.
const KEY_BYTES_MAX: usize = 32;

/// The compression and the encoding of an object.
pub(super) struct ObjectFormat {
    pub(super) signal: Signal,
    codec: Codec,
    encoding: ObjectEncoding,
}

enum ObjectEncoding {
    Logs(Arc<dyn LogDecoder>),
    OtlpJson,
    OtlpProtobuf,
}

impl ObjectFormat {
    pub(super) fn from_key(
        key: &str,
        signal: Signal,
        decoders: &[SuffixDecoder],
    ) -> Result<Self, DownloadError> {
        let (name, codec) = match key.rsplit_once('.') {
            Some((name, "gz")) => (name, Codec::Gzip),
            Some((name, "zst")) => (name, Codec::Zstd),
            _ => (key, Codec::Identity),
        };
        let decoder = decoders
            .iter()
            .find(|(suffix, _)| signal == Signal::Logs && name.ends_with(suffix));
        let encoding = match decoder {
            Some((_, decoder)) => ObjectEncoding::Logs(decoder.clone()),
            None if name.ends_with(".json") => ObjectEncoding::OtlpJson,
            None if name.ends_with(".binpb") => ObjectEncoding::OtlpProtobuf,
            None => {
                return Err(permanent(
                    "unsupported format: expected .json, .binpb or the suffix of an encoding block",
                ));
            }
        };
        Ok(Self {
            signal,
            codec,
            encoding,
        })
    }

    /// Whether the items have the times under which the exporter has filed them.
    pub(super) fn is_otlp(&self) -> bool {
        !matches!(self.encoding, ObjectEncoding::Logs(_))
    }

    /// Passes the whole object to `pieces`.
    pub(super) fn decode(&self, body: impl Read, pieces: &mut PieceBuilder) -> io::Result<()> {
        let mut body = BufReader::with_capacity(BUFFER_BYTES, body);
        // Tools that honour `Content-Encoding` decompress an object when they copy it, and keep its name.
        let is_plain = matches!(body.fill_buf()?.first(), Some(b'{' | b'\n'));
        let plain: Box<dyn Read + '_> = match self.codec {
            Codec::Gzip if !is_plain => Box::new(MultiGzDecoder::new(body)),
            Codec::Zstd if !is_plain => {
                let mut decoder = zstd::Decoder::with_buffer(body)?;
                // The window is not reserved. The Collector's encoder needs at most 32 MiB.
                decoder.window_log_max(pieces.bytes_max().max(1).ilog2().clamp(25, 27))?;
                Box::new(decoder)
            }
            _ => Box::new(body),
        };

        let mut plain = BufReader::with_capacity(BUFFER_BYTES, plain);
        match &self.encoding {
            ObjectEncoding::Logs(decoder) => decoder.decode(&mut plain, pieces),
            ObjectEncoding::OtlpJson => self.split_json(&mut plain, pieces),
            ObjectEncoding::OtlpProtobuf => split_protobuf(&mut plain, pieces),
        }
    }

    fn split_json(&self, input: &mut dyn BufRead, pieces: &mut PieceBuilder) -> io::Result<()> {
        let mut stream = JsonStream::new(input)?;
        while stream.peek()?.is_some() {
            stream.for_each(*b"{}", |stream| {
                let mut start = b"{".to_vec();
                stream.read_value(&mut start, pieces)?;
                stream.expect(b':')?;
                start.push(b':');
                if start.len() > KEY_BYTES_MAX || stream.peek()? != Some(b'[') {
                    return self.convert_value(stream, start, b"}", pieces);
                }
                start.push(b'[');
                stream.for_each(*b"[]", |stream| {
                    self.convert_value(stream, start.clone(), b"]}", pieces)
                })
            })?;
        }
        Ok(())
    }

    /// Adds the request that consists of the start in `request`, the next value and `end`.
    fn convert_value(
        &self,
        stream: &mut JsonStream<'_>,
        mut request: Vec<u8>,
        end: &[u8],
        pieces: &mut PieceBuilder,
    ) -> io::Result<()> {
        stream.read_value(&mut request, pieces)?;
        request.extend_from_slice(end);
        pieces.reserve(request.len())?;
        let limits = Budget::for_bodies(request.len() as u64);
        let converted = protos::json::to_protobuf(self.signal, &request, &limits);
        pieces.push_request(converted.map_err(|error| io::Error::other(error.to_string()))?)
    }
}

/// Adds each field of a request, which is a request itself.
fn split_protobuf(input: &mut dyn BufRead, pieces: &mut PieceBuilder) -> io::Result<()> {
    while !input.fill_buf()?.is_empty() {
        let mut field = Vec::new();
        if read_varint(input, &mut field)? & 7 != LENGTH_DELIMITED {
            return Err(io::Error::other("the object is not an OTLP request"));
        }
        let length = usize::try_from(read_varint(input, &mut field)?).unwrap_or(usize::MAX);
        // The field is copied into its piece.
        pieces.reserve(length.saturating_add(field.len()).saturating_mul(2))?;

        let start = field.len();
        field.resize(start + length, 0);
        input.read_exact(&mut field[start..])?;
        pieces.push_request(field)?;
    }
    Ok(())
}

/// Returns the next number, and appends its bytes to `field`.
fn read_varint(input: &mut dyn BufRead, field: &mut Vec<u8>) -> io::Result<u64> {
    let start = field.len();
    for _ in 0..VARINT_BYTES_MAX {
        let mut byte = [0];
        input.read_exact(&mut byte)?;
        field.extend(byte);
        if let Some((number, _)) = write::read_number(field, start) {
            return Ok(number);
        }
    }
    Err(io::Error::other(
        "the object has an invalid protobuf varint",
    ))
}
