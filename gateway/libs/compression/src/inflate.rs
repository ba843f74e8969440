//! Decompression with a size limit that is enforced while decoding.

use std::{cell::RefCell, io::Read};

use bytes::Bytes;
use flate2::{Decompress, FlushDecompress, Status};
use libdeflater::Decompressor;
use zstd::zstd_safe::{self, DCtx, DParameter, InBuffer, OutBuffer, ResetDirective};

use super::{BudgetExhausted, Codec, CodecError, DecompressedBody};

/// Base-2 logarithm of the largest zstd window: 128 MiB, the default limit of zstd's own tools. The
/// Collector's encoder uses 16 or 32 MiB at its higher levels, regardless of the body size.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;

/// The largest zstd window that a thread keeps allocated, in bytes. Most frames need no more.
const ZSTD_WINDOW_KEPT: u64 = 8 << 20;

/// Maximum size of a zstd context without its window.
const ZSTD_CONTEXT_BYTES: u64 = 1 << 20;

/// Base-2 logarithm of the deflate window, the format's maximum.
const DEFLATE_WINDOW_LOG: u8 = 15;

/// Assumed compression ratio if the body does not declare its uncompressed length.
const RATIO_GUESS: u64 = 4;

/// Minimum initial buffer size, so that tiny bodies do not cause repeated growth.
const BUFFER_MIN: u64 = 512;

/// Maximum initial buffer size for a body that declares a ratio above [`TRUSTED_RATIO_MAX`]. A
/// false declaration must not take memory from other requests.
const UNTRUSTED_BUFFER_MAX: u64 = 1 << 20;

/// The highest declared compression ratio for which the whole buffer is allocated at once.
/// Telemetry usually reaches 3 to 30, and a flood of identical stack traces several hundred.
const TRUSTED_RATIO_MAX: u64 = 100;

/// The highest ratio that Snappy can reach: 64 bytes take at least 3.
const SNAPPY_RATIO_MAX: u64 = 22;

/// The start of a gzip header without optional fields.
const PLAIN_GZIP_HEADER: &[u8] = b"\x1f\x8b\x08\x00";

thread_local! {
    static WHOLE_GZIP: RefCell<Decompressor> = RefCell::new(Decompressor::new());
    static GZIP: RefCell<Decompress> = RefCell::new(Decompress::new_gzip(DEFLATE_WINDOW_LOG));
    static ZLIB: RefCell<Decompress> = RefCell::new(Decompress::new(true));
    static ZSTD: RefCell<DCtx<'static>> = RefCell::new(zstd_context());
}

type Admit<'a> = &'a mut dyn FnMut(u64) -> Result<(), BudgetExhausted>;

pub(super) fn inflate_body(
    codec: Codec,
    body: &Bytes,
    limit: u64,
    admit: Admit<'_>,
) -> Result<DecompressedBody, CodecError> {
    if codec == Codec::Identity {
        let fits = body.len() as u64 <= limit;
        let plain = DecompressedBody {
            bytes: body.clone(),
            is_usual: true,
        };
        return if fits {
            Ok(plain)
        } else {
            Err(CodecError::TooLarge { limit })
        };
    }

    let mut output = OutputBuffer::new(codec, body.len() as u64, limit, admit);
    let has_header = codec != Codec::Deflate || has_zlib_header(body);
    let members = match codec {
        Codec::Gzip => GZIP.with_borrow_mut(|context| inflate_gzip(context, body, &mut output)),
        Codec::Deflate => {
            ZLIB.with_borrow_mut(|context| inflate_deflate(context, has_header, body, &mut output))
        }
        Codec::Zstd => ZSTD.with_borrow_mut(|context| {
            if zstd_window(body) > ZSTD_WINDOW_KEPT {
                // The decoder keeps its own copy of the output as its window.
                output.copies = 2;
            }
            let members = inflate_zstd(context, body, &mut output);
            if context.sizeof() as u64 > ZSTD_WINDOW_KEPT + ZSTD_CONTEXT_BYTES {
                *context = zstd_context();
            }
            members
        }),
        Codec::Snappy => inflate_snappy(body, &mut output),
        Codec::SnappyFramed => output
            .read_all(snap::read::FrameDecoder::new(&body[..]))
            .map(|()| 1),
        Codec::Lz4 => inflate_lz4(body, &mut output),
        Codec::Identity => Ok(1),
    }?;

    Ok(DecompressedBody {
        bytes: output.bytes.into(),
        is_usual: has_header && members == 1,
    })
}

