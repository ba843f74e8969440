//! Lets a worker reuse the body that the receiver decompressed, unless it lags behind.

use std::collections::VecDeque;

use crate::batch::{Codec, OtlpPayload};

/// Limits of the cache. It only has to hold the requests that arrive during one fsync.
const CACHED_REQUESTS_MAX: usize = 64;
const CACHED_BYTES_MAX: u64 = 4 << 20;

/// Compressed requests that were staged but not read yet, oldest first.
#[derive(Default)]
pub(super) struct RecentRequests {
    requests: VecDeque<OtlpPayload>,
    bytes: u64,
}

impl RecentRequests {
    pub(super) fn add(&mut self, request: &OtlpPayload) {
        if request.frame().codec == Codec::Identity || request_bytes(request) > CACHED_BYTES_MAX {
            return;
        }
        self.bytes += request_bytes(request);
        self.requests.push_back(request.clone());
        while (self.bytes > CACHED_BYTES_MAX || self.requests.len() > CACHED_REQUESTS_MAX)
            && let Some(oldest) = self.requests.pop_front()
        {
            self.bytes -= request_bytes(&oldest);
        }
    }

    /// Removes and returns the request with the same compressed bytes.
    pub(super) fn remove(&mut self, stored: &OtlpPayload) -> Option<OtlpPayload> {
        let index = self
            .requests
            .iter()
            .position(|request| request.frame() == stored.frame())?;
        self.bytes -= request_bytes(stored);
        self.requests.remove(index)
    }
}

fn request_bytes(request: &OtlpPayload) -> u64 {
    request.frame().plain_length + request.frame().bytes.len() as u64
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protos::Signal;

    use super::*;
    use crate::batch::OtlpFrame;

    fn sample_request(number: u8, plain_length: u64, plain: Option<Bytes>) -> OtlpPayload {
        let frame = OtlpFrame {
            codec: Codec::Gzip,
            bytes: vec![number].into(),
            plain_length,
        };
        OtlpPayload::new(Signal::Traces, 1, frame, plain)
    }

    #[test]
    fn cache_returns_the_newest_bodies_within_its_limits() {
        for (length, retained) in [(2, 64), (1 << 20, 3), (9 << 20, 0)] {
            let mut recent = RecentRequests::default();
            let body = |number: u8| Bytes::from(vec![number; 2]);
            for number in 0..100 {
                recent.add(&sample_request(number, length, Some(body(number))));
            }
            for number in (0..100).rev() {
                let cached = recent.remove(&sample_request(number, length, None));
                let cached = cached.map(|request| request.bytes().unwrap());
                assert_eq!(cached, (number >= 100 - retained).then(|| body(number)));
            }
            assert_eq!(recent.bytes, 0);
        }
    }
}
