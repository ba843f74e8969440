//! Rewrites a `traces` instance as the Collector configuration that the Agent builds from it.

use super::{list_instances, own_or_global};
use crate::{
    body::block_label,
    discovery::numbered_label,
    table::{Converter, FieldMapping, by_hand, elsewhere, unsupported},
    yaml::{MapEntry, NodeContent, YamlNode},
};

const TRACES: &[FieldMapping] = &[
    elsewhere("name"),
    elsewhere("receivers"),
    elsewhere("remote_write"),
    elsewhere("attributes"),
    elsewhere("batch"),
    elsewhere("tail_sampling"),
    elsewhere("automatic_logging"),
    elsewhere("load_balancing"),
    elsewhere("scrape_configs"),
    elsewhere("prom_sd_operation_type"),
    elsewhere("prom_sd_pod_associations"),
    elsewhere("spanmetrics"),
    by_hand(
        "jaeger_remote_sampling",
        "otelcol.extension.jaeger_remote_sampling",
        "this version has no equivalent component",
    ),
    unsupported(
        "service_graphs",
        "add an `otelcol.connector.servicegraph`; its metrics are pushed rather than scraped",
    ),
];

const WRITE: &[FieldMapping] = &[
    elsewhere("endpoint"),
    elsewhere("protocol"),
    elsewhere("compression"),
    elsewhere("insecure"),
    elsewhere("insecure_skip_verify"),
    elsewhere("tls_config"),
    elsewhere("headers"),
    elsewhere("basic_auth"),
    elsewhere("sending_queue"),
    elsewhere("retry_on_failure"),
    unsupported("format", "only `otlp` is supported"),
    unsupported(
        "oauth2",
        "add an `otelcol.auth.oauth2` and set `auth` to its `handler`",
    ),
];

const SPANMETRICS: &[FieldMapping] = &[
    elsewhere("latency_histogram_buckets"),
    elsewhere("dimensions"),
    elsewhere("dimensions_cache_size"),
    elsewhere("aggregation_temporality"),
    elsewhere("metrics_flush_interval"),
    elsewhere("namespace"),
    elsewhere("const_labels"),
    elsewhere("metrics_instance"),
    unsupported(
        "handler_endpoint",
        "add an `otelcol.exporter.prometheus_pull`, or set `metrics_instance` to push the metrics",
    ),
];

const BALANCING: &[FieldMapping] = &[
    elsewhere("exporter"),
    elsewhere("resolver"),
    elsewhere("receiver_port"),
    elsewhere("routing_key"),
];

/// The Agent's processor order. Span metrics and load balancing run between `FIRST` and `LAST`.
const FIRST: [&str; 2] = ["prom_sd", "attributes"];
const LAST: [&str; 2] = ["tail_sampling", "batch"];

/// Default receiver ports. The Agent's receivers listen on all interfaces by default.
const PORTS: [(&str, &str, &str); 6] = [
    ("jaeger", "grpc", "14250"),
    ("jaeger", "thrift_binary", "6832"),
    ("jaeger", "thrift_compact", "6831"),
    ("jaeger", "thrift_http", "14268"),
    ("otlp", "grpc", "4317"),
    ("otlp", "http", "4318"),
];

/// The components of a Collector configuration, by ID.
#[derive(Default)]
struct CollectorConfig {
    line: usize,
    receivers: Vec<Named>,
    processors: Vec<Named>,
    exporters: Vec<Named>,
    connectors: Vec<Named>,
    extensions: Vec<Named>,
    pipelines: Vec<Named>,
}

type Named = (String, Option<YamlNode>);