/// The output buffer. It may exceed the limit by one byte, which distinguishes a body of exactly
/// the limit from a larger one.
struct OutputBuffer<'a> {
    codec: Codec,
    bytes: Vec<u8>,
    guess: u64,
    /// The upper limit for `guess`.
    guess_max: u64,
    limit: u64,
    /// The number of copies of each output byte in memory.
    copies: u64,
    admit: Admit<'a>,
}

impl<'a> OutputBuffer<'a> {
    fn new(codec: Codec, compressed_bytes: u64, limit: u64, admit: Admit<'a>) -> Self {
        let guess = compressed_bytes.saturating_mul(RATIO_GUESS);
        Self {
            codec,
            bytes: Vec::new(),
            guess,
            guess_max: trusted_length_max(compressed_bytes),
            limit,
            copies: 1,
            admit,
        }
    }

    /// Records the declared uncompressed length, and fails if it exceeds the limit.
    fn expect(&mut self, length: u64) -> Result<(), CodecError> {
        self.guess = length;
        if length > self.limit {
            Err(self.too_large())
        } else {
            Ok(())
        }
    }

    /// Ensures that at least one more byte can be written.
    fn ensure_capacity(&mut self) -> Result<(), CodecError> {
        if self.bytes.len() as u64 > self.limit {
            return Err(self.too_large());
        }
        let capacity = self.bytes.capacity() as u64;
        if (self.bytes.len() as u64) < capacity {
            return Ok(());
        }

        let new_capacity = if capacity == 0 {
            self.guess.clamp(BUFFER_MIN, self.guess_max)
        } else if capacity < self.limit / 2 {
            // Growth copies the buffer. A last step from just below the limit would hold nearly
            // twice the reserved memory, so that step starts at half of the limit.
            (capacity * 2).min(self.limit / 2)
        } else {
            self.limit
        };
        let new_capacity = new_capacity.min(self.limit) + 1;
        (self.admit)((new_capacity - capacity) * self.copies)?;
        let additional =
            usize::try_from(new_capacity).map_err(|_| self.too_large())? - self.bytes.len();
        self.bytes.reserve_exact(additional);
        Ok(())
    }

    /// Reads `reader` to its end.
    fn read_all(&mut self, mut reader: impl Read) -> Result<(), CodecError> {
        // The buffer is zeroed once per growth instead of once per read, which would be quadratic
        // for a reader that returns single bytes.
        let mut filled = 0;
        loop {
            if filled == self.bytes.len() {
                self.ensure_capacity()?;
                self.bytes.resize(self.bytes.capacity(), 0);
            }
            match reader.read(&mut self.bytes[filled..]) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(_) => return Err(self.corrupt("the compressed data is truncated or corrupt")),
            }
            if filled as u64 > self.limit {
                return Err(self.too_large());
            }
        }

        self.bytes.truncate(filled);
        Ok(())
    }

    fn corrupt(&self, reason: &'static str) -> CodecError {
        CodecError::Corrupt {
            codec: self.codec,
            reason,
        }
    }

    fn too_large(&self) -> CodecError {
        CodecError::TooLarge { limit: self.limit }
    }
}

/// Decompresses the usual gzip body with libdeflate, which takes about half as long as a streaming
/// decoder, but accepts reserved symbols. Returns `None` unless the body is exactly one member of a
/// plausible length.
pub(super) fn inflate_single_member(body: &[u8], limit: u64) -> Option<Bytes> {
    let length_field = body
        .last_chunk()
        .filter(|_| body.starts_with(PLAIN_GZIP_HEADER))?;
    let length = u32::from_le_bytes(*length_field);
    if u64::from(length) > trusted_length_max(body.len() as u64).min(limit) {
        return None;
    }

    // libdeflate ignores whatever follows the first member. A member ends with its length, so one
    // of this length is the whole body if these bytes occur nowhere else.
    if memchr::memmem::find(&body[..body.len() - 1], length_field).is_some() {
        return None;
    }

    let mut plain = vec![0; length as usize];
    let written = WHOLE_GZIP.with_borrow_mut(|context| context.gzip_decompress(body, &mut plain));
    (written.ok()? == plain.len()).then(|| plain.into())
}

