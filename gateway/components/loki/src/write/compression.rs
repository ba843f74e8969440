//! Compresses requests before they are queued, under light load.
//!
//! A request that arrives alone is usually sent alone, in the frame in which it is queued. Early
//! compression then saves disk writes at no cost. Under heavy load, requests are merged, and would be
//! compressed twice.

use std::{ops::RangeInclusive, time::Duration};

use bytes::Bytes;
use engine::batch::{Codec, OtlpFrame};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Batches that are this far apart are a light load. It is half of the default `batch_wait`.
const LIGHT_LOAD_GAP: Duration = Duration::from_millis(500);

/// A smaller body saves no disk block, and a larger one would block the runtime thread.
const COMPRESSED_BYTES: RangeInclusive<usize> = (4 << 10)..=(128 << 10);

/// When a component received its last batch.
#[derive(Default)]
pub(super) struct BatchArrivals(Mutex<Option<Instant>>);

impl BatchArrivals {
    /// Records a batch, and returns whether the load is light.
    pub(super) fn record(&self) -> bool {
        let last = self.0.lock().replace(Instant::now());
        last.is_some_and(|last| last.elapsed() >= LIGHT_LOAD_GAP)
    }
}

/// Returns the frame in which to queue a request body.
pub(super) fn queue_frame(body: &Bytes, is_light_load: bool) -> OtlpFrame {
    let (codec, bytes) = if is_light_load && COMPRESSED_BYTES.contains(&body.len()) {
        (Codec::Snappy, Codec::Snappy.compress(body))
    } else {
        (Codec::Identity, body.clone())
    };
    OtlpFrame {
        codec,
        bytes,
        plain_length: body.len() as u64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_light_load_is_compressed() {
        let arrivals = BatchArrivals::default();
        arrivals.record();
        for (gap_milliseconds, length, codec) in [
            (1000, 50_000, Codec::Snappy),
            (250, 50_000, Codec::Identity),
            (1000, 500, Codec::Identity),
            (1000, 500_000, Codec::Identity),
        ] {
            tokio::time::sleep(Duration::from_millis(gap_milliseconds)).await;
            let body = Bytes::from(vec![b'x'; length]);
            let frame = queue_frame(&body, arrivals.record());
            assert_eq!(frame.codec, codec);
            assert_eq!(
                codec.decompress(&frame.bytes, frame.plain_length).unwrap(),
                body
            );
        }
    }
}
