//! What the node that asked a target leaves to the one that asks it from now on: the series that were
//! there last, so that the end of those is said that are not there any more.
//!
//! It comes through the cluster's peer transport, once, and waits for the target's next scrape. If it
//! does not come, because the old node is dead or there are too many series, those that ended meanwhile
//! end unsaid: who asks for them sees their last value for the five minutes that Prometheus looks back.

use bytes::Bytes;
use common::sharding::{Handoffs, parcel};
use engine::{
    batch::{Codec, offload},
    cluster::PeerRequest,
};
use prost::Message;
use protos::Signal;

/// Bytes of the labels of one target's series: about a hundred thousand series. Those of a larger target
/// are not handed over.
const BYTES_MAX: usize = 16 << 20;

/// A series whose end will have to be said.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Live {
    /// Its labels, encoded as they are written.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) labels: Bytes,
    /// Whether its samples are native histograms.
    #[prost(bool, tag = "2")]
    pub(super) histogram: bool,
}

#[derive(Clone, PartialEq, Message)]
struct Wire {
    #[prost(message, repeated, tag = "1")]
    series: Vec<Live>,
}

/// A target's legacy on its way: the hash of the target, and its series compressed. None if there is
/// nothing to leave, or too much.
pub(super) async fn pack(component: &str, target: u64, series: Vec<Live>) -> Option<PeerRequest> {
    let bytes = series.iter().map(|series| series.labels.len()).sum();
    if series.is_empty() || bytes > BYTES_MAX {
        return None;
    }
    let pack = move || Codec::Zstd.compress(&Wire { series }.encode_to_vec());
    let packed = offload(bytes, pack).await.ok()?;
    Some(parcel(component, Signal::Metrics, target, &packed))
}

/// What was left of a target, once.
pub(super) async fn take(letters: &Handoffs, target: u64) -> Vec<Live> {
    let Some(letter) = letters.take(target) else {
        return Vec::new();
    };
    let packed = letter.text.clone();
    let read = offload(packed.len(), move || {
        // Twice as much: there is more in it than labels.
        let plain = Codec::Zstd.decompress(&packed, 2 * BYTES_MAX as u64).ok()?;
        Some(Wire::decode(plain).ok()?.series)
    });
    // What cannot be read is as if it had not come.
    read.await.ok().flatten().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use common::sharding::HandoffInbox;
    use engine::cluster::PeerHandler;

    use super::*;

    fn series(count: u32, length: usize) -> Vec<Live> {
        let series = |number: u32| Live {
            labels: Bytes::from(number.to_string().repeat(length)),
            histogram: number.is_multiple_of(2),
        };
        (0..count).map(series).collect()
    }

    #[tokio::test]
    async fn a_legacy_arrives_as_it_was_left() {
        let letters = Arc::new(Handoffs::default());
        let letterbox = HandoffInbox(letters.clone());
        let left = series(1000, 50);
        let parcel = pack("prometheus.scrape.a", 7, left.clone()).await;
        let parcel = parcel.unwrap();
        assert_eq!(parcel.component, "prometheus.scrape.a");
        letterbox.take(parcel, None).await.unwrap();
        assert_eq!(take(&letters, 7).await, left);
        assert_eq!(take(&letters, 7).await, []);
    }

    #[tokio::test]
    async fn neither_nothing_nor_too_much_is_left_and_nonsense_is_no_legacy() {
        assert!(pack("c", 1, Vec::new()).await.is_none());
        assert!(pack("c", 1, series(17, BYTES_MAX / 16)).await.is_none());
        let letters = Arc::new(Handoffs::default());
        let nonsense = parcel("c", Signal::Metrics, 1, b"nonsense");
        HandoffInbox(letters.clone())
            .take(nonsense, None)
            .await
            .unwrap();
        assert_eq!(take(&letters, 1).await, []);
    }
}
