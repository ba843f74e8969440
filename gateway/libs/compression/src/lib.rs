//! Compression formats, and their names in HTTP and gRPC.
//!
//! A compressed body is stored and forwarded without recompression, so a codec identifies the exact
//! format. That is why there are two Snappy variants: `snappy` means the block format in HTTP and
//! the framed format in gRPC, and the two are incompatible.

mod compress;
mod inflate;

use std::{fmt, str::FromStr};

use bytes::Bytes;

/// First bytes of every framed snappy stream.
const SNAPPY_STREAM: &[u8] = b"\xff\x06\x00\x00sNaPpY";

/// A compression format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Codec {
    /// Not compressed.
    #[default]
    Identity,
    /// RFC 1952, one member or several.
    Gzip,
    /// RFC 8878, one frame or several.
    Zstd,
    /// zlib (RFC 1950), which HTTP calls `deflate` and OpenTelemetry also `zlib`. Raw deflate (RFC
    /// 1951) is accepted too, because Loki and its clients send it under this name.
    Deflate,
    /// Snappy's block format: one block, prefixed with its uncompressed length.
    Snappy,
    /// Snappy's framing format: a stream of checksummed blocks.
    SnappyFramed,
    /// LZ4's frame format.
    Lz4,
}

/// A decompressed body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecompressedBody {
    /// The uncompressed bytes.
    pub bytes: Bytes,
    /// Whether every receiver that supports the codec can read the compressed body. Some read only
    /// the first of several members or frames, and most reject raw deflate, so such bodies must be
    /// recompressed.
    pub is_usual: bool,
}

impl Codec {
    /// All codecs, in the order in which a server advertises them.
    pub const ALL: [Self; 7] = [
        Self::Identity,
        Self::Gzip,
        Self::Zstd,
        Self::Deflate,
        Self::Snappy,
        Self::SnappyFramed,
        Self::Lz4,
    ];

    /// Parses an HTTP `Content-Encoding`. Returns `None` unless it is exactly one supported codec.
    pub fn from_content_encoding(name: &str) -> Option<Self> {
        match name.trim().to_ascii_lowercase().as_str() {
            "" | "identity" => Some(Self::Identity),
            "gzip" => Some(Self::Gzip),
            "zstd" => Some(Self::Zstd),
            "deflate" | "zlib" => Some(Self::Deflate),
            "snappy" => Some(Self::Snappy),
            "x-snappy-framed" => Some(Self::SnappyFramed),
            "lz4" => Some(Self::Lz4),
            _ => None,
        }
    }

    /// Parses a `grpc-encoding` value.
    pub fn from_grpc_encoding(name: &str) -> Option<Self> {
        match name {
            "" | "identity" => Some(Self::Identity),
            "gzip" => Some(Self::Gzip),
            "zstd" => Some(Self::Zstd),
            "deflate" => Some(Self::Deflate),
            "snappy" => Some(Self::SnappyFramed),
            "lz4" => Some(Self::Lz4),
            _ => None,
        }
    }

