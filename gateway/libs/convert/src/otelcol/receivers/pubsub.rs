//! Converts the Google Cloud Pub/Sub receiver.

use crate::{
    body::{BlockBody, quote},
    table::{Converter, FieldMapping, block, boolean, custom, duration, ignored, number, text},
    yaml::YamlNode,
};

pub(super) const FIELDS: &[FieldMapping] = &[
    text("subscription"),
    custom("encoding", convert_encoding),
    text("compression"),
    boolean("ignore_encoding_error"),
    text("endpoint"),
    boolean("insecure"),
    text("universe_domain").default("googleapis.com"),
    text("user_agent"),
    duration("timeout").default("12s"),
    ignored("project", "the project is part of `subscription`"),
    ignored("client_id", "messages are pulled without a stream"),
    block("flow_control", FLOW_CONTROL),
];

const FLOW_CONTROL: &[FieldMapping] = &[
    duration("stream_ack_deadline").default("60s"),
    number("max_outstanding_messages"),
    ignored("max_outstanding_bytes", "a pull returns at most 10 MiB"),
    ignored(
        "trigger_ack_batch_duration",
        "messages are acknowledged as soon as they are on disk",
    ),
];

fn convert_encoding(converter: &mut Converter, receiver: &YamlNode, body: &mut BlockBody) {
    match converter.constant(receiver, "encoding") {
        "" => {}
        name @ ("otlp_proto_log" | "otlp_proto_metric" | "otlp_proto_trace" | "raw_text") => {
            body.set("encoding", quote(name));
        }
        name => {
            let message = format!(
                "the encoding `{name}` is not supported: use `raw_text` for text, or add a \
                 `loki.source.gcplog` for Cloud Logging entries"
            );
            converter.report.error(receiver.line, message);
        }
    }
}
