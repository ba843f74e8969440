//! Breaks a batch down by service, metric and label.

use std::collections::HashMap;

use protos::{Attribute, LogRecord, Metric, Span, resources};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{GroupSums, GroupTotals, aggregation::decode_labels};
use crate::batch::{Payload, SERVICE_NAME, Signal, TENANT_LABEL};

/// The resource attribute that identifies the service.
const SERVICE_ATTRIBUTE: &str = "service.name";

/// The most groups of one batch. Clients choose the names, and each group takes hundreds of bytes.
pub(super) const GROUPS_MAX: usize = 10_000;

/// Beyond this many groups in one batch, savings are not estimated. They take kilobytes per group.
const SAVINGS_GROUPS_MAX: usize = 1000;

/// The name of the group for all further names.
pub(super) const OTHER: &str = "(other)";

/// The data model of a payload, which determines the component that can filter it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum DataModel {
    /// OTLP.
    Otlp,
    /// Prometheus series.
    Prometheus,
    /// Loki streams.
    Loki,
    /// Pyroscope profiles.
    Pyroscope,
}

/// The dimension by which usage is grouped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum UsageDimension {
    /// The service, identified by the label or attribute with this name.
    Service(&'static str),
    /// The metric name.
    Metric,
    /// A label, or an attribute of an individual item.
    Label,
    /// A resource attribute.
    Resource,
    /// The tenant.
    Tenant,
}

/// Identifies one usage group.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct UsageKey {
    /// The signal.
    pub signal: Signal,
    /// The data model.
    pub form: DataModel,
    /// The dimension.
    pub kind: UsageDimension,
    /// The name of the service, metric, label or tenant.
    pub name: Box<str>,
}

/// The totals of one batch.
struct BatchTotals {
    signal: Signal,
    form: DataModel,
    /// Whether metrics and labels are measured, and not only services.
    is_detailed: bool,
    groups: Vec<BatchGroup>,
    indexes: HashMap<UsageKey, usize>,
    /// The index of the group that was used last.
    previous: usize,
}

struct BatchGroup {
    key: UsageKey,
    totals: GroupTotals,
    /// The group that was used after this one. Items repeat their labels, so it usually is again.
    successor: usize,
}

/// Returns a batch's totals per service, metric and label.
pub(super) fn measure_batch(payload: &Payload) -> GroupSums {
    measure(payload, true)
}

/// Returns a batch's totals per service, which needs no hashing.
pub(super) fn measure_services(payload: &Payload) -> GroupSums {
    measure(payload, false)
}

fn measure(payload: &Payload, is_detailed: bool) -> GroupSums {
    let form = match payload {
        Payload::Otlp(_) | Payload::OtlpProfiles(_) => DataModel::Otlp,
        Payload::Prometheus(_) => DataModel::Prometheus,
        Payload::Loki(_) => DataModel::Loki,
        Payload::Pyroscope(_) => DataModel::Pyroscope,
    };
    let mut totals = BatchTotals {
        signal: payload.signal(),
        form,
        is_detailed,
        groups: Vec::new(),
        indexes: HashMap::new(),
        previous: 0,
    };

    match payload {
        Payload::Otlp(otlp) => {
            // The payload was validated on ingestion.
            if let Ok(body) = otlp.bytes() {
                totals.otlp(&body);
            }
        }
        Payload::OtlpProfiles(profiles) => totals.otlp_profiles(&profiles.body),
        Payload::Prometheus(series) if is_detailed => totals.prometheus(series.body()),
        Payload::Prometheus(series) => totals.prometheus_jobs(series.body()),
        Payload::Loki(loki) => {
            for stream in loki.streams() {
                let size = stream.entries.iter().map(|entry| {
                    let metadata = entry.metadata.iter();
                    let metadata = metadata.map(|(name, value)| name.len() + value.len());
                    entry.line.len() + metadata.sum::<usize>()
                });
                let items = stream.entries.len() as u64;
                let bytes = size.sum::<usize>() as u64;
                let labels = &stream.labels;
                let (label, service) = labels.service().unwrap_or((SERVICE_NAME, ""));
                totals.add(UsageDimension::Service(label), service, items, bytes);
                if is_detailed {
                    // The tenant is sent as a header.
                    let sent = labels.iter().filter(|(name, _)| *name != TENANT_LABEL);
                    totals.labels(sent, items);
                }
            }
        }
        Payload::Pyroscope(profiles) => {
            for profile in profiles.profiles() {
                let service = profile.labels.get("service_name").unwrap_or_default();
                let bytes = profile.content.bytes().len() as u64;
                totals.add(UsageDimension::Service("service_name"), service, 1, bytes);
            }
        }
    }

    let groups = totals.groups.into_iter();
    groups.map(|group| (group.key, group.totals)).collect()
}

