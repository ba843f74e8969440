//! Decides which metrics a line represents.

use std::collections::HashMap;

use opentelemetry_proto::tonic::common::v1::KeyValue;

use super::{
    PROMETHEUS, Times,
    distribution::{Distribution, are_quantiles},
    reader::{FieldValue, InfluxLine},
    series::{SeriesContext, TagEncoder},
};
use crate::{
    Budget, MetricKind,
    translate::{ElementCounter, FormatError, RequestBuilder},
};

/// Builds the OTLP request for a sequence of lines.
#[derive(Debug)]
pub(super) struct MetricsBuilder {
    times: Times,
    items: RequestBuilder,
    tags: TagEncoder,
    distributions: Vec<Distribution>,
    indexes: HashMap<String, usize>,
    /// A buffer for a key of `indexes`.
    key: String,
    /// Memory held by `distributions` and `indexes`.
    retained: ElementCounter,
}

impl MetricsBuilder {
    pub(super) fn new(times: Times, budget: &Budget) -> Self {
        Self {
            times,
            items: RequestBuilder::new(budget),
            tags: TagEncoder::default(),
            distributions: Vec::new(),
            indexes: HashMap::new(),
            key: String::new(),
            retained: ElementCounter::new(budget),
        }
    }

    pub(super) fn add(&mut self, line: &InfluxLine<'_>) -> Result<(), FormatError> {
        let mut tags = std::mem::take(&mut self.tags);
        let context = tags.encode(line, self.times, &mut self.items)?;
        self.add_fields(line, &context)?;
        self.tags = tags;
        Ok(())
    }

    fn add_fields(
        &mut self,
        line: &InfluxLine<'_>,
        context: &SeriesContext<&[u8]>,
    ) -> Result<(), FormatError> {
        let retained = self.distributions.len();
        let is_done = match &*line.measurement {
            PROMETHEUS => self.add_prometheus(line, context)?,
            _ => self.add_telegraf(line, context)?,
        };

        if self.distributions.len() > retained {
            let tags = line.tags.iter();
            let tags = tags.map(|(key, value)| size_of::<KeyValue>() + key.len() + value.len());
            self.retained
                .count_copy(size_of::<Distribution>() + tags.sum::<usize>())?;
        }
        if is_done {
            return Ok(());
        }

        for (name, value) in &line.fields {
            if let Some(value) = value.number() {
                let name = [&*line.measurement, "_", &**name];
                context.push_number(&mut self.items, &name, MetricKind::Gauge, value)?;
            }
        }
        Ok(())
    }

    /// Adds a Prometheus metric in Telegraf's version 1 layout. Returns false if the line is not
    /// one.
    fn add_telegraf(
        &mut self,
        line: &InfluxLine<'_>,
        context: &SeriesContext<&[u8]>,
    ) -> Result<bool, FormatError> {
        let get = |wanted: &str| {
            let found = line.fields.iter().find(|(name, _)| name == wanted);
            found.map(|(_, value)| *value)
        };
        let start_times = usize::from(get("start_time").is_some());
        let is_single = line.fields.len() == 1 + start_times;
        for (field, kind) in [("gauge", MetricKind::Gauge), ("counter", MetricKind::Sum)] {
            if is_single && let Some(value) = get(field).and_then(FieldValue::number) {
                context.push_number(&mut self.items, &[&*line.measurement], kind, value)?;
                return Ok(true);
            }
        }

        let [count, sum] = ["count", "sum"].map(|name| get(name).and_then(FieldValue::double));
        if count.is_none() || sum.is_none() {
            return Ok(false);
        }

        // Telegraf's statsd input reports timings as separate gauges.
        if line
            .tags
            .iter()
            .any(|(key, value)| key == "metric_type" && value == "timing")
        {
            return Ok(false);
        }

        let bounds = line
            .fields
            .iter()
            .filter_map(|(name, value)| Some((name.parse::<f64>().ok()?, value.double()?)));
        let bounds: Vec<(f64, f64)> = bounds.collect();
        let others = line.fields.len() - bounds.len() - 2;
        // Many measurements have a count and a sum among other fields.
        if others > start_times {
            return Ok(false);
        }

        let mut distribution = Distribution::new(&line.measurement, context);
        distribution.count = count;
        distribution.sum = sum;
        if are_quantiles(&bounds) {
            distribution.quantiles = bounds;
        } else {
            distribution.buckets = bounds;
        }
        self.distributions.push(distribution);
        Ok(true)
    }

    /// Adds part of a Prometheus metric in Telegraf's version 2 layout. Returns false if the line
    /// is not one.
    fn add_prometheus(
        &mut self,
        line: &InfluxLine<'_>,
        context: &SeriesContext<&[u8]>,
    ) -> Result<bool, FormatError> {
        let tag = |wanted: &str| {
            let found = line.tags.iter().find(|(name, _)| name == wanted)?;
            found.1.parse::<f64>().ok()
        };
        let single = match &line.fields[..] {
            [(name, value)] => value.double().map(|value| (&**name, value)),
            _ => None,
        };

        if let (Some(bound), Some((name, count))) = (tag("le"), single) {
            let name = name.strip_suffix("_bucket").unwrap_or(name);
            self.distribution(name, line, context)
                .buckets
                .push((bound, count));
            return Ok(true);
        }
        if let (Some(quantile), Some((name, value))) = (tag("quantile"), single) {
            self.distribution(name, line, context)
                .quantiles
                .push((quantile, value));
            return Ok(true);
        }

        let field_with_suffix = |suffix: &str| {
            let mut fields = line.fields.iter();
            fields.find_map(|(name, value)| Some((name.strip_suffix(suffix)?, value.double()?)))
        };
        if let (Some((name, count)), Some((other, sum))) =
            (field_with_suffix("_count"), field_with_suffix("_sum"))
            && name == other
            && line.fields.len() == 2
        {
            let distribution = self.distribution(name, line, context);
            distribution.count = Some(count);
            distribution.sum = Some(sum);
            return Ok(true);
        }

        let [(name, value)] = &line.fields[..] else {
            return Ok(false);
        };
        if let Some(value) = value.number() {
            context.push_number(&mut self.items, &[&**name], MetricKind::Gauge, value)?;
        }
        Ok(true)
    }

    /// Returns the distribution that a line is part of.
    fn distribution(
        &mut self,
        name: &str,
        line: &InfluxLine<'_>,
        context: &SeriesContext<&[u8]>,
    ) -> &mut Distribution {
        self.key.clear();
        self.key
            .extend([name, "\n", itoa::Buffer::new().format(context.time)]);
        for (name, value) in &line.tags {
            if !matches!(&**name, "le" | "quantile") {
                self.key.extend(["\n", &**name, "\n", &**value]);
            }
        }
        let next = self.distributions.len();
        let at = self.indexes.get(&self.key).copied().unwrap_or(next);
        if at == next {
            self.indexes.insert(self.key.clone(), at);
            self.distributions.push(Distribution::new(name, context));
        }
        &mut self.distributions[at]
    }

    pub(super) fn finish(mut self) -> Result<Vec<u8>, FormatError> {
        for distribution in self.distributions {
            distribution.push_to(&mut self.items)?;
        }
        Ok(self.items.finish())
    }
}
