//! Derives request counts and latencies between services from spans.
//!
//! A request consists of a client span and its child server span. Whichever arrives first waits for
//! the other, limited in both time and number.

mod edge;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use hashbrown::HashMap;
use protos::{
    Attribute, AttributeValue, Span, StateCharge,
    otlp::metrics::v1::{AggregationTemporality, Metric, metric::Data},
    resources,
};

use crate::{
    BucketLayout, SpanAggregator,
    histogram::{self, Histogram},
    labels::UniqueLabels,
    series::{FlushInterval, SERIES_MAX, SeriesBudget, SeriesTable, build_sum, encode_request},
};
use edge::{
    DATABASE, EdgeSide, Key, MESSAGING, ServiceEdge, TRACE_ID_BYTES, VIRTUAL, build_key,
    find_first_value,
};

/// Spans are ignored unless their resource has this attribute.
const SERVICE_NAME: &str = "service.name";

/// The instrumentation scope that the Collector uses.
const SCOPE: &str = "traces_service_graph";

/// How long an idle series is still reported.
const SERIES_EXPIRATION: Duration = Duration::from_secs(15 * 60);

/// The client name for a root server span, which usually comes from a browser.
const USER: &str = "user";

/// The server name if no span or attribute identifies it.
const UNKNOWN: &str = "unknown";

/// Settings of a [`ServiceGraph`].
#[derive(Clone, Debug, PartialEq)]
pub struct ServiceGraphSettings {
    /// Attributes of either span that become labels.
    pub dimensions: Vec<String>,
    /// Attributes that name a database, in order of preference. A database emits no span.
    pub database_names: Vec<String>,
    /// Attributes that name an uninstrumented peer, in order of preference. If empty, requests with
    /// only one span are not counted.
    pub peers: Vec<String>,
    /// Whether to add a label that identifies the side without a span.
    pub has_virtual_label: bool,
    /// Latency buckets, in seconds.
    pub buckets: BucketLayout,
    /// Maximum number of spans waiting to be paired.
    pub waiting_max: usize,
    /// How long a span waits to be paired.
    pub wait: Duration,
    /// The value of the label that distinguishes instances writing to the same backend.
    pub instance: Option<String>,
}

/// Counts requests between services.
#[derive(Debug)]
pub struct ServiceGraph {
    settings: Arc<ServiceGraphSettings>,
    edges: HashMap<Key, ServiceEdge>,
    /// Pending edges in arrival order.
    order: BTreeMap<u64, Key>,
    /// The last sequence number given to a pending edge.
    number: u64,
    /// Edges that ended while another revision than theirs was selected.
    ended: Vec<ServiceEdge>,
    grace: Duration,
    has_overflowed: bool,
    requests: SeriesTable<u64>,
    failed: SeriesTable<u64>,
    dropped: SeriesTable<u64>,
    unpaired: SeriesTable<u64>,
    client: SeriesTable<Histogram>,
    server: SeriesTable<Histogram>,
    budget: SeriesBudget,
}

impl SpanAggregator for ServiceGraph {
    type Settings = ServiceGraphSettings;

    const PAIRS_SPANS: bool = true;

    fn new(settings: Arc<ServiceGraphSettings>, _now: u64) -> Self {
        let budget = SeriesBudget::new(0);
        Self {
            settings,
            edges: HashMap::default(),
            order: BTreeMap::new(),
            number: 0,
            ended: Vec::new(),
            grace: Duration::ZERO,
            has_overflowed: false,
            requests: SeriesTable::default(),
            failed: SeriesTable::default(),
            dropped: SeriesTable::default(),
            unpaired: SeriesTable::default(),
            client: SeriesTable::default(),
            server: SeriesTable::default(),
            budget,
        }
    }

    fn charge(&mut self) -> &mut StateCharge {
        &mut self.budget.charge
    }

    fn ingest(&mut self, body: &[u8], now: u64) {
        self.expire(now, self.grace);
        for resource in resources(body) {
            let attributes: Vec<_> = resource.attributes().collect();
            let service = attributes.iter().find(|it| it.key == SERVICE_NAME);
            let Some(service) = service.map(|it| it.value.to_text()) else {
                continue;
            };
            let spans = resource.scopes().flat_map(|scope| scope.entries());
            for span in spans.map(Span::new) {
                self.span(&service, &attributes, span, now);
            }
        }
    }

    fn is_empty(&self) -> bool {
        let counters = [&self.requests, &self.failed, &self.dropped, &self.unpaired];
        self.edges.is_empty()
            && self.ended.is_empty()
            && counters.iter().all(|table| table.len() == 0)
            && self.client.len() + self.server.len() == 0
    }

    fn follow_clock_step(&mut self, step: i64) {
        for edge in self.edges.values_mut() {
            edge.since = edge.since.saturating_add_signed(step);
        }
        for table in [
            &mut self.requests,
            &mut self.failed,
            &mut self.dropped,
            &mut self.unpaired,
        ] {
            table.follow_clock_step(step);
        }
        self.client.follow_clock_step(step);
        self.server.follow_clock_step(step);
    }