/// Builds the Collector configuration.
pub(super) fn build_collector_config(
    converter: &mut Converter,
    root: &YamlNode,
    instance: &YamlNode,
) -> YamlNode {
    converter.convert(TRACES, instance);

    let mut collector = CollectorConfig {
        line: instance.line,
        ..CollectorConfig::default()
    };
    let receivers = instance.get("receivers").map(YamlNode::entries);
    for receiver in receivers.unwrap_or_default() {
        let settings = Some(set_default_endpoints(receiver));
        collector.receivers.push((receiver.key.clone(), settings));
    }
    for id in FIRST.into_iter().chain(LAST) {
        if let Some(settings) = convert_processor(instance, id) {
            collector.processors.push((id.to_owned(), Some(settings)));
        }
    }

    let configured_ids = |ids: &[&str]| -> Vec<String> {
        let configured = ids
            .iter()
            .filter(|id| convert_processor(instance, id).is_some());
        configured.map(|id| (*id).to_owned()).collect()
    };
    let mut sources = list_ids(&collector.receivers);
    let mut first = configured_ids(&FIRST);
    let last = configured_ids(&LAST);
    let mut main = "traces";

    if let Some(balancing) = instance.get("load_balancing") {
        let others = collector.balance(converter, balancing, instance.text_of("name"));
        let sent = std::mem::replace(&mut sources, vec![others]);
        let to = "loadbalancing";
        let processors = std::mem::take(&mut first);
        collector.pipeline("traces", &sent, &processors, &[to.to_owned()]);
        main = "traces/balanced";
    }

    let mut exporters = collector.writes(converter, instance);
    if let Some(settings) = instance.get("spanmetrics")
        && let Some(connector) = collector.spanmetrics(converter, root, settings)
    {
        // Span metrics must also count the spans that tail sampling drops.
        if instance.get("tail_sampling").is_some() {
            collector.pipeline("traces/all", &sources, &first, &[connector]);
        } else {
            exporters.push(connector);
        }
    }
    if let Some(settings) = instance.get("automatic_logging") {
        exporters.extend(collector.automatic_logging(converter, root, settings));
    }

    first.extend(last);
    collector.pipeline(main, &sources, &first, &exporters);
    collector.into_node()
}

fn list_ids(parts: &[Named]) -> Vec<String> {
    parts.iter().map(|(id, _)| id.clone()).collect()
}

/// Wraps a value in nested single-key maps.
fn wrap_in_maps(line: usize, keys: &[&str], value: YamlNode) -> YamlNode {
    let around = |value, key: &&str| YamlNode::map(line, [((*key).to_owned(), Some(value))]);
    keys.iter().rev().fold(value, around)
}

/// Returns a receiver with the Agent's default listen addresses filled in.
fn set_default_endpoints(receiver: &MapEntry) -> YamlNode {
    let (kind, _) = receiver.key.split_once('/').unwrap_or((&receiver.key, ""));
    let with_default_port = |settings: &YamlNode, port: &str| {
        let line = receiver.line;
        let key = "endpoint".to_owned();
        let mut settings = if settings.is_null() {
            YamlNode::empty(line)
        } else {
            settings.clone()
        };
        let value = YamlNode::string(line, &format!("0.0.0.0:{port}"));
        settings.inherit(MapEntry::new(key, line, value));
        settings
    };

    if kind == "zipkin" {
        return with_default_port(&receiver.value, "9411");
    }

    let mut settings = receiver.value.clone();
    if let Some(protocols) = receiver.value.entry("protocols") {
        let opened = protocols.value.entries().iter().map(|protocol| {
            let port = PORTS
                .iter()
                .find(|(of, name, _)| (*of, *name) == (kind, &protocol.key));
            let settings = port.map(|(.., port)| with_default_port(&protocol.value, port));
            let settings = settings.unwrap_or_else(|| protocol.value.clone());
            (protocol.key.clone(), Some(settings))
        });
        let value = YamlNode::map(protocols.line, opened);

        settings.remove("protocols");
        settings.inherit(MapEntry {
            value,
            ..protocols.clone()
        });
    }
    settings
}

