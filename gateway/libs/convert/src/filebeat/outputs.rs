//! Converts the output.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{
    convert_section, is_version_6,
    operators::{to_json, validate_operator},
    processors::VERSION,
    settings::{check_references, list_at, non_empty, read_duration, read_flag, setting_at},
};
use crate::{
    body::{BlockBody, GeneratedBlock, block_label, list, quote},
    fluentd::{ComponentList, statements::StatementGroup},
    table::{
        Converter, FieldMapping, also, boolean, elsewhere, group, ignored, inexact, map, moved,
        number, text, texts, unsupported, within, word,
    },
    yaml::{NodeContent, YamlNode},
};

const NO_LOGIN: &str = "the Beats protocol has no login";
const DELIVERY: &str = "the exporter sets its own batch size, concurrency and retries";

const SHARED: &[FieldMapping] = &[
    elsewhere("enabled"),
    elsewhere("ssl"),
    unsupported("tls", "rename it to `ssl`, as Filebeat 5 did"),
    elsewhere("timeout"),
    ignored("worker", DELIVERY),
    ignored("workers", DELIVERY),
    ignored("bulk_max_size", DELIVERY),
    ignored("max_retries", DELIVERY),
    ignored("backoff", DELIVERY),
    ignored("queue", DELIVERY),
    ignored("compression_level", "the default level is used"),
    ignored("escape_html", "it does not change the decoded event"),
];

/// The settings of the output that `cloud.id` enables implicitly.
static NO_SETTINGS: YamlNode = YamlNode {
    line: 1,
    content: NodeContent::Map(Vec::new()),
};

/// The enabled output.
#[derive(Default)]
pub(super) struct FilebeatOutput<'a> {
    /// The exporter's type, such as `kafka`, and the output's settings.
    exporter: Option<(&'a str, &'a YamlNode)>,
    body: BlockBody,
    /// The additional arguments of each exporter by label. Each ingest pipeline needs its own.
    instances: BTreeMap<String, BlockBody>,
    /// The ingest pipeline of each label. Names that differ only in punctuation must not share one.
    pipelines: BTreeMap<String, String>,
    default_index: &'static str,
    /// The processors that apply `codec.format`.
    codec: BlockBody,
}

impl<'a> FilebeatOutput<'a> {
    pub(super) fn new(converter: &mut Converter, root: &'a YamlNode) -> Self {
        let outputs = root.get("output").into_iter().flat_map(YamlNode::entries);
        let enabled: Vec<_> = outputs
            .filter(|entry| {
                !entry.value.is_null() && read_flag(converter, &entry.value, "enabled", true)
            })
            .collect();
        let cloud = root
            .entry("cloud")
            .filter(|it| it.value.get("id").is_some());

        let (entry, kind, settings) = match (enabled.as_slice(), cloud) {
            (&[entry], _) => (entry, entry.key.as_str(), &entry.value),
            (&[], Some(entry)) => (entry, "elasticsearch", &NO_SETTINGS),
            _ => {
                converter
                    .report
                    .error(root.line, "exactly one output must be enabled");
                return Self::default();
            }
        };

        let (kind, body) = match kind {
            "elasticsearch" => (kind, convert_elasticsearch(converter, root, settings)),
            "logstash" => (kind, convert_logstash(converter, settings)),
            "kafka" => (kind, convert_kafka(converter, settings)),
            "console" => {
                converter.report.inexact(
                    entry.line,
                    "`console` becomes `otelcol.exporter.debug`, which prints another format",
                );
                let mut body = BlockBody::default();
                body.set("verbosity", quote("detailed"));
                ("debug", body)
            }
            _ => {
                let message = format!(
                    "the `{kind}` output is not converted: use `elasticsearch`, `logstash` or `kafka`, or bypass this error and add an exporter"
                );
                converter.report.error(entry.line, message);
                return Self::default();
            }
        };

        check_references(converter, settings);
        converter.has(
            &format!("otelcol.exporter.{kind}"),
            entry,
            "use another output",
        );
        if kind != "debug" && cloud.is_none() && list_at(settings, "hosts").is_empty() {
            converter
                .report
                .error(entry.line, "this output needs `hosts`");
        }

        Self {
            exporter: Some((kind, settings)),
            body,
            default_index: if is_version_6(root) {
                "filebeat-%{[@metadata.version]}-%{+yyyy.MM.dd}"
            } else {
                "filebeat-%{[@metadata.version]}"
            },
            ..Self::default()
        }
    }

