//! Exposes the usage of tenants as metrics, with a bounded number of label values.

use std::{collections::BTreeMap, fmt};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

use super::{DestinationUsage, REMOVED_DESTINATIONS, TenantRegistry, TenantUsage, registry::OTHER};
use crate::batch::{Signal, SignalUsage};

struct UsageMetric {
    name: &'static str,
    help: &'static str,
    kind: MetricType,
    /// The label in addition to `tenant`.
    label: &'static str,
    /// The samples of a tenant, each with its value of `label`.
    samples: fn(&TenantUsage) -> Vec<(&str, u64)>,
}

const METRICS: [UsageMetric; 5] = [
    UsageMetric {
        name: "corten_tenant_accepted_bytes",
        help: "Uncompressed size of the data accepted for a tenant",
        kind: MetricType::Counter,
        label: "signal",
        samples: |usage| {
            Vec::from(
                usage
                    .by_signal()
                    .map(|(signal, of)| (signal.as_str(), of.bytes)),
            )
        },
    },
    UsageMetric {
        name: "corten_tenant_accepted_items",
        help: "Number of items accepted for a tenant",
        kind: MetricType::Counter,
        label: "signal",
        samples: |usage| {
            Vec::from(
                usage
                    .by_signal()
                    .map(|(signal, of)| (signal.as_str(), of.items)),
            )
        },
    },
    UsageMetric {
        name: "corten_tenant_refused_items",
        help: "Number of a tenant's items that were refused; estimated for unread requests",
        kind: MetricType::Counter,
        label: "reason",
        samples: |usage| named_counts(&usage.refused),
    },
    UsageMetric {
        name: "corten_tenant_over_limit_items",
        help: "Number of items over a tenant's limit, whether or not the limit is enforced",
        kind: MetricType::Counter,
        label: "limit",
        samples: |usage| named_counts(&usage.over_limit),
    },
    UsageMetric {
        name: "corten_tenant_active_series",
        help: "Number of a tenant's active metric series or log streams on this node",
        kind: MetricType::Gauge,
        label: "signal",
        samples: |usage| {
            vec![
                ("logs", usage.active_streams),
                ("metrics", usage.active_series),
            ]
        },
    },
];

/// A metric with the labels `tenant`, `component` and `signal`.
struct SentMetric {
    name: &'static str,
    help: &'static str,
    kind: MetricType,
    sample: fn(&DestinationUsage, Signal) -> u64,
}

const SENT_METRICS: [SentMetric; 3] = [
    SentMetric {
        name: "corten_tenant_sent_bytes",
        help: "Uncompressed size of a tenant's data that a destination accepted",
        kind: MetricType::Counter,
        sample: |sent, signal| sent.totals.get(signal).bytes,
    },
    SentMetric {
        name: "corten_tenant_sent_items",
        help: "Number of a tenant's items that a destination accepted",
        kind: MetricType::Counter,
        sample: |sent, signal| sent.totals.get(signal).items,
    },
    SentMetric {
        name: "corten_tenant_sent_series",
        help: "Estimated number of a tenant's active metric series that this node sent to a destination",
        kind: MetricType::Gauge,
        sample: |sent, signal| sent.series * u64::from(signal == Signal::Metrics),
    },
];

fn encode_sent(
    tenants: &BTreeMap<&str, TenantUsage>,
    encoder: &mut DescriptorEncoder<'_>,
) -> fmt::Result {
    for metric in SENT_METRICS {
        let mut family = encoder.encode_descriptor(metric.name, metric.help, None, metric.kind)?;
        for (tenant, usage) in tenants {
            // `increase()` would count the totals of a removed destination a second time.
            let existing = usage.sent.iter();
            for sent in existing.filter(|sent| &*sent.destination != REMOVED_DESTINATIONS) {
                let samples = Signal::ALL.map(|signal| (signal, (metric.sample)(sent, signal)));
                for (signal, count) in samples.into_iter().filter(|(_, count)| *count > 0) {
                    let labels = [
                        ("tenant", *tenant),
                        ("component", &*sent.destination),
                        ("signal", signal.as_str()),
                    ];
                    let sample = family.encode_family(&labels)?;
                    match metric.kind {
                        MetricType::Counter => ConstCounter::new(count).encode(sample)?,
                        _ => ConstGauge::new(count as f64).encode(sample)?,
                    }
                }
            }
        }
    }
    Ok(())
}

/// A counter with the labels `tenant`, `direction` and `signal`.
struct ReassignedMetric {
    name: &'static str,
    help: &'static str,
    sample: fn(SignalUsage) -> u64,
}

const REASSIGNED_METRICS: [ReassignedMetric; 2] = [
    ReassignedMetric {
        name: "corten_tenant_reassigned_bytes",
        help: "Uncompressed size of the accepted data that components assigned to a tenant (in) or to another one (out)",
        sample: |usage| usage.bytes,
    },
    ReassignedMetric {
        name: "corten_tenant_reassigned_items",
        help: "Number of accepted items that components assigned to a tenant (in) or to another one (out)",
        sample: |usage| usage.items,
    },
];

fn encode_reassigned(
    tenants: &BTreeMap<&str, TenantUsage>,
    encoder: &mut DescriptorEncoder<'_>,
) -> fmt::Result {
    for ReassignedMetric { name, help, sample } in REASSIGNED_METRICS {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (tenant, usage) in tenants {
            for (direction, totals) in [("in", usage.reassigned_in), ("out", usage.reassigned_out)]
            {
                let samples = Signal::ALL.map(|signal| (signal, sample(totals.get(signal))));
                for (signal, count) in samples.into_iter().filter(|(_, count)| *count > 0) {
                    let labels = [
                        ("tenant", *tenant),
                        ("direction", direction),
                        ("signal", signal.as_str()),
                    ];
                    ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
                }
            }
        }
    }
    Ok(())
}

fn named_counts(counts: &BTreeMap<String, u64>) -> Vec<(&str, u64)> {
    let counts = counts.iter();
    counts.map(|(name, count)| (&**name, *count)).collect()
}

impl Collector for TenantRegistry {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let states = self.states();
        let mut tenants: BTreeMap<&str, TenantUsage> = BTreeMap::new();
        let mut other = self.0.unlabelled.lock().clone();
        for (tenant, state) in &states {
            if self.labels().has_label(tenant) {
                tenants.insert(tenant.as_str(), state.lock().snapshot());
                continue;
            }
            let state = state.lock();
            if let Some(limiter) = &state.limiter {
                other.active_series += limiter.series.count();
                other.active_streams += limiter.streams.count();
            }
            for sent in state.usage.sent.iter().filter(|sent| sent.series > 0) {
                other.destination_mut(&sent.destination).series += sent.series;
            }
        }
        tenants.insert(OTHER, other);

        for metric in METRICS {
            let mut family =
                encoder.encode_descriptor(metric.name, metric.help, None, metric.kind)?;
            for (tenant, usage) in &tenants {
                let samples = (metric.samples)(usage).into_iter();
                for (value, count) in samples.filter(|(_, count)| *count > 0) {
                    let labels = [("tenant", *tenant), (metric.label, value)];
                    let sample = family.encode_family(&labels)?;
                    match metric.kind {
                        MetricType::Counter => ConstCounter::new(count).encode(sample)?,
                        _ => ConstGauge::new(count as f64).encode(sample)?,
                    }
                }
            }
        }
        encode_reassigned(&tenants, &mut encoder)?;
        encode_sent(&tenants, &mut encoder)
    }
}
