//! Approximates the `gen_ai_normalizer` processor with OTTL statements.

use crate::{
    body::{BlockBody, quote},
    table::{Converter, FieldMapping, boolean, custom, elsewhere},
    yaml::YamlNode,
};

pub(super) const FIELDS: &[FieldMapping] = &[custom("sources", convert_sources)];

const SOURCE: &[FieldMapping] = &[
    elsewhere("name"),
    boolean("overwrite"),
    boolean("remove_originals"),
];

/// OpenLLMetry's attributes, and their names after `gen_ai.`.
const RENAMES: &[(&str, &str)] = &[
    ("llm.chat.stop_sequences", "request.stop_sequences"),
    ("llm.frequency_penalty", "request.frequency_penalty"),
    ("llm.presence_penalty", "request.presence_penalty"),
    ("llm.request.functions", "tool.definitions"),
    ("llm.request.max_tokens", "request.max_tokens"),
    ("llm.request.model", "request.model"),
    ("llm.request.temperature", "request.temperature"),
    ("llm.request.top_p", "request.top_p"),
    ("llm.request.type", "operation.name"),
    ("llm.response.finish_reason", "response.finish_reasons"),
    ("llm.response.model", "response.model"),
    ("llm.response.stop_reason", "response.finish_reasons"),
    ("llm.top_k", "request.top_k"),
    ("llm.usage.completion_tokens", "usage.output_tokens"),
    ("llm.usage.prompt_tokens", "usage.input_tokens"),
    ("traceloop.entity.input", "input.messages"),
    ("traceloop.entity.name", "agent.name"),
    ("traceloop.entity.output", "output.messages"),
    ("traceloop.span.kind", "operation.name"),
];

/// OpenLLMetry's operations, and their standard names.
const OPERATIONS: &[(&str, &str)] = &[
    ("agent", "invoke_agent"),
    ("completion", "text_completion"),
    ("embedding", "embeddings"),
    ("rerank", "retrieval"),
    ("task", "invoke_agent"),
    ("tool", "execute_tool"),
    ("workflow", "invoke_workflow"),
];

fn convert_sources(converter: &mut Converter, processor: &YamlNode, body: &mut BlockBody) {
    for source in processor
        .get("sources")
        .map(YamlNode::elements)
        .unwrap_or_default()
    {
        converter.convert(SOURCE, source);
        converter.require(
            source,
            "name",
            "openllmetry",
            "rewrite the source as `transform` statements",
        );
        let message = "this source is not converted exactly: span attributes are renamed, but \
                       their types and message formats are not changed";
        converter.report.inexact(source.line, message);
        let [overwrites, removes] = ["overwrite", "remove_originals"]
            .map(|key| converter.constant(source, key).eq_ignore_ascii_case("true"));
        let nodes: Vec<_> = build_statements(overwrites, removes)
            .iter()
            .map(|statement| YamlNode::string(source.line, statement))
            .collect();
        let mut group = BlockBody::default();
        group.set("context", quote("span"));
        group.set("statements", converter.ottl(&nodes));
        body.block("trace_statements", group);
    }
}

fn build_statements(overwrites: bool, removes: bool) -> Vec<String> {
    let mut statements = Vec::new();
    for &(key, name) in RENAMES {
        let from = format!("attributes[{key:?}]");
        let to = format!("attributes[\"gen_ai.{name}\"]");
        let value = if name == "response.finish_reasons" {
            format!("[{from}]")
        } else {
            from.clone()
        };
        let guard = if overwrites {
            String::new()
        } else {
            format!(" and {to} == nil")
        };
        statements.push(format!("set({to}, {value}) where {from} != nil{guard}"));
        if name == "operation.name" {
            for (old, new) in OPERATIONS {
                statements.push(format!(
                    "set({to}, {new:?}) where {from} == {old:?} and {to} == {old:?}"
                ));
            }
        }
        if removes {
            statements.push(format!("delete_key(attributes, {key:?})"));
        }
    }
    statements
}
