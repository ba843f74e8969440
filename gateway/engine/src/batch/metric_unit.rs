//! Splits metrics only where that changes no result downstream.

use bytes::Bytes;
use protos::{Signal, count_items, resources, split_bytes};

use super::OtlpPayload;

/// The field of a request that holds its resources.
const RESOURCES_FIELD: u32 = 1;

/// The smallest part of a batch of metrics that a component can process on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MetricUnit {
    /// No result depends on the other data points of the batch.
    Point,
    /// Results depend on other data points of the same resource.
    Resource,
    /// Results can depend on any data point of the batch.
    Batch,
}

impl MetricUnit {
    /// Returns this unit if a component combines points, and [`MetricUnit::Point`] otherwise.
    #[must_use]
    pub fn only_if(self, combines_points: bool) -> Self {
        if combines_points { self } else { Self::Point }
    }

    /// Splits an OTLP request into parts of about `bytes_max`, or of one unit if that is larger.
    pub fn split(self, body: &Bytes, bytes_max: usize) -> Vec<OtlpPayload> {
        let payload = |items, body| OtlpPayload::plain(Signal::Metrics, items, body);
        let bodies = match self {
            Self::Point => {
                let parts = split_bytes(Signal::Metrics, body, bytes_max).into_iter();
                return parts.map(|part| payload(part.items, part.body)).collect();
            }
            Self::Resource => split_resources(body, bytes_max),
            Self::Batch => vec![body.clone()],
        };
        bodies
            .into_iter()
            .map(|body| payload(count_items(Signal::Metrics, &body), body))
            .filter(|part| part.items() > 0)
            .collect()
    }

    /// Splits metrics that were refused as too large. Returns `None` if they are one unit.
    pub fn halve(self, metrics: &OtlpPayload) -> Option<Vec<OtlpPayload>> {
        if self == Self::Point {
            return metrics.halves();
        }
        let body = metrics.bytes().ok()?;
        Some(self.split(&body, body.len() / 2)).filter(|parts| parts.len() > 1)
    }
}

fn split_resources(body: &[u8], bytes_max: usize) -> Vec<Bytes> {
    let mut parts = Vec::new();
    let mut part = Vec::new();
    for resource in resources(body) {
        if !part.is_empty() && part.len() + resource.bytes().len() > bytes_max {
            parts.push(std::mem::take(&mut part).into());
        }
        protos::write::bytes(&mut part, RESOURCES_FIELD, resource.bytes());
    }
    parts.push(part.into());
    parts
}

#[cfg(test)]
mod tests {
    use protos::otlp::{
        ExportMetricsServiceRequest, Message,
        metrics::v1::{
            Gauge, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics, metric::Data,
        },
    };

    use super::*;

    fn resource_with(points: usize) -> ResourceMetrics {
        let data_points = vec![NumberDataPoint::default(); points];
        let metrics = vec![Metric {
            data: Some(Data::Gauge(Gauge { data_points })),
            ..Metric::default()
        }];
        ResourceMetrics {
            scope_metrics: vec![ScopeMetrics {
                metrics,
                ..ScopeMetrics::default()
            }],
            ..ResourceMetrics::default()
        }
    }

    #[test]
    fn units_are_never_split() {
        let resource_metrics = vec![resource_with(3), resource_with(1)];
        let body = Bytes::from(ExportMetricsServiceRequest { resource_metrics }.encode_to_vec());
        let whole = OtlpPayload::plain(Signal::Metrics, 4, body.clone());
        let sizes =
            |parts: &[OtlpPayload]| parts.iter().map(OtlpPayload::items).collect::<Vec<_>>();

        for (unit, smallest, halves) in [
            (MetricUnit::Point, vec![1; 4], vec![2, 2]),
            (MetricUnit::Resource, vec![3, 1], vec![3, 1]),
            (MetricUnit::Batch, vec![4], vec![]),
        ] {
            let parts = unit.split(&body, 1);
            assert_eq!(sizes(&parts), smallest);
            assert!(parts.iter().all(|part| unit.halve(part).is_none()));
            assert_eq!(sizes(&unit.halve(&whole).unwrap_or_default()), halves);
            assert!(unit.split(&Bytes::new(), 1).is_empty());
        }
    }
}