    fn flush(&mut self, now: u64) -> Vec<u8> {
        self.expire(now, self.grace);
        let interval = FlushInterval { since: None, now };
        let temporality = AggregationTemporality::Cumulative;
        let metric = |name: &str, unit: &str, data: Data| Metric {
            name: format!("{SCOPE}_{name}"),
            unit: unit.to_owned(),
            data: Some(data),
            ..Metric::default()
        };
        let mut metrics = Vec::new();

        for (name, table) in [
            ("request_total", &mut self.requests),
            ("request_failed_total", &mut self.failed),
            ("dropped_spans_total", &mut self.dropped),
            ("unpaired_spans_total", &mut self.unpaired),
        ] {
            let series = table.of_revision(self.budget.revision);
            if !series.is_empty() {
                let data = build_sum(temporality, series.into_iter(), interval);
                metrics.push(metric(name, "", data));
            }
        }

        for (name, table) in [
            ("request_server", &mut self.server),
            ("request_client", &mut self.client),
        ] {
            let series = table.of_revision(self.budget.revision);
            if !series.is_empty() {
                let buckets = &self.settings.buckets;
                let series = series.into_iter();
                let data = histogram::build_data(buckets, temporality, series, interval);
                metrics.push(metric(name, "s", data));
            }
        }

        self.evict(now);
        if metrics.is_empty() {
            Vec::new()
        } else {
            encode_request(SCOPE, metrics)
        }
    }

    fn extend_wait(&mut self, grace: Duration) {
        self.grace = grace;
    }

    fn select_revision(&mut self, revision: u64, now: u64) {
        if std::mem::replace(&mut self.budget.revision, revision) != revision {
            for edge in std::mem::take(&mut self.ended) {
                self.end(edge, now);
            }
        }
    }

    fn take_overflow(&mut self) -> bool {
        std::mem::take(&mut self.has_overflowed)
    }

    fn holds_spans_of(&self, revision: u64) -> bool {
        let mut edges = self.edges.values().chain(&self.ended);
        edges.any(|edge| edge.revision == revision)
    }

    fn take_unpaired(
        &mut self,
        new_owner: &dyn Fn(&[u8]) -> Option<String>,
    ) -> Vec<(String, Vec<u8>)> {
        let is_selected = |edge: &ServiceEdge| edge.revision == self.budget.revision;
        let moved: Vec<_> = self
            .order
            .values()
            .filter(|key| self.edges.get(*key).is_some_and(is_selected))
            .filter_map(|key| Some((*key, new_owner(&key[..TRACE_ID_BYTES])?)))
            .collect();

        let mut requests = BTreeMap::<_, Vec<u8>>::new();
        for (key, owner) in moved {
            let edge = self.remove(&key);
            let request = edge.and_then(|edge| edge.encode_span(&key, &self.settings.peers));
            requests
                .entry(owner)
                .or_default()
                .extend(request.unwrap_or_default());
        }
        requests.into_iter().collect()
    }
}