/// Adds a label to a series' hash. The result does not depend on the order of the labels.
pub(super) fn series_id(id: u64, name: &str, value: &str) -> u64 {
    id.wrapping_add(xxh3_64_with_seed(
        value.as_bytes(),
        xxh3_64(name.as_bytes()),
    ))
}

fn with_attribute(id: u64, attribute: Attribute<'_>) -> u64 {
    series_id(id, attribute.key, &attribute.value.to_text())
}

impl BatchTotals {
    fn sum(&mut self, kind: UsageDimension, name: &str) -> &mut GroupTotals {
        let predicted = self
            .groups
            .get(self.previous)
            .map_or(0, |group| group.successor);
        let index = match self.groups.get(predicted) {
            Some(group) if group.key.kind == kind && *group.key.name == *name => predicted,
            _ => self.find_or_add_group(kind, name),
        };

        self.groups[self.previous].successor = index;
        self.previous = index;
        &mut self.groups[index].totals
    }

    fn find_or_add_group(&mut self, kind: UsageDimension, name: &str) -> usize {
        let mut key = UsageKey {
            signal: self.signal,
            form: self.form,
            kind,
            name: name.into(),
        };
        if self.groups.len() >= GROUPS_MAX && !self.indexes.contains_key(&key) {
            key.name = OTHER.into();
        }

        *self.indexes.entry(key).or_insert_with_key(|key| {
            self.groups.push(BatchGroup {
                key: key.clone(),
                totals: GroupTotals {
                    batches: 1,
                    ..GroupTotals::default()
                },
                successor: 0,
            });
            self.groups.len() - 1
        })
    }

    fn add(
        &mut self,
        kind: UsageDimension,
        name: &str,
        items: u64,
        bytes: u64,
    ) -> &mut GroupTotals {
        let sum = self.sum(kind, name);
        sum.items += items as f64;
        sum.bytes += bytes as f64;
        sum
    }

