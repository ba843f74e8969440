//! Connects the components generated for Vector and Fluent Bit. Those programs have one event type,
//! while Corten distinguishes Loki entries, OTLP and Prometheus series, so bridge components are
//! inserted where the types differ.

use std::time::Duration;

use crate::{
    body::{BlockBody, GeneratedBlock, list, quote},
    report::DiagnosticLevel,
    table::Converter,
};

/// The data model on a connection between components.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DataModel {
    /// Loki log entries.
    Lines,
    /// OTLP of this signal.
    Signal(&'static str),
    /// Prometheus series.
    Series,
}

/// A component that receives data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DataConsumer {
    pub(crate) form: DataModel,
    /// The expression for its receiver.
    pub(crate) receiver: String,
    /// The label for a bridge component in front of it.
    pub(crate) label: String,
}

/// The generated components, in pipeline order.
#[derive(Default)]
pub(crate) struct PipelineWiring {
    pub(crate) sources: Vec<GeneratedBlock>,
    pub(crate) transforms: Vec<GeneratedBlock>,
    between: Vec<GeneratedBlock>,
    /// The receivers that other components refer to.
    reached: Vec<String>,
    pub(crate) sinks: Vec<GeneratedBlock>,
}

impl DataModel {
    fn is_otlp(self) -> bool {
        matches!(self, Self::Signal(_))
    }

    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Lines | Self::Signal("logs") => "logs",
            Self::Series | Self::Signal("metrics") => "metrics",
            Self::Signal(_) => "traces",
        }
    }
}

impl DataConsumer {
    /// Refers to a component's `receiver` or `input` export.
    pub(crate) fn new(form: DataModel, component: &str, label: &str) -> Self {
        let port = if form.is_otlp() { "input" } else { "receiver" };
        Self {
            form,
            receiver: format!("{component}.{label}.{port}"),
            label: label.to_owned(),
        }
    }
}

impl PipelineWiring {
    /// Returns the receiver expressions for these consumers, adding bridge components where needed.
    pub(crate) fn reach(&mut self, form: DataModel, consumers: &[DataConsumer]) -> Vec<String> {
        let mut receivers: Vec<String> = Vec::new();
        for consumer in consumers {
            if let Some(receiver) = self.one(form, consumer)
                && !receivers.contains(&receiver)
            {
                self.reached.push(consumer.receiver.clone());
                receivers.push(receiver);
            }
        }
        receivers
    }

    /// Returns `None` if the consumer does not accept this signal.
    fn one(&mut self, form: DataModel, consumer: &DataConsumer) -> Option<String> {
        if form.describe() != consumer.form.describe() {
            return None;
        }
        let component = match (form, consumer.form) {
            (DataModel::Lines, DataModel::Signal(_)) => "otelcol.receiver.loki",
            (DataModel::Series, DataModel::Signal(_)) => "otelcol.receiver.prometheus",
            (DataModel::Signal(_), DataModel::Lines) => "otelcol.exporter.loki",
            (DataModel::Signal(_), DataModel::Series) => "otelcol.exporter.prometheus",
            _ => return Some(consumer.receiver.clone()),
        };
        let receiver = list(std::slice::from_ref(&consumer.receiver));
        let mut body = BlockBody::default();
        match consumer.form {
            DataModel::Signal(signal) => {
                let mut output = BlockBody::default();
                output.set(signal, receiver);
                body.block("output", output);
            }
            _ => body.set("forward_to", receiver),
        }
        let block = GeneratedBlock::new(component, &consumer.label, body);
        if self.between.iter().all(|other| !other.is(&block)) {
            self.between.push(block);
        }
        Some(DataConsumer::new(form, component, &consumer.label).receiver)
    }

    /// Whether any component forwards to this receiver.
    pub(crate) fn names(&self, receiver: &str) -> bool {
        self.reached.iter().any(|other| other == receiver)
    }

    /// Adds a sink unless it already exists.
    pub(crate) fn sink(&mut self, block: GeneratedBlock) {
        if self.sinks.iter().all(|other| !other.is(&block)) {
            self.sinks.push(block);
        }
    }

    /// Appends all components, and reports the bridges that change the format of log lines.
    pub(crate) fn append_to(self, converter: &mut Converter, body: &mut BlockBody) {
        let mut bridges = BlockBody::default();
        self.between
            .iter()
            .for_each(|block| bridges.push(block.clone()));
        for id in bridges
            .ids()
            .filter(|id| id.starts_with("otelcol.exporter.loki."))
        {
            let message = format!(
                "`{id}` encodes each OTLP log record as a JSON line with its own layout and labels, which differ from the original's; check the stages after it"
            );
            converter
                .report
                .add(DiagnosticLevel::Inexact, None, message);
        }
        body.append(self.into_body());
    }

    /// Returns all components.
    pub(crate) fn into_body(self) -> BlockBody {
        let mut body = BlockBody::default();
        let parts = [self.sources, self.transforms, self.between, self.sinks];
        parts
            .into_iter()
            .flatten()
            .for_each(|block| body.push(block));
        body
    }
}

/// Splits an address into host and port.
pub(crate) fn split_address(text: &str) -> Option<(&str, &str)> {
    let (host, port) = text.rsplit_once(':')?;
    port.parse::<u16>().ok()?;
    Some((host.trim_start_matches('[').trim_end_matches(']'), port))
}

/// Sets the scrape interval and a timeout that does not exceed it.
pub(crate) fn set_scrape_interval(
    interval: Duration,
    timeout: Option<Duration>,
    body: &mut BlockBody,
) {
    const USUAL: Duration = Duration::from_secs(10);
    let set = |body: &mut BlockBody, name: &str, time: Duration| {
        body.set(name, quote(&syntax::format_duration(time)));
    };
    set(body, "scrape_interval", interval);
    let timeout = timeout.unwrap_or(USUAL).min(interval);
    if timeout != USUAL {
        set(body, "scrape_timeout", timeout);
    }
}

/// Converts a URL to a scrape target.
pub(crate) fn url_to_target(converter: &mut Converter, line: usize, url: &str) -> Option<String> {
    let parts = url.split_once("://").and_then(|(scheme, rest)| {
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let known = matches!(scheme, "http" | "https") && !host.is_empty() && !rest.contains('?');
        known.then_some((scheme, host, path))
    });
    let Some((scheme, host, path)) = parts else {
        let message = "this target is not converted: expected an `http://` or `https://` URL without a \
             query string";
        converter.report.error(line, message);
        return None;
    };
    let text = |text: &str| converter.variables.expression(text);
    let mut labels = vec![("__address__".to_owned(), text(host))];
    if !matches!(path, "" | "/metrics") {
        labels.push(("__metrics_path__".to_owned(), text(path)));
    }
    if scheme == "https" {
        labels.push(("__scheme__".to_owned(), text(scheme)));
    }
    Some(crate::table::sorted_object(labels))
}
