//! Expands modules into inputs. The ingest pipelines that Filebeat has installed do the parsing.

use serde_json::{Value, json};

use super::{
    convert_section,
    processors::VERSION,
    settings::{read_at_line, read_flag, setting_at},
    version_from_environment,
};
use crate::{
    table::{Converter, FieldMapping, elsewhere, ignored, unsupported},
    yaml::{MapEntry, YamlNode},
};

const FILESET: &[FieldMapping] = &[elsewhere("enabled"), elsewhere("input"), elsewhere("var")];

const VARIABLES: &[FieldMapping] = &[
    elsewhere("paths"),
    unsupported("kafka_home", "set `var.paths`"),
    unsupported("index_prefix", "set `input.fields.index_prefix`"),
];

const SYSTEM_VARIABLES: &[FieldMapping] = &[
    elsewhere("paths"),
    elsewhere("use_journald"),
    ignored("convert_timezone", "Filebeat 8 always adds the time zone"),
    unsupported("tags", "use `input.tags`"),
];

fn default_paths(dataset: &str) -> Option<&'static [&'static str]> {
    match dataset {
        "apache.access" => Some(&[
            "/var/log/apache2/access.log*",
            "/var/log/apache2/other_vhosts_access.log*",
            "/var/log/httpd/access_log*",
        ]),
        "apache.error" => Some(&["/var/log/apache2/error.log*", "/var/log/httpd/error_log*"]),
        "auditd.log" => Some(&["/var/log/audit/audit.log*"]),
        "kafka.log" => Some(&[
            "/opt/kafka*/logs/controller.log*",
            "/opt/kafka*/logs/server.log*",
            "/opt/kafka*/logs/state-change.log*",
            "/opt/kafka*/logs/kafka-*.log*",
        ]),
        "mysql.error" => Some(&["/var/log/mysql/error.log*", "/var/log/mysqld.log*"]),
        "mysql.slowlog" => Some(&["/var/log/mysql/*-slow.log*", "/var/lib/mysql/*-slow.log"]),
        "nginx.access" => Some(&["/var/log/nginx/access.log*"]),
        "nginx.error" => Some(&["/var/log/nginx/error.log*"]),
        "postgresql.log" => Some(&[
            "/var/log/postgresql/postgresql-*-*.log*",
            "/var/log/postgresql/postgresql-*-*.csv*",
        ]),
        "rabbitmq.log" => Some(&["${RABBITMQ_LOGS:/var/log/rabbitmq/rabbit@localhost.log*}"]),
        "redis.log" => Some(&["/var/log/redis/redis-server.log*"]),
        "system.auth" => Some(&["/var/log/auth.log*", "/var/log/secure*"]),
        "system.syslog" => Some(&["/var/log/messages*", "/var/log/syslog*"]),
        "wazuh.alerts" => Some(&["/var/ossec/logs/alerts/alerts.json"]),
        "wazuh.archives" => Some(&["/var/ossec/logs/archives/archives.json"]),
        _ => None,
    }
}

/// Returns an input for each enabled fileset.
pub(super) fn fileset_inputs(converter: &mut Converter, module: &YamlNode) -> Vec<YamlNode> {
    if !read_flag(converter, module, "enabled", true) {
        return Vec::new();
    }
    let is_fileset = |entry: &&MapEntry| !matches!(entry.key.as_str(), "module" | "enabled");
    let filesets: Vec<_> = module.entries().iter().filter(is_fileset).collect();
    if filesets.is_empty() {
        let message = "this module lists no filesets, and their default depends on Filebeat's version: enable them explicitly";
        converter.report.error(module.line, message);
    }
    filesets
        .into_iter()
        .filter_map(|fileset| build_input(converter, module.text_of("module"), fileset))
        .collect()
}

