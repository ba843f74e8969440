//! The traffic that clients send to a system under test.

use crate::{BodyEncoding, Signal, client::OtlpProtocol};

/// One kind of client.
#[derive(Clone, Debug)]
pub struct ClientProfile {
    /// The protocol.
    pub protocol: OtlpProtocol,
    /// The tenant, if any.
    pub tenant: Option<String>,
    /// The content encoding.
    pub encoding: BodyEncoding,
}

/// The combined traffic of all clients.
#[derive(Clone, Debug)]
pub struct TrafficMix {
    /// The signals. Each client sends all of them.
    pub signals: Vec<Signal>,
    /// The clients.
    pub senders: Vec<ClientProfile>,
    /// Items per request.
    pub items: usize,
    /// Items per second of each signal, across all clients.
    pub rate: f64,
    /// Requests in flight per client.
    pub in_flight: usize,
    /// The random seed.
    pub seed: u64,
}
