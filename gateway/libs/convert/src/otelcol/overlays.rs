//! Merges several Collector files, as repeated `--config` flags do.

use syntax::SourceFile;

use crate::{
    ConversionResult, Exists, fail, finish,
    yaml::{self, NodeContent, YamlNode},
};

/// Converts Collector files. Maps are merged, and any other value of a later file replaces that of
/// an earlier one. Each message starts with its file and line.
pub fn convert_merged(files: &[SourceFile], exists: Exists) -> ConversionResult {
    // Lines are numbered through all files, so that a line number also identifies the file.
    let (mut offsets, mut total) = (Vec::new(), 0);
    for file in files {
        offsets.push((file, total));
        total += file.text().matches(['\n', '\r']).count() + 2;
    }
    let mut result = convert_numbered(&offsets, exists);
    for diagnostic in &mut result.diagnostics {
        if let Some(line) = diagnostic.line.take()
            && let Some((file, offset)) = offsets.iter().rfind(|(_, offset)| *offset < line)
        {
            diagnostic.message =
                format!("{}:{}: {}", file.name(), line - offset, diagnostic.message);
        }
    }
    result
}

fn convert_numbered(files: &[(&SourceFile, usize)], exists: Exists) -> ConversionResult {
    let mut root = YamlNode::empty(1);
    for (file, offset) in files {
        match yaml::read_below(*offset, file.text()) {
            Ok(node) if matches!(node.content, NodeContent::Map(_)) => root.overlay(node),
            Ok(node) => return fail(Some(node.line), "expected a map".to_owned()),
            Err(error) => return fail(Some(error.line), error.message),
        }
    }
    let (converter, body) = super::convert(&root, exists);
    finish(converter.report, &body)
}
