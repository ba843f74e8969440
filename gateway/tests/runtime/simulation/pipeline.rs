//! Writes the configuration: a receiver, markers, the component, more markers and an exporter.

use std::fmt;

/// How long a component holds its input. It outlasts most events.
const HOLD: &str = "4s";

/// The marks of an item that has passed no marker.
pub(super) const UNMARKED: &str = "in";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Component {
    TailSampling,
    Interval,
    SpanMetrics,
    ServiceGraph,
    Multiline,
    Aggregate,
}

impl Component {
    pub(super) const ALL: [Self; 6] = [
        Self::TailSampling,
        Self::Interval,
        Self::SpanMetrics,
        Self::ServiceGraph,
        Self::Multiline,
        Self::Aggregate,
    ];
}

/// A stateless processor that appends its name and version to the marks of each item.
#[derive(Clone, Copy)]
pub(super) struct Marker {
    pub(super) name: char,
    pub(super) version: usize,
}

#[derive(Clone)]
pub(super) struct Pipeline {
    pub(super) component: Component,
    pub(super) before: Vec<Marker>,
    pub(super) after: Vec<Marker>,
    /// Until this is set, no `decision_wait` expires between the spans of a trace.
    pub(super) decides_traces: bool,
}

impl Pipeline {
    pub(super) fn new(component: Component) -> Self {
        Self {
            component,
            before: Vec::new(),
            after: vec![Marker {
                name: 'a',
                version: 0,
            }],
            decides_traces: false,
        }
    }

    /// The marks of an item that passes this pipeline without waiting.
    pub(super) fn marks(&self) -> String {
        let markers = self.before.iter().chain(&self.after);
        markers.fold(UNMARKED.to_owned(), |marks, marker| {
            format!("{marks}.{marker}")
        })
    }

    pub(super) fn configuration(&self) -> String {
        let blocks = match self.component {
            Component::TailSampling => {
                let wait = if self.decides_traces { "2s" } else { "1h" };
                let arguments = format!(
                    r#"decision_wait = "{wait}"
                    policy {{
                        name = "errors"
                        type = "status_code"
                        status_code {{ status_codes = ["ERROR"] }}
                    }}"#
                );
                self.otelcol("processor.tail_sampling", &arguments, ["traces"; 2])
            }
            Component::Interval => {
                let arguments = format!(r#"interval = "{HOLD}""#);
                self.otelcol("processor.interval", &arguments, ["metrics"; 2])
            }
            Component::SpanMetrics => {
                let arguments = format!(
                    r#"metrics_flush_interval = "{HOLD}"
                    dimension {{ name = "item" }}
                    dimension {{ name = "marks" }}
                    histogram {{
                        disable = true
                        explicit {{ }}
                    }}"#
                );
                self.otelcol("connector.spanmetrics", &arguments, ["traces", "metrics"])
            }
            Component::ServiceGraph => {
                let arguments = format!(
                    r#"metrics_flush_interval = "{HOLD}"
                    dimensions = ["item", "marks"]
                    store {{ ttl = "1h" }}"#
                );
                self.otelcol("connector.servicegraph", &arguments, ["traces", "metrics"])
            }
            Component::Multiline => self.loki(),
            Component::Aggregate => self.prometheus(),
        };
        format!("tenancy {{ }}\n{blocks}")
    }

    fn otelcol(&self, component: &str, arguments: &str, [input, output]: [&str; 2]) -> String {
        let is_graph = self.component == Component::ServiceGraph;
        let marker = |marker: &Marker, signal: &str| {
            let (block, context, key) = match signal {
                "traces" => ("trace", "span", "marks"),
                _ if is_graph => ("metric", "datapoint", "client_marks"),
                _ => ("metric", "datapoint", "marks"),
            };
            let marks = format!(r#"attributes["{key}"]"#);
            let arguments = format!(
                r#"{block}_statements {{
                    context = "{context}"
                    statements = [`set({marks}, Concat([{marks}, "{marker}"], "."))`]
                }}
                output {{ {signal} = [NEXT.input] }}"#
            );
            Block::new("otelcol.processor.transform", marker.name, arguments)
        };

        // Default routing can pause while the members' files differ, which would separate pairs.
        let routing = is_graph.then_some("clustering { enabled = true }");
        let receiver = format!(
            r#"http {{ endpoint = "127.0.0.1:" + sys.env("PORT") }}
            {}
            output {{ {input} = [NEXT.input] }}"#,
            routing.unwrap_or_default()
        );
        let arguments = format!("{arguments}\noutput {{ {output} = [NEXT.input] }}");
        let mut blocks = vec![Block::new("otelcol.receiver.otlp", "in", receiver)];
        blocks.extend(self.before.iter().map(|each| marker(each, input)));
        blocks.push(Block::new(&format!("otelcol.{component}"), "it", arguments));
        blocks.extend(self.after.iter().map(|each| marker(each, output)));
        blocks.push(Block::new(
            "otelcol.exporter.otlphttp",
            "out",
            OTLP_EXPORTER,
        ));
        connect(&blocks) + TENANT_HEADER
    }