fn convert_processor(instance: &YamlNode, id: &str) -> Option<YamlNode> {
    if id == "prom_sd" {
        let jobs = instance.get("scrape_configs")?;
        let clone_setting = |key: &str| instance.get(key).cloned();
        let settings = [
            ("scrape_configs".to_owned(), Some(jobs.clone())),
            (
                "operation_type".to_owned(),
                clone_setting("prom_sd_operation_type"),
            ),
            (
                "pod_associations".to_owned(),
                clone_setting("prom_sd_pod_associations"),
            ),
        ];
        return Some(YamlNode::map(jobs.line, settings));
    }
    let mut processor = instance.get(id)?.clone();
    if id == "tail_sampling" {
        // The Agent's default wait is shorter than the Collector's.
        let line = processor.line;
        let key = "decision_wait".to_owned();
        let value = YamlNode::string(line, "5s");
        processor.inherit(MapEntry::new(key, line, value));
        name_policies(&mut processor);
    }
    Some(processor)
}

/// Names unnamed policies, as the Agent does.
fn name_policies(processor: &mut YamlNode) {
    let Some(policies) = processor.entry("policies").cloned() else {
        return;
    };
    let named = policies.value.elements().iter().enumerate();
    let named = named.map(|(at, policy)| {
        let mut policy = policy.clone();
        let line = policy.line;
        let key = "name".to_owned();
        let value = YamlNode::string(line, &format!("{}/{at}", policy.text_of("type")));
        policy.inherit(MapEntry::new(key, line, value));
        policy
    });
    let content = NodeContent::List(named.collect());
    let value = YamlNode {
        line: policies.line,
        content,
    };
    processor.remove("policies");
    processor.inherit(MapEntry { value, ..policies });
}

impl CollectorConfig {
    fn list(&self, texts: &[String]) -> YamlNode {
        let line = self.line;
        let texts = texts.iter().map(|text| YamlNode::string(line, text));
        let content = NodeContent::List(texts.collect());
        YamlNode { line, content }
    }

    fn pipeline(&mut self, id: &str, receivers: &[String], processors: &[String], to: &[String]) {
        let parts = [
            ("receivers".to_owned(), Some(self.list(receivers))),
            ("processors".to_owned(), Some(self.list(processors))),
            ("exporters".to_owned(), Some(self.list(to))),
        ];
        let pipeline = YamlNode::map(self.line, parts);
        self.pipelines.push((id.to_owned(), Some(pipeline)));
    }

    /// Adds the exporters for `remote_write`.
    fn writes(&mut self, converter: &mut Converter, instance: &YamlNode) -> Vec<String> {
        let writes = instance.get("remote_write").map(YamlNode::elements);
        let mut exporters = Vec::new();
        for (at, write) in writes.unwrap_or_default().iter().enumerate() {
            converter.convert(WRITE, write);
            let kind = match write.text_of("protocol") {
                "http" => "otlphttp",
                _ => "otlp",
            };
            let credentials = format!("basicauth/{}_{at}", instance.text_of("name"));
            let id = format!("{kind}/{at}");
            let exporter = self.exporter(write, &credentials);
            self.exporters.push((id.clone(), Some(exporter)));
            exporters.push(id);
        }
        exporters
    }

    /// Builds an exporter. Its credentials become an extension with this ID.
    fn exporter(&mut self, write: &YamlNode, id: &str) -> YamlNode {
        let line = write.line;
        let copy_setting = |key: &str| (key.to_owned(), write.get(key).cloned());

        let mut tls = write
            .get("tls_config")
            .cloned()
            .unwrap_or(YamlNode::empty(line));
        for key in ["insecure", "insecure_skip_verify"] {
            let entry = write.entry(key).cloned();
            entry.into_iter().for_each(|entry| tls.inherit(entry));
        }

        let credentials = write.get("basic_auth").cloned();
        let auth = credentials.is_some().then(|| {
            let authenticator = ("authenticator".to_owned(), Some(YamlNode::string(line, id)));
            YamlNode::map(line, [authenticator])
        });
        if let Some(credentials) = credentials {
            let client = ("client_auth".to_owned(), Some(credentials));
            let extension = YamlNode::map(line, [client]);
            self.extensions.push((id.to_owned(), Some(extension)));
        }

        YamlNode::map(
            line,
            [
                copy_setting("endpoint"),
                copy_setting("compression"),
                copy_setting("headers"),
                (
                    "tls".to_owned(),
                    Some(tls).filter(|tls| !tls.entries().is_empty()),
                ),
                ("auth".to_owned(), auth),
                copy_setting("sending_queue"),
                copy_setting("retry_on_failure"),
            ],
        )
    }

