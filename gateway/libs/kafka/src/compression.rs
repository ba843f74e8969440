//! Compression of record batches.

use std::io::{self, Read, Write};

use bytes::Bytes;
use flate2::{read::MultiGzDecoder, write::GzEncoder};
use kafka_protocol::records::Compression;

/// Maximum decompressed size of a batch. By default, brokers accept 1 MB compressed.
const BATCH_BYTES_MAX: u64 = 256 << 20;

/// The header of Java's Snappy block format: the magic string and two version numbers.
const BLOCKS: &[u8] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";

/// The magic string of that header.
const BLOCKS_NAME: &[u8] = BLOCKS.split_at(8).0;

/// A codec and its compression level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompressionMethod {
    /// The codec.
    pub codec: CompressionCodec,
    /// The codec-specific level, or `None` for its default.
    pub level: Option<i32>,
}

/// A compression codec.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CompressionCodec {
    /// No compression.
    #[default]
    None,
    /// gzip.
    Gzip,
    /// Snappy, in Java's block format.
    Snappy,
    /// LZ4, in the frame format.
    Lz4,
    /// Zstandard.
    Zstd,
}

impl CompressionCodec {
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

impl CompressionMethod {
    pub(crate) fn compress(self, plain: &[u8]) -> io::Result<Vec<u8>> {
        match self.codec {
            CompressionCodec::None => Ok(plain.to_vec()),
            CompressionCodec::Gzip => {
                let level = self.level.and_then(|level| u32::try_from(level).ok());
                let level = level.map_or_else(flate2::Compression::default, |level| {
                    flate2::Compression::new(level.min(9))
                });
                let mut encoder = GzEncoder::new(Vec::new(), level);
                encoder.write_all(plain)?;
                encoder.finish()
            }
            CompressionCodec::Snappy => {
                let block = snap::raw::Encoder::new().compress_vec(plain)?;
                let length = u32::try_from(block.len()).map_err(io::Error::other)?;
                Ok([BLOCKS, &length.to_be_bytes(), &block].concat())
            }
            CompressionCodec::Lz4 => {
                let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
                encoder.write_all(plain)?;
                encoder.finish().map_err(io::Error::other)
            }
            CompressionCodec::Zstd => zstd::encode_all(plain, self.level.unwrap_or(0)),
        }
    }
}

/// Decompresses a batch.
///
/// # Errors
/// If the data is corrupt or too large.
pub(crate) fn decompress(compressed: &Bytes, codec: Compression) -> io::Result<Bytes> {
    let plain = match codec {
        Compression::None => return Ok(compressed.clone()),
        Compression::Gzip => read(MultiGzDecoder::new(&compressed[..]))?,
        Compression::Snappy => decompress_snappy(compressed)?,
        Compression::Lz4 => read(lz4_flex::frame::FrameDecoder::new(&compressed[..]))?,
        Compression::Zstd => read(zstd::Decoder::new(&compressed[..])?)?,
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
    if length as u64 > BATCH_BYTES_MAX {
        Err(io::Error::other("the decompressed batch is too large"))
    } else {
        Ok(())
    }
}

/// Decompresses Snappy in Java's block format, or in the raw format that other clients write.
fn decompress_snappy(compressed: &[u8]) -> io::Result<Vec<u8>> {
    let mut decoder = snap::raw::Decoder::new();
    let mut plain = Vec::new();
    let mut add = |block: &[u8]| {
        check(snap::raw::decompress_len(block)?.saturating_add(plain.len()))?;
        plain.extend(decoder.decompress_vec(block)?);
        io::Result::Ok(())
    };
    if !compressed.starts_with(BLOCKS_NAME) {
        add(compressed)?;
        return Ok(plain);
    }
    let mut rest = compressed.get(BLOCKS.len()..).unwrap_or_default();
    while let Some((length, after)) = rest.split_first_chunk::<4>() {
        let length = u32::from_be_bytes(*length) as usize;
        let block = after.get(..length);
        add(block.ok_or_else(|| io::Error::other("truncated Snappy block"))?)?;
        rest = &after[length..];
    }
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_all_codecs() {
        let plain = b"a line, and a line, and a line".repeat(1000);
        for codec in [
            CompressionCodec::None,
            CompressionCodec::Gzip,
            CompressionCodec::Snappy,
            CompressionCodec::Lz4,
            CompressionCodec::Zstd,
        ] {
            let compressed = CompressionMethod { codec, level: None }
                .compress(&plain)
                .unwrap();
            assert!(codec == CompressionCodec::None || compressed.len() < plain.len() / 10);
            let again = decompress(&compressed.into(), codec.number()).unwrap();
            assert!(again[..] == plain[..], "{codec:?}");
        }
        let bare = snap::raw::Encoder::new().compress_vec(&plain).unwrap();
        let again = decompress(&bare.into(), Compression::Snappy).unwrap();
        assert!(again[..] == plain[..]);
    }

    #[test]
    fn rejects_truncated_and_oversized_input() {
        let cut = [BLOCKS, &[0, 0, 1, 0, 1, 2]].concat();
        assert!(decompress(&cut.into(), Compression::Snappy).is_err());
        // A block that claims to hold four gigabytes.
        let large = vec![0xff, 0xff, 0xff, 0xff, 0x0f, 0];
        assert!(decompress(&large.into(), Compression::Snappy).is_err());
    }
}
