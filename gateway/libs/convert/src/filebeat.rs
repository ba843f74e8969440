//! Converts Filebeat's configuration.
//!
//! Each input becomes an `otelcol.receiver.filelog` whose operators build Filebeat's event as the
//! record's body, and run the input's and the global processors on it.

mod inputs;
mod operators;
mod outputs;
mod parsers;
mod processors;
mod settings;

pub(crate) use settings::read;

use crate::{
    Exists,
    body::BlockBody,
    scalar::VariableSyntax,
    table::{Converter, FieldMapping, elsewhere, group, ignored, inexact, moved, unsupported},
    yaml::YamlNode,
};

const WAL: &str = "events and offsets are stored in the WAL";
const MONITORING: &str = "scrape Corten's `/metrics` instead";
const EXTERNAL: &str = "copy the inputs from these files into `filebeat.inputs`";

const FILEBEAT: &[FieldMapping] = &[
    elsewhere("inputs"),
    unsupported(
        "prospectors",
        "this file is for Filebeat 6 or older; upgrade it to `filebeat.inputs`",
    ),
    unsupported(
        "modules",
        "add an input with the module's `paths` and `pipeline`",
    ),
    unsupported(
        "autodiscover",
        "use `loki.source.docker` or `loki.source.kubernetes`, or send from Filebeat to `otelcol.receiver.beats`",
    ),
    group(
        "config",
        &[
            inexact(
                "modules",
                "modules are not loaded; remove this setting if `filebeat modules list` shows none as enabled",
            ),
            unsupported("inputs", EXTERNAL),
            unsupported("prospectors", EXTERNAL),
        ],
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
    group("filebeat", FILEBEAT),
    elsewhere("output"),
    elsewhere("processors"),
    elsewhere("name"),
    elsewhere("tags"),
    elsewhere("fields"),
    elsewhere("fields_under_root"),
    elsewhere("path"),
    unsupported(
        "cloud",
        "put the deployment's URL and credentials in `output.elasticsearch`",
    ),
    moved(
        "setup",
        "Corten installs no templates, lifecycle policies or dashboards; run `filebeat setup` for a new cluster",
    ),
    moved("logging", "use the `logging` block"),
    moved("keystore", "set its keys as environment variables"),
    moved("http", MONITORING),
    moved("monitoring", MONITORING),
    group("xpack", &[moved("monitoring", MONITORING)]),
    ignored("queue", WAL),
    ignored("max_procs", "it configures the Go runtime"),
    ignored(
        "seccomp",
        "set a profile in the service manager or container runtime",
    ),
];

pub(crate) fn convert(root: &YamlNode, exists: Exists) -> (Converter, BlockBody) {
    let mut converter = Converter::new(VariableSyntax::Braces, exists);
    let mut body = converter.convert(ROOT, root);
    let mut output = outputs::FilebeatOutput::new(&mut converter, root);
    inputs::convert(&mut converter, root, &mut output, &mut body);
    body.append(output.components());
    (converter, body)
}