/// The largest declared length for which the whole buffer is allocated at once.
fn trusted_length_max(compressed_bytes: u64) -> u64 {
    compressed_bytes
        .saturating_mul(TRUSTED_RATIO_MAX)
        .max(UNTRUSTED_BUFFER_MAX)
}

fn inflate_gzip(
    context: &mut Decompress,
    body: &[u8],
    out: &mut OutputBuffer<'_>,
) -> Result<u32, CodecError> {
    // The last four bytes are the uncompressed length of the last member, which is only a hint.
    if let Some(length) = body.last_chunk().map(|bytes| u32::from_le_bytes(*bytes)) {
        out.guess = u64::from(length).max(BUFFER_MIN);
    }

    let mut rest = body;
    let mut members = 0;
    loop {
        rest = deflate_member(context, true, rest, out)?;
        members += 1;
        if rest.is_empty() {
            return Ok(members);
        }
        if !rest.starts_with(b"\x1f\x8b") {
            return Err(out.corrupt("the compressed data has trailing bytes"));
        }
    }
}

/// Whether the body starts with an RFC 1950 header: method 8, and a multiple of 31. Otherwise it is
/// raw deflate (RFC 1951), which Go's `flate` writes and Loki reads.
fn has_zlib_header(body: &[u8]) -> bool {
    let first = body.first_chunk().map(|bytes| u16::from_be_bytes(*bytes));
    first.is_none_or(|first| first >> 8 & 0x0f == 8 && first.is_multiple_of(31))
}

fn inflate_deflate(
    context: &mut Decompress,
    has_header: bool,
    body: &[u8],
    out: &mut OutputBuffer<'_>,
) -> Result<u32, CodecError> {
    let rest = deflate_member(context, has_header, body, out)?;
    if rest.is_empty() {
        Ok(1)
    } else {
        Err(out.corrupt("the compressed data has trailing bytes"))
    }
}

/// Decompresses one stream and returns the bytes after it.
fn deflate_member<'a>(
    context: &mut Decompress,
    has_header: bool,
    body: &'a [u8],
    out: &mut OutputBuffer<'_>,
) -> Result<&'a [u8], CodecError> {
    context.reset(has_header);
    loop {
        out.ensure_capacity()?;
        let read = context.total_in();
        let written = out.bytes.len();
        let rest = unread_bytes(body, read);
        let status = context
            .decompress_vec(rest, &mut out.bytes, FlushDecompress::None)
            .map_err(|_| out.corrupt("the compressed data is corrupt"))?;
        if out.bytes.len() as u64 > out.limit {
            return Err(out.too_large());
        }

        match status {
            Status::StreamEnd => return Ok(unread_bytes(body, context.total_in())),
            Status::Ok | Status::BufError => {
                if context.total_in() == read && out.bytes.len() == written {
                    return Err(out.corrupt("the compressed data is truncated"));
                }
            }
        }
    }
}

fn unread_bytes(body: &[u8], read: u64) -> &[u8] {
    &body[usize::try_from(read).map_or(body.len(), |read| read.min(body.len()))..]
}

fn zstd_context() -> DCtx<'static> {
    let mut context = DCtx::create();
    context
        .set_parameter(DParameter::WindowLogMax(ZSTD_WINDOW_LOG_MAX))
        .expect("the window is within zstd's bounds");
    context
}

/// Returns the window size in a frame's header. A single-segment frame needs no separate window.
fn zstd_window(body: &[u8]) -> u64 {
    let (Some(descriptor), Some(window)) = (body.get(4), body.get(5)) else {
        return 0;
    };
    if descriptor & 0x20 != 0 {
        return 0;
    }
    let base = 1_u64 << (10 + (window >> 3));
    base + base / 8 * u64::from(window & 7)
}

