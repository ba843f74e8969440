//! The stored form of a tenant's rates. Field numbers must never be reused.

use std::collections::BTreeMap;

use super::rate::MovingRate;

#[derive(Clone, prost::Message)]
pub(crate) struct RatesSnapshot {
    /// The end of the last step, in Unix milliseconds.
    #[prost(uint64, tag = "1")]
    pub(super) measured_until: u64,
    #[prost(message, repeated, tag = "2")]
    pub(super) policies: Vec<PolicySnapshot>,
}

#[derive(Clone, prost::Message)]
pub(super) struct PolicySnapshot {
    #[prost(fixed64, tag = "1")]
    pub(super) fingerprint: u64,
    #[prost(message, repeated, tag = "2")]
    pub(super) keys: Vec<KeySnapshot>,
    #[prost(message, required, tag = "3")]
    pub(super) total: MovingRate,
    #[prost(double, tag = "4")]
    pub(super) level: f64,
    #[prost(double, tag = "5")]
    pub(super) corrected_level: f64,
    #[prost(double, tag = "6")]
    pub(super) balance: f64,
    #[prost(btree_map = "fixed64, message", tag = "7")]
    pub(super) service_rates: BTreeMap<u64, MovingRate>,
}

#[derive(Clone, prost::Message)]
pub(super) struct KeySnapshot {
    #[prost(fixed64, tag = "1")]
    pub(super) hash: u64,
    #[prost(string, tag = "2")]
    pub(super) label: String,
    #[prost(message, required, tag = "3")]
    pub(super) rate: MovingRate,
    #[prost(double, tag = "4")]
    pub(super) idle_seconds: f64,
    #[prost(fixed64, tag = "5")]
    pub(super) service: u64,
    #[prost(double, optional, tag = "6")]
    pub(super) weight: Option<f64>,
}
