//! How batches of records are compressed.

use std::io::{self, Read, Write};

use bytes::Bytes;
use flate2::{read::MultiGzDecoder, write::GzEncoder};
use kafka_protocol::records::Compression;

/// Bytes that a batch may have without compression: brokers take a megabyte with it, unless they were told otherwise.
const BATCH_BYTES_MAX: u64 = 256 << 20;

/// What the blocks of snappy begin with that Java writes: a name, and twice the number 1.
const BLOCKS: &[u8] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";

/// How much of them is the name.
const BLOCKS_NAME: &[u8] = BLOCKS.split_at(8).0;

/// A way to compress, and how hard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Method {
    /// Which one.
    pub codec: Codec,
    /// On its own scale; nothing for its usual one.
    pub level: Option<i32>,
}

/// A way to compress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Codec {
    /// Not at all.
    #[default]
    None,
    /// gzip.
    Gzip,
    /// Snappy, in blocks.
    Snappy,
    /// LZ4, in frames.
    Lz4,
    /// Zstandard.
    Zstd,
}

impl Codec {
    pub(crate) fn number(self) -> Compression {
        match self {
            Self::None => Compression::None,
            Self::Gzip => Compression::Gzip,
            Self::Snappy => Compression::Snappy,
            Self::Lz4 => Compression::Lz4,
            Self::Zstd => Compression::Zstd,
        }
    }
}

impl Method {
    pub(crate) fn compress(self, plain: &[u8]) -> io::Result<Vec<u8>> {
        match self.codec {
            Codec::None => Ok(plain.to_vec()),
            Codec::Gzip => {
                let level = self.level.and_then(|level| u32::try_from(level).ok());
                let level = level.map_or_else(flate2::Compression::default, |level| {
                    flate2::Compression::new(level.min(9))
                });
                let mut encoder = GzEncoder::new(Vec::new(), level);
                encoder.write_all(plain)?;
                encoder.finish()
            }
            Codec::Snappy => {
                let block = snap::raw::Encoder::new().compress_vec(plain)?;
                let length = u32::try_from(block.len()).map_err(io::Error::other)?;
                Ok([BLOCKS, &length.to_be_bytes(), &block].concat())
            }
            Codec::Lz4 => {
                let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
                encoder.write_all(plain)?;
                encoder.finish().map_err(io::Error::other)
            }
            Codec::Zstd => zstd::encode_all(plain, self.level.unwrap_or(0)),
        }
    }
}

/// What a batch has without compression.
///
/// # Errors
/// If it cannot be read, or is too large.
pub(crate) fn decompress(packed: &Bytes, codec: Compression) -> io::Result<Bytes> {
    let plain = match codec {
        Compression::None => return Ok(packed.clone()),
        Compression::Gzip => read(MultiGzDecoder::new(&packed[..]))?,
        Compression::Snappy => unsnap(packed)?,
        Compression::Lz4 => read(lz4_flex::frame::FrameDecoder::new(&packed[..]))?,
        Compression::Zstd => read(zstd::Decoder::new(&packed[..])?)?,
    };
    Ok(plain.into())
}

fn read(from: impl Read) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    from.take(BATCH_BYTES_MAX + 1).read_to_end(&mut plain)?;
    check(plain.len())?;
    Ok(plain)
}

fn check(length: usize) -> io::Result<()> {
    match length as u64 > BATCH_BYTES_MAX {
        true => Err(io::Error::other("a batch is too large")),
        false => Ok(()),
    }
}

/// Reads snappy with blocks, as Java writes it, and without, as others do.
fn unsnap(packed: &[u8]) -> io::Result<Vec<u8>> {
    let mut decoder = snap::raw::Decoder::new();
    let mut plain = Vec::new();
    let mut add = |block: &[u8]| {
        check(snap::raw::decompress_len(block)?.saturating_add(plain.len()))?;
        plain.extend(decoder.decompress_vec(block)?);
        io::Result::Ok(())
    };
    if !packed.starts_with(BLOCKS_NAME) {
        add(packed)?;
        return Ok(plain);
    }
    let mut rest = packed.get(BLOCKS.len()..).unwrap_or_default();
    while let Some((length, after)) = rest.split_first_chunk::<4>() {
        let length = u32::from_be_bytes(*length) as usize;
        let block = after.get(..length);
        add(block.ok_or_else(|| io::Error::other("a block is cut off"))?)?;
        rest = &after[length..];
    }
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_compressed_is_read_again() {
        let plain = b"a line, and a line, and a line".repeat(1000);
        for codec in [
            Codec::None,
            Codec::Gzip,
            Codec::Snappy,
            Codec::Lz4,
            Codec::Zstd,
        ] {
            let packed = Method { codec, level: None }.compress(&plain).unwrap();
            assert!(codec == Codec::None || packed.len() < plain.len() / 10);
            let again = decompress(&packed.into(), codec.number()).unwrap();
            assert!(again[..] == plain[..], "{codec:?}");
        }
        let bare = snap::raw::Encoder::new().compress_vec(&plain).unwrap();
        let again = decompress(&bare.into(), Compression::Snappy).unwrap();
        assert!(again[..] == plain[..]);
    }

    #[test]
    fn what_is_cut_off_or_too_large_is_refused() {
        let cut = [BLOCKS, &[0, 0, 1, 0, 1, 2]].concat();
        assert!(decompress(&cut.into(), Compression::Snappy).is_err());
        // A block that says that it has four gigabytes.
        let large = vec![0xff, 0xff, 0xff, 0xff, 0x0f, 0];
        assert!(decompress(&large.into(), Compression::Snappy).is_err());
    }
}