    /// Adds the load-balancing exporter and the receiver for the spans that it routes.
    fn balance(&mut self, converter: &mut Converter, balancing: &YamlNode, name: &str) -> String {
        converter.convert(BALANCING, balancing);
        let line = balancing.line;
        let empty_node = YamlNode::empty(line);

        let client = balancing.get("exporter").unwrap_or(&empty_node);
        converter.convert(WRITE, client);
        let mut client = self.exporter(client, &format!("basicauth/{name}_balanced"));
        // Traffic between nodes is uncompressed by default.
        let key = "compression".to_owned();
        let value = YamlNode::string(line, "none");
        client.inherit(MapEntry::new(key, line, value));

        let kinds = balancing.get("resolver").map(YamlNode::entries);
        let kinds = kinds.unwrap_or_default().iter().map(|kind| {
            let id = match kind.key.as_str() {
                "kubernetes" => "k8s",
                other => other,
            };
            (id.to_owned(), Some(kind.value.clone()))
        });
        let resolver = YamlNode::map(line, kinds);

        let exporter = [
            (
                "protocol".to_owned(),
                Some(wrap_in_maps(line, &["otlp"], client)),
            ),
            ("resolver".to_owned(), Some(resolver)),
            (
                "routing_key".to_owned(),
                balancing.get("routing_key").cloned(),
            ),
        ];
        let exporter = YamlNode::map(line, exporter);
        self.exporters
            .push(("loadbalancing".to_owned(), Some(exporter)));

        let port = match balancing.text_of("receiver_port") {
            "" => "4318",
            port => port,
        };
        let endpoint = YamlNode::string(line, &format!("0.0.0.0:{port}"));
        let receiver = wrap_in_maps(line, &["protocols", "grpc", "endpoint"], endpoint);
        let id = "otlp/balanced".to_owned();
        self.receivers.push((id.clone(), Some(receiver)));
        id
    }

    /// Adds the span metrics connector, if its metrics have a destination.
    fn spanmetrics(
        &mut self,
        converter: &mut Converter,
        root: &YamlNode,
        settings: &YamlNode,
    ) -> Option<String> {
        converter.convert(SPANMETRICS, settings);
        let line = settings.line;
        let name = settings.get("metrics_instance")?;
        let copy_setting = |key: &str| (key.to_owned(), settings.get(key).cloned());

        let metrics_instance = list_instances(root, "metrics")
            .iter()
            .find(|metrics| Some(metrics.text_of("name")) == name.text())
            .filter(|metrics| own_or_global(root, "metrics", metrics, "remote_write").is_some());
        if metrics_instance.is_none() {
            let message = "`spanmetrics` is not converted: no matching `metrics` instance has a \
                 `remote_write`";
            converter.report.error(name.line, message);
            return None;
        }

        let receiver = block_label(&format!("metrics_{}", name.text().unwrap_or_default()));
        let receiver = format!("prometheus.remote_write.{receiver}.receiver");
        let exporter = [
            ("receivers".to_owned(), Some(self.list(&[receiver]))),
            copy_setting("const_labels"),
        ];
        let exporter = YamlNode::map(line, exporter);

        let buckets = [(
            "buckets".to_owned(),
            settings.get("latency_histogram_buckets").cloned(),
        )];
        let histogram = wrap_in_maps(line, &["explicit"], YamlNode::map(line, buckets));
        let namespace = match settings.text_of("namespace") {
            "" => "traces_spanmetrics".to_owned(),
            prefix => format!("{prefix}_traces_spanmetrics"),
        };
        let mut connector = YamlNode::map(
            line,
            [
                ("histogram".to_owned(), Some(histogram)),
                (
                    "namespace".to_owned(),
                    Some(YamlNode::string(line, &namespace)),
                ),
                copy_setting("dimensions"),
                copy_setting("dimensions_cache_size"),
                copy_setting("aggregation_temporality"),
                copy_setting("metrics_flush_interval"),
            ],
        );

        let key = "metrics_flush_interval".to_owned();
        let value = YamlNode::string(line, "15s");
        connector.inherit(MapEntry::new(key, line, value));

        let id = "spanmetrics".to_owned();
        let exporter_id = "metrics_instance".to_owned();
        self.connectors.push((id.clone(), Some(connector)));
        self.exporters.push((exporter_id.clone(), Some(exporter)));
        self.pipeline("metrics", std::slice::from_ref(&id), &[], &[exporter_id]);
        Some(id)
    }