fn inflate_zstd(
    context: &mut DCtx<'_>,
    body: &[u8],
    out: &mut OutputBuffer<'_>,
) -> Result<u32, CodecError> {
    let corrupt_error = |out: &OutputBuffer<'_>| {
        out.corrupt("the compressed data is corrupt or its window is too large")
    };
    context
        .reset(ResetDirective::SessionOnly)
        .map_err(|_| corrupt_error(out))?;
    match zstd_safe::get_frame_content_size(body) {
        Ok(Some(length)) => out.expect(length)?,
        Ok(None) => {}
        Err(_) => return Err(out.corrupt("the data has no zstd header")),
    }

    let mut input = InBuffer::around(body);
    let mut members = 0;
    loop {
        out.ensure_capacity()?;
        let read = input.pos();
        let written = out.bytes.len();
        let mut buffer = OutBuffer::around_pos(&mut out.bytes, written);
        let hint = context.decompress_stream(&mut buffer, &mut input);
        let hint = hint.map_err(|_| corrupt_error(out))?;
        if out.bytes.len() as u64 > out.limit {
            return Err(out.too_large());
        }

        if hint == 0 {
            members += 1;
            if input.pos() == body.len() {
                return Ok(members);
            }
        } else if input.pos() == read && out.bytes.len() == written {
            return Err(out.corrupt("the compressed data is truncated"));
        }
    }
}

fn inflate_snappy(body: &[u8], out: &mut OutputBuffer<'_>) -> Result<u32, CodecError> {
    let length = snap::raw::decompress_len(body)
        .map_err(|_| out.corrupt("the data has no length prefix"))?;
    out.expect(length as u64)?;
    if length as u64 > (body.len() as u64).saturating_mul(SNAPPY_RATIO_MAX) {
        return Err(out.corrupt("the compressed data is truncated or corrupt"));
    }

    (out.admit)(length as u64)?;
    out.bytes = vec![0; length];
    match snap::raw::Decoder::new().decompress(body, &mut out.bytes) {
        Ok(written) if written == length => Ok(1),
        Ok(_) | Err(_) => Err(out.corrupt("the compressed data is truncated or corrupt")),
    }
}

fn inflate_lz4(body: &[u8], out: &mut OutputBuffer<'_>) -> Result<u32, CodecError> {
    // The decoder treats the end of input as the end of a frame, so truncation has to be detected
    // first.
    let mut rest = body;
    let mut members = 0;
    loop {
        rest = skip_lz4_frame(rest).map_err(|reason| out.corrupt(reason))?;
        members += 1;
        if rest.is_empty() {
            break;
        }
    }

    let mut frames = Lz4Frames {
        decoder: lz4_flex::frame::FrameDecoder::new(body),
        remaining_frames: members,
    };
    out.read_all(&mut frames)?;
    Ok(members)
}

/// Reads concatenated frames. The decoder returns 0 at the end of each.
struct Lz4Frames<'a> {
    decoder: lz4_flex::frame::FrameDecoder<&'a [u8]>,
    remaining_frames: u32,
}

impl Read for Lz4Frames<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        while self.remaining_frames > 0 {
            let read = self.decoder.read(buffer)?;
            if read > 0 {
                return Ok(read);
            }
            self.remaining_frames -= 1;
        }
        Ok(0)
    }
}

/// Skips one LZ4 frame and returns the bytes after it.
fn skip_lz4_frame(body: &[u8]) -> Result<&[u8], &'static str> {
    const MAGIC: &[u8] = &[0x04, 0x22, 0x4d, 0x18];
    const TRUNCATED: &str = "the compressed data is truncated";
    let descriptor = body
        .strip_prefix(MAGIC)
        .ok_or("the data has no lz4 frame header")?;
    let flags = *descriptor.first().ok_or(TRUNCATED)?;
    let flag_bit = |bit: u8| usize::from(flags >> bit & 1);
    // Flags, block size, content size, dictionary id, header checksum.
    let header = 2 + 8 * flag_bit(3) + 4 * flag_bit(0) + 1;
    let mut rest = descriptor.get(header..).ok_or(TRUNCATED)?;

    loop {
        let (size, blocks) = rest.split_first_chunk().ok_or(TRUNCATED)?;
        // The top bit marks an uncompressed block.
        let size = u32::from_le_bytes(*size) & (u32::MAX >> 1);
        if size == 0 {
            return blocks.get(4 * flag_bit(2)..).ok_or(TRUNCATED);
        }
        let size = usize::try_from(size).map_err(|_| TRUNCATED)?;
        rest = blocks.get(size + 4 * flag_bit(4)..).ok_or(TRUNCATED)?;
    }
}
