//! Counts spans and measures how long they took: requests, errors and durations as metrics.
//!
//! Spans that a sampler has left count for those that it has dropped, as their `tracestate` says. Spans of
//! resources without a `service.name` are not counted.
//!
//! ```alloy
//! otelcol.connector.spanmetrics "default" {
//!     dimension {
//!         name = "http.route"
//!     }
//!
//!     histogram {
//!         explicit {
//!             buckets = ["10ms", "100ms", "1s"]
//!         }
//!     }
//!
//!     output {
//!         metrics = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

use std::{collections::HashSet, time::Duration};

use connectors::{
    Buckets,
    spanmetrics::{DEFAULT_DIMENSIONS, Settings, SpanMetrics, Unit},
};
use engine::graph::ComponentContext;
use protos::otlp::metrics::v1::AggregationTemporality;

use super::{
    super::{DebugMetrics, Output},
    aggregation::{self, AggregationArguments},
};

/// What is counted, and how.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Series that each metric of a resource may have. Spans beyond are counted in one more series, with
    /// the label `otel.metric.overflow`. 0 is no bound but that of a million series for each tenant.
    #[attr(default = 0)]
    aggregation_cardinality_limit: u64,
    /// `CUMULATIVE` counts from the beginning, `DELTA` since the last time.
    #[attr(default = Temporality::Cumulative)]
    aggregation_temporality: Temporality,
    /// An old bound.
    #[attr(
        default = 0,
        unused = "aggregation_cardinality_limit bounds the series"
    )]
    dimensions_cache_size: u64,
    /// Labels that are left out of `service.name`, `span.name`, `span.kind` and `status.code`.
    #[attr(default)]
    exclude_dimensions: Vec<String>,
    /// Whether series have the label `collector.instance.id`, which differs between processes. It is needed
    /// where several of them count for the same backend. In a cluster it is there in any case, with the node's name.
    #[attr(default = false)]
    include_collector_instance_id: bool,
    /// Instrumentation scopes whose name and version become labels.
    #[attr(default)]
    include_instrumentation_scope: Vec<String>,
    /// An old bound.
    #[attr(
        default = 1000,
        unused = "all series of a DELTA begin where the last ones ended"
    )]
    metric_timestamp_cache_size: u64,
    /// How long the metrics of a resource are sent when no spans come from it; `"0s"` is for ever.
    #[attr(default = "0s")]
    metrics_expiration: Duration,
    /// How often metrics are handed on.
    #[attr(default = "60s")]
    metrics_flush_interval: Duration,
    /// What stands before the names `calls`, `duration` and `events`, with a dot between.
    #[attr(default = "traces.span.metrics")]
    namespace: String,
    /// Resources whose counts go on from one time to the next. Of more, those that were quiet the longest
    /// begin anew when they are back.
    #[attr(default = 1000)]
    resource_metrics_cache_size: u64,
    /// Attributes by which resources are told apart; all if empty. Name those that stay the same when a
    /// service is started again.
    #[attr(default)]
    resource_metrics_key_attributes: Vec<String>,
    /// How long a single series is sent when nothing comes for it; `"0s"` is for ever.
    #[attr(default = "0s")]
    series_expiration: Duration,
    /// A further label of all metrics.
    #[block(name = "dimension")]
    dimensions: Vec<Dimension>,
    /// A further label of `calls`.
    #[block(name = "calls_dimension")]
    calls_dimensions: Vec<Dimension>,
    /// How durations are measured.
    #[block]
    histogram: Histogram,
    /// Whether events of spans are counted.
    #[block]
    events: Option<Events>,
    /// Whether points name spans as examples.
    #[block]
    exemplars: Option<Exemplars>,
    /// Where the metrics go.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// Since when is counted.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Temporality {
    /// Since the beginning.
    #[keyword("CUMULATIVE")]
    Cumulative,
    /// Since the last time.
    #[keyword("DELTA")]
    Delta,
}

/// An attribute of spans or, if they do not have it, of their resources. `name` or `glob` is needed.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Dimension {
    /// Its key.
    #[attr]
    name: Option<String>,
    /// The value where it is missing. Without one there is no label then.
    #[attr]
    default: Option<String>,
    /// The keys of several: `*` stands for any characters, `?` for one.
    #[attr]
    glob: Option<String>,
}

