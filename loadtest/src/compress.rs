//! The content encodings of OTLP that the generator writes and the backends read.

use std::{
    fmt,
    io::{Read, Write},
    str::FromStr,
};

use flate2::{Compression, bufread::GzDecoder, write::GzEncoder};

use crate::{Error, error::ErrorContext};

/// The maximum decompressed body size, as the OTLP specification recommends.
pub const BODY_BYTES_MAX: usize = 64 << 20;

/// Gzip's level: the default of the SDKs' and Collectors' libraries.
const GZIP_LEVEL: u32 = 6;

/// Zstandard's level: the default of its library.
const ZSTD_LEVEL: i32 = 3;

/// How a body is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum BodyEncoding {
    /// Uncompressed.
    Identity,
    /// One gzip member.
    Gzip,
    /// One Zstandard frame.
    Zstd,
}

impl BodyEncoding {
    /// The name in `content-encoding` and `grpc-encoding`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Identity => "identity",
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
        }
    }

    /// `body` in this encoding.
    pub fn compress(self, body: &[u8]) -> Result<Vec<u8>, Error> {
        let operation = || format!("compress with {self}");
        match self {
            Self::Identity => Ok(body.to_vec()),
            Self::Gzip => {
                let buffer = Vec::with_capacity(body.len() / 3);
                let mut encoder = GzEncoder::new(buffer, Compression::new(GZIP_LEVEL));
                encoder.write_all(body).context(operation)?;
                encoder.finish().context(operation)
            }
            Self::Zstd => zstd::bulk::compress(body, ZSTD_LEVEL).context(operation),
        }
    }

    /// Decompresses `body`, up to [`BODY_BYTES_MAX`].
    ///
    /// Multi-member gzip is an error. Most receivers read only the first member, so the rest must
    /// not count as delivered here.
    pub fn decompress(self, body: &[u8]) -> Result<Vec<u8>, Error> {
        let operation = || format!("decompress {self}");
        let mut out = Vec::with_capacity((body.len() * 4).min(BODY_BYTES_MAX));
        match self {
            Self::Identity => out.extend_from_slice(body),
            Self::Gzip => {
                let mut decoder = GzDecoder::new(body).take(BODY_BYTES_MAX as u64 + 1);
                decoder.read_to_end(&mut out).context(operation)?;
                if !decoder.into_inner().into_inner().is_empty() && out.len() <= BODY_BYTES_MAX {
                    return Err(Error::new("gzip body has more than one member"));
                }
            }
            Self::Zstd => {
                let decoder = zstd::stream::read::Decoder::with_buffer(body).context(operation)?;
                decoder
                    .take(BODY_BYTES_MAX as u64 + 1)
                    .read_to_end(&mut out)
                    .context(operation)?;
            }
        }
        if out.len() > BODY_BYTES_MAX {
            return Err(Error::new(format!(
                "body is over {BODY_BYTES_MAX} bytes uncompressed"
            )));
        }
        Ok(out)
    }
}

impl fmt::Display for BodyEncoding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.as_str())
    }
}

impl FromStr for BodyEncoding {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        match text {
            "identity" | "none" | "" => Ok(Self::Identity),
            "gzip" => Ok(Self::Gzip),
            "zstd" => Ok(Self::Zstd),
            _ => Err(Error::new(format!(
                "unknown encoding {text:?}, expected none, gzip or zstd"
            ))),
        }
    }
}

/// Decompresses a snappy block, up to [`BODY_BYTES_MAX`]. Returns `None` if it is malformed.
pub(crate) fn decompress_snappy(body: &[u8]) -> Option<Vec<u8>> {
    let length = snap::raw::decompress_len(body).ok()?;
    if length > BODY_BYTES_MAX {
        return None;
    }
    snap::raw::Decoder::new().decompress_vec(body).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compression_round_trips() {
        let body: Vec<u8> = (0..10_000u32).flat_map(|n| (n * n).to_le_bytes()).collect();
        for encoding in [
            BodyEncoding::Identity,
            BodyEncoding::Gzip,
            BodyEncoding::Zstd,
        ] {
            let compressed = encoding.compress(&body).unwrap();
            assert_eq!(
                encoding.decompress(&compressed).unwrap(),
                body,
                "{encoding}"
            );
            if encoding != BodyEncoding::Identity {
                assert!(
                    encoding
                        .decompress(&compressed[..compressed.len() / 2])
                        .is_err()
                );
            }
        }
    }

    #[test]
    fn bombs_and_second_members_are_refused() {
        let zeros = vec![0; BODY_BYTES_MAX + 1];
        for encoding in [BodyEncoding::Gzip, BodyEncoding::Zstd] {
            let bomb = encoding.compress(&zeros).unwrap();
            assert!(encoding.decompress(&bomb).is_err(), "{encoding}");
        }
        let mut two = BodyEncoding::Gzip.compress(b"one").unwrap();
        two.extend(BodyEncoding::Gzip.compress(b"two").unwrap());
        assert!(BodyEncoding::Gzip.decompress(&two).is_err());
    }
}
