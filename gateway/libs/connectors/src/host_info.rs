//! Reports the hosts that spans were received from.

use std::{collections::BTreeSet, sync::Arc};

use protos::{
    AttributeValue, StateCharge,
    otlp::metrics::v1::{Gauge, Metric, NumberDataPoint, metric::Data, number_data_point},
    resources,
};

use crate::{
    SpanAggregator,
    labels::attribute,
    series::{SERIES_BYTES, SERIES_MAX, request},
};

const METRIC: &str = "traces_host_info";
const HOST: &str = "grafana.host.id";

/// The instrumentation scope that Alloy uses.
const SCOPE: &str = "hostinfoconnector";

/// The hosts seen since the last flush. The settings list the resource attributes that identify a
/// host.
#[derive(Debug)]
pub struct HostInfo {
    identifiers: Arc<Vec<String>>,
    hosts: BTreeSet<String>,
    charge: StateCharge,
}

impl SpanAggregator for HostInfo {
    type Settings = Vec<String>;

    fn new(identifiers: Arc<Vec<String>>, _now: u64) -> Self {
        Self {
            identifiers,
            hosts: BTreeSet::new(),
            charge: StateCharge::default(),
        }
    }

    fn charge(&mut self) -> &mut StateCharge {
        &mut self.charge
    }

    fn ingest(&mut self, body: &[u8], _now: u64) {
        for resource in resources(body).filter(|it| it.scopes().next().is_some()) {
            for attribute in resource.attributes() {
                let host = attribute.value.to_text();
                let names_host = self.identifiers.iter().any(|name| name == attribute.key);
                if names_host
                    && self.hosts.len() < SERIES_MAX
                    && !self.hosts.contains(&*host)
                    && self.charge.grow(SERIES_BYTES + 3 * host.len())
                {
                    self.hosts.insert(host.into_owned());
                }
            }
        }
    }

    fn flush(&mut self, now: u64) -> Vec<u8> {
        let hosts = std::mem::take(&mut self.hosts);
        self.charge.set(0);
        if hosts.is_empty() {
            return Vec::new();
        }
        let data_points = hosts.iter().map(|host| NumberDataPoint {
            attributes: vec![attribute(HOST, &AttributeValue::Text(host))],
            start_time_unix_nano: now,
            time_unix_nano: now,
            value: Some(number_data_point::Value::AsInt(1)),
            ..NumberDataPoint::default()
        });
        let metric = Metric {
            name: METRIC.to_owned(),
            data: Some(Data::Gauge(Gauge {
                data_points: data_points.collect(),
            })),
            ..Metric::default()
        };
        request(SCOPE, vec![metric])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{points, request, span};

    #[test]
    fn each_host_is_reported_once_per_interval() {
        let identifiers = Arc::new(vec!["host.id".to_owned()]);
        let mut hosts = HostInfo::new(identifiers, 0);
        for resource in [
            [("host.id", "a"), ("host.name", "x")],
            [("host.id", "a"), ("host.name", "y")],
            [("host.id", "b"), ("host.name", "z")],
        ] {
            hosts.ingest(&request(&resource, vec![span("GET", 1, &[])]), 1);
        }
        let found = points(&hosts.flush(2));
        let host = |name| {
            (
                format!(" | traces_host_info | grafana.host.id={name}"),
                vec![1],
            )
        };
        assert_eq!(found, [host("a"), host("b")].into());
        assert_eq!(hosts.flush(3), [0; 0]);
    }
}
