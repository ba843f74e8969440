//! How components behave in configuration tests, and the stubs that replace those with network I/O.

pub(crate) mod text;

use std::sync::Arc;

use loki::LogsReceiver;
use prometheus_pipeline::MetricsReceiver;
use pyroscope::ProfilesReceiver;
use syntax::{FromValue, Value};

use crate::{
    batch::{Batch, ConsumeFuture, Consumer, Signal},
    graph::{ComponentPort, ConsumerHandle, Definition, Engine, Fanout, TestRole},
    registry::REGISTRY,
};

/// The role of this kind of component in a test.
pub(crate) fn component_role(name: &str) -> TestRole {
    REGISTRY
        .definition(name)
        .map_or(TestRole::Mocked, |definition| definition.part)
}

/// Whether this kind of component can be tested in isolation with literal input.
pub(crate) fn stands_alone(definition: &Definition) -> bool {
    definition.part == TestRole::Runs && TelemetryFamily::from_definition(definition).is_some()
}

/// Sinks for the output of a component that is tested in isolation.
pub(crate) const SINKS: &str = "loki.echo \"next\" { }\n\nprometheus.echo \"next\" { }\n\notelcol.exporter.debug \
                                \"next\" { }\n\npyroscope.relabel \"next\" { forward_to = [] }\n";

/// The expression that refers to the sink for this handle type.
pub(crate) fn sink(type_name: &str) -> Option<&'static str> {
    match type_name {
        "loki.LogsReceiver" => Some("loki.echo.next.receiver"),
        "MetricsReceiver" => Some("prometheus.echo.next.receiver"),
        "otelcol.Consumer" => Some("otelcol.exporter.debug.next.input"),
        "ProfilesReceiver" => Some("pyroscope.relabel.next.receiver"),
        _ => None,
    }
}

/// The kind of telemetry that a component handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TelemetryFamily {
    /// Streams of log lines.
    Loki,
    /// OpenTelemetry.
    Otlp,
    /// Series.
    Prometheus,
    /// Profiles.
    Pyroscope,
}

impl TelemetryFamily {
    /// The kind that a component receives or, if it receives nothing, the kind it forwards.
    pub(crate) fn from_definition(definition: &Definition) -> Option<Self> {
        let accepts = |handle: &str| {
            let mut exports = (definition.exports)().fields.iter();
            exports.any(|field| field.type_name.contains(handle))
        };
        let forwards = |handle: &str| {
            let forward_to = (definition.arguments)().field("forward_to");
            forward_to.is_some_and(|field| field.type_name.contains(handle))
        };
        let handles = [
            (Self::Loki, "LogsReceiver"),
            (Self::Otlp, "otelcol.Consumer"),
            (Self::Prometheus, "MetricsReceiver"),
            (Self::Pyroscope, "ProfilesReceiver"),
        ];
        let found = handles.iter().find(|(_, handle)| accepts(handle));
        let found = found.or_else(|| handles.iter().find(|(_, handle)| forwards(handle)));
        let has_output = || (definition.arguments)().field("output").is_some();
        match found {
            Some((family, _)) => Some(*family),
            None => has_output().then_some(Self::Otlp),
        }
    }
}

/// Replaces a component and forwards its input unchanged to that component's outputs.
#[derive(Debug)]
pub(crate) struct MockComponent {
    /// In the order of [`Signal::ALL`].
    ways: Vec<Fanout>,
}

impl MockComponent {
    /// Creates a stub for the component with this ID.
    pub(crate) async fn new(engine: &Engine, id: &str) -> Self {
        let all = engine.argument(id, &["forward_to"]).await;
        let mut routes = Vec::new();
        for signal in Signal::ALL {
            let own = match &all {
                Some(receivers) => Some(receivers.clone()),
                None => engine.argument(id, &["output", signal.as_str()]).await,
            };
            routes.push(Fanout::new(own.iter().flat_map(receiver_ports)));
        }
        Self { ways: routes }
    }
}

impl Consumer for MockComponent {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        self.ways[batch.signal() as usize].consume(batch)
    }
}

/// Wraps `port` in a receiver handle of this type, as a component would export it.
pub(crate) fn handle(type_name: &str, port: &Arc<ComponentPort>) -> Option<Value> {
    let port = || port.clone();
    match type_name {
        name if name == ConsumerHandle::type_name() => Some(Value::capsule(ConsumerHandle(port()))),
        name if name == LogsReceiver::type_name() => Some(Value::capsule(LogsReceiver(port()))),
        name if name == MetricsReceiver::type_name() => {
            Some(Value::capsule(MetricsReceiver(port())))
        }
        name if name == ProfilesReceiver::type_name() => {
            Some(Value::capsule(ProfilesReceiver(port())))
        }
        _ => None,
    }
}

/// The input ports behind a list of receiver handles.
fn receiver_ports(handles: &Value) -> Vec<Arc<ComponentPort>> {
    let port = |handle: &Value| {
        let Value::Capsule(handle) = handle else {
            return None;
        };
        let consumer = handle
            .downcast_ref::<ConsumerHandle>()
            .map(|handle| &handle.0);
        let consumer = consumer.or_else(|| {
            handle
                .downcast_ref::<LogsReceiver>()
                .map(|handle| &handle.0)
        });
        let consumer = consumer.or_else(|| {
            handle
                .downcast_ref::<MetricsReceiver>()
                .map(|handle| &handle.0)
        });
        let consumer = consumer.or_else(|| {
            handle
                .downcast_ref::<ProfilesReceiver>()
                .map(|handle| &handle.0)
        });
        consumer.cloned()
    };
    match handles {
        Value::Array(handles) => handles.iter().filter_map(port).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn family_is_derived_from_the_schema() {
        for (name, family) in [
            ("loki.process", Some(TelemetryFamily::Loki)),
            ("loki.source.file", Some(TelemetryFamily::Loki)),
            ("otelcol.exporter.loki", Some(TelemetryFamily::Otlp)),
            ("otelcol.receiver.otlp", Some(TelemetryFamily::Otlp)),
            ("otelcol.receiver.loki", Some(TelemetryFamily::Loki)),
            ("prometheus.scrape", Some(TelemetryFamily::Prometheus)),
            ("prometheus.remote_write", Some(TelemetryFamily::Prometheus)),
            ("pyroscope.relabel", Some(TelemetryFamily::Pyroscope)),
            ("pyroscope.scrape", Some(TelemetryFamily::Pyroscope)),
            ("discovery.relabel", None),
        ] {
            let definition = REGISTRY.definition(name).unwrap();
            assert_eq!(
                TelemetryFamily::from_definition(definition),
                family,
                "{name}"
            );
        }
    }
}
