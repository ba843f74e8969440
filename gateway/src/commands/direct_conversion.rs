//! Converts the file of `--config.format`. Unlike `corten convert`, this knows the environment
//! that the result runs with.

use std::{cell::RefCell, collections::BTreeSet, env, path::Path};

use ::convert::{ConversionResult, Diagnostic, DiagnosticLevel, Format};

use super::convert::{is_implemented, read_matching};
use crate::cli::ConfigOptions;

pub(super) fn convert(
    format: Format,
    text: &str,
    path: &Path,
    options: &ConfigOptions,
) -> ConversionResult {
    let flags: Vec<_> = options.extra_args.split_whitespace().collect();
    let all_text = RefCell::new(text.to_owned());
    let mut conversion =
        ::convert::convert_at(format, text, path, &flags, is_implemented, &|pattern| {
            let files = read_matching(path, pattern)?;
            all_text
                .borrow_mut()
                .extend(files.iter().map(|(_, content)| content.as_str()));
            Ok(files)
        });

    if format == Format::Filebeat {
        report_unset_variables(&all_text.borrow(), &mut conversion);
    }
    conversion
}

/// Like Filebeat, refuses an unset variable without a default if a setting in use refers to it.
fn report_unset_variables(source: &str, conversion: &mut ConversionResult) {
    const CALL: &str = "sys.env(\"";

    let converted = conversion.text.as_deref().unwrap_or_default();
    let unset: BTreeSet<_> = converted
        .match_indices(CALL)
        .filter(|(start, _)| !converted[..*start].ends_with("coalesce("))
        .filter_map(|(start, _)| converted[start + CALL.len()..].split('"').next())
        .filter(|name| source.contains(&format!("${{{name}}}")) && env::var_os(name).is_none())
        .map(syntax::printable_variable)
        .collect();

    conversion
        .diagnostics
        .extend(unset.into_iter().map(|name| Diagnostic {
        level: DiagnosticLevel::Error,
        line: None,
        message: format!(
            "the environment variable `{name}` is not set; set it, or write `${{{name}:default}}`"
        ),
    }));
}