    fn loki(&self) -> String {
        let stage = |marker: &Marker| {
            format!("stage.replace {{\nexpression = \"(;)\"\nreplace = \".{marker};\"\n}}\n")
        };
        let marker =
            |marker: &Marker| Block::new("loki.process", marker.name, stage(marker) + FORWARD);

        // Next to the component, marker `a` is one of its own stages.
        let (mut before, mut after) = (self.before.clone(), self.after.clone());
        let first = before.pop_if(|marker| marker.name == 'a');
        let last =
            (after.first().is_some_and(|marker| marker.name == 'a')).then(|| after.remove(0));
        let [first, last] = [first, last].map(|own| own.as_ref().map(stage).unwrap_or_default());
        let stages = format!(
            r#"{first}stage.multiline {{
                firstline = "^first"
                max_wait_time = "{HOLD}"
            }}
            {last}{FORWARD}"#
        );

        let mut blocks = vec![Block::new("loki.source.api", "in", PUSH_RECEIVER)];
        blocks.extend(before.iter().map(marker));
        blocks.push(Block::new("loki.process", "it", stages));
        blocks.extend(after.iter().map(marker));
        blocks.push(Block::new("loki.write", "out", LOKI_WRITE));
        connect(&blocks)
    }

    fn prometheus(&self) -> String {
        let marker = |marker: &Marker| {
            let rule = format!(
                r#"rule {{
                    source_labels = ["marks"]
                    target_label = "marks"
                    replacement = "${{1}}.{marker}"
                }}
                {FORWARD}"#
            );
            Block::new("prometheus.relabel", marker.name, rule)
        };
        let arguments = format!(
            r#"interval = "1s"
            delay = "{HOLD}"
            rule {{
                match = "requests_total"
                type = "counter"
                without = ["pod"]
            }}
            {FORWARD}"#
        );

        let mut blocks = vec![Block::new("prometheus.receive_http", "in", PUSH_RECEIVER)];
        blocks.extend(self.before.iter().map(marker));
        blocks.push(Block::new("prometheus.aggregate", "it", arguments));
        blocks.extend(self.after.iter().map(marker));
        blocks.push(Block::new("prometheus.remote_write", "out", REMOTE_WRITE));
        connect(&blocks)
    }
}

const FORWARD: &str = "forward_to = [NEXT.receiver]";

const PUSH_RECEIVER: &str = r#"forward_to = [NEXT.receiver]
http {
	listen_address = "127.0.0.1"
	listen_port    = encoding.from_json(sys.env("PORT"))
}"#;

const OTLP_EXPORTER: &str = r#"encoding = "json"
client {
	endpoint    = sys.env("BACKEND")
	compression = "none"
	auth        = otelcol.auth.headers.tenant.handler
}
sending_queue { accepts_out_of_order = true }
retry_on_failure {
	initial_interval = "100ms"
	max_interval     = "500ms"
}"#;

const TENANT_HEADER: &str = r#"otelcol.auth.headers "tenant" {
	header {
		key          = "X-Scope-OrgID"
		from_context = "X-Scope-OrgID"
	}
}"#;

const LOKI_WRITE: &str = r#"endpoint {
	url                  = sys.env("BACKEND") + "/lines"
	accepts_out_of_order = true
	batch_wait           = "100ms"
	min_backoff_period   = "100ms"
	max_backoff_period   = "500ms"
}"#;

const REMOTE_WRITE: &str = r#"endpoint {
	url                  = sys.env("BACKEND") + "/samples"
	accepts_out_of_order = true
	queue_config {
		batch_send_deadline = "100ms"
		max_backoff         = "500ms"
	}
}"#;

/// A component's block. `NEXT` in its body stands for the ID of the next component.
struct Block {
    name: String,
    label: String,
    body: String,
}

impl Block {
    fn new(name: &str, label: impl ToString, body: impl Into<String>) -> Self {
        Self {
            name: name.to_owned(),
            label: label.to_string(),
            body: body.into(),
        }
    }
}

fn connect(blocks: &[Block]) -> String {
    let mut text = String::new();
    for Block { name, label, body } in blocks {
        text = text.replace("NEXT", &format!("{name}.{label}"));
        text += &format!("{name} \"{label}\" {{\n{body}\n}}\n");
    }
    text
}

impl fmt::Display for Marker {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.name, self.version)
    }
}

impl fmt::Display for Pipeline {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names: Vec<String> = self.before.iter().map(Marker::to_string).collect();
        names.push(format!("{:?}", self.component));
        names.extend(self.after.iter().map(Marker::to_string));
        formatter.write_str(&names.join(" -> "))
    }
}
