//! Reads the `alloyengine` extension, which runs an Alloy configuration alongside the pipelines.

use std::path::PathBuf;

use crate::{
    table::{Converter, FieldMapping, elsewhere, group, map, unsupported},
    yaml::{MapEntry, YamlNode},
};

const INLINE: &[FieldMapping] = &[
    elsewhere("content"),
    unsupported(
        "module_path",
        "move the content to a file in that directory",
    ),
];

const FIELDS: &[FieldMapping] = &[
    group(
        "config",
        &[
            elsewhere("path"),
            elsewhere("file"),
            group("inline", INLINE),
        ],
    ),
    map("flags"),
];

/// The Alloy configuration to load with a converted Collector file.
#[derive(Clone, Debug, Default)]
pub struct AlloyEngine {
    /// A file or directory.
    pub path: Option<PathBuf>,
    /// Inline configuration.
    pub content: Option<String>,
    /// The names and values of flags for `run`.
    pub flags: Vec<(String, String)>,
}

pub(super) fn read_extension(converter: &mut Converter, extension: &MapEntry) {
    converter.convert(FIELDS, &extension.value);
    let config = extension.value.get("config").cloned().unwrap_or_default();
    let path = config.get("path").or_else(|| config.get("file"));
    let content = config
        .get("inline")
        .and_then(|inline| inline.get("content"));
    let mut engine = AlloyEngine {
        path: path.and_then(YamlNode::text).map(PathBuf::from),
        content: content.and_then(YamlNode::text).map(str::to_owned),
        flags: Vec::new(),
    };
    if engine.path.is_some() == engine.content.is_some() {
        let message = "`alloyengine` needs either `config.path` or `config.inline.content`";
        converter.report.error(extension.line, message);
    }

    for flag in extension
        .value
        .get("flags")
        .into_iter()
        .flat_map(YamlNode::entries)
    {
        match (flag.key.as_str(), flag.value.text().unwrap_or_default()) {
            // A Collector file may use components of every stability level.
            ("stability.level", _) | ("config.format", "alloy") => {}
            (name, _) if name.starts_with("config") => {
                let message =
                    format!("the flag `{name}` is not supported; convert that file first");
                converter.report.error(flag.line, message);
            }
            (name, value) => engine.flags.push((name.to_owned(), value.to_owned())),
        }
    }

    match &mut converter.alloy_engines {
        Some(engines) => engines.push(engine),
        None => {
            let message = "`alloyengine` is not converted: add its configuration to the result";
            converter.report.error(extension.line, message);
        }
    }
}
