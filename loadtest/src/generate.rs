//! Generates requests that are encoded once and then patched.
//!
//! Each profile has 64 distinct bodies. To send one, the generator copies it and writes each
//! record's number, timestamp and checksum at precomputed offsets. Nothing is encoded under load,
//! so a request costs one copy and one hash. [Realistic](RequestGenerator::realistic) requests and
//! those of the demo are the exceptions.

pub(crate) mod convertible;
mod logs;
mod points;
mod realistic;
mod spans;
mod text;

use std::ops::Range;

use opentelemetry_proto::tonic::{
    common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value},
    resource::v1::Resource,
};
use rand::{Rng, SeedableRng, rngs::StdRng};

use crate::{
    Signal,
    number::ItemNumber,
    skim::{self, ItemOffsets},
    wire::{FieldCursor, Kind},
};

/// Distinct bodies per profile. With fewer, a compressor or branch predictor would learn them. More
/// would not fit in the CPU cache, as a real sender's buffer does.
pub const BODIES: usize = 64;

/// Distinct bodies of a sender that continues its series. Each series is in one of them.
const SENDER_BODIES: usize = 4;

/// Space before a body, so that the gRPC frame header can be written without a copy.
pub const HEADROOM: usize = 5;

/// Items per resource, typical of an SDK's or collector's batch.
const ITEMS_PER_RESOURCE: usize = 128;

/// The timestamp of templates, in nanoseconds. Timestamps are shifted to the current time when
/// sent.
const BASE_TIME: u64 = 1_767_225_600_000_000_000;

/// The shape of the generated requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestProfile {
    /// The signal.
    pub signal: Signal,
    /// Items per request, at least 1.
    pub items: usize,
    /// The mean encoded size of an item in bytes. Sizes vary by up to 20%.
    pub item_bytes: usize,
    /// The random seed.
    pub seed: u64,
    /// Whether each sender writes to the same series repeatedly, so that their order matters.
    /// Otherwise every data point is a new series.
    pub continues_series: bool,
}

impl RequestProfile {
    /// Creates a profile of `items` items per request, with the item size that published benchmarks
    /// use for `signal`.
    pub const fn new(signal: Signal, items: usize) -> Self {
        let item_bytes = match signal {
            Signal::Logs => 360,
            Signal::Traces => 800,
            Signal::Metrics => 200,
        };
        Self {
            signal,
            items,
            item_bytes,
            seed: 1,
            continues_series: false,
        }
    }
}

/// A profile's bodies, ready to be numbered and sent.
pub struct RequestGenerator {
    profile: RequestProfile,
    source: BodySource,
}

enum BodySource {
    Templates(Vec<BodyTemplate>),
    Realistic,
    /// Encodes a request from its first number and its time.
    Convertible(fn(ItemNumber, u64) -> Vec<u8>),
}

impl RequestGenerator {
    /// Builds the bodies of a profile. The result is deterministic.
    pub fn new(profile: RequestProfile) -> Self {
        Self::with_bodies(profile, BODIES)
    }

    /// Creates a generator of data like that of applications in Kubernetes: traces of several spans
    /// with random IDs, continuing series and templated log messages. The oracle cannot track these
    /// items, and they have their natural sizes instead of the profile's.
    pub fn realistic(profile: RequestProfile) -> Self {
        let items = profile.items.max(1);
        Self {
            profile: RequestProfile { items, ..profile },
            source: BodySource::Realistic,
        }
    }

    /// Creates a generator of log records that can be tracked after conversion to Loki entries.
    pub(crate) fn convertible_logs() -> Self {
        Self::convertible(Signal::Logs, convertible::encode_logs)
    }

    /// Creates a generator of data points that can be tracked after conversion to Prometheus
    /// samples.
    pub(crate) fn convertible_metrics() -> Self {
        Self::convertible(Signal::Metrics, convertible::encode_metrics)
    }

    fn convertible(signal: Signal, encode: fn(ItemNumber, u64) -> Vec<u8>) -> Self {
        Self {
            profile: RequestProfile {
                continues_series: true,
                ..RequestProfile::new(signal, convertible::ITEMS as usize)
            },
            source: BodySource::Convertible(encode),
        }
    }

    /// Returns a generator with resources and series that only this stream uses, or `None` if
    /// streams can share this one. Two senders could not keep a shared series in order.
    pub fn for_stream(&self, stream: u32) -> Option<Self> {
        let is_needed = matches!(self.source, BodySource::Templates(_))
            && self.profile.continues_series
            && self.profile.signal == Signal::Metrics;
        let seed = self.profile.seed ^ ((u64::from(stream) + 1) << 32);
        let profile = RequestProfile {
            seed,
            ..self.profile
        };
        is_needed.then(|| Self::with_bodies(profile, SENDER_BODIES))
    }

    fn with_bodies(profile: RequestProfile, bodies: usize) -> Self {
        let items = profile.items.max(1);
        let profile = RequestProfile { items, ..profile };
        let templates = (0..bodies)
            .map(|index| {
                let seed = profile.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ index as u64;
                BodyTemplate::new(&profile, &mut StdRng::seed_from_u64(seed))
            })
            .collect();
        Self {
            profile,
            source: BodySource::Templates(templates),
        }
    }

    /// Returns the profile.
    pub fn profile(&self) -> &RequestProfile {
        &self.profile
    }

