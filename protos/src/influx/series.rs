//! Encodes the tags of a line once, and writes the metrics that share them.

use opentelemetry_proto::tonic::metrics::v1::{AggregationTemporality, number_data_point};

use super::{
    PROMETHEUS, Times,
    reader::{FieldValue, InfluxLine},
};
use crate::{
    MetricKind,
    attribute::write_string_attribute,
    field::{self, write_bytes, write_fixed64, write_nested, write_varint},
    metric::POINTS,
    translate::{FormatError, RequestBuilder, ScopeId},
};

/// Prefixes of tags that become resource attributes. Each contains a dot.
const RESOURCE_PREFIXES: [&str; 17] = [
    "service.",
    "telemetry.",
    "container.",
    "process.",
    "host.",
    "os.",
    "cloud.",
    "deployment.",
    "k8s.",
    "aws.",
    "gcp.",
    "azure.",
    "faas.name",
    "faas.id",
    "faas.version",
    "faas.instance",
    "faas.max_memory",
];

/// Field number of the attributes in a resource.
const RESOURCE_ATTRIBUTES: u32 = 1;

/// Field number of the attributes in a gauge, sum or summary point.
const POINT_ATTRIBUTES: u32 = MetricKind::Gauge.attributes();

/// The buffers for the encoded tags of the current line.
#[derive(Debug, Default)]
pub(super) struct TagEncoder {
    resource: Vec<u8>,
    scope: Vec<u8>,
    attributes: Vec<u8>,
}

impl TagEncoder {
    /// Encodes the tags of `line`, and adds its resource and scope to `items`.
    pub(super) fn encode(
        &mut self,
        line: &InfluxLine<'_>,
        times: Times,
        items: &mut RequestBuilder,
    ) -> Result<SeriesContext<&[u8]>, FormatError> {
        self.resource.clear();
        self.scope.clear();
        self.attributes.clear();
        let mut scope_name = "";
        let mut scope_version = "";
        let mut is_delta = false;

        for (key, value) in &line.tags {
            match &**key {
                "le" | "quantile" if line.measurement == PROMETHEUS => {}
                "otel.library.name" => scope_name = value,
                "otel.library.version" => scope_version = value,
                "temporality" if value == "delta" => is_delta = true,
                key if is_resource_tag(key) => {
                    write_string_attribute(&mut self.resource, RESOURCE_ATTRIBUTES, key, value);
                }
                key => write_string_attribute(&mut self.attributes, POINT_ATTRIBUTES, key, value),
            }
        }
        write_string(&mut self.scope, 1, &[scope_name]);
        write_string(&mut self.scope, 2, &[scope_version]);

        let start_time = line.fields.iter().find_map(|(name, value)| match value {
            FieldValue::Text(text) if name == "start_time" => (times.date)(text),
            _ => None,
        });
        Ok(SeriesContext {
            scope: items.encoded_group(&self.resource, &self.scope)?,
            start_time: start_time.unwrap_or_default(),
            time: line.time.unwrap_or(times.now),
            attributes: self.attributes.as_slice(),
            is_delta,
        })
    }
}

/// The fields that the data points of one line share. `A` holds their encoded attributes.
#[derive(Clone, Copy, Debug)]
pub(super) struct SeriesContext<A> {
    scope: ScopeId,
    /// The value of the `start_time` field in nanoseconds, or zero.
    start_time: u64,
    pub(super) time: u64,
    attributes: A,
    is_delta: bool,
}

impl<A: AsRef<[u8]>> SeriesContext<A> {
    /// Returns a copy that outlives the line.
    pub(super) fn detach(&self) -> SeriesContext<Vec<u8>> {
        SeriesContext {
            scope: self.scope,
            start_time: self.start_time,
            time: self.time,
            attributes: self.attributes.as_ref().to_vec(),
            is_delta: self.is_delta,
        }
    }

    /// Adds a gauge or a monotonic sum, whose name is the concatenation of `name`.
    pub(super) fn push_number(
        &self,
        items: &mut RequestBuilder,
        name: &[&str],
        kind: MetricKind,
        value: number_data_point::Value,
    ) -> Result<(), FormatError> {
        self.push_metric(items, name, kind, |point| {
            for (number, time) in [(2, self.start_time), (3, self.time)] {
                if time != 0 {
                    write_fixed64(point, number, time);
                }
            }
            value.encode(point);
        })
    }

    /// Adds a metric with one point. `write_point` appends all of its fields but the attributes.
    pub(super) fn push_metric(
        &self,
        items: &mut RequestBuilder,
        name: &[&str],
        kind: MetricKind,
        write_point: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), FormatError> {
        items.push_with(self.scope, |metric| {
            write_string(metric, 1, name);
            write_nested(metric, kind.field(), |data| {
                write_nested(data, POINTS, |point| {
                    write_point(point);
                    self.write_attributes(point, kind.attributes());
                });
                if matches!(kind, MetricKind::Sum | MetricKind::Histogram) {
                    write_varint(data, 2, self.temporality() as u64);
                }
                if kind == MetricKind::Sum {
                    // `is_monotonic`
                    write_varint(data, 3, 1);
                }
            });
        })
    }

    fn write_attributes(&self, point: &mut Vec<u8>, number: u32) {
        let encoded = self.attributes.as_ref();
        if number == POINT_ATTRIBUTES {
            point.extend_from_slice(encoded);
        } else {
            for attribute in field::all(encoded, POINT_ATTRIBUTES) {
                write_bytes(point, number, attribute);
            }
        }
    }

    fn temporality(&self) -> AggregationTemporality {
        if self.is_delta {
            AggregationTemporality::Delta
        } else {
            AggregationTemporality::Cumulative
        }
    }
}

fn is_resource_tag(key: &str) -> bool {
    // Most tags have no dot, and need no comparison with each prefix.
    key.bytes().any(|byte| byte == b'.')
        && RESOURCE_PREFIXES.iter().any(|start| key.starts_with(start))
}

/// Appends the concatenation of `parts` as field `number`, unless it is empty.
#[inline]
fn write_string(out: &mut Vec<u8>, number: u32, parts: &[&str]) {
    if parts.iter().any(|part| !part.is_empty()) {
        write_nested(out, number, |out| {
            for part in parts {
                out.extend_from_slice(part.as_bytes());
            }
        });
    }
}
