//! Properties of the `compression` crate.

use std::io::Read;

use bytes::Bytes;
use compression::{Codec, CodecError};

const LIMIT: u64 = 1 << 16;

/// Decompression reserves its output and observes the limit exactly, and compression restores the
/// output. The first byte selects the codec.
pub fn check_decompress(input: &[u8]) -> u64 {
    let Some((&selector, body)) = input.split_first() else {
        return 0;
    };
    let codec = Codec::ALL[usize::from(selector) % Codec::ALL.len()];
    let body = Bytes::copy_from_slice(body);

    let mut reserved = 0;
    let inflated = codec.inflate(&body, LIMIT, &mut |bytes| {
        reserved += bytes;
        Ok(())
    });
    // A large zstd window holds a second copy.
    assert!(reserved <= 2 * (LIMIT + 1));
    let Ok(plain) = inflated.map(|inflated| inflated.bytes) else {
        return 0;
    };

    // An accepted body can be forwarded unchanged.
    assert!(codec != Codec::Gzip || read_gzip_strictly(&body).as_ref() == Some(&plain));

    let length = plain.len() as u64;
    assert!(codec == Codec::Identity || reserved >= length);
    // Delivery decompresses a queued body with its length as the limit.
    assert_eq!(codec.decompress(&body, length).as_ref(), Ok(&plain));
    if let Some(limit) = length.checked_sub(1) {
        assert_eq!(
            codec.decompress(&body, limit),
            Err(CodecError::TooLarge { limit })
        );
    }

    assert_eq!(
        codec.decompress(&codec.compress(&plain), length).as_ref(),
        Ok(&plain)
    );
    // The default gzip encoder is hand-written, so an independent decoder reads its output.
    assert_eq!(
        read_gzip_strictly(&Codec::Gzip.compress(&plain)),
        Some(plain)
    );
    1
}

fn read_gzip_strictly(body: &[u8]) -> Option<Bytes> {
    let mut plain = Vec::new();
    flate2::read::MultiGzDecoder::new(body)
        .read_to_end(&mut plain)
        .ok()?;
    Some(plain.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutation::check_mutated_seeds;

    #[test]
    fn mutated_decompress_input_is_decoded_or_rejected() {
        check_mutated_seeds("decompress", check_decompress);
    }
}