    /// Returns an encoded request, preceded by [`HEADROOM`] zero bytes. Its items are numbered from
    /// `first` and stamped with `time` (Unix nanoseconds). The result is deterministic.
    pub fn request(&self, first: ItemNumber, time: u64) -> Vec<u8> {
        let templates = match &self.source {
            BodySource::Templates(templates) => templates,
            BodySource::Realistic => return realistic::encode_request(&self.profile, first, time),
            BodySource::Convertible(encode) => return encode(first, time),
        };
        let turn = first.sequence / self.profile.items as u64 + u64::from(first.stream);
        templates[(turn % templates.len() as u64) as usize].stamp(first, time)
    }
}

/// One record's slots in a template.
struct RecordSlot {
    record: Range<usize>,
    offsets: ItemOffsets,
    context: u64,
}

/// An encoded body whose numbers, times and checksums are still to be written.
struct BodyTemplate {
    bytes: Vec<u8>,
    slots: Vec<RecordSlot>,
    /// The position of each timestamp and its offset from the request's time.
    times: Vec<(usize, u64)>,
}

impl BodyTemplate {
    fn new(profile: &RequestProfile, rng: &mut StdRng) -> Self {
        let mut bytes = vec![0; HEADROOM];
        match profile.signal {
            Signal::Logs => logs::encode_request(profile, rng, &mut bytes),
            Signal::Traces => spans::encode_request(profile, rng, &mut bytes),
            Signal::Metrics => points::encode_request(profile, rng, &mut bytes),
        }

        let body = &bytes[HEADROOM..];
        let mut slots = Vec::new();
        let mut times = Vec::new();
        let found = skim::skim(profile.signal, body, |item| {
            let offsets = item
                .offsets
                .expect("every built item has a place for its number");
            times.extend(find_times(profile.signal, body, item.record.clone()));
            slots.push(RecordSlot {
                record: item.record,
                offsets,
                context: item.context,
            });
            Ok(())
        });
        found.expect("a message encoded by prost is well formed");

        for slot in &slots {
            let checksum = skim::checksum_slot(slot.offsets);
            bytes[HEADROOM..][checksum].fill(0);
        }
        Self {
            bytes,
            slots,
            times,
        }
    }

    fn stamp(&self, first: ItemNumber, time: u64) -> Vec<u8> {
        let mut bytes = self.bytes.clone();
        let body = &mut bytes[HEADROOM..];
        for (at, offset) in &self.times {
            body[*at..*at + 8].copy_from_slice(&(time + offset).to_le_bytes());
        }
        for (slot, sequence) in self.slots.iter().zip(first.sequence..) {
            skim::write_number(body, slot.offsets, ItemNumber { sequence, ..first });
            let sum = skim::checksum(&body[slot.record.clone()], slot.context);
            skim::write_checksum(body, slot.offsets, sum);
        }
        bytes
    }
}

/// Returns the position of each timestamp in a record and its offset from the template's base time.
fn find_times(signal: Signal, body: &[u8], record: Range<usize>) -> Vec<(usize, u64)> {
    let numbers: &[u32] = match signal {
        Signal::Logs => &[1, 11],
        Signal::Traces => &[7, 8],
        Signal::Metrics => &[3],
    };
    let mut times = Vec::new();
    let mut fields = FieldCursor::new(body, record);
    while let Ok(Some(field)) = fields.next() {
        if field.kind == Kind::Fixed64 && numbers.contains(&field.number) {
            let mut time = [0; 8];
            time.copy_from_slice(&body[field.payload.clone()]);
            let offset = u64::from_le_bytes(time).saturating_sub(BASE_TIME);
            times.push((field.payload.start, offset));
        }
    }
    times
}

/// Returns a random item size within 20% of the profile's mean.
fn item_size(profile: &RequestProfile, rng: &mut StdRng) -> usize {
    let fifth = profile.item_bytes / 5;
    rng.random_range(profile.item_bytes - fifth..=profile.item_bytes + fifth)
}

/// Returns the number of items in each resource of a request.
fn split_items(profile: &RequestProfile) -> impl Iterator<Item = usize> + use<> {
    let items = profile.items;
    (0..items)
        .step_by(ITEMS_PER_RESOURCE)
        .map(move |at| ITEMS_PER_RESOURCE.min(items - at))
}

fn string_attribute(key: &str, value: impl Into<String>) -> KeyValue {
    build_attribute(key, any_value::Value::StringValue(value.into()))
}

fn integer_attribute(key: &str, value: i64) -> KeyValue {
    build_attribute(key, any_value::Value::IntValue(value))
}

fn build_attribute(key: &str, value: any_value::Value) -> KeyValue {
    KeyValue {
        key: key.into(),
        value: Some(AnyValue { value: Some(value) }),
        ..Default::default()
    }
}

/// Returns the resource of a random process.
fn build_resource(rng: &mut StdRng) -> Resource {
    let service = text::SERVICES[rng.random_range(0..text::SERVICES.len())];
    Resource {
        attributes: vec![
            string_attribute("service.name", service),
            string_attribute("service.version", format!("1.{}.0", rng.random_range(0..9))),
            string_attribute("service.instance.id", text::random_hex(rng, 16)),
            string_attribute("k8s.namespace.name", "production"),
            string_attribute(
                "k8s.pod.name",
                format!("{service}-{}", text::random_hex(rng, 10)),
            ),
            string_attribute("host.name", format!("node-{}", rng.random_range(0..64))),
        ],
        ..Default::default()
    }
}

fn build_scope() -> InstrumentationScope {
    InstrumentationScope {
        name: "loadtest".into(),
        version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests;