fn build_input(converter: &mut Converter, module: &str, fileset: &MapEntry) -> Option<YamlNode> {
    let name = &fileset.key;
    let line = fileset.line;
    let settings = &fileset.value;
    if !read_flag(converter, settings, "enabled", true) {
        return None;
    }
    let dataset = format!("{module}.{name}");
    let Some(paths) = default_paths(&dataset) else {
        let message = format!(
            "the fileset `{dataset}` is not converted: replace it with an input that has its `paths` and `pipeline`"
        );
        converter.report.error(line, message);
        return None;
    };
    convert_section(converter, FILESET, settings);
    if let Some(variables) = settings.get("var") {
        if module == "system" {
            converter.convert(SYSTEM_VARIABLES, variables);
            converter.require(
                variables,
                "use_journald",
                "false",
                "add a `loki.source.journal`",
            );
        } else {
            convert_section(converter, VARIABLES, variables);
        }
    }
    if setting_at(settings, "input.processors").is_some() {
        let message = "the `processors` of a fileset are not converted: make them global, with a condition on `event.dataset`";
        converter.report.error(line, message);
    }

    if dataset == "mysql.slowlog" && setting_at(settings, "var.paths").is_none() {
        let message =
            "the slow logs of all host names in `/var/lib/mysql` are read: set `var.paths`";
        converter.report.inexact(line, message);
    }

    let pipeline = first_pipeline(converter, module, line);
    let mut defaults = build_defaults(module, name);
    defaults["paths"] = json!(paths);
    defaults["pipeline"] = format!("filebeat-{VERSION}-{module}-{name}-{pipeline}").into();
    if module == "wazuh"
        && setting_at(settings, "input.fields").is_some()
        && setting_at(settings, "input.fields.index_prefix").is_none()
    {
        converter.report.error(
            line,
            "`input.fields` replaces the fields of the module: add `index_prefix` to it",
        );
    }

    let defaults = read_at_line(&format!("{defaults:#}"), line).ok()?;
    let mut input = YamlNode::empty(line);
    let own_paths = YamlNode::map(
        line,
        [(
            "paths".to_owned(),
            setting_at(settings, "var.paths").cloned(),
        )],
    );
    let layers = [settings.get("input"), Some(&own_paths), Some(&defaults)];
    for entry in layers.into_iter().flatten().flat_map(YamlNode::entries) {
        if !entry.value.is_null() {
            input.inherit(entry.clone());
        }
    }
    Some(input)
}

/// Returns the settings that a fileset gives its input.
fn build_defaults(module: &str, name: &str) -> Value {
    let dataset = format!("{module}.{name}");
    let mut defaults = json!({ "id": dataset });
    let mut fields = json!({
        "event": { "module": module, "dataset": dataset },
        "fileset": { "name": name },
        "service": { "type": module },
    });
    if module == "wazuh" {
        defaults["fields"] = json!({ "index_prefix": format!("wazuh-{name}-4.x-") });
    } else {
        let is_ecs_8 =
            dataset == "system.auth" && version_from_environment().is_none_or(|it| it >= (8, 4));
        fields["ecs"] = json!({ "version": if is_ecs_8 { "8.0.0" } else { "1.12.0" } });
        defaults["exclude_files"] = json!([".gz$"]);
    }

    let mut processors = vec![json!({ "add_fields": { "target": "", "fields": fields } })];
    if matches!(module, "kafka" | "nginx" | "rabbitmq" | "system") || name == "error" {
        processors.push(json!({ "add_locale": {} }));
    }
    defaults["processors"] = processors.into();

    // Both servers write a banner when they start.
    if module == "redis" {
        defaults["exclude_lines"] = json!([r"^\s+[-`('.|_]"]);
    } else if dataset == "mysql.slowlog" {
        defaults["exclude_lines"] = json!([r"^[/\w.]+, Version: .* started with:", "^# Time:"]);
    }

    let start_at = |pattern: &str| json!({ "pattern": pattern, "negate": true, "match": "after" });
    defaults["multiline"] = match (module, name) {
        ("kafka", _) => start_at(r"^\["),
        ("mysql", "error") => start_at(r"^\d{4}(-\d\d-)?\d\d"),
        ("mysql", _) => start_at("^# (User@Host|Time): "),
        ("nginx", "error") => start_at(r"^\d{4}/\d\d/\d\d "),
        ("postgresql", _) => start_at(r"^\d{4}-\d\d-\d\d "),
        ("rabbitmq", _) => start_at(r"\d{4}-\d\d-\d\d"),
        ("system", _) => json!({ "pattern": r"^\s", "match": "after" }),
        _ => return defaults,
    };
    defaults
}

/// The end of the ingest pipeline's name, which changed when `system` gained support for journald.
fn first_pipeline(converter: &mut Converter, module: &str, line: usize) -> &'static str {
    let release = version_from_environment();
    if module == "system" && matches!(release, None | Some((8, 16))) {
        let message = "the ingest pipeline of `system` was renamed between Filebeat 8.15 and 8.17: set `FILEBEAT_VERSION`, and for 8.16 check `pipeline` in the result";
        converter.report.inexact(line, message);
    }
    if module == "system" && release.is_none_or(|it| it >= (8, 17)) {
        "entrypoint"
    } else {
        "pipeline"
    }
}
