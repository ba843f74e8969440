//! Counts what passes, by what its attributes are.
//!
//! Each request makes points of its own, with how many items there were in it (delta temporality).
//!
//! ```alloy
//! otelcol.connector.count "default" {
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

use connectors::measured::{Definition, Kind, Settings, Wanted};
use ottl::{Level, Measure, Wrong};
use protos::Signal;
use syntax::{Value, decode::Invalid};

use super::{
    super::{
        DebugMetrics, Output,
        statements::{explain, pattern},
    },
    measured::{
        self, DATA_POINTS, Instance, LOGS, METRICS, MeasuredArguments, SPAN_EVENTS, SPANS,
        default_of, signal_with,
    },
};

/// What is counted. Of each kind of item that no block is for there is a metric with all of them:
/// `trace.span.count`, `trace.span.event.count`, `metric.count`, `metric.datapoint.count` and
/// `log.record.count`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// A metric with how many spans there were.
    #[block]
    spans: Vec<Count<SPANS>>,
    /// A metric with how many events of spans there were.
    #[block]
    spanevents: Vec<Count<SPAN_EVENTS>>,
    /// A metric with how many metrics there were.
    #[block]
    metrics: Vec<Count<METRICS>>,
    /// A metric with how many data points there were.
    #[block]
    datapoints: Vec<Count<DATA_POINTS>>,
    /// A metric with how many log records there were.
    #[block]
    logs: Vec<Count<LOGS>>,
    /// Where the metrics go.
    #[block]
    output: Output,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// A metric.
#[derive(syntax::Arguments, Clone, Debug, Default, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Count<const LEVEL: usize> {
    /// Its name; without it that of the metric which there is without a block.
    #[attr(default)]
    name: String,
    /// What it says.
    #[attr(default)]
    description: String,
    /// Conditions of the OpenTelemetry Transformation Language (OTTL). An item counts if it meets one of
    /// them, or if there are none.
    #[attr(default)]
    conditions: Vec<String>,
    /// An attribute by which items are counted. Those that have none of this name, not in themselves nor in
    /// their scope nor resource, do not count.
    #[block]
    attributes: Vec<Attribute>,
}

/// An attribute.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Attribute {
    /// Its key.
    #[attr]
    key: String,
    /// What items count as that do not have it: a string, a number or a boolean. An empty string and 0 are
    /// as good as nothing.
    #[attr]
    default_value: Option<Value>,
}

impl Attribute {
    fn check(&self) -> Result<(), (&'static str, String)> {
        self.default_value
            .as_ref()
            .map_or(Ok(()), |value| default_of(value).map(drop))
    }

    fn build(&self) -> Wanted {
        use connectors::measured::Value::{Double, Int, Text};
        let default = self
            .default_value
            .as_ref()
            .and_then(|value| default_of(value).ok());
        Wanted {
            key: self.key.clone(),
            default: default.filter(|value| match value {
                Text(text) => !text.is_empty(),
                Int(number) => *number != 0,
                Double(number) => *number != 0.0,
                _ => true,
            }),
            is_optional: false,
        }
    }
}

impl<const LEVEL: usize> Count<LEVEL> {
    const LEVEL: Level = Level::ALL[LEVEL];

    fn check(&self) -> Result<(), Invalid> {
        let measure = self.measure().map(drop);
        measure.map_err(|wrong| explain(&wrong, &[("conditions", &self.conditions)]))
    }

    fn measure(&self) -> Result<Measure, Vec<Wrong>> {
        let values: [&str; 0] = [];
        let signal = signal_with(Self::LEVEL);
        Measure::new(signal, Self::LEVEL, &self.conditions, &values, pattern)
    }

    /// What there is without a block: the name of the metric, and what it counts.
    const fn usual() -> [&'static str; 2] {
        match Self::LEVEL {
            Level::Span => ["trace.span.count", "spans"],
            Level::SpanEvent => ["trace.span.event.count", "span events"],
            Level::Metric => ["metric.count", "metrics"],
            Level::DataPoint => ["metric.datapoint.count", "data points"],
            _ => ["log.record.count", "log records"],
        }
    }

