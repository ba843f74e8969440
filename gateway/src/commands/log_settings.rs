//! Reads the `logging` block before any component runs, so that it applies to the first log line.

use syntax::{
    Evaluator, SourceFile,
    ast::{Block, Statement},
    eval::EmptyScope,
    value::FromValue,
};

use crate::{graph::standard_library, telemetry::LogSettings};

/// Returns the level and format that the configuration sets.
///
/// A value that is invalid or refers to a component keeps its default here. Loading the
/// configuration then reports the error or applies the value.
pub(super) fn initial(files: &[SourceFile]) -> LogSettings {
    let of_file = |source: &SourceFile| {
        let (file, _) = syntax::parse(source);
        let block = file
            .body
            .blocks()
            .find(|block| block.name.dotted() == "logging")?;
        Some(LogSettings {
            level: evaluate_constant(source, block, "level").unwrap_or_default(),
            format: evaluate_constant(source, block, "format").unwrap_or_default(),
        })
    };
    files.iter().find_map(of_file).unwrap_or_default()
}

/// Evaluates an attribute with only the standard library in scope.
pub(super) fn evaluate_constant<T: FromValue>(
    source: &SourceFile,
    block: &Block,
    name: &str,
) -> Option<T> {
    let attribute = block
        .body
        .statements
        .iter()
        .find_map(|statement| match statement {
            Statement::Attribute(attribute) if attribute.name.text == name => Some(attribute),
            _ => None,
        })?;
    let library = standard_library();
    let value = Evaluator::new(source, &EmptyScope, &library).evaluate(&attribute.value);
    T::from_value(&value.ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::{LogFormat, LogLevel};

    #[test]
    fn reads_constant_settings_and_defaults_the_rest() {
        for (text, level, format) in [
            ("", LogLevel::Info, LogFormat::Logfmt),
            (
                "logging {\nlevel = \"warn\"\nformat = coalesce(\"\", \"json\")\n}",
                LogLevel::Warn,
                LogFormat::Json,
            ),
            (
                "logging {\nlevel = local.file.a.content\nformat = \"json\"\n}",
                LogLevel::Info,
                LogFormat::Json,
            ),
            (
                "logging { level = \"loud\" }",
                LogLevel::Info,
                LogFormat::Logfmt,
            ),
        ] {
            let files = [SourceFile::new("a", ""), SourceFile::new("b", text)];
            assert_eq!(initial(&files), LogSettings { level, format }, "{text}");
        }
    }
}