    /// Counts the size and distinct values of labels.
    fn labels<'l>(&mut self, labels: impl Iterator<Item = (&'l str, &'l str)>, items: u64) {
        for (name, value) in labels {
            self.label(UsageDimension::Label, name, value, items);
        }
    }

    fn label(&mut self, kind: UsageDimension, name: &str, value: &str, items: u64) {
        let sum = self.add(kind, name, items, (name.len() + value.len()) as u64);
        sum.values.insert(xxh3_64(value.as_bytes()));
    }

    /// Counts the size and distinct values of OTLP attributes.
    fn attributes<'a>(
        &mut self,
        kind: UsageDimension,
        attributes: impl Iterator<Item = Attribute<'a>>,
        items: u64,
    ) {
        for attribute in attributes {
            self.label(kind, attribute.key, &attribute.value.to_text(), items);
        }
    }

    fn prometheus(&mut self, body: &[u8]) {
        let mut labels = Vec::new();
        for series in protos::prometheus::series(body) {
            decode_labels(series.labels(), &mut labels);
            let find = |name: &str| {
                labels
                    .iter()
                    .find(|label| label.name == name)
                    .map_or("", |label| label.value)
            };
            let id = labels
                .iter()
                .map(|label| label.hash)
                .fold(0, u64::wrapping_add);
            let bytes = series.bytes().len() as u64;
            let series = series.without_labels();
            let items = series.items();

            let has_few_groups = self.groups.len() < SAVINGS_GROUPS_MAX;
            let metric = self.add(
                UsageDimension::Metric,
                find(protos::prometheus::NAME),
                items,
                bytes,
            );
            metric.values.insert(id);
            if has_few_groups && find("quantile").is_empty() {
                metric.savings.observe(series, &labels, id);
            }
            self.add(UsageDimension::Service("job"), find("job"), items, bytes);
            self.labels(labels.iter().map(|label| (label.name, label.value)), items);
        }
    }

    /// Looks up a group only when the job changes, because consecutive series usually share it.
    fn prometheus_jobs(&mut self, body: &[u8]) {
        let mut add = |job: &[u8], items: u64, bytes: u64| {
            if bytes > 0 {
                let job = str::from_utf8(job).unwrap_or_default();
                self.add(UsageDimension::Service("job"), job, items, bytes);
            }
        };
        let mut current: &[u8] = &[];
        let (mut items, mut bytes) = (0_u64, 0_u64);
        for series in protos::prometheus::series(body) {
            let (labels, rest) = series.split_labels();
            let job = labels.iter_bytes().find(|(name, _)| *name == b"job");
            let job = job.unwrap_or_default().1;
            if job != current {
                add(current, items, bytes);
                (current, items, bytes) = (job, 0, 0);
            }
            items += rest.items();
            bytes += series.bytes().len() as u64;
        }
        add(current, items, bytes);
    }

    fn otlp(&mut self, body: &[u8]) {
        for resource in resources(body) {
            let service = resource.attribute(SERVICE_ATTRIBUTE);
            let service = service.map(|value| value.to_text()).unwrap_or_default();
            let identifying = self.is_detailed.then(|| resource.attributes());
            let resource_id =
                identifying.map_or(0, |attributes| attributes.fold(0, with_attribute));
            let mut items = 0;
            for entry in resource.scopes().flat_map(|scope| scope.entries()) {
                items += match self.signal {
                    Signal::Metrics if self.is_detailed => self.add_metric(entry, resource_id),
                    Signal::Metrics => Metric::new(entry).points().count() as u64,
                    _ if !self.is_detailed => 1,
                    Signal::Logs => {
                        self.attributes(
                            UsageDimension::Label,
                            LogRecord::new(entry).attributes(),
                            1,
                        );
                        1
                    }
                    _ => {
                        self.attributes(UsageDimension::Label, Span::new(entry).attributes(), 1);
                        1
                    }
                };
            }

            if self.is_detailed {
                self.attributes(UsageDimension::Resource, resource.attributes(), items);
            }
            let bytes = resource.bytes().len() as u64;
            self.add(
                UsageDimension::Service(SERVICE_ATTRIBUTE),
                &service,
                items,
                bytes,
            );
        }
    }

    /// Counts an OTLP metric, and returns its number of points.
    fn add_metric(&mut self, entry: &[u8], resource_id: u64) -> u64 {
        let metric = Metric::new(entry);
        let mut series = Vec::new();
        for point in metric.points() {
            let mut id = resource_id;
            for attribute in point.attributes() {
                let value = attribute.value.to_text();
                self.label(UsageDimension::Label, attribute.key, &value, 1);
                id = series_id(id, attribute.key, &value);
            }
            series.push(id);
        }

        let points = series.len() as u64;
        let sum = self.add(
            UsageDimension::Metric,
            metric.name(),
            points,
            entry.len() as u64,
        );
        for id in series {
            sum.values.insert(id);
        }
        points
    }

    /// Divides the size of the shared dictionary among the resources, in proportion to their sizes.
    fn otlp_profiles(&mut self, body: &[u8]) {
        let total: usize = resources(body).map(|resource| resource.bytes().len()).sum();
        for resource in resources(body) {
            let service = resource.attribute(SERVICE_ATTRIBUTE);
            let service = service.map(|value| value.to_text()).unwrap_or_default();
            let items = protos::profiles::of_resource(resource).count() as u64;
            let bytes = resource.bytes().len() as u64 * body.len() as u64 / total.max(1) as u64;
            self.add(
                UsageDimension::Service(SERVICE_ATTRIBUTE),
                &service,
                items,
                bytes,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use protos::prometheus::{LabelSet, SeriesWriter};
    use serde_json::json;

    use super::*;
    use crate::batch::{Labels, LokiEntry, LokiPayload, LokiStream, OtlpPayload};

    /// Returns a lookup for a group's items, bytes and distinct values in a payload.
    fn totals_lookup(payload: Payload) -> impl Fn(UsageDimension, &str) -> (f64, f64, usize) {
        let sums = measure_batch(&payload);
        let mut services = sums.clone();
        services.retain(|key, _| matches!(key.kind, UsageDimension::Service(_)));
        assert_eq!(measure_services(&payload), services);
        move |kind, name| {
            let mut sums = sums.iter();
            let found = sums.find(|(key, _)| key.kind == kind && &*key.name == name);
            let sum = found.unwrap().1;
            (sum.items, sum.bytes, sum.values.estimate())
        }
    }

    #[test]
    fn otlp_attributes_count_as_labels() {
        let attribute =
            |key: &str, value: &str| json!({ "key": key, "value": { "stringValue": value } });
        let span = |route: &str| json!({ "name": "a", "attributes": [attribute("route", route)] });
        let request = json!({ "resourceSpans": [{
            "resource": { "attributes": [attribute("service.name", "shop"), attribute("pod", "a")] },
            "scopeSpans": [{ "spans": [span("/a"), span("/b"), span("/b")] }],
        }] });
        let text = request.to_string();
        let signal = protos::Signal::Traces;
        let budget = protos::Budget::for_bodies(text.len() as u64);
        let body = protos::json::to_protobuf(signal, text.as_bytes(), &budget).unwrap();
        let sum = totals_lookup(Payload::Otlp(OtlpPayload::plain(signal, 3, body.into())));
        assert_eq!(sum(UsageDimension::Label, "route"), (3.0, 21.0, 2));
        assert_eq!(sum(UsageDimension::Resource, "pod"), (3.0, 4.0, 1));
        assert_eq!(
            sum(UsageDimension::Service(SERVICE_ATTRIBUTE), "shop").0,
            3.0
        );
    }

    #[test]
    fn metrics_count_distinct_series() {
        let point = |code: &str| json!({ "attributes": [{ "key": "code", "value": { "stringValue": code } }], "asInt": "1" });
        let metric = json!({ "name": "m", "gauge": { "dataPoints": [point("200"), point("500"), point("200")] } });
        let text = json!({ "resourceMetrics": [{ "scopeMetrics": [{ "metrics": [metric] }] }] })
            .to_string();
        let budget = protos::Budget::for_bodies(text.len() as u64);
        let body =
            protos::json::to_protobuf(protos::Signal::Metrics, text.as_bytes(), &budget).unwrap();
        let sum = totals_lookup(Payload::Otlp(OtlpPayload::plain(
            protos::Signal::Metrics,
            3,
            body.into(),
        )));
        assert_eq!(sum(UsageDimension::Metric, "m").2, 2);
    }

    #[test]
    fn series_are_grouped_by_job() {
        let mut writer = SeriesWriter::new();
        for job in ["shop", "bank", "shop"] {
            let mut labels = Vec::new();
            LabelSet::from_iter([("__name__", "up"), ("job", job)])
                .encode(&mut labels)
                .unwrap();
            writer.sample(&labels, 1.0, 1, None);
        }
        let (body, written) = writer.take();
        let series = crate::batch::PrometheusPayload::new(body.into(), written);
        let sum = totals_lookup(Payload::Prometheus(series));
        let items = |job| sum(UsageDimension::Service("job"), job).0;
        assert_eq!([items("shop"), items("bank")], [2.0, 1.0]);
    }

    #[test]
    fn log_lines_are_grouped_by_service_and_label() {
        let stream = |labels: &[(&str, &str)], lines: &[&str]| LokiStream {
            labels: Labels::from_iter(labels.iter().copied()),
            entries: lines
                .iter()
                .map(|line| LokiEntry {
                    line: (*line).to_owned(),
                    ..LokiEntry::default()
                })
                .collect(),
        };
        let loki = LokiPayload::new(vec![
            stream(&[("app", "shop"), ("pod", "a")], &["12345", "1"]),
            stream(&[("app", "shop"), ("pod", "b")], &["123"]),
            stream(&[("pod", "c")], &["1"]),
        ]);
        let sum = totals_lookup(Payload::Loki(loki));
        assert_eq!(sum(UsageDimension::Service("app"), "shop"), (3.0, 9.0, 0));
        assert_eq!(
            sum(UsageDimension::Service("service_name"), ""),
            (1.0, 1.0, 0)
        );
        assert_eq!(sum(UsageDimension::Label, "pod"), (4.0, 12.0, 3));
    }
}