    /// The value of `@metadata.beat`.
    pub(super) fn beat_name(&self) -> &'a str {
        let logstash = self.exporter.filter(|(kind, _)| *kind == "logstash");
        logstash
            .and_then(|(_, settings)| settings.get("index")?.text())
            .unwrap_or("filebeat")
    }

    /// Adds the operators that prepare an input's events for the output, and returns their consumer.
    pub(super) fn connect(
        &mut self,
        converter: &mut Converter,
        input: &YamlNode,
        operators: &mut Vec<Value>,
    ) -> Option<String> {
        let (kind, settings) = self.exporter?;
        let mut name = block_label("");
        let mut arguments = BlockBody::default();
        let own_index =
            non_empty(input, "index").map(|index| vec![json!({ "value": index.text() })]);

        if kind == "elasticsearch" {
            let mut indices = convert_rules(converter, settings, "indices", "index");
            if non_empty(settings, "index").is_none() {
                indices.push(json!({ "value": self.default_index }));
            }
            let indices = own_index.unwrap_or(indices);

            operators.extend(build_select_operator(
                converter,
                settings,
                r#"attributes["elasticsearch.index"]"#,
                &indices,
                true,
            ));
            operators.push(json!({ "type": "remove", "field": r#"body["@metadata"]"#, "on_error": "send_quiet" }));

            if let Some(pipeline) = non_empty(input, "pipeline").or(non_empty(settings, "pipeline"))
            {
                let text = pipeline.text().unwrap_or_default();
                if text.contains("%{") {
                    converter.report.error(pipeline.line, "a format string in `pipeline` is not converted: set `pipeline` on each input");
                }

                name = block_label(&format!(
                    "pipeline_{}",
                    text.replace(&format!("{VERSION}-"), "")
                ));
                while self.pipelines.get(&name).is_some_and(|other| other != text) {
                    name.push('_');
                }

                self.pipelines.insert(name.clone(), text.to_owned());
                arguments.set("pipeline", converter.text(pipeline));
            }
        } else if let Some(index) = own_index {
            operators.extend(build_select_operator(
                converter,
                input,
                r#"body["@metadata"]["raw_index"]"#,
                &index,
                false,
            ));
        }

        if kind == "kafka" {
            let topics = convert_rules(converter, settings, "topics", "topic");
            if topics.is_empty() {
                converter
                    .report
                    .error(settings.line, "this output needs a `topic`");
            }
            operators.extend(build_select_operator(
                converter,
                settings,
                "resource.topic",
                &topics,
                false,
            ));
        }

        let consumer = format!("otelcol.exporter.{kind}.{name}.input");
        self.instances.insert(name, arguments);

        if kind == "kafka" && setting_at(settings, "codec.format").is_some() {
            let mut processors = ComponentList::default();
            let mut inputs =
                processors.add_statements("codec", &[encode_message()], vec![consumer]);
            self.codec = processors.into_body();
            return inputs.pop();
        }
        Some(consumer)
    }

    pub(super) fn components(mut self) -> BlockBody {
        if self.instances.is_empty() {
            self.instances.insert(block_label(""), BlockBody::default());
        }
        let mut components = self.codec;
        if let Some((kind, _)) = self.exporter {
            for (name, mut body) in self.instances {
                body.append(self.body.clone());
                components.push(GeneratedBlock::new(
                    &format!("otelcol.exporter.{kind}"),
                    &name,
                    body,
                ));
            }
        }
        components
    }
}

/// Replaces an event with its message, as bytes because the exporter would quote a string.
fn encode_message() -> StatementGroup {
    let mut statements = StatementGroup::default();
    statements.fail_if(r#"body["message"] == nil"#);
    statements.set("body", r#"ToBytes(String(body["message"]))"#);
    statements
}

/// Converts the list of rules in `plural`, followed by the default in `singular`.
fn convert_rules(
    converter: &mut Converter,
    settings: &YamlNode,
    plural: &str,
    singular: &'static str,
) -> Vec<Value> {
    let mut rules = Vec::new();
    for rule in list_at(settings, plural) {
        let mappings = unsupported("mappings", "write a rule with `when` for each value");
        converter.convert(
            &[
                elsewhere(singular),
                elsewhere("when"),
                elsewhere("default"),
                mappings,
            ],
            rule,
        );
        for value in [singular, "default"].iter().filter_map(|key| rule.get(key)) {
            rules.push(json!({ "value": value.text(), "when": rule.get("when").map(to_json) }));
        }
    }
    rules.extend(non_empty(settings, singular).map(|value| json!({ "value": value.text() })));
    rules
}

fn build_select_operator(
    converter: &mut Converter,
    source: &YamlNode,
    field: &str,
    rules: &[Value],
    lowercases: bool,
) -> Option<Value> {
    let operator = json!({ "type": "beats_select", "field": field, "lowercase": lowercases, "on_error": "drop", "rules": rules });
    validate_operator(converter, source.line, "the index or topic", &operator).then_some(operator)
}

fn convert_elasticsearch(
    converter: &mut Converter,
    root: &YamlNode,
    settings: &YamlNode,
) -> BlockBody {
    const CLIENT: &[FieldMapping] = &[map("headers"), text("proxy_url")];
    const FIELDS: &[FieldMapping] = &[
        also(SHARED),
        elsewhere("username"),
        elsewhere("password"),
        unsupported("ilm", "set `index` to the rollover alias"),
        moved("template", "Corten installs no index templates"),
        elsewhere("api_key"),
        elsewhere("hosts"),
        elsewhere("protocol"),
        elsewhere("path"),
        elsewhere("index"),
        elsewhere("indices"),
        elsewhere("pipeline"),
        elsewhere("headers"),
        elsewhere("proxy_url"),
        unsupported("pipelines", "set `pipeline` on each input"),
        unsupported("parameters", "set the options in the index template"),
        unsupported("kerberos", "use `username` or `api_key`"),
        unsupported("proxy_headers", "put the credentials in `proxy_url`"),
        unsupported("proxy_disable", "set `NO_PROXY`"),
        ignored("idle_connection_timeout", DELIVERY),
        ignored("preset", DELIVERY),
        ignored("loadbalance", "requests go to all hosts in turn"),
        ignored(
            "allow_older_versions",
            "the cluster's version is not checked",
        ),
        moved(
            "non_indexable_policy",
            "rejected documents become dead letters",
        ),
    ];

    let mut body = convert_section(converter, FIELDS, settings);
    set_credentials(converter, root, settings, &mut body);
    check_version(converter, root, settings);
    if let Some(key) = settings.get("api_key") {
        body.set(
            "api_key",
            format!("encoding.to_base64({})", converter.text(key)),
        );
    }

    let mut urls: Vec<_> = list_at(settings, "hosts")
        .iter()
        .map(|host| build_url(converter, settings, host))
        .collect();
    if let Some(id) = setting_at(root, "cloud.id").filter(|id| !id.is_off()) {
        if urls.len() > 1 {
            converter
                .report
                .error(id.line, "`cloud.id` replaces `hosts`: remove one of them");
        }
        urls = Vec::from_iter(first_non_empty(Some(cloud_url(converter, id)), urls.pop()));
    }

    let mut client = converter.part(CLIENT, settings);
    if let Some((first, others)) = urls.split_first() {
        client.set("endpoint", first);
        if !others.is_empty() {
            body.set("additional_endpoints", list(others));
        }
    }
    configure_transport(converter, settings, "1m30s", &mut client);
    body.block("client", client);

    let mut mapping = BlockBody::default();
    mapping.set("mode", quote("bodymap"));
    body.block("mapping", mapping);
    body
}

/// Reports the behaviour of older Filebeat versions that the result lacks.
fn check_version(converter: &mut Converter, root: &YamlNode, settings: &YamlNode) {
    let has_lifecycle =
        setting_at(root, "setup.ilm").is_none_or(|it| it.text_of("enabled") != "false");
    let message = match (non_empty(settings, "index"), has_lifecycle) {
        _ if is_version_6(root) => {
            "documents have no mapping type, so Elasticsearch must be version 7 or later"
        }
        (Some(_), true) => {
            "`index` applies as in Filebeat 8; remove it if you run Filebeat 7, which ignores it while index lifecycle management is on"
        }
        (None, false) => {
            "the default index has no date, as in Filebeat 8; set `index` if you run Filebeat 7"
        }
        _ => return,
    };
    match super::version_from_environment() {
        _ if is_version_6(root) => converter.report.warn(settings.line, message),
        Some((8.., _)) => {}
        Some(_) => converter.report.inexact(settings.line, message),
        None => {
            let message = format!("{message}; for version 8 or later, set `FILEBEAT_VERSION`");
            converter.report.inexact(settings.line, message);
        }
    }
}

/// Combines two expressions, because Elastic's manifests set `cloud.*` to variables that may be empty.
fn first_non_empty(first: Option<String>, second: Option<String>) -> Option<String> {
    match (first, second) {
        (Some(first), Some(second)) => Some(format!("coalesce({first}, {second})")),
        (first, second) => first.or(second),
    }
}

fn set_credentials(
    converter: &mut Converter,
    root: &YamlNode,
    settings: &YamlNode,
    body: &mut BlockBody,
) {
    let cloud = setting_at(root, "cloud.auth").map(|auth| {
        check_references(converter, auth);
        let auth = converter.text(auth);
        let user = format!(r#"string.split({auth}, ":")[0]"#);
        let password = format!(r#"string.trim_prefix({auth}, {user} + ":")"#);
        (user, password)
    });
    let (user, password) = cloud.unzip();
    for (name, key, cloud) in [
        ("user", "username", user),
        ("password", "password", password),
    ] {
        let configured = non_empty(settings, key).map(|value| converter.text(value));
        if let Some(value) = first_non_empty(cloud, configured) {
            body.set(name, value);
        }
    }
}

/// Decodes `NAME:BASE64`, where the encoded text is `DOMAIN$CLUSTER$KIBANA`. An empty ID stays empty.
fn cloud_url(converter: &mut Converter, id: &YamlNode) -> String {
    check_references(converter, id);
    let id = converter.text(id);
    let encoded = format!(r#"coalesce(string.split({id} + ":", ":")[1], {id})"#);
    let parts = format!(r#"string.split(encoding.from_base64({encoded}) + "$", "$")"#);
    format!(r#"string.trim_prefix("https://" + {parts}[1] + "." + {parts}[0], "https://.")"#)
}

/// Completes a host with the default scheme, port and path.
fn build_url(converter: &mut Converter, settings: &YamlNode, host: &YamlNode) -> String {
    let text = host.text().unwrap_or_default();
    let protocol = settings
        .get("protocol")
        .and_then(YamlNode::text)
        .unwrap_or("http");

    if text.starts_with("${") && (text.ends_with('}') || text.contains("://")) {
        converter.report.warn(
            host.line,
            "this host must expand to one `host:port`, or to one URL with its port",
        );

        let path = format!("/{}", settings.text_of("path").trim_start_matches('/'));
        let expression = |text: String| converter.variables.expression(&text);
        let mut url = expression(format!("{protocol}://{text}{}", path.trim_end_matches('/')));
        // A scheme in the variable replaces the default.
        for scheme in ["http://", "https://"] {
            let doubled = expression(format!("{protocol}://{scheme}"));
            url = format!("string.replace({url}, {doubled}, {})", quote(scheme));
        }
        return url;
    }

    let (scheme, rest) = text.split_once("://").unwrap_or((protocol, text));
    let (authority, path) = rest
        .split_once('/')
        .unwrap_or((rest, settings.text_of("path")));
    if authority.ends_with('}') {
        converter
            .report
            .warn(host.line, "this host must expand to one `host:port`");
    }

    let has_port =
        authority.ends_with('}') || (authority.contains(':') && !authority.ends_with(']'));
    let port = if has_port { "" } else { ":9200" };
    let url = format!(
        "{scheme}://{authority}{port}/{}",
        path.trim_start_matches('/')
    );
    converter.variables.expression(url.trim_end_matches('/'))
}

fn convert_logstash(converter: &mut Converter, settings: &YamlNode) -> BlockBody {
    const FIELDS: &[FieldMapping] = &[
        also(SHARED),
        texts("hosts").named("endpoints"),
        boolean("loadbalance").named("load_balance"),
        elsewhere("index"),
        unsupported("port", "add it to `hosts`"),
        moved("username", NO_LOGIN),
        moved("password", NO_LOGIN),
        ignored("pipelining", DELIVERY),
        ignored("slow_start", DELIVERY),
        ignored("ttl", "each batch has its own connection"),
        unsupported("proxy_url", "connect without a proxy"),
    ];
    let mut body = convert_section(converter, FIELDS, settings);
    configure_transport(converter, settings, "30s", &mut body);
    body
}

fn convert_kafka(converter: &mut Converter, settings: &YamlNode) -> BlockBody {
    const LOGIN: &[FieldMapping] = &[text("username"), text("password")];
    const FIELDS: &[FieldMapping] = &[
        also(SHARED),
        texts("hosts").named("brokers"),
        text("client_id").absent("beats"),
        elsewhere("topic"),
        elsewhere("topics"),
        elsewhere("username"),
        elsewhere("password"),
        group("sasl", &[elsewhere("mechanism")]),
        group(
            "codec",
            &[
                ignored("json", "events are compact JSON"),
                group("format", &[elsewhere("string")]),
            ],
        ),
        group(
            "partition",
            &[
                ignored("round_robin", "records are spread over all partitions"),
                ignored("random", "records are spread over all partitions"),
                group(
                    "hash",
                    &[
                        inexact("hash", "records are spread over all partitions"),
                        ignored("reachable_only", DELIVERY),
                        ignored("random", DELIVERY),
                    ],
                ),
            ],
        ),
        unsupported("key", "records have no key"),
        ignored("version", "it is negotiated with each broker"),
        ignored("keep_alive", DELIVERY),
        within(
            "producer",
            &[
                word("compression").absent("gzip"),
                number("required_acks").required(),
                number("max_message_bytes"),
            ],
        ),
    ];
    if let Some(format) = setting_at(settings, "codec.format")
        && format.text_of("string") != "%{[message]}"
    {
        converter.report.error(format.line, "`codec.format` is converted only with the string `%{[message]}`: build other formats in an `otelcol.processor.transform`");
    }

    let mut body = BlockBody::default();
    body.set("topic_from_attribute", quote("topic"));
    configure_transport(converter, settings, "30s", &mut body);
    body.append(converter.convert(FIELDS, settings));
    let mut logs = BlockBody::default();
    logs.set("encoding", quote("raw"));
    body.block("logs", logs);
    if !settings.text_of("username").is_empty() {
        let mut sasl = converter.part(LOGIN, settings);
        let mut authentication = BlockBody::default();
        let mechanism = list_at(settings, "sasl.mechanism").first();
        sasl.set(
            "mechanism",
            mechanism.map_or_else(|| quote("PLAIN"), |name| converter.text(name)),
        );
        authentication.block("sasl", sasl);
        body.block("authentication", authentication);
    }
    body
}

/// Adds `timeout` and the `tls` block.
fn configure_transport(
    converter: &mut Converter,
    settings: &YamlNode,
    default_timeout: &str,
    body: &mut BlockBody,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("enabled"),
        elsewhere("certificate_authorities"),
        elsewhere("certificate"),
        elsewhere("key"),
        elsewhere("verification_mode"),
        unsupported("key_passphrase", "decrypt the key"),
        unsupported("ca_trusted_fingerprint", "set `certificate_authorities`"),
        unsupported("supported_protocols", "set `min_version` and `max_version`"),
    ];

    let timeout = read_duration(converter, settings, "timeout");
    body.set(
        "timeout",
        quote(timeout.as_deref().unwrap_or(default_timeout)),
    );

    let Some(ssl) = settings
        .get("ssl")
        .filter(|ssl| read_flag(converter, ssl, "enabled", true))
    else {
        return;
    };

    let mut tls = converter.convert(FIELDS, ssl);
    for (key, name) in [
        ("certificate_authorities", "ca"),
        ("certificate", "cert"),
        ("key", "key"),
    ] {
        match list_at(ssl, key) {
            [] => {}
            [value] => {
                let is_inline = value.text().is_some_and(|text| text.starts_with('-'));
                let form = if is_inline { "pem" } else { "file" };
                tls.set(&format!("{name}_{form}"), converter.text(value));
            }
            _ => converter.report.error(
                ssl.line,
                format!("`{key}` is converted only with one file: concatenate the files"),
            ),
        }
    }

    match ssl.text_of("verification_mode") {
        "" | "full" | "strict" => {}
        "none" => tls.set("insecure_skip_verify", "true"),
        _ => converter.report.error(ssl.line, "`verification_mode` is converted only if it is `full`, `strict` or `none`: set `server_name` to a name in the certificate"),
    }
    body.block("tls", tls);
}
