//! Connects the components generated for Vector and Fluent Bit. Those programs have one event type,
//! while Corten distinguishes Loki entries, OTLP and Prometheus series, so bridge components are
//! inserted where the types differ.

use std::time::Duration;

use crate::{
    body::{Block, Body, list, quote},
    table::Converter,
};

/// The data model on a connection between components.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// Loki log entries.
    Lines,
    /// OTLP of this signal.
    Signal(&'static str),
    /// Prometheus series.
    Series,
}

/// A component that receives data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Taker {
    pub(crate) form: Form,
    /// The expression for its receiver.
    pub(crate) receiver: String,
    /// The label for a bridge component in front of it.
    pub(crate) label: String,
}

/// The generated components, in pipeline order.
#[derive(Default)]
pub(crate) struct Pipes {
    pub(crate) sources: Vec<Block>,
    pub(crate) transforms: Vec<Block>,
    between: Vec<Block>,
    /// The receivers that other components refer to.
    reached: Vec<String>,
    pub(crate) sinks: Vec<Block>,
}

// === impl Form ===

impl Form {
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

// === impl Taker ===

impl Taker {
    /// Refers to a component's `receiver` or `input` export.
    pub(crate) fn new(form: Form, component: &str, label: &str) -> Self {
        let port = if form.is_otlp() { "input" } else { "receiver" };
        Self {
            form,
            receiver: format!("{component}.{label}.{port}"),
            label: label.to_owned(),
        }
    }
}

// === impl Pipes ===

impl Pipes {
    /// Returns the receiver expressions for these consumers, adding bridge components where needed.
    pub(crate) fn reach(&mut self, form: Form, takers: &[Taker]) -> Vec<String> {
        let mut receivers: Vec<String> = Vec::new();
        for taker in takers {
            if let Some(receiver) = self.one(form, taker)
                && !receivers.contains(&receiver)
            {
                self.reached.push(taker.receiver.clone());
                receivers.push(receiver);
            }
        }
        receivers
    }

    /// Returns `None` if the consumer does not accept this signal.
    fn one(&mut self, form: Form, taker: &Taker) -> Option<String> {
        if form.describe() != taker.form.describe() {
            return None;
        }
        let component = match (form, taker.form) {
            (Form::Lines, Form::Signal(_)) => "otelcol.receiver.loki",
            (Form::Series, Form::Signal(_)) => "otelcol.receiver.prometheus",
            (Form::Signal(_), Form::Lines) => "otelcol.exporter.loki",
            (Form::Signal(_), Form::Series) => "otelcol.exporter.prometheus",
            _ => return Some(taker.receiver.clone()),
        };
        let receiver = list(std::slice::from_ref(&taker.receiver));
        let mut body = Body::default();
        match taker.form {
            Form::Signal(signal) => {
                let mut output = Body::default();
                output.set(signal, receiver);
                body.block("output", output);
            }
            _ => body.set("forward_to", receiver),
        }
        let block = Block::new(component, &taker.label, body);
        if self.between.iter().all(|other| !other.is(&block)) {
            self.between.push(block);
        }
        Some(Taker::new(form, component, &taker.label).receiver)
    }

    /// Whether any component forwards to this receiver.
    pub(crate) fn names(&self, receiver: &str) -> bool {
        self.reached.iter().any(|other| other == receiver)
    }

    /// Adds a sink unless it already exists.
    pub(crate) fn sink(&mut self, block: Block) {
        if self.sinks.iter().all(|other| !other.is(&block)) {
            self.sinks.push(block);
        }
    }

    pub(crate) fn append_to(self, body: &mut Body) {
        let parts = [self.sources, self.transforms, self.between, self.sinks];
        parts
            .into_iter()
            .flatten()
            .for_each(|block| body.push(block));
    }
}

/// Splits an address into host and port.
pub(crate) fn address(text: &str) -> Option<(&str, &str)> {
    let (host, port) = text.rsplit_once(':')?;
    port.parse::<u16>().ok()?;
    Some((host.trim_start_matches('[').trim_end_matches(']'), port))
}

/// Sets the scrape interval and a timeout that does not exceed it.
pub(crate) fn interval(interval: Duration, timeout: Option<Duration>, body: &mut Body) {
    const USUAL: Duration = Duration::from_secs(10);
    let set = |body: &mut Body, name: &str, time: Duration| {
        body.set(name, quote(&syntax::format_duration(time)));
    };
    set(body, "scrape_interval", interval);
    let timeout = timeout.unwrap_or(USUAL).min(interval);
    if timeout != USUAL {
        set(body, "scrape_timeout", timeout);
    }
}

/// Converts a URL to a scrape target.
pub(crate) fn target(converter: &mut Converter, line: usize, url: &str) -> Option<String> {
    let parts = url.split_once("://").and_then(|(scheme, rest)| {
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let known = matches!(scheme, "http" | "https") && !host.is_empty();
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
