//! Loads the inputs and modules that `filebeat.config` refers to.

use super::settings::{list_at, read_at_line, read_flag, setting_at};
use crate::{ReadFiles, table::Converter, yaml::YamlNode};

/// Returns the list `filebeat.KEY`, followed by the entries in the files of `filebeat.config.KEY`.
pub(super) fn load_entries(
    converter: &mut Converter,
    root: &YamlNode,
    key: &str,
    read_files: ReadFiles<'_>,
) -> Vec<YamlNode> {
    let mut entries = list_at(root, &format!("filebeat.{key}")).to_vec();
    let name = format!("filebeat.config.{key}");
    let Some(config) = setting_at(root, &name).filter(|it| it.get("path").is_some()) else {
        return entries;
    };
    if !read_flag(converter, config, "enabled", true) {
        return entries;
    }

    let line = config.line;
    let report = &mut converter.report;
    let directory = setting_at(root, "path.config").and_then(YamlNode::text);
    let pattern = config
        .text_of("path")
        .replace("${path.config}", directory.unwrap_or("."));

    if pattern.contains("${") {
        report.error(
            line,
            format!("the `path` of `{name}` cannot have variables; substitute them"),
        );
        return entries;
    }
    if setting_at(config, "reload").is_some_and(|it| it.text_of("enabled") == "true") {
        report.warn(
            line,
            format!("`{name}` is not watched: reload or convert again after a change"),
        );
    }

    let files = read_files(&pattern).unwrap_or_else(|error| {
        report.error(line, format!("cannot read `{name}`: {error}"));
        Vec::new()
    });
    if files.is_empty() {
        report.warn(line, format!("`{name}` matches no file, so nothing is loaded from it; if Filebeat's host has such files, convert there"));
    }

    for (path, text) in files {
        match read_at_line(&text, line) {
            Ok(list) => entries.extend(
                list.elements()
                    .iter()
                    .filter(|it| !it.entries().is_empty())
                    .cloned(),
            ),
            Err(error) => report.error(line, format!("{}:{}: {error}", path.display(), error.line)),
        }
    }

    entries
}
