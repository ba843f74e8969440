//! The pipelines and their configurations, which are the same for Corten and Alloy.

use std::{fmt, net::SocketAddr};

use clap::ValueEnum;

use crate::Signal;

/// A pipeline that receives OTLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Pipeline {
    /// Forward logs unchanged.
    LogsForward,
    /// Set a resource attribute on logs, and batch them.
    LogsEnrich,
    /// Convert logs to Loki's push format.
    LogsToLoki,
    /// Forward metrics unchanged.
    MetricsForward,
    /// Convert metrics to Prometheus remote write.
    MetricsToRemoteWrite,
    /// Forward spans unchanged.
    TracesForward,
    /// Set a resource attribute on spans, and batch them.
    TracesEnrich,
    /// Derive span metrics, and keep 10% of the traces by tail sampling.
    TracesSample,
    /// Keep 10% of the traces with a `probabilistic` policy.
    TracesProbabilistic,
    /// Keep 10% of the span rate with an `adaptive` policy. Alloy has no such policy.
    TracesAdaptive,
}

impl Pipeline {
    pub(super) fn forwarding(signal: Signal) -> Self {
        match signal {
            Signal::Logs => Self::LogsForward,
            Signal::Metrics => Self::MetricsForward,
            Signal::Traces => Self::TracesForward,
        }
    }

    pub(super) fn signal(self) -> Signal {
        match self {
            Self::LogsForward | Self::LogsEnrich | Self::LogsToLoki => Signal::Logs,
            Self::MetricsForward | Self::MetricsToRemoteWrite => Signal::Metrics,
            Self::TracesForward
            | Self::TracesEnrich
            | Self::TracesSample
            | Self::TracesProbabilistic
            | Self::TracesAdaptive => Signal::Traces,
        }
    }

    /// Span metrics go to `metrics_sink`, and everything else to `sink`.
    pub(super) fn configuration(
        self,
        receiver: SocketAddr,
        sink: SocketAddr,
        metrics_sink: SocketAddr,
        items_per_second: f64,
    ) -> String {
        let (inputs, components): (&str, &[&str]) = match self {
            Self::LogsForward | Self::MetricsForward | Self::TracesForward => {
                ("otelcol.exporter.otlphttp.sink.input", &[OTLP])
            }
            Self::LogsEnrich | Self::TracesEnrich => {
                ("otelcol.processor.transform.load.input", &[ENRICH, OTLP])
            }
            Self::LogsToLoki => ("otelcol.exporter.loki.load.input", &[LOKI]),
            Self::MetricsToRemoteWrite => {
                ("otelcol.exporter.prometheus.load.input", &[REMOTE_WRITE])
            }
            Self::TracesSample => (
                "otelcol.processor.tail_sampling.load.input, otelcol.connector.spanmetrics.load.input",
                &[SAMPLE, SPAN_METRICS, OTLP],
            ),
            Self::TracesProbabilistic | Self::TracesAdaptive => (
                "otelcol.processor.tail_sampling.load.input",
                &[SAMPLE, OTLP],
            ),
        };
        let (policy, argument) = match self {
            Self::TracesAdaptive => (
                "adaptive",
                format!("spans_per_second = {}", (items_per_second / 10.0).ceil()),
            ),
            _ => ("probabilistic", "sampling_percentage = 10".to_owned()),
        };

        let signal = self.signal().to_string();
        format!("{RECEIVER}{}", components.concat())
            .replace("$INPUTS", inputs)
            .replace("$POLICY", policy)
            .replace("$ARGUMENT", &argument)
            .replace("$SIGNAL", &signal)
            .replace(
                "$STATEMENTS",
                &format!("{}_statements", signal.trim_end_matches('s')),
            )
            .replace("$RECEIVER", &receiver.to_string())
            .replace("$SINK", &sink.to_string())
            .replace("$METRICS_SINK", &metrics_sink.to_string())
    }
}

impl fmt::Display for Pipeline {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

const RECEIVER: &str = r#"
otelcol.receiver.otlp "load" {
    grpc { endpoint = "$RECEIVER" }
    output { $SIGNAL = [$INPUTS] }
}
"#;

const OTLP: &str = r#"
otelcol.exporter.otlphttp "sink" {
    client { endpoint = "http://$SINK" }
}
"#;

const ENRICH: &str = r#"
otelcol.processor.transform "load" {
    $STATEMENTS {
        context    = "resource"
        statements = [`set(attributes["k8s.cluster.name"], "prod-eu-1")`]
    }
    output { $SIGNAL = [otelcol.processor.batch.load.input] }
}

otelcol.processor.batch "load" {
    output { $SIGNAL = [otelcol.exporter.otlphttp.sink.input] }
}
"#;

const LOKI: &str = r#"
otelcol.exporter.loki "load" {
    forward_to = [loki.write.sink.receiver]
}

loki.write "sink" {
    endpoint { url = "http://$SINK/loki/api/v1/push" }
}
"#;

const REMOTE_WRITE: &str = r#"
otelcol.exporter.prometheus "load" {
    forward_to = [prometheus.remote_write.sink.receiver]
}

prometheus.remote_write "sink" {
    endpoint { url = "http://$SINK/api/v1/push" }
}
"#;

const SAMPLE: &str = r#"
otelcol.processor.tail_sampling "load" {
    decision_wait = "1s"
    num_traces    = 1000000

    policy {
        name = "tenth"
        type = "$POLICY"
        $POLICY { $ARGUMENT }
    }
    output { traces = [otelcol.exporter.otlphttp.sink.input] }
}
"#;

const SPAN_METRICS: &str = r#"
otelcol.connector.spanmetrics "load" {
    metrics_flush_interval = "2s"

    histogram {
        explicit { }
    }
    output { metrics = [otelcol.exporter.otlphttp.metrics.input] }
}

otelcol.exporter.otlphttp "metrics" {
    client { endpoint = "http://$METRICS_SINK" }
}
"#;
