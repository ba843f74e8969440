//! Serialises series state, so that it can move between the nodes of a cluster.
//!
//! The encoding is also stored, and different versions exchange it.

use prost::{DecodeError, Message};

use super::ExpiringState;
use super::point_value::PointValue;
use crate::field::write_bytes;
use crate::latest::Identity;

/// The field number of [`EncodedState::series`].
const SERIES: u32 = 1000;

/// State whose series can be assigned to ring keys, and moved with them.
pub trait MovableState: ExpiringState {
    /// Sets the ring key of the series in the following requests. Series without one never move.
    fn set_ring_key(&mut self, ring_key: Option<u64>);

    /// The series whose ring key is selected, ordered by it.
    fn select_series(&self, is_selected: impl Fn(u64) -> bool) -> Vec<KeyedSeries>;

    /// Appends the state of a series to `encoded`, if the series still exists.
    fn export(&self, series: &KeyedSeries, encoded: &mut Vec<u8>);

    /// Removes series, and releases their memory.
    fn remove(&mut self, series: &[KeyedSeries]);

    /// Adds exported series, even above the memory limit. Of two versions of a series, the one with
    /// the later data point is kept.
    ///
    /// # Errors
    /// If the encoding is invalid. Nothing has changed then.
    fn import(&mut self, encoded: &[u8]) -> Result<(), DecodeError>;

    /// Like [`ExpiringState::forget`], but only for series without a ring key.
    fn forget_unkeyed(&mut self, before: u64);
}

/// Identifies a series that has a ring key.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct KeyedSeries {
    /// Its position on the ring.
    pub ring_key: u64,
    pub(super) identity: Identity,
    pub(super) is_last_of_key: bool,
}

/// Its field number is unused in OTLP, so that one queue can hold both state and requests.
#[derive(Clone, PartialEq, Message)]
pub(super) struct EncodedState {
    #[prost(message, repeated, tag = "1000")]
    pub(super) series: Vec<EncodedSeries>,
}

/// The fields of a running total, or the subset that a baseline has.
#[derive(Clone, PartialEq, Message)]
pub(super) struct EncodedSeries {
    #[prost(fixed64, tag = "1")]
    pub(super) ring_key: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) identity: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) total: Vec<u8>,
    #[prost(fixed64, tag = "4")]
    pub(super) latest: u64,
    #[prost(uint64, tag = "5")]
    pub(super) charged_bytes: u64,
    #[prost(fixed64, tag = "6")]
    pub(super) start: u64,
    #[prost(fixed64, tag = "7")]
    pub(super) sent: u64,
    #[prost(fixed64, tag = "8")]
    pub(super) seen: u64,
    #[prost(fixed64, repeated, tag = "9")]
    pub(super) known: Vec<u64>,
    #[prost(bytes = "vec", tag = "10")]
    pub(super) refused: Vec<u8>,
    #[prost(uint64, tag = "11")]
    pub(super) retries: u64,
    /// Only in the last baseline of a ring key, because it is wrong unless all of them arrive.
    #[prost(fixed64, optional, tag = "12")]
    pub(super) tracked_since: Option<u64>,
}

impl EncodedSeries {
    pub(super) fn new(series: &KeyedSeries, total: &PointValue) -> Self {
        Self {
            ring_key: series.ring_key,
            identity: series.identity.to_vec(),
            total: total.encode(),
            ..Self::default()
        }
    }

    pub(super) fn append_to(&self, encoded: &mut Vec<u8>) {
        write_bytes(encoded, SERIES, &self.encode_to_vec());
    }
}

pub(super) fn select_series<'a>(
    all: impl Iterator<Item = (&'a Identity, Option<u64>)>,
    is_selected: impl Fn(u64) -> bool,
) -> Vec<KeyedSeries> {
    let mut selected: Vec<_> = all
        .filter_map(|(identity, ring_key)| {
            Some(KeyedSeries {
                ring_key: ring_key.filter(|key| is_selected(*key))?,
                identity: identity.clone(),
                is_last_of_key: false,
            })
        })
        .collect();
    selected.sort_unstable_by_key(|series| series.ring_key);

    let by_key = selected.chunk_by_mut(|left, right| left.ring_key == right.ring_key);
    for last in by_key.filter_map(<[_]>::last_mut) {
        last.is_last_of_key = true;
    }
    selected
}
