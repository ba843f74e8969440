//! Keeps the uncompressed bodies of the newest records that were compressed for the WAL, so that a
//! reader that keeps up need not decompress them.

use std::sync::LazyLock;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    OtlpFrame,
    fifo_cache::{FifoCache, cache_key},
};

static BODIES: LazyLock<Mutex<FifoCache<Bytes>>> = LazyLock::new(|| Mutex::new(FifoCache::new(0)));

/// Whether a frame is small enough for a cache of `bytes_max`.
pub(crate) fn admits(frame: &OtlpFrame, bytes_max: u64) -> bool {
    frame.plain_length <= bytes_max / 2
}

/// Caches the body of a Snappy frame, and evicts the oldest bodies beyond `bytes_max`.
pub(crate) fn insert(frame: &OtlpFrame, plain: Bytes, bytes_max: u64) {
    if admits(frame, bytes_max)
        && let Some(key) = cache_key(frame)
    {
        let (plain, bytes) = with_known_capacity(plain);
        let mut bodies = BODIES.lock();
        bodies.set_bytes_max(bytes_max as usize);
        bodies.insert(key, plain, bytes);
    }
}

/// The uncompressed body of a frame, if it is cached.
pub(crate) fn get(frame: &OtlpFrame) -> Option<Bytes> {
    let key = cache_key(frame)?;
    BODIES.lock().get(key).cloned()
}

/// Returns a body with the most memory that it holds. A slice of a larger buffer is copied.
fn with_known_capacity(body: Bytes) -> (Bytes, usize) {
    let length = body.len();
    match body.try_into_mut() {
        Ok(mut own) => {
            if own.try_reclaim(length / 4) {
                (Bytes::copy_from_slice(&own), length)
            } else {
                let capacity = own.capacity();
                (own.freeze(), capacity)
            }
        }
        Err(shared) => (Bytes::copy_from_slice(&shared), length),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_body_that_fills_its_own_buffer_is_kept_without_a_copy() {
        for (range, is_copied) in [(0..9000, false), (0..2000, true), (7000..9000, true)] {
            let body = Bytes::from(vec![7; 9000]).slice(range);
            let address = body.as_ptr();
            let (kept, bytes) = with_known_capacity(body);
            assert_eq!((kept.as_ptr() != address, bytes), (is_copied, kept.len()));
        }
    }
}