    /// The `Content-Encoding` value for this codec, or `None` if the header is omitted.
    pub fn content_encoding(self) -> Option<&'static str> {
        match self {
            Self::Identity => None,
            other => Some(other.as_str()),
        }
    }

    /// The `grpc-encoding` value for this codec, or `None` if gRPC has no name for it.
    pub fn grpc_encoding(self) -> Option<&'static str> {
        match self {
            Self::Snappy => None,
            Self::SnappyFramed => Some("snappy"),
            other => Some(other.as_str()),
        }
    }

    /// The codec's unique name. It is the HTTP name, and is also used in the WAL.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Identity => "identity",
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
            Self::Deflate => "deflate",
            Self::Snappy => "snappy",
            Self::SnappyFramed => "x-snappy-framed",
            Self::Lz4 => "lz4",
        }
    }

    /// Detects the actual format. Until 2025, OpenTelemetry Collectors sent framed Snappy over HTTP
    /// under the name of the block format.
    #[must_use]
    pub fn recognise(self, bytes: &[u8]) -> Self {
        match self {
            Self::Snappy if bytes.starts_with(SNAPPY_STREAM) => Self::SnappyFramed,
            other => other,
        }
    }

    /// Compresses at the default level.
    pub fn compress(self, plain: &[u8]) -> Bytes {
        compress::compress(self, plain, None)
    }

    /// Compresses at a codec-specific level. The level is clamped to the codec's range, and ignored
    /// by codecs without levels.
    pub fn compress_at(self, plain: &[u8], level: i32) -> Bytes {
        compress::compress(self, plain, Some(level))
    }

    /// Compresses the concatenation of `parts`, which is `plain_bytes` long, at the default level.
    ///
    /// # Errors
    /// Returns the first error in `parts`.
    pub fn compress_parts(
        self,
        plain_bytes: usize,
        parts: &mut dyn Iterator<Item = Result<Bytes, CodecError>>,
    ) -> Result<Bytes, CodecError> {
        compress::compress_parts(self, plain_bytes, parts)
    }

    /// Joins compressed bodies without decompressing them. Returns `None` if the codec does not
    /// allow that.
    pub fn join<'b>(self, bodies: impl Iterator<Item = &'b Bytes> + Clone) -> Option<Bytes> {
        match self {
            Self::Snappy => compress::join_snappy(bodies),
            // Concatenation is valid gzip and zstd, but some receivers read only the first member.
            _ => None,
        }
    }

    /// Decompresses to at most `limit` bytes. It tolerates some invalid gzip, so use
    /// [`Codec::inflate`] to validate a body that will be forwarded.
    ///
    /// # Errors
    /// If the body is corrupt or exceeds the limit.
    pub fn decompress(self, body: &Bytes, limit: u64) -> Result<Bytes, CodecError> {
        if self == Self::Gzip
            && let Some(plain) = inflate::inflate_single_member(body, limit)
        {
            return Ok(plain);
        }

        self.inflate(body, limit, &mut |_| Ok(()))
            .map(|inflated| inflated.bytes)
    }

    /// Decompresses to at most `limit` bytes, and calls `admit` before each allocation.
    ///
    /// # Errors
    /// As [`Codec::decompress`], or if `admit` fails.
    pub fn inflate(
        self,
        body: &Bytes,
        limit: u64,
        admit: &mut dyn FnMut(u64) -> Result<(), BudgetExhausted>,
    ) -> Result<DecompressedBody, CodecError> {
        inflate::inflate_body(self, body, limit, admit)
    }
}

impl fmt::Display for Codec {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

impl FromStr for Codec {
    type Err = UnknownCodec;

    fn from_str(name: &str) -> Result<Self, UnknownCodec> {
        Self::ALL
            .into_iter()
            .find(|codec| codec.as_str() == name)
            .ok_or(UnknownCodec)
    }
}

/// The error for an unknown codec name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownCodec;

impl fmt::Display for UnknownCodec {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("unknown compression, expected one of")?;
        Codec::ALL
            .iter()
            .try_for_each(|codec| write!(formatter, " {codec}"))
    }
}

impl std::error::Error for UnknownCodec {}

/// A reservation did not fit into the available memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BudgetExhausted {
    /// Bytes requested.
    pub wanted: u64,
    /// Bytes that were available.
    pub free: u64,
}

impl fmt::Display for BudgetExhausted {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { wanted, free } = self;
        write!(
            formatter,
            "memory budget is used up: {wanted} bytes requested, {free} free"
        )
    }
}

impl std::error::Error for BudgetExhausted {}

/// Why a body could not be decompressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CodecError {
    /// The uncompressed body exceeds the limit.
    TooLarge {
        /// The limit, in bytes.
        limit: u64,
    },
    /// The body is not valid in the declared format.
    Corrupt {
        /// The declared format.
        codec: Codec,
        /// The cause.
        reason: &'static str,
    },
    /// Not enough memory is available.
    Exhausted(BudgetExhausted),
}

impl From<BudgetExhausted> for CodecError {
    fn from(exhausted: BudgetExhausted) -> Self {
        Self::Exhausted(exhausted)
    }
}

impl fmt::Display for CodecError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge { limit } => {
                write!(
                    formatter,
                    "body is larger than {limit} bytes when decompressed"
                )
            }
            Self::Corrupt { codec, reason } => write!(formatter, "body is not {codec}: {reason}"),
            Self::Exhausted(exhausted) => exhausted.fmt(formatter),
        }
    }
}

impl std::error::Error for CodecError {}

#[cfg(test)]
mod tests {
    use rand::{Rng, SeedableRng, rngs::StdRng};

    use super::*;

