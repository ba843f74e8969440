//! Compresses calls between nodes, because traffic between zones costs far more than CPU.
//!
//! A call is one zstd frame that declares its uncompressed size. Its requests usually repeat each
//! other's labels and resources, so they are compressed together.

use std::io::{self, Write};

use bytes::Bytes;
use zstd::zstd_safe::get_frame_content_size;

use super::{PeerRequest, wire::decode_refusal};
use crate::{
    batch::{Codec, CodecError, Refusal, copy_cost, offload},
    net::reservation::RequestReservation,
};

const ZSTD_LEVEL: i32 = 1;

/// Compressing less saves too little.
const COMPRESSIBLE_BYTES_MIN: usize = 256;

/// A larger call is streamed into the encoder, so that it is not in memory twice.
const COPIED_BYTES_MAX: usize = 1 << 20;

/// Whether the requests have enough data that is not compressed yet.
pub(super) fn is_compressible(requests: &[PeerRequest]) -> bool {
    let plain = requests.iter().filter(|request| {
        let shard = request.otlp.as_ref();
        shard.is_none_or(|shard| shard.frame().codec == Codec::Identity)
    });
    plain.map(|request| request.body.len()).sum::<usize>() >= COMPRESSIBLE_BYTES_MIN
}

/// Compresses the parts of a message. Returns `None` unless that makes it smaller.
pub(super) async fn compress(parts: Vec<Bytes>) -> Option<Bytes> {
    let length: usize = parts.iter().map(Bytes::len).sum();
    let compressed = offload(length, move || {
        if length <= COPIED_BYTES_MAX {
            Some(Codec::Zstd.compress_at(&parts.concat(), ZSTD_LEVEL))
        } else {
            compress_stream(&parts, length).ok()
        }
    });
    compressed.await.ok()?.filter(|bytes| bytes.len() < length)
}

fn compress_stream(parts: &[Bytes], length: usize) -> io::Result<Bytes> {
    let mut encoder = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
    encoder.set_pledged_src_size(Some(length as u64))?;
    for part in parts {
        encoder.write_all(part)?;
    }
    Ok(encoder.finish()?.into())
}

/// Reserves the declared size of a message, which may be up to `limit`, and decompresses it.
///
/// # Errors
/// If it does not fit, or is corrupt. Corruption is retryable, because the client did not cause it.
pub(super) async fn decompress(
    message: Bytes,
    limit: u64,
    reservation: &mut RequestReservation,
) -> Result<Bytes, Refusal> {
    let Ok(Some(length)) = get_frame_content_size(&message) else {
        return Err(decode_refusal(
            "the compressed message does not declare its size".to_owned(),
        ));
    };
    if length > limit {
        return Err(reservation.decompression_refusal(&CodecError::TooLarge { limit }));
    }
    reservation.reserve(length)?;

    let inflate = move || Codec::Zstd.decompress(&message, length);
    offload(copy_cost(length as usize), inflate)
        .await
        .map_err(|error| decode_refusal(error.to_string()))?
        .map_err(|error| decode_refusal(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{MemoryBudget, RefusalKind};

    const LIMIT: u64 = 4 << 20;

    #[tokio::test]
    async fn message_round_trips_and_is_charged_exactly() {
        for length in [1000, 2 * COPIED_BYTES_MAX] {
            let parts = vec![Bytes::from_static(b"head"), vec![7; length].into()];
            let compressed = compress(parts.clone()).await.unwrap();
            let mut reservation = RequestReservation::new(MemoryBudget::new(LIMIT));
            let plain = decompress(compressed, LIMIT, &mut reservation)
                .await
                .unwrap();
            assert_eq!(plain, parts.concat());
            assert_eq!(reservation.bytes(), plain.len() as u64);
        }
    }

    #[tokio::test]
    async fn incompressible_message_is_not_compressed() {
        assert_eq!(compress(vec![(0..=u8::MAX).collect()]).await, None);
    }

    #[tokio::test]
    async fn message_above_the_limit_or_the_budget_is_refused() {
        let message = Codec::Zstd.compress(&[7; 10_000]);
        for (limit, budget) in [(9_999, LIMIT), (LIMIT, 1000)] {
            let mut reservation = RequestReservation::new(MemoryBudget::new(budget));
            let result = decompress(message.clone(), limit, &mut reservation).await;
            assert_eq!(result.unwrap_err().kind, RefusalKind::TooLarge);
        }
    }

    #[tokio::test]
    async fn corrupt_message_is_retryable() {
        let valid = Codec::Zstd.compress(&[7; 10_000]);
        let truncated = valid.slice(..valid.len() - 1);
        let longer_than_declared = Bytes::from(valid.repeat(2));
        for message in [
            truncated,
            longer_than_declared,
            Bytes::from_static(b"plain"),
        ] {
            let mut reservation = RequestReservation::new(MemoryBudget::new(LIMIT));
            let result = decompress(message, LIMIT, &mut reservation).await;
            assert!(result.unwrap_err().is_retryable());
        }
    }
}
