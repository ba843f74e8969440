//! Hands off a target's active series to its new owner in the cluster, so that series that
//! disappear still get a staleness marker.
//!
//! The handoff is sent once over the peer transport, and is applied at the target's next scrape. If
//! it is lost, because the old node is down or there are too many series, series that disappear in
//! the meantime get no marker. Queries then return their last value for Prometheus's five-minute
//! lookback.

use bytes::Bytes;
use engine::batch::{Codec, offload};
use prost::Message;
use support::sharding::{Handoffs, ItemHandoff};

/// Maximum total label size of a handoff, about 100,000 series. More series are not handed off.
pub(super) const BYTES_MAX: usize = 16 << 20;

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

/// The state that a target's new owner receives.
#[derive(Clone, PartialEq, Message)]
pub(super) struct TargetHandoff {
    #[prost(message, repeated, tag = "1")]
    pub(super) series: Vec<ActiveSeries>,
    /// Time of the last scrape in Unix milliseconds, or zero if it is unknown.
    #[prost(int64, tag = "2")]
    pub(super) last_scraped: i64,
}

/// Encodes a handoff with the target's hash. Returns `None` if it is empty.
pub(super) async fn encode_handoff(target: u64, handoff: TargetHandoff) -> Option<ItemHandoff> {
    let bytes = handoff
        .series
        .iter()
        .map(|series| series.labels.len())
        .sum();
    if handoff == TargetHandoff::default() {
        return None;
    }

    let pack = move || Codec::Zstd.compress(&handoff.encode_to_vec());
    let packed = offload(bytes, pack).await.ok()?;
    Some(ItemHandoff::series(target, packed))
}

/// Takes the handoff for a target. It is empty if none has arrived.
pub(super) async fn receive_handoff(handoffs: &Handoffs, target: u64) -> TargetHandoff {
    let Some(handoff) = handoffs.take(target) else {
        return TargetHandoff::default();
    };
    let packed = handoff.text.clone();
    let read = offload(packed.len(), move || {
        // Twice the label limit allows for the encoding overhead.
        let plain = Codec::Zstd.decompress(&packed, 2 * BYTES_MAX as u64).ok()?;
        TargetHandoff::decode(plain).ok()
    });
    // A corrupt handoff is treated as lost.
    read.await.ok().flatten().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use engine::cluster::PeerService;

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
        let handoffs = Handoffs::default();
        let left = TargetHandoff {
            series: sample_series(1000, 50),
            last_scraped: 9,
        };
        let request = encode_handoff(7, left.clone()).await.unwrap();
        handoffs.respond(request, None).await.unwrap();
        assert_eq!(receive_handoff(&handoffs, 7).await, left);
        assert_eq!(
            receive_handoff(&handoffs, 7).await,
            TargetHandoff::default()
        );
    }

    #[tokio::test]
    async fn handoff_without_series_keeps_the_time_of_the_last_scrape() {
        let handoffs = Handoffs::default();
        let handoff = TargetHandoff {
            series: Vec::new(),
            last_scraped: 9,
        };
        let request = encode_handoff(1, handoff).await.unwrap();
        handoffs.respond(request, None).await.unwrap();

        let received = receive_handoff(&handoffs, 1).await;
        assert!(received.series.is_empty());
        assert_eq!(received.last_scraped, 9);
    }

    #[tokio::test]
    async fn empty_and_corrupt_handoffs_are_skipped() {
        assert!(encode_handoff(1, TargetHandoff::default()).await.is_none());
        let handoffs = Handoffs::default();
        let nonsense = ItemHandoff::series(1, "nonsense".into());
        handoffs.respond(nonsense, None).await.unwrap();
        assert_eq!(
            receive_handoff(&handoffs, 1).await,
            TargetHandoff::default()
        );
    }
}