    /// Returns text that compresses like telemetry: repetitive, but without identical lines.
    fn sample_text(length: usize) -> Vec<u8> {
        let lines = (0_u32..).map(|n| format!("{n} level=info msg=\"request {}\"\n", n * 7919));
        let mut text = Vec::with_capacity(length + 64);
        for line in lines {
            text.extend_from_slice(line.as_bytes());
            if text.len() >= length {
                text.truncate(length);
                return text;
            }
        }
        text
    }

    fn compressing_codecs() -> impl Iterator<Item = Codec> {
        Codec::ALL
            .into_iter()
            .filter(|codec| *codec != Codec::Identity)
    }

    #[test]
    fn compression_round_trips() {
        for codec in Codec::ALL {
            for length in [0, 1, 100, 65_536, 300_000] {
                let plain = sample_text(length);
                let compressed = codec.compress(&plain);
                let unpacked = codec.decompress(&compressed, length as u64);
                assert!(unpacked.as_deref() == Ok(&plain[..]), "{codec} {length}");
                assert!(
                    length < 65_536 || codec == Codec::Identity || compressed.len() < length / 2
                );
            }
        }
    }

    #[test]
    fn snappy_blocks_are_joined_without_recompression() {
        let pieces = [
            sample_text(70_000),
            Vec::new(),
            sample_text(10),
            sample_text(300),
        ];
        let compressed = pieces.each_ref().map(|piece| Codec::Snappy.compress(piece));
        let joined = Codec::Snappy.join(compressed.iter()).unwrap();
        let plain = Codec::Snappy.decompress(&joined, 1 << 20);
        assert!(plain.as_deref() == Ok(&pieces.concat()[..]));
        assert_eq!(Codec::Gzip.join(compressed.iter()), None);
        let broken = Bytes::from_static(&[0xff; 12]);
        assert_eq!(Codec::Snappy.join([&broken].into_iter()), None);
    }

    #[test]
    fn data_after_a_gzip_member_is_read_even_if_it_ends_like_that_member() {
        let plain = sample_text(5000);
        let member = Codec::Gzip.compress(&plain);
        let decompress = |body: Vec<u8>| Codec::Gzip.decompress(&body.into(), 1 << 20);

        assert!(decompress(member.repeat(2)).unwrap() == plain.repeat(2));
        assert!(decompress([&member[..], &member[member.len() - 8..]].concat()).is_err());
    }

    /// Backends reject such a body, but one that is already in a WAL must stay readable.
    #[test]
    fn gzip_with_a_reserved_symbol_fails_validation() {
        let body = Bytes::from_static(include_bytes!("../tests/reserved-symbol.gz"));

        let validated = Codec::Gzip.inflate(&body, 1 << 20, &mut |_| Ok(()));
        assert!(matches!(validated, Err(CodecError::Corrupt { .. })));
        assert_eq!(Codec::Gzip.decompress(&body, 1140).unwrap().len(), 1140);
    }

    #[test]
    fn levels_are_applied_and_clamped() {
        let plain = sample_text(100_000);
        for codec in [Codec::Gzip, Codec::Zstd, Codec::Deflate] {
            let fast = codec.compress_at(&plain, 1);
            let small = codec.compress_at(&plain, 9);
            assert_ne!(small.len(), fast.len(), "{codec}");
            for level in [i32::MIN, i32::MAX] {
                let compressed = codec.compress_at(&plain, level);
                let unpacked = codec.decompress(&compressed, 100_000);
                assert!(unpacked.as_deref() == Ok(&plain[..]), "{codec} {level}");
            }
        }
    }

    #[test]
    fn limit_is_exact() {
        let plain = sample_text(200_000);
        for codec in Codec::ALL {
            let compressed = codec.compress(&plain);
            assert!(codec.decompress(&compressed, 200_000).is_ok(), "{codec}");
            let refused = codec
                .decompress(&compressed, 199_999)
                .map(|plain| plain.len());
            assert_eq!(
                refused,
                Err(CodecError::TooLarge { limit: 199_999 }),
                "{codec}"
            );
        }
    }

    #[test]
    fn compression_bombs_stay_within_the_limit() {
        let zeros = vec![0; 64 << 20];
        for codec in compressing_codecs() {
            let bomb = codec.compress(&zeros);
            let mut reserved = 0;
            let response = codec.inflate(&bomb, 8 << 20, &mut |bytes| {
                reserved += bytes;
                Ok(())
            });
            assert!(
                matches!(response, Err(CodecError::TooLarge { .. })),
                "{codec}"
            );
            assert!(reserved <= (8 << 20) + 1, "{codec} took {reserved}");
        }
    }