impl Dimension {
    fn check(&self) -> Result<(), (&'static str, String)> {
        let refuse = |argument, why: &str| Err((argument, why.to_owned()));
        let is_set = |text: &Option<String>| text.as_ref().is_some_and(|text| !text.is_empty());
        match (is_set(&self.name), is_set(&self.glob)) {
            (true, true) => refuse("glob", "must not be set beside name"),
            (false, false) => refuse("name", "must be set, or glob must be"),
            (false, true) if self.default.is_some() => refuse("default", "needs a name"),
            _ if self.glob.iter().any(|glob| glob.contains(['[', '{', '\\'])) => {
                refuse("glob", "can have * and ?, but no classes or alternatives")
            }
            _ => Ok(()),
        }
    }

    fn build(&self) -> connectors::Dimension {
        match (&self.name, &self.glob) {
            (_, Some(glob)) if !glob.is_empty() => connectors::Dimension::Glob(glob.clone()),
            (name, _) => connectors::Dimension::Named {
                name: name.clone().unwrap_or_default(),
                default: self.default.clone(),
            },
        }
    }
}

fn build(dimensions: &[Dimension]) -> Vec<connectors::Dimension> {
    dimensions.iter().map(Dimension::build).collect()
}

/// Durations in buckets: `explicit` or `exponential` ones, one of which is needed.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Histogram {
    /// Whether durations are not measured.
    #[attr(default = false)]
    disable: bool,
    /// `ms` or `s`.
    #[attr(default = DurationUnit::Milliseconds)]
    unit: DurationUnit,
    /// A further label of `duration`.
    #[block(name = "dimension")]
    dimensions: Vec<Dimension>,
    /// Buckets with these bounds.
    #[block]
    explicit: Option<Explicit>,
    /// Buckets that are as fine as the range of durations allows.
    #[block]
    exponential: Option<Exponential>,
}

impl Histogram {
    fn check(&self) -> Result<(), (&'static str, String)> {
        match (&self.explicit, &self.exponential) {
            (Some(_), Some(_)) => Err(("exponential", "must not stand beside explicit".to_owned())),
            (None, None) => Err(("explicit", "is missing, or exponential is".to_owned())),
            _ => Ok(()),
        }
    }

    fn buckets(&self) -> Option<Buckets> {
        let buckets = match (&self.explicit, &self.exponential) {
            _ if self.disable => return None,
            (Some(explicit), _) => {
                let mut bounds = explicit.buckets.clone();
                bounds.sort_unstable();
                bounds.dedup();
                let unit = self.unit.build();
                Buckets::Explicit(bounds.into_iter().map(|bound| unit.of(bound)).collect())
            }
            (None, exponential) => {
                let max_size = exponential.as_ref().map_or(0, |it| it.max_size);
                Buckets::Exponential(max_size as usize)
            }
        };
        Some(buckets)
    }
}

/// A unit of durations.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum DurationUnit {
    /// Milliseconds.
    #[keyword("ms")]
    Milliseconds,
    /// Seconds.
    #[keyword("s")]
    Seconds,
}

impl DurationUnit {
    fn build(self) -> Unit {
        match self {
            Self::Milliseconds => Unit::Milliseconds,
            Self::Seconds => Unit::Seconds,
        }
    }
}

/// Buckets that are stated.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Explicit {
    /// Their upper bounds.
    #[attr(default = ["2ms", "4ms", "6ms", "8ms", "10ms", "50ms", "100ms", "200ms", "400ms", "800ms", "1s", "1400ms", "2s", "5s", "10s", "15s"])]
    buckets: Vec<Duration>,
}

/// Buckets that are found.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Exponential {
    /// How many there may be.
    #[attr(default = 160)]
    max_size: u32,
}

impl Exponential {
    fn check(&self) -> Result<(), (&'static str, String)> {
        match self.max_size {
            0 => Err(("max_size", "must be greater than zero".to_owned())),
            _ => Ok(()),
        }
    }
}

/// The metric `events`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Events {
    /// Whether there is one.
    #[attr(default = false)]
    enabled: bool,
    /// A further label of it, which can also be an attribute of the event; at least one is needed.
    #[block(name = "dimension")]
    dimensions: Vec<Dimension>,
}

impl Events {
    fn check(&self) -> Result<(), (&'static str, String)> {
        match self.enabled && self.dimensions.is_empty() {
            true => Err(("enabled", "needs a dimension block beside it".to_owned())),
            false => Ok(()),
        }
    }
}

