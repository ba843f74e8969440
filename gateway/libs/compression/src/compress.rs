//! Compression. Contexts are cached per thread, because creating one costs more than compressing a
//! small body.

use std::{cell::RefCell, io::Write};

use bytes::Bytes;
use gzip::GzipEncoder;
use libdeflater::{CompressionLvl, Compressor};
use zstd::zstd_safe::{self, CCtx, CParameter};

use super::{Codec, CodecError};

/// The cheapest level at public cloud prices for CPU and traffic.
const DEFLATE_LEVEL: i32 = 6;

/// A smaller body has few matches to choose from, so the fastest level is as good as any.
const SMALL_BODY_BYTES: usize = 1 << 10;

/// Level 3 makes log text 4% smaller, at 90% of the speed.
const ZSTD_LEVEL: i32 = 1;

/// Extra output space, because small bodies compress poorly.
const DEFLATE_SPARE_BYTES: usize = 32 << 10;

/// Maximum size of the per-thread Snappy buffer. The encoder needs a buffer larger than its output.
const SCRATCH_BYTES_MAX: usize = 1 << 20;

thread_local! {
    static SNAPPY: RefCell<(snap::raw::Encoder, Vec<u8>)> =
        RefCell::new((snap::raw::Encoder::new(), Vec::new()));
    static GZIP: RefCell<GzipEncoder> = RefCell::default();
    static DEFLATE: RefCell<Option<Deflater>> = const { RefCell::new(None) };
    static ZSTD: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
}

/// A deflate context for the most recently used level.
struct Deflater {
    level: i32,
    context: Compressor,
}

pub(super) fn compress(codec: Codec, plain: &[u8], level: Option<i32>) -> Bytes {
    match codec {
        Codec::Identity => Bytes::copy_from_slice(plain),
        Codec::Gzip if level.is_none() => compress_gzip(plain),
        Codec::Gzip | Codec::Deflate => {
            compress_deflate(codec, plain, level.unwrap_or(DEFLATE_LEVEL))
        }
        Codec::Zstd => compress_zstd(plain, level.unwrap_or(ZSTD_LEVEL)),
        Codec::Snappy => compress_snappy(plain),
        Codec::SnappyFramed => {
            let mut encoder = snap::write::FrameEncoder::new(Vec::with_capacity(plain.len() / 2));
            encoder
                .write_all(plain)
                .expect("writing to a Vec cannot fail");
            // The header is written with the first block, and an empty body has none.
            if plain.is_empty() {
                return Bytes::from_static(super::SNAPPY_STREAM);
            }
            encoder
                .into_inner()
                .expect("writing to a Vec cannot fail")
                .into()
        }
        Codec::Lz4 => {
            let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(
                lz4_flex::frame::FrameInfo::new().content_checksum(true),
                Vec::with_capacity(plain.len() / 2),
            );
            encoder
                .write_all(plain)
                .expect("writing to a Vec cannot fail");
            encoder
                .finish()
                .expect("writing to a Vec cannot fail")
                .into()
        }
    }
}

fn compress_snappy(plain: &[u8]) -> Bytes {
    SNAPPY.with_borrow_mut(|(encoder, scratch)| {
        let bound = snap::raw::max_compress_len(plain.len());
        if scratch.len() < bound {
            scratch.resize(bound, 0);
        }

        let length = encoder.compress(plain, scratch);
        let length = length.expect("the length of a body fits into 32 bits");
        let compressed = Bytes::copy_from_slice(&scratch[..length]);
        if scratch.len() > SCRATCH_BYTES_MAX {
            *scratch = Vec::new();
        }
        compressed
    })
}

/// A Snappy block is its uncompressed length followed by elements that only refer back within the
/// block. The elements of several blocks can therefore be concatenated under one length.
pub(super) fn join_snappy<'b>(blocks: impl Iterator<Item = &'b Bytes> + Clone) -> Option<Bytes> {
    let mut plain_length = 0;
    let mut compressed_length = 0;
    for block in blocks.clone() {
        plain_length += snap::raw::decompress_len(block).ok()? as u64;
        compressed_length += block.len();
    }
    // Decoders do not accept more.
    u32::try_from(plain_length).ok()?;

    let mut joined = Vec::with_capacity(compressed_length + size_of::<u64>());
    while plain_length >= 0x80 {
        joined.push(plain_length as u8 | 0x80);
        plain_length >>= 7;
    }
    joined.push(plain_length as u8);

    for block in blocks {
        let header = block.iter().take_while(|byte| **byte & 0x80 != 0).count();
        joined.extend_from_slice(&block[header + 1..]);
    }
    Some(joined.into())
}

fn compress_gzip(plain: &[u8]) -> Bytes {
    if plain.len() < SMALL_BODY_BYTES {
        return compress_deflate(Codec::Gzip, plain, 1);
    }

    let mut compressed = GZIP.with_borrow_mut(|encoder| encoder.compress(plain));
    compressed.shrink_to_fit();
    compressed.into()
}

pub(super) fn compress_parts(
    codec: Codec,
    plain_bytes: usize,
    parts: &mut dyn Iterator<Item = Result<Bytes, CodecError>>,
) -> Result<Bytes, CodecError> {
    if codec != Codec::Gzip || plain_bytes < SMALL_BODY_BYTES {
        return Ok(match parts.collect::<Result<Vec<_>, _>>()?.as_slice() {
            [whole] => compress(codec, whole, None),
            parts => compress(codec, &parts.concat(), None),
        });
    }

    // Only one part is uncompressed at a time, so it stays in the CPU's cache.
    GZIP.with_borrow_mut(|encoder| {
        let mut member = encoder.start_member(plain_bytes);
        for part in parts {
            member.write(&part?);
        }
        Ok(member.finish().into())
    })
}

fn compress_deflate(codec: Codec, plain: &[u8], level: i32) -> Bytes {
    let level = level.clamp(0, 9);
    DEFLATE.with_borrow_mut(|slot| {
        slot.take_if(|deflater| deflater.level != level);
        let Deflater { context, .. } = slot.get_or_insert_with(|| Deflater {
            level,
            context: Compressor::new(CompressionLvl::new(level).unwrap_or_default()),
        });

        // Telemetry almost always fits in half of the worst-case size.
        let bound = context.gzip_compress_bound(plain.len());
        let mut attempt = |capacity: usize| {
            let mut compressed = vec![0; capacity];
            let length = match codec {
                Codec::Gzip => context.gzip_compress(plain, &mut compressed),
                _ => context.zlib_compress(plain, &mut compressed),
            };
            compressed.truncate(length.ok()?);
            compressed.shrink_to_fit();
            Some(Bytes::from(compressed))
        };

        attempt(bound.min(bound / 2 + DEFLATE_SPARE_BYTES))
            .or_else(|| attempt(bound))
            .expect("the buffer has libdeflate's worst-case size")
    })
}

fn compress_zstd(plain: &[u8], level: i32) -> Bytes {
    // zstd also has negative levels, but no exporter needs them.
    let level = level.clamp(1, zstd_safe::max_c_level());
    ZSTD.with_borrow_mut(|context| {
        let mut compressed = Vec::with_capacity(zstd_safe::compress_bound(plain.len()));
        context
            .set_parameter(CParameter::CompressionLevel(level))
            .and_then(|_| context.compress2(&mut compressed, plain))
            .expect("the level is valid and the buffer has zstd's worst-case size");
        compressed.shrink_to_fit();
        compressed.into()
    })
}