impl ServiceGraph {
    /// Processes a span, which may complete an edge.
    fn span(&mut self, service: &str, resource: &[Attribute<'_>], span: Span<'_>, now: u64) {
        let (is_client, connection) = match span.kind() {
            2 => (false, ""),
            3 => (true, ""),
            4 => (true, MESSAGING),
            5 => (false, MESSAGING),
            _ => return,
        };
        let attributes: Vec<_> = span.attributes().collect();
        let settings = self.settings.clone();
        let side = EdgeSide::new(
            is_client,
            service,
            span,
            &settings.dimensions,
            [resource, &attributes],
        );

        let id = if is_client {
            span.span_id()
        } else {
            span.parent_span_id()
        };
        let key = build_key(span.trace_id(), id);
        let mut edge = self.remove(&key).unwrap_or_else(|| ServiceEdge {
            revision: self.budget.revision,
            ..ServiceEdge::default()
        });
        edge.connection = connection;
        edge.has_failed |= span.status_code() == 2;
        if is_client {
            let sources = [resource, &attributes];
            if let Some(name) = find_first_value(&settings.database_names, &sources) {
                edge.connection = DATABASE;
                edge.server = Some(EdgeSide::silent(name, side.seconds));
            }
            edge.peer = settings.peers.iter().enumerate().find_map(|(index, name)| {
                Some((
                    index,
                    find_first_value(std::slice::from_ref(name), &sources[1..])?,
                ))
            });
            edge.client = Some(side);
        } else {
            edge.server = Some(side);
        }

        let has_no_parent = !is_client && id.iter().all(|byte| *byte == 0);
        if has_no_parent || (edge.client.is_some() && edge.server.is_some()) {
            self.end(edge, now);
        } else {
            self.wait(key, edge, now);
        }
    }

    /// Counts an edge that waits no longer, once its revision is selected.
    fn end(&mut self, edge: ServiceEdge, now: u64) {
        if edge.revision != self.budget.revision {
            self.ended.push(edge);
        } else if edge.client.is_some() && edge.server.is_some() {
            self.count(&edge, "", now);
        } else {
            self.complete_with_virtual_node(edge, now);
        }
    }

    /// Stores an incomplete edge, or counts it as dropped if the store is full.
    fn wait(&mut self, key: Key, mut edge: ServiceEdge, now: u64) {
        if self.edges.len() >= self.settings.waiting_max {
            self.expire(now, Duration::ZERO);
        }
        if self.edges.len() >= self.settings.waiting_max
            || !self.budget.charge.grow(edge.memory_size())
        {
            let instance = self.settings.instance.as_deref();
            let labels = edge.labels(instance);
            let budget = &mut self.budget;
            let dropped =
                self.dropped
                    .series(&labels, labels.key(&mut Vec::new()), budget, now, || 0);
            dropped.value += 1;
            self.has_overflowed = true;
            return;
        }
        if edge.number == 0 {
            self.number += 1;
            edge.number = self.number;
            edge.since = now;
        }
        self.order.insert(edge.number, key);
        self.edges.insert(key, edge);
    }

    fn remove(&mut self, key: &Key) -> Option<ServiceEdge> {
        let edge = self.edges.remove(key)?;
        self.order.remove(&edge.number);
        self.budget.charge.shrink(edge.memory_size());
        Some(edge)
    }

    /// Expires edges that have waited too long.
    fn expire(&mut self, now: u64, grace: Duration) {
        let wait = self.settings.wait.saturating_add(grace).as_nanos() as u64;
        while let Some((_, key)) = self.order.first_key_value() {
            let key = *key;
            let since = self.edges.get(&key).map_or(0, |edge| edge.since);
            if now < since.saturating_add(wait) {
                return;
            }
            match self.remove(&key) {
                Some(edge) => self.end(edge, now),
                // Unreachable: `order` and `edges` hold the same keys.
                None => return,
            }
        }
    }

    /// Counts an unpaired edge and, if configured, completes it with a virtual node.
    fn complete_with_virtual_node(&mut self, mut edge: ServiceEdge, now: u64) {
        let instance = self.settings.instance.as_deref();
        let labels = edge.labels(instance);
        let budget = &mut self.budget;
        let unpaired =
            self.unpaired
                .series(&labels, labels.key(&mut Vec::new()), budget, now, || 0);
        unpaired.value += 1;
        if self.settings.peers.is_empty() {
            return;
        }
        edge.connection = VIRTUAL;
        match (&edge.client, &edge.server) {
            (Some(_), None) => {
                let peer = edge
                    .peer
                    .take()
                    .map_or_else(|| UNKNOWN.to_owned(), |(_, name)| name);
                edge.server = Some(EdgeSide::silent(peer, 0.0));
                self.count(&edge, "server", now);
            }
            (None, Some(server)) if !server.has_parent => {
                edge.client = Some(EdgeSide::silent(USER.to_owned(), 0.0));
                self.count(&edge, "client", now);
            }
            // The client span exists, but was lost or sent elsewhere.
            _ => {}
        }
    }

    fn count(&mut self, edge: &ServiceEdge, without_span: &'static str, now: u64) {
        let settings = &self.settings;
        let budget = &mut self.budget;
        let mut labels: UniqueLabels<'_> = edge.labels(settings.instance.as_deref());
        labels.add("failed", AttributeValue::Bool(edge.has_failed));
        for side in [&edge.client, &edge.server].into_iter().flatten() {
            for (name, value) in &side.labels {
                labels.add_text(name, value);
            }
        }
        if settings.has_virtual_label {
            labels.add_text("virtual_node", without_span);
        }
        let key = labels.key(&mut Vec::new());
        let requests = self.requests.series(&labels, key, budget, now, || 0);
        requests.value += 1;
        if edge.has_failed {
            let failed = self.failed.series(&labels, key, budget, now, || 0);
            failed.value += 1;
        }
        for (table, side) in [
            (&mut self.client, &edge.client),
            (&mut self.server, &edge.server),
        ] {
            let new = || Histogram::new(&settings.buckets);
            let series = table.series(&labels, key, budget, now, new);
            let seconds = side.as_ref().map_or(0.0, |side| side.seconds);
            series.value.observe(&settings.buckets, seconds, 1);
        }
    }

    fn evict(&mut self, now: u64) {
        let since = now.saturating_sub(SERIES_EXPIRATION.as_nanos() as u64);
        let mut series = 0;
        let mut bytes: usize = self.edges.values().map(ServiceEdge::memory_size).sum();
        self.budget.excess_bytes = 0;
        for table in [
            &mut self.requests,
            &mut self.failed,
            &mut self.dropped,
            &mut self.unpaired,
        ] {
            table.expire(since);
            series += table.len();
            bytes += table.memory_size();
            self.budget.excess_bytes += table.excess_bytes();
        }
        for table in [&mut self.client, &mut self.server] {
            table.expire(since);
            series += table.len();
            bytes += table.memory_size();
            self.budget.excess_bytes += table.excess_bytes();
        }
        self.budget.left = SERIES_MAX.saturating_sub(series);
        self.budget.charge.set(bytes);
    }
}