/// Spans that are named as examples.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Exemplars {
    /// Whether there are any.
    #[attr(default = false)]
    enabled: bool,
    /// How many each point has at most.
    #[attr(default = 5)]
    max_per_data_point: u32,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.metrics_flush_interval.is_zero() {
            let why = "must be greater than zero".to_owned();
            return Err(("metrics_flush_interval", why));
        }
        if self.resource_metrics_cache_size == 0 {
            let why = "must be greater than zero".to_owned();
            return Err(("resource_metrics_cache_size", why));
        }
        let events = self.events.iter().flat_map(|events| &events.dimensions);
        for dimensions in [
            self.dimensions.iter().collect::<Vec<_>>(),
            self.calls_dimensions.iter().collect(),
            self.histogram.dimensions.iter().collect(),
            events.collect(),
        ] {
            let mut names: HashSet<&str> = DEFAULT_DIMENSIONS.into();
            let mut named = dimensions.iter().filter_map(|it| it.name.as_deref());
            if let Some(name) = named.find(|name| !names.insert(name)) {
                return Err(("dimension", format!("{name:?} is there twice")));
            }
        }
        Ok(())
    }
}

impl AggregationArguments for Arguments {
    type Aggregate = SpanMetrics;

    fn settings(&self, ctx: &ComponentContext) -> Settings {
        let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let has_instance = self.include_collector_instance_id;
        let events = self.events.as_ref().filter(|events| events.enabled);
        let exemplars = self.exemplars.as_ref().filter(|it| it.enabled);
        Settings {
            namespace: self.namespace.clone(),
            temporality: match self.aggregation_temporality {
                Temporality::Cumulative => AggregationTemporality::Cumulative,
                Temporality::Delta => AggregationTemporality::Delta,
            },
            dimensions: build(&self.dimensions),
            calls_dimensions: build(&self.calls_dimensions),
            duration_dimensions: build(&self.histogram.dimensions),
            events_dimensions: events.map(|events| build(&events.dimensions)),
            exclude_dimensions: self.exclude_dimensions.clone(),
            scopes: self.include_instrumentation_scope.clone(),
            instance: has_instance
                .then(|| aggregation::instance::<SpanMetrics>(ctx))
                .or_else(|| ctx.services().tier().member()),
            resource_keys: self.resource_metrics_key_attributes.clone(),
            resources_max: size(self.resource_metrics_cache_size),
            series_max: size(self.aggregation_cardinality_limit),
            resource_expiration: self.metrics_expiration,
            series_expiration: self.series_expiration,
            unit: self.histogram.unit.build(),
            buckets: self.histogram.buckets(),
            exemplars_max: exemplars.map_or(0, |it| it.max_per_data_point as usize),
        }
    }

    fn interval(&self) -> Duration {
        self.metrics_flush_interval
    }

    fn output(&self) -> &Output {
        &self.output
    }
}

/// Counts, and hands on at intervals.
pub type Component = aggregation::Component<Arguments>;

#[cfg(test)]
mod tests {
    use common::testing::{decode, warnings};

    use super::*;

    /// Arguments with this in them.
    fn with(text: &str) -> String {
        format!("histogram {{ explicit {{ }} }}\noutput {{ }}\n{text}")
    }

    #[test]
    fn what_cannot_be_counted_is_refused() {
        for (text, found) in [
            ("output { }", "histogram"),
            ("histogram { }\noutput { }", "explicit"),
            (
                "histogram {\nexplicit { }\nexponential { }\n}\noutput { }",
                "exponential",
            ),
            (
                &with("metrics_flush_interval = \"0s\""),
                "metrics_flush_interval",
            ),
            (&with("aggregation_temporality = \"delta\""), "DELTA"),
            (&with("dimension { name = \"span.name\" }"), "span.name"),
            (&with("dimension { default = \"x\" }"), "name"),
            (&with("dimension {\nname = \"a\"\nglob = \"b\"\n}"), "glob"),
            (&with("events { enabled = true }"), "dimension"),
        ] {
            let error = decode::<Arguments>(text).unwrap_err();
            assert!(error.contains(found), "{text}: {error}");
        }
    }

    #[test]
    fn old_bounds_are_taken_with_a_warning() {
        let text = with("dimensions_cache_size = 5\nmetric_timestamp_cache_size = 6");
        assert_eq!(warnings::<Arguments>(&text).len(), 2);
        assert_eq!(warnings::<Arguments>(&with("")), [""; 0]);
    }

    #[test]
    fn bounds_are_in_the_unit_of_the_metric() {
        let buckets = |unit: &str| {
            let text = format!(
                "histogram {{\nunit = \"{unit}\"\nexplicit {{ buckets = [\"1s\", \"50ms\", \"1s\"] }}\n}}\n\
                 output {{ }}"
            );
            decode::<Arguments>(&text).unwrap().histogram.buckets()
        };
        assert_eq!(buckets("ms"), Some(Buckets::Explicit(vec![50.0, 1000.0])));
        assert_eq!(buckets("s"), Some(Buckets::Explicit(vec![0.05, 1.0])));
    }
}
