//! Joins consecutive records for the multiline filters of both Fluent agents.
//!
//! Each record passes through `stage.multiline` as one line of JSON, because that stage keeps an
//! incomplete entry in the WAL. A crash therefore loses no acknowledged record.

use super::{
    ComponentList, NextInputs, build_output,
    directive::Directive,
    loki::forward_to,
    parse_call::ParseCall,
    statements::{StatementGroup, TAG, member_path},
    strings::{alloy_expression, ottl_literal},
};
use crate::body::{BlockBody, quote};

/// Identifies the records that can be joined. Only encoded records have it.
const STREAM: &str = r#"attributes["stream"]"#;

/// Longer entries are split, which bounds the memory for decoding one.
const LINES_MAX: usize = 10_000;

pub(crate) struct RecordJoiner<'a> {
    /// The condition for the tags that the filter applies to.
    pub(crate) selection: Option<String>,
    /// The field with the text to join.
    pub(crate) key: &'a str,
    /// A field that separates the streams of one tag.
    pub(crate) stream_key: Option<&'a str>,
    /// The condition that a record begins an entry.
    pub(crate) is_first: String,
    /// Without a separator, a line break is added where a text does not end with one.
    pub(crate) separator: Option<&'a str>,
    /// The duration after which an entry is complete.
    pub(crate) timeout: String,
}

/// The condition that `field` matches the pattern from the parameter `key`, which may have
/// lookarounds.
pub(crate) fn build_line_match(owner: &Directive, key: &str, pattern: &str, field: &str) -> String {
    // Ruby sees no empty line after a final line break.
    let text = format!(r#"TrimSuffix({}, "\n")"#, member_path("body", field));
    let mut call = ParseCall::new(&text, "fluentd", "regex");
    call.set_pattern(owner, key, pattern);
    format!("Len({}) > 0", call.into_expression())
}

impl RecordJoiner<'_> {
    /// The queue is tied to `name`, so that must not depend on the filter's position.
    pub(crate) fn add_components(
        &self,
        name: &str,
        next: &[String],
        components: &mut ComponentList,
    ) -> NextInputs {
        let label = components.unique(crate::body::block_label(name));
        let decoder = components.add_statements(
            &format!("{label}_joined"),
            &[self.build_decoder()],
            next.to_vec(),
        );
        components.add_before(
            "otelcol.receiver.loki",
            &label,
            BlockBody::default(),
            &decoder,
        );

        let mut stage = BlockBody::default();
        stage.set("firstline", alloy_expression(r#"^\{"first":true"#));
        stage.set("max_lines", LINES_MAX.to_string());
        stage.set("max_wait_time", quote(&self.timeout));
        let mut process = forward_to(&[format!("otelcol.receiver.loki.{label}.receiver")]);
        process.block("stage.multiline", stage);
        let joiner = components.add("loki.process", &label, process);
        let exporter = components.add("otelcol.exporter.loki", &label, forward_to(&joiner));

        let mut route = BlockBody::default();
        route.set("context", quote("log"));
        route.set("condition", alloy_expression(&format!("{STREAM} != nil")));
        route.block("output", build_output(&exporter));
        let mut routes = BlockBody::default();
        routes.block("route", route);
        let router = components.add_before("otelcol.connector.routing", &label, routes, next);
        components.add_statements(&label, &[self.build_encoder()], router)
    }

    fn build_encoder(&self) -> StatementGroup {
        let mut group = StatementGroup::default();
        let selection = self.selection.as_deref().unwrap_or("true");
        group.condition = Some(format!(
            "({selection}) and IsString({})",
            member_path("body", self.key)
        ));

        let is_first = group.variable(&["false"]);
        group.set_if(&is_first, "true", &self.is_first);
        let stream = match self.stream_key {
            Some(key) => group.stringify(&member_path("body", key)),
            None => quote(""),
        };

        group.set(
            "body",
            &format!(r#"RubyJSON({{"first": {is_first}, "tag": {TAG}, "record": body}})"#),
        );
        for (path, value) in [
            (STREAM, format!(r#"Concat([{TAG}, {stream}], ":")"#)),
            (r#"attributes["loki.attribute.labels"]"#, quote("stream")),
            (r#"attributes["loki.format"]"#, quote("raw")),
        ] {
            group.set_if(path, &value, "IsString(body)");
        }
        group
    }

    fn build_decoder(&self) -> StatementGroup {
        let mut group = StatementGroup::default();
        let lines = group.variable(&[
            r#"MapEach(Split(body, "\n"), (index, line) => ParseJSON(line, parse_ints=true))"#,
        ]);
        group.set(
            "attributes",
            &format!(r#"{{"fluent.tag": {lines}[0]["tag"]}}"#),
        );
        group.set("body", &format!(r#"{lines}[0]["record"]"#));

        let field = member_path("body", self.key);
        let text = member_path(r#"line["record"]"#, self.key);
        let join = |text: &str, separator: &str| {
            format!(
                "FluentJoin(MapEach({lines}, (index, line) => {text}), {})",
                ottl_literal(separator)
            )
        };
        if let Some(separator) = self.separator {
            group.set(&field, &join(&text, separator));
        } else {
            group.set(&field, &join(&format!(r#"TrimSuffix({text}, "\n")"#), "\n"));
            group.set_if(
                &field,
                &format!(r#"Concat([{field}, "\n"], "")"#),
                &format!(r#"HasSuffix({}, "\n")"#, join(&text, "\n")),
            );
        }
        group
    }
}
