//! Keeps series and streams in order: no two requests in flight share one.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use hashbrown::HashSet;
use protos::Signal;

use super::log_times::LogTimeRanges;
use crate::{
    batch::{OtlpFrame, index_cache},
    delivery::payload_format::PayloadFormat,
};

/// The requests in flight, each with its first position and its keys.
#[derive(Debug, Default)]
pub(crate) struct InFlightOrder {
    busy: Vec<(wal::Position, OrderKeys)>,
    /// The keys of the first `indexed` requests. With one set for all of them, the cost of a check
    /// does not grow with the number of requests in flight.
    numbers: HashSet<u64>,
    indexed: usize,
    /// Keys that the next check removes from the set. After a burst, the whole set is dropped first.
    released: Vec<u64>,
}

/// The hashes of a request's series or streams. They are computed only when needed, because usually
/// no other request is in flight.
#[derive(Clone, Debug)]
pub(crate) struct OrderKeys(Arc<OrderState>);

#[derive(Debug)]
struct OrderState {
    payload_format: PayloadFormat,
    frames: Vec<OtlpFrame>,
    numbers: OnceLock<Vec<u64>>,
    log_times: OnceLock<LogTimeRanges>,
}

impl InFlightOrder {
    /// Whether no request in flight shares a key with these.
    pub(crate) fn is_free(&mut self, keys: &OrderKeys) -> bool {
        if self.busy.is_empty() || !keys.0.payload_format.is_ordered() {
            return true;
        }
        for key in self.released.drain(..) {
            self.numbers.remove(&key);
        }
        for (_, busy) in &self.busy[self.indexed..] {
            self.numbers.extend(busy.numbers());
        }
        self.indexed = self.busy.len();
        !keys.numbers().iter().any(|key| self.numbers.contains(key))
    }

    /// Whether these are OTLP logs that are much newer than a backlog request in flight. Other
    /// requests are not checked, so that they are forwarded without decompression.
    pub(crate) fn is_far_ahead(
        &self,
        keys: &OrderKeys,
        is_backlog: impl Fn(wal::Position) -> bool,
    ) -> bool {
        keys.0.payload_format == PayloadFormat::Otlp(Signal::Logs)
            && self.busy.iter().any(|(position, busy)| {
                is_backlog(*position) && keys.log_times().is_far_ahead_of(busy.log_times())
            })
    }

    /// Adds the keys of the request that starts at this position. They must be free.
    pub(crate) fn enter(&mut self, position: wal::Position, keys: &OrderKeys) {
        self.busy.push((position, keys.clone()));
    }

    /// Removes keys that were added.
    pub(crate) fn leave(&mut self, keys: &OrderKeys) {
        let Some(at) = self
            .busy
            .iter()
            .position(|(_, busy)| Arc::ptr_eq(&busy.0, &keys.0))
        else {
            return;
        };
        self.busy.remove(at);
        if at >= self.indexed {
            return;
        }

        self.indexed -= 1;
        if self.indexed == 0 {
            self.numbers = HashSet::new();
            self.released = Vec::new();
        } else {
            self.released.extend_from_slice(keys.numbers());
        }
    }
}

impl OrderKeys {
    /// The keys of the request that consists of these frames.
    pub(crate) fn new(payload_format: PayloadFormat, frames: Vec<OtlpFrame>) -> Self {
        let numbers = OnceLock::new();
        Self(Arc::new(OrderState {
            payload_format,
            frames,
            numbers,
            log_times: OnceLock::new(),
        }))
    }

    /// The uncompressed frames. An unreadable frame is skipped; it will not be sent.
    fn bodies(&self) -> impl Iterator<Item = Bytes> {
        let frames = self.0.frames.iter();
        frames.filter_map(|frame| {
            frame
                .codec
                .decompress(&frame.bytes, frame.plain_length)
                .ok()
        })
    }

    fn log_times(&self) -> &LogTimeRanges {
        self.0
            .log_times
            .get_or_init(|| LogTimeRanges::from_bodies(self.bodies()))
    }

    fn numbers(&self) -> &[u64] {
        self.0.numbers.get_or_init(|| {
            let mut numbers = Vec::new();
            match self.0.payload_format {
                PayloadFormat::Prometheus => {
                    for index in self.0.frames.iter().filter_map(index_cache::get_or_read) {
                        numbers.extend_from_slice(&index.hashes);
                    }
                }
                format => numbers.extend(self.bodies().flat_map(|body| format.order(&body))),
            }
            numbers
        })
    }
}

#[cfg(test)]
mod tests {
    use protos::loki::Writer;

    use super::*;
    use crate::batch::Codec;

    fn order_keys(payload_format: PayloadFormat, streams: &[&str]) -> OrderKeys {
        let frames = streams.iter().map(|stream| {
            let mut writer = Writer::default();
            writer.entry(1, "line", std::iter::empty());
            writer.end_stream(stream);
            let plain = writer.finish().0;
            OtlpFrame {
                codec: Codec::Snappy,
                bytes: Codec::Snappy.compress(&plain),
                plain_length: plain.len() as u64,
            }
        });
        OrderKeys::new(payload_format, frames.collect())
    }

    fn position_at(sequence: u64) -> wal::Position {
        wal::Position::from_sequence(sequence)
    }

    #[test]
    fn disjoint_requests_may_be_in_flight_together() {
        let keys_for = |streams| order_keys(PayloadFormat::Loki, streams);
        let mut order = InFlightOrder::default();
        let first = keys_for(&["{a}", "{b}", "{b}"]);
        order.enter(position_at(1), &first);
        assert!(first.0.numbers.get().is_none(), "keys are computed lazily");
        let other = keys_for(&["{c}"]);
        assert!(order.is_free(&other) && order.is_free(&keys_for(&[])));
        let both = keys_for(&["{c}", "{b}"]);
        assert!(!order.is_free(&both));
        order.enter(position_at(2), &other);
        order.leave(&first);
        assert!(order.is_free(&keys_for(&["{a}", "{b}"])) && !order.is_free(&keys_for(&["{c}"])));
    }

    #[test]
    fn requests_may_finish_in_any_order() {
        let names = ["{a}", "{b}", "{c}"];
        let requests = names.map(|name| order_keys(PayloadFormat::Loki, &[name, name]));
        for finished in [[0, 1, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let mut order = InFlightOrder::default();
            for (sequence, keys) in (1..).zip(&requests) {
                assert!(order.is_free(keys));
                order.enter(position_at(sequence), keys);
            }
            let mut expected = [false; 3];
            for request in finished {
                order.leave(&requests[request]);
                expected[request] = true;
                assert_eq!(
                    requests.each_ref().map(|keys| order.is_free(keys)),
                    expected
                );
            }
        }
    }

    #[test]
    fn unordered_formats_never_conflict() {
        let payload_format = PayloadFormat::Otlp(Signal::Logs);
        let mut order = InFlightOrder::default();
        order.enter(position_at(1), &order_keys(payload_format, &["{a}"]));
        assert!(order.is_free(&order_keys(payload_format, &["{a}"])));
    }
}