    /// Adds the span logs connector, if its logs have a destination.
    fn automatic_logging(
        &mut self,
        converter: &mut Converter,
        root: &YamlNode,
        settings: &YamlNode,
    ) -> Option<String> {
        let line = settings.line;
        let mut receivers = Vec::new();
        if matches!(settings.text_of("backend"), "logs_instance" | "loki") {
            let name = match settings.text_of("logs_instance_name") {
                "" => settings.text_of("loki_name"),
                name => name,
            };
            let logs = list_instances(root, "logs")
                .iter()
                .find(|logs| logs.text_of("name") == name);
            let clients = logs.and_then(|logs| own_or_global(root, "logs", logs, "clients"));

            let prefix = block_label(&format!("logs_{name}"));
            let clients = clients.as_ref().map(YamlNode::elements).unwrap_or_default();
            receivers.extend(
                (0..clients.len())
                    .map(|at| format!("loki.write.{}.receiver", numbered_label(&prefix, at))),
            );
            if receivers.is_empty() {
                let message = "`automatic_logging` is not converted: no matching `logs` instance has a \
                     client";
                converter.report.error(line, message);
                return None;
            }
        }

        let overrides = settings.get("overrides");
        let tag = |key| overrides.map_or("", |overrides| overrides.text_of(key));
        let tag = match (tag("logs_instance_tag"), tag("loki_tag")) {
            ("", "") => "traces",
            ("", old) => old,
            (tag, _) => tag,
        };

        let labels = settings.get("labels").map(YamlNode::elements);
        let labels = labels.unwrap_or_default().iter().filter_map(YamlNode::text);
        let labels: Vec<&str> = std::iter::once(tag).chain(labels).collect();

        let hints = [
            ("loki.attribute.labels", labels.join(",")),
            ("loki.format", "raw".to_owned()),
        ];
        let hints = hints.map(|(key, value)| {
            let text = |key: &str, text: &str| (key.to_owned(), Some(YamlNode::string(line, text)));
            let hint = [
                text("key", key),
                text("value", &value),
                text("action", "insert"),
            ];
            YamlNode::map(line, hint)
        });
        let content = NodeContent::List(hints.into());
        let hints = [("actions".to_owned(), Some(YamlNode { line, content }))];

        let exporter = [("receivers".to_owned(), Some(self.list(&receivers)))];
        let id = "automatic_logging".to_owned();
        let processor_id = "attributes/lines".to_owned();
        let exporter_id = "logs_instance".to_owned();
        self.connectors.push((id.clone(), Some(settings.clone())));
        self.processors
            .push((processor_id.clone(), Some(YamlNode::map(line, hints))));
        self.exporters
            .push((exporter_id.clone(), Some(YamlNode::map(line, exporter))));
        self.pipeline(
            "logs",
            std::slice::from_ref(&id),
            &[processor_id],
            &[exporter_id],
        );
        Some(id)
    }

    fn into_node(self) -> YamlNode {
        let line = self.line;
        let extensions = self.list(&list_ids(&self.extensions));
        let section = |key: &str, parts| (key.to_owned(), Some(YamlNode::map(line, parts)));
        let service = [
            section("pipelines", self.pipelines),
            ("extensions".to_owned(), Some(extensions)),
        ];
        YamlNode::map(
            line,
            [
                section("receivers", self.receivers),
                section("processors", self.processors),
                section("exporters", self.exporters),
                section("connectors", self.connectors),
                section("extensions", self.extensions),
                ("service".to_owned(), Some(YamlNode::map(line, service))),
            ],
        )
    }
}