    #[test]
    fn growing_buffer_and_its_copy_fit_the_limit() {
        let limit = 1 << 20;
        let body = Codec::Gzip.compress(&sample_text(60_000)).repeat(20);
        let mut capacity = 0;
        let response = Codec::Gzip.inflate(&body.into(), limit, &mut |bytes| {
            assert!(capacity <= limit / 2 + 1, "copied {capacity} bytes");
            capacity += bytes;
            Ok(())
        });
        assert_eq!(response.err(), Some(CodecError::TooLarge { limit }));
    }

    /// A flood of identical stack traces compresses by a factor of several hundred.
    #[test]
    fn high_compression_ratios_are_accepted() {
        for codec in compressing_codecs() {
            let compressed = codec.compress_at(&vec![b'x'; 8 << 20], 9);
            let plain = codec.decompress(&compressed, 8 << 20);
            assert_eq!(plain.map(|plain| plain.len()), Ok(8 << 20), "{codec}");
        }
    }

    #[test]
    fn declared_length_does_not_reserve_memory() {
        let gzip = Codec::Gzip.compress(b"short");
        let gzip = [&gzip[..gzip.len() - 4], &[0xff; 4]].concat();
        // A zstd frame and a Snappy block that each declare 2^30 bytes and contain almost none.
        let zstd = b"\x28\xb5\x2f\xfd\xa0\x00\x00\x00\x40\x09\x00\x00x".to_vec();
        let snappy = b"\x80\x80\x80\x80\x04\x00x".to_vec();
        for (codec, body) in [
            (Codec::Gzip, gzip),
            (Codec::Zstd, zstd),
            (Codec::Snappy, snappy),
        ] {
            let mut reserved = 0;
            let response = codec.inflate(&body.into(), 1 << 30, &mut |bytes| {
                reserved += bytes;
                Ok(())
            });
            assert!(
                matches!(response, Err(CodecError::Corrupt { .. })),
                "{codec}"
            );
            assert!(reserved <= (1 << 20) + 1, "{codec} took {reserved}");
        }
    }

    /// Go's `flate` package writes this format, so Loki clients send it.
    #[test]
    fn raw_deflate_is_accepted() {
        let plain = sample_text(70_000);
        let zlib = Codec::Deflate.compress(&plain);
        let raw = zlib.slice(2..zlib.len() - 4);
        let inflate = |body: &Bytes| Codec::Deflate.inflate(body, 1 << 20, &mut |_| Ok(()));
        let zlib = inflate(&zlib).unwrap();
        let raw = inflate(&raw).unwrap();
        assert!(zlib.bytes == plain && raw.bytes == plain);
        assert!(zlib.is_usual && !raw.is_usual);
    }

    #[test]
    fn memory_is_reserved_before_allocation() {
        for codec in compressing_codecs() {
            let compressed = codec.compress(&sample_text(300_000));
            let none = BudgetExhausted { wanted: 1, free: 0 };
            let response = codec.inflate(&compressed, 1 << 20, &mut |_| Err(none));
            assert_eq!(response.err(), Some(CodecError::Exhausted(none)), "{codec}");
        }
    }

    #[test]
    fn truncated_and_corrupt_bodies_are_rejected() {
        let plain = sample_text(3_000);
        for codec in compressing_codecs() {
            let compressed = codec.compress(&plain);
            for end in 0..compressed.len() {
                let response = codec.decompress(&compressed.slice(..end), 1 << 20);
                assert!(
                    response.as_deref() != Ok(&plain[..]),
                    "{codec} cut at {end}"
                );
                let may_be_empty = codec == Codec::SnappyFramed && end <= SNAPPY_STREAM.len();
                assert!(response.is_err() || may_be_empty, "{codec} cut at {end}");
            }
            let mut corrupt = compressed.to_vec();
            let middle = corrupt.len() / 2;
            corrupt[middle] ^= 0x10;
            let response = codec.decompress(&corrupt.into(), 1 << 20);
            assert!(response.as_deref() != Ok(&plain[..]), "{codec}");
        }
    }

    #[test]
    fn mutated_body_stays_within_the_limit_and_does_not_affect_the_next() {
        let mut random = StdRng::seed_from_u64(1);
        let plain = sample_text(200);
        for codec in compressing_codecs() {
            let valid = codec.compress(&plain);
            for _ in 0..300 {
                let mut body = valid.repeat(random.random_range(1..=2));
                let offset = random.random_range(0..body.len());
                body[offset] = random.random();

                if let Ok(output) = codec.decompress(&Bytes::from(body), 300) {
                    assert!(output.len() <= 300, "{codec}");
                }
                assert_eq!(codec.decompress(&valid, 300).unwrap(), plain, "{codec}");
            }
        }
    }

