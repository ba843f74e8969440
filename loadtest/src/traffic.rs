//! The traffic that clients send to a system under test.

use crate::{Encoding, Signal, client::Protocol};

/// One kind of client.
#[derive(Clone, Debug)]
pub struct Sender {
    /// The protocol.
    pub protocol: Protocol,
    /// The tenant, if any.
    pub tenant: Option<String>,
    /// The content encoding.
    pub encoding: Encoding,
}

/// The combined traffic of all clients.
#[derive(Clone, Debug)]
pub struct Traffic {
    /// The signals. Each client sends all of them.
    pub signals: Vec<Signal>,
    /// The clients.
    pub senders: Vec<Sender>,
    /// Items per request.
    pub items: usize,
    /// Items per second of each signal, across all clients.
    pub rate: f64,
    /// Requests in flight per client.
    pub in_flight: usize,
    /// The random seed.
    pub seed: u64,
}