    fn definition(&self) -> Result<Definition, Vec<Wrong>> {
        let [name, _] = Self::usual();
        let name = Some(&*self.name)
            .filter(|name| !name.is_empty())
            .unwrap_or(name);
        Ok(Definition {
            name: name.to_owned(),
            description: self.description.clone(),
            unit: String::new(),
            measure: self.measure()?,
            kind: Kind::Count,
            attributes: self.attributes.iter().map(Attribute::build).collect(),
            resource: Vec::new(),
        })
    }

    fn definitions(counts: &[Self]) -> Result<Vec<Definition>, Vec<Wrong>> {
        if counts.is_empty() {
            let [_, items] = Self::usual();
            let description = format!("The number of {items} observed.");
            let all = Self {
                description,
                ..Self::default()
            };
            return Ok(vec![all.definition()?]);
        }
        counts.iter().map(Self::definition).collect()
    }
}

/// Counts, and hands the counts on.
pub type Component = measured::Component<Arguments>;

impl MeasuredArguments for Arguments {
    fn settings(&self, signal: Signal, _: &Instance) -> Result<Settings, Vec<Wrong>> {
        let definitions = match signal {
            Signal::Logs => Count::definitions(&self.logs)?,
            Signal::Metrics => {
                let metrics = Count::definitions(&self.metrics)?;
                [metrics, Count::definitions(&self.datapoints)?].concat()
            }
            Signal::Traces => {
                let spans = Count::definitions(&self.spans)?;
                [spans, Count::definitions(&self.spanevents)?].concat()
            }
        };
        Ok(Settings {
            definitions,
            scope: "countconnector",
            looks_around: true,
            keeps_times: true,
            added: Vec::new(),
            mode: ottl::ErrorMode::Propagate,
        })
    }

    fn output(&self) -> &Output {
        &self.output
    }
}

#[cfg(test)]
mod tests {
    use common::testing::decode;

    use super::*;

    fn names(text: &str, signal: Signal) -> Vec<String> {
        let arguments: Arguments = decode(&format!("{text}\noutput {{ }}")).unwrap();
        let settings = arguments.settings(signal, &Instance::default()).unwrap();
        let definitions = settings.definitions.into_iter();
        definitions
            .map(|made| format!("{}: {}", made.name, made.description))
            .collect()
    }

    #[test]
    fn what_no_block_is_for_is_counted_as_a_whole() {
        let events = "trace.span.event.count: The number of span events observed.";
        let spans = "trace.span.count: The number of spans observed.";
        assert_eq!(names("", Signal::Traces), [spans, events]);
        let own = "spans {\nname = \"a\"\n}\nspans {\ndescription = \"b\"\n}";
        assert_eq!(
            names(own, Signal::Traces),
            ["a: ", "trace.span.count: b", events]
        );
        assert_eq!(
            names(own, Signal::Metrics),
            [
                "metric.count: The number of metrics observed.",
                "metric.datapoint.count: The number of data points observed.",
            ]
        );
        let logs = "log.record.count: The number of log records observed.";
        assert_eq!(names(own, Signal::Logs), [logs]);
    }

    #[test]
    fn what_cannot_be_counted_is_refused_where_it_stands() {
        let refused = |text: &str| {
            let text = format!("{text}\noutput {{ }}");
            decode::<Arguments>(&text).unwrap_err()
        };
        let wrong = refused("logs {\nconditions = [\"true\", \"severity_number >\"]\n}");
        assert!(wrong.contains("conditions"), "{wrong}");
        let wrong = refused("logs {\nattributes {\nkey = \"a\"\ndefault_value = []\n}\n}");
        assert!(
            wrong.contains("must be a string, a number or a boolean"),
            "{wrong}"
        );
    }

    #[test]
    fn empty_values_stand_for_nothing() {
        for (value, counts) in [
            ("\"\"", false),
            ("0", false),
            ("\"x\"", true),
            ("false", true),
        ] {
            let text = format!("key = \"a\"\ndefault_value = {value}");
            let attribute: Attribute = decode(&text).unwrap();
            assert_eq!(attribute.build().default.is_some(), counts, "{value}");
        }
    }
}
