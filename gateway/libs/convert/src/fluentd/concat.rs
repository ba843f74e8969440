//! Converts the `concat` filter.

use super::{
    ComponentList, NextInputs,
    directive::Directive,
    joiner::{RecordJoiner, build_line_match},
    patterns::tag_condition,
};
use crate::report::DiagnosticLevel;

const START: &str = "multiline_start_regexp";

const DEFAULT_TIMEOUT_SECONDS: f64 = 60.0;

pub(super) fn convert(
    filter: &Directive,
    next: NextInputs,
    components: &mut ComponentList,
) -> NextInputs {
    let has_end = !filter
        .rules(&["multiline_end_regexp", "continuous_line_regexp"])
        .is_empty();
    let Some(pattern) = filter.constant(START).filter(|_| !has_end) else {
        filter.unsupported("entries must be delimited by `multiline_start_regexp` alone");
        return next;
    };

    let seconds = filter
        .seconds("flush_interval")
        .filter(|seconds| *seconds > 0.0)
        .unwrap_or(DEFAULT_TIMEOUT_SECONDS);
    filter.ignore("timeout_label use_first_timestamp", "");
    filter.report(DiagnosticLevel::Inexact, &format!("a joined event has the time and fields of its first line only; after {seconds}s without a line, it continues to the next directive instead of `timeout_label` or `@ERROR`"));

    let key = filter.required("key");
    let joiner = RecordJoiner {
        selection: tag_condition(filter),
        key,
        stream_key: filter.constant("stream_identity_key"),
        is_first: build_line_match(filter, START, pattern, key),
        separator: Some(filter.text("separator").unwrap_or("\n")),
        timeout: format!("{seconds}s"),
    };
    let name = filter.constant("@id").unwrap_or(&filter.argument);
    joiner.add_components(&format!("concat_{name}"), &next, components)
}
