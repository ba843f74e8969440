//! Converts Filebeat's configuration.
//!
//! Each input becomes an `otelcol.receiver.filelog` whose operators build Filebeat's event as the
//! record's body, and run the input's and the global processors on it.

mod autodiscover;
mod external;
mod inputs;
mod metadata;
mod modules;
mod network;
pub(crate) mod operators;
mod outputs;
mod parsers;
mod processors;
mod settings;

pub(crate) use settings::read;

use crate::{
    Exists, ReadFiles,
    body::BlockBody,
    report::{misplaced_filter, states_filter},
    scalar::VariableSyntax,
    table::{
        Converter, FieldMapping, collect_keys, elsewhere, group, ignored, inexact, moved,
        suggest_similar_name, unsupported,
    },
    yaml::YamlNode,
};

const WAL: &str = "events and offsets are stored in the WAL";
const MONITORING: &str = "scrape Corten's `/metrics` instead";

const FILEBEAT: &[FieldMapping] = &[
    elsewhere("inputs"),
    elsewhere("prospectors"),
    elsewhere("modules"),
    group("autodiscover", &[elsewhere("providers")]),
    group(
        "config",
        &[
            elsewhere("inputs"),
            elsewhere("modules"),
            elsewhere("prospectors"),
        ],
    ),
    unsupported(
        "config_dir",
        "copy the inputs from these files into `filebeat.inputs`",
    ),
    group(
        "registry",
        &[
            elsewhere("path"),
            ignored("flush", WAL),
            ignored("file_permissions", WAL),
            ignored("migrate_file", WAL),
            ignored("cleanup_interval", WAL),
        ],
    ),
    elsewhere("registry_file"),
    ignored("shutdown_timeout", WAL),
    ignored("overwrite_pipelines", "Corten installs no ingest pipelines"),
];

const ROOT: &[FieldMapping] = &[
    elsewhere("filebeat"),
    elsewhere("output"),
    elsewhere("processors"),
    elsewhere("name"),
    elsewhere("tags"),
    elsewhere("fields"),
    elsewhere("fields_under_root"),
    elsewhere("path"),
    group("cloud", &[elsewhere("id"), elsewhere("auth")]),
    unsupported("shipper", "move its settings to the top level"),
    unsupported(
        "management",
        "convert the configuration that Fleet generates",
    ),
    inexact(
        "features",
        "`host.name` is not fully qualified; set `name` in `add_host_metadata`",
    ),
    inexact("timestamp", "`@timestamp` has a precision of milliseconds"),
    moved("instrumentation", "use the `tracing` block"),
    moved(
        "setup",
        "Corten installs no templates, lifecycle policies or dashboards; run `filebeat setup` for a new cluster",
    ),
    moved("logging", "use the `logging` block"),
    moved("keystore", "set its keys as environment variables"),
    moved("http", MONITORING),
    moved("monitoring", MONITORING),
    group(
        "xpack",
        &[
            moved("monitoring", MONITORING),
            ignored("security", "it has no effect in Filebeat either"),
        ],
    ),
    ignored("queue", WAL),
    ignored("max_procs", "it configures the Go runtime"),
    ignored(
        "seccomp",
        "set a profile in the service manager or container runtime",
    ),
];

pub(crate) fn convert(
    root: &YamlNode,
    exists: Exists,
    read_files: ReadFiles<'_>,
) -> (Converter, BlockBody) {
    let mut converter = Converter::new(VariableSyntax::Braces, exists);
    convert_section(&mut converter, ROOT, root);
    if let Some(section) = root.get("filebeat") {
        convert_section(&mut converter, FILEBEAT, section);
    }
    let mut output = outputs::FilebeatOutput::new(&mut converter, root);
    let inputs = inputs::collect_inputs(&mut converter, root, read_files);
    let mut body = inputs::convert(&mut converter, root, inputs, &mut output);
    body.append(output.components());
    (converter, body)
}

/// Converts a section for which `fields` has all keys that affect events. Others are only warnings,
/// unless they are filters.
fn convert_section(
    converter: &mut Converter,
    fields: &[FieldMapping],
    section: &YamlNode,
) -> BlockBody {
    let mut known = Vec::new();
    collect_keys(fields, &mut known);
    for entry in section.entries() {
        if known.contains(&entry.key.as_str()) {
            continue;
        }
        if states_filter(entry) {
            converter
                .report
                .error(entry.line, misplaced_filter(&entry.key));
        } else {
            let help = suggest_similar_name(&entry.key, known.iter().copied());
            let message = format!(
                "`{}` is ignored: it has no effect here in Filebeat either{help}",
                entry.key
            );
            converter.report.warn(entry.line, message);
        }
    }
    converter.part(fields, section)
}

/// Whether the file is for Filebeat 6, whose events predate the Elastic Common Schema.
fn is_version_6(root: &YamlNode) -> bool {
    ["filebeat.prospectors", "filebeat.config.prospectors"]
        .iter()
        .any(|path| settings::setting_at(root, path).is_some())
}

/// The major and minor version in `FILEBEAT_VERSION`, on which some defaults depend.
fn version_from_environment() -> Option<(u32, u32)> {
    let version = std::env::var("FILEBEAT_VERSION").ok()?;
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
    Some((numbers.next()??, numbers.next()??))
}
