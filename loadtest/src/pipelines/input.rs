//! The requests of a benchmark. They are compressed in advance, so that the generator does not
//! compete with the system for CPU.

use std::{net::SocketAddr, sync::Arc};

use futures::future::try_join_all;
use tokio::sync::watch;

use crate::{
    BodyEncoding, DeliveryOracle, Error, ItemNumber, Signal,
    client::{ClientTarget, OtlpProtocol, PreparedBody},
    generate::{RequestGenerator, RequestProfile},
    load::{LoadConfig, LoadCounters, Sent, now},
};

const REQUEST_ITEMS: usize = 512;

/// Connections, each with one request in flight.
const SENDERS: u32 = 4;

/// Prometheus's remote write, which Alloy uses, skips samples from before the process started.
const TIMESTAMP_LEAD_NANOSECONDS: u64 = 3_600_000_000_000;

/// The difference between the timestamps of a sender's requests.
const TIMESTAMP_STEP_NANOSECONDS: u64 = 20_000_000;

pub(super) struct PreparedInput {
    generator: Arc<RequestGenerator>,
    /// The requests of each sender.
    requests: Vec<Arc<Vec<PreparedBody>>>,
    pub(super) rate: f64,
}

impl PreparedInput {
    pub(super) fn new(signal: Signal, items: usize, rate: f64) -> Result<Self, Error> {
        let generator = Arc::new(RequestGenerator::realistic(RequestProfile::new(
            signal,
            REQUEST_ITEMS,
        )));
        let start = now() + TIMESTAMP_LEAD_NANOSECONDS;
        let mut requests = Vec::new();
        for stream in 0..SENDERS {
            let mut bodies = Vec::new();
            for turn in 0..items.div_ceil(REQUEST_ITEMS * SENDERS as usize) as u64 {
                let first = ItemNumber {
                    run: 1,
                    stream,
                    sequence: turn * REQUEST_ITEMS as u64,
                };
                let request = generator.request(first, start + turn * TIMESTAMP_STEP_NANOSECONDS);
                bodies.push(PreparedBody::new(signal, BodyEncoding::Gzip, request)?);
            }
            requests.push(Arc::new(bodies));
        }
        Ok(Self {
            generator,
            requests,
            rate,
        })
    }

    /// Sends every request once, and fails unless all items are acknowledged.
    pub(super) async fn send(&self, receiver: SocketAddr) -> Result<Sent, Error> {
        let loads = self.requests.iter().map(|bodies| LoadConfig {
            pace: Some(self.rate / f64::from(SENDERS)),
            limit: Some((bodies.len() * REQUEST_ITEMS) as u64),
            replay: Some(Arc::clone(bodies)),
            ..LoadConfig::new(ClientTarget::new(OtlpProtocol::Grpc, receiver.to_string()))
        });
        let loads: Vec<_> = loads.collect();
        let oracle = DeliveryOracle::new(1, &[]);
        let counters = Arc::new(LoadCounters::default());
        let (_running, stop) = watch::channel(false);
        try_join_all(
            loads
                .iter()
                .map(|load| load.run(&self.generator, &oracle, &counters, &stop)),
        )
        .await?;
        let sent = counters.sent();
        if sent.acked < sent.items {
            let cause = counters
                .refusal()
                .unwrap_or("the others were rejected or timed out");
            return Err(Error::new(format!(
                "{} of {} items were acknowledged: {cause}",
                sent.acked, sent.items
            )));
        }
        Ok(sent)
    }
}