    #[test]
    fn trailing_bytes_are_rejected() {
        for codec in compressing_codecs() {
            let mut compressed = codec.compress(&sample_text(3_000)).to_vec();
            compressed.extend_from_slice(b"GARBAGE");
            let response = codec.decompress(&compressed.into(), 1 << 20);
            assert!(
                matches!(response, Err(CodecError::Corrupt { .. })),
                "{codec}"
            );
        }
    }

    #[test]
    fn concatenated_members_are_read_and_flagged() {
        let first = sample_text(70_000);
        let second = sample_text(90_000);
        for codec in [Codec::Gzip, Codec::Zstd, Codec::Lz4] {
            let compressed = [codec.compress(&first), codec.compress(&second)].concat();
            let inflated = codec
                .inflate(&compressed.into(), 1 << 20, &mut |_| Ok(()))
                .unwrap();
            assert!(!inflated.is_usual, "{codec}");
            assert!(
                inflated.bytes == [&first[..], &second[..]].concat(),
                "{codec}"
            );
        }
    }

    /// The Collector's encoder uses a window of 16 or 32 MiB at its higher levels.
    #[test]
    fn zstd_window_size_is_limited() {
        // Magic number, no content size, the window, one raw block of a byte.
        let frame = |window: u8| {
            let frame = [&b"\x28\xb5\x2f\xfd\x00"[..], &[window], b"\x09\x00\x00x"].concat();
            Codec::Zstd.decompress(&frame.into(), 1 << 30)
        };
        for exponent in [10, 23, 25, 27] {
            let response = frame((exponent - 10) << 3);
            assert_eq!(response.as_deref(), Ok(&b"x"[..]), "2^{exponent}");
        }
        let response = frame((28 - 10) << 3);
        assert!(
            matches!(response, Err(CodecError::Corrupt { .. })),
            "{response:?}"
        );
    }

    #[test]
    fn codec_names_round_trip() {
        for codec in Codec::ALL {
            assert_eq!(codec.as_str().parse(), Ok(codec));
            assert_eq!(Codec::from_content_encoding(codec.as_str()), Some(codec));
            if let Some(name) = codec.grpc_encoding() {
                assert_eq!(Codec::from_grpc_encoding(name), Some(codec));
            }
        }
        assert_eq!(Codec::from_content_encoding("zlib"), Some(Codec::Deflate));
        assert_eq!(Codec::from_content_encoding(" GZIP "), Some(Codec::Gzip));
        for unknown in ["br", "gzip, gzip", "*"] {
            assert_eq!(Codec::from_content_encoding(unknown), None);
            assert_eq!(Codec::from_grpc_encoding(unknown), None);
        }
        assert_eq!("br".parse::<Codec>(), Err(UnknownCodec));
    }

    #[test]
    fn framed_snappy_is_detected() {
        let framed = Codec::SnappyFramed.compress(b"abc");
        assert_eq!(Codec::Snappy.recognise(&framed), Codec::SnappyFramed);
        let block = Codec::Snappy.compress(b"abc");
        assert_eq!(Codec::Snappy.recognise(&block), Codec::Snappy);
        assert_eq!(Codec::Gzip.recognise(&framed), Codec::Gzip);
    }

    #[test]
    fn default_gzip_is_nearly_as_small_as_zlib_default() {
        let plain = sample_text(200_000);
        let mut zlib = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        std::io::Write::write_all(&mut zlib, &plain).unwrap();
        let ours = Codec::Gzip.compress(&plain).len();
        let zlib = zlib.finish().unwrap().len();
        assert!(ours * 100 <= zlib * 110, "{ours} and {zlib} bytes");
    }

    #[test]
    fn incompressible_body_round_trips() {
        let hashes = (0..30_000).map(|seed| xxhash_rust::xxh64::xxh64(b"", seed));
        let plain: Vec<u8> = hashes.flat_map(u64::to_le_bytes).collect();
        for codec in compressing_codecs() {
            let restored = codec.decompress(&codec.compress(&plain), 1 << 20);
            assert!(restored.as_deref() == Ok(&plain[..]), "{codec}");
        }
    }
}
