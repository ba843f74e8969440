//! Pipelines of programs that have one kind of events. Here logs, OTLP and series are different things, and where
//! a part hands on another thing than the next one takes, a component stands between them.

use std::time::Duration;

use crate::{
    body::{Block, Body, list, quote},
    table::Converter,
};

/// What goes from one component to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// Lines with labels, as Loki has them.
    Lines,
    /// OTLP of this signal.
    Signal(&'static str),
    /// Series, as Prometheus has them.
    Series,
}

/// Something that takes data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Taker {
    pub(crate) form: Form,
    /// The expression that names it.
    pub(crate) receiver: String,
    /// A label for what stands in front of it.
    pub(crate) label: String,
}

/// The components, in the order in which data passes them.
#[derive(Default)]
pub(crate) struct Pipes {
    pub(crate) sources: Vec<Block>,
    pub(crate) transforms: Vec<Block>,
    between: Vec<Block>,
    /// Who was named by others.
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
    /// A component by its name and label that takes data at its `receiver` or `input`.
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
    /// Expressions for those who take what has this form, with what has to stand in front of them.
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

    /// None if it takes no such data at all.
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

    /// Whether somebody was told of a receiver.
    pub(crate) fn names(&self, receiver: &str) -> bool {
        self.reached.iter().any(|other| other == receiver)
    }

    /// Adds a component that stands at an end, if it is not there yet.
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

/// Names an address as a host and a port, if it is both.
pub(crate) fn address(text: &str) -> Option<(&str, &str)> {
    let (host, port) = text.rsplit_once(':')?;
    port.parse::<u16>().ok()?;
    Some((host.trim_start_matches('[').trim_end_matches(']'), port))
}

/// Says how often something is scraped. That takes no longer than the time up to the next one.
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

/// The target of a scrape that a URL names.
pub(crate) fn target(converter: &mut Converter, line: usize, url: &str) -> Option<String> {
    let parts = url.split_once("://").and_then(|(scheme, rest)| {
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let known = matches!(scheme, "http" | "https") && !host.is_empty();
        known.then_some((scheme, host, path))
    });
    let Some((scheme, host, path)) = parts else {
        let message =
            "this is not converted: a target is a URL that begins with `http://` or `https://`";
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
