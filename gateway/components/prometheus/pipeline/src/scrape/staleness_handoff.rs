//! Hands off a target's active series to its new owner in the cluster, so that series that
//! disappear still get a staleness marker.
//!
//! The handoff is sent once over the peer transport, and is applied at the target's next scrape. If
//! it is lost, because the old node is down or there are too many series, series that disappear in
//! the meantime get no marker. Queries then return their last value for Prometheus's five-minute
//! lookback.

use bytes::Bytes;
use engine::{
    batch::{Codec, offload},
    cluster::PeerRequest,
};
use prost::Message;
use protos::Signal;
use support::sharding::{Handoffs, peer_request};

/// Maximum total label size of a handoff, about 100,000 series. Larger targets are not handed off.
const BYTES_MAX: usize = 16 << 20;

/// A series that needs a staleness marker when it disappears.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct ActiveSeries {
    /// Its labels, in remote write encoding.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) labels: Bytes,
    /// Whether its samples are native histograms.
    #[prost(bool, tag = "2")]
    pub(super) histogram: bool,
}

#[derive(Clone, PartialEq, Message)]
struct HandoffMessage {
    #[prost(message, repeated, tag = "1")]
    series: Vec<ActiveSeries>,
}

/// Encodes a handoff with the target's hash and its compressed series. Returns `None` if there are
/// no series or too many.
pub(super) async fn encode_handoff(
    component: &str,
    target: u64,
    series: Vec<ActiveSeries>,
) -> Option<PeerRequest> {
    let bytes = series.iter().map(|series| series.labels.len()).sum();
    if series.is_empty() || bytes > BYTES_MAX {
        return None;
    }
    let pack = move || Codec::Zstd.compress(&HandoffMessage { series }.encode_to_vec());
    let packed = offload(bytes, pack).await.ok()?;
    Some(peer_request(component, Signal::Metrics, target, &packed))
}

/// Takes the series that were handed off for a target.
pub(super) async fn receive_series(handoffs: &Handoffs, target: u64) -> Vec<ActiveSeries> {
    let Some(letter) = handoffs.take(target) else {
        return Vec::new();
    };
    let packed = letter.text.clone();
    let read = offload(packed.len(), move || {
        // Twice the label limit allows for the encoding overhead.
        let plain = Codec::Zstd.decompress(&packed, 2 * BYTES_MAX as u64).ok()?;
        Some(HandoffMessage::decode(plain).ok()?.series)
    });
    // A corrupt handoff is treated as lost.
    read.await.ok().flatten().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use engine::cluster::PeerHandler;
    use support::sharding::HandoffInbox;

    use super::*;

    fn sample_series(count: u32, length: usize) -> Vec<ActiveSeries> {
        let series = |number: u32| ActiveSeries {
            labels: Bytes::from(number.to_string().repeat(length)),
            histogram: number.is_multiple_of(2),
        };
        (0..count).map(series).collect()
    }

    #[tokio::test]
    async fn handoff_round_trips() {
        let handoffs = Arc::new(Handoffs::default());
        let handoff_inbox = HandoffInbox(handoffs.clone());
        let left = sample_series(1000, 50);
        let peer_request = encode_handoff("prometheus.scrape.a", 7, left.clone()).await;
        let peer_request = peer_request.unwrap();
        assert_eq!(peer_request.component, "prometheus.scrape.a");
        handoff_inbox.handle(peer_request, None).await.unwrap();
        assert_eq!(receive_series(&handoffs, 7).await, left);
        assert_eq!(receive_series(&handoffs, 7).await, []);
    }

    #[tokio::test]
    async fn empty_oversized_and_corrupt_handoffs_are_skipped() {
        assert!(encode_handoff("c", 1, Vec::new()).await.is_none());
        assert!(
            encode_handoff("c", 1, sample_series(17, BYTES_MAX / 16))
                .await
                .is_none()
        );
        let handoffs = Arc::new(Handoffs::default());
        let nonsense = peer_request("c", Signal::Metrics, 1, b"nonsense");
        HandoffInbox(handoffs.clone())
            .handle(nonsense, None)
            .await
            .unwrap();
        assert_eq!(receive_series(&handoffs, 1).await, []);
    }
}
