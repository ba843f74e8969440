//! Formats log records as RFC 5424 and RFC 3164 messages.

use protos::otlp::logs::v1::LogRecord;
use serde_json::Value as Json;

use super::SyslogProtocol;
use crate::{
    item::ItemContext,
    value::{to_json, to_map, to_text, to_timestamp},
};

/// `local4`, which is the Collector's default.
const DEFAULT_FACILITY: u8 = 20;

const PRIORITY_MAX: u8 = 191;

/// Formats a message without a delimiter. The length limits are those of RFC 5424.
pub(super) fn format_message(
    protocol: SyslogProtocol,
    record: &LogRecord,
    context: &ItemContext<'_>,
) -> String {
    let attributes = Json::from(to_map(&record.attributes));
    let time = to_timestamp(context.log_time(record));
    let number = |key: &str| to_text(&attributes[key]).parse::<u8>().ok();
    let field = |key: &str, resource_key: &str, length_max: usize| {
        let value = attributes
            .get(key)
            .or_else(|| context.resource.get(resource_key));
        header_token(&to_text(value.unwrap_or(&Json::Null)), length_max)
    };

    let priority = number("priority")
        .filter(|priority| *priority <= PRIORITY_MAX)
        .unwrap_or(DEFAULT_FACILITY * 8 + map_severity(record.severity_number));
    let host = field("hostname", "host.name", 255);
    let app = field("appname", "service.name", 48);
    let process = field("proc_id", "process.pid", 128);
    let header = match protocol {
        SyslogProtocol::Rfc5424 => {
            let version = number("version").unwrap_or(1).max(1);
            let id = header_token(&to_text(&attributes["msg_id"]), 32);
            let data = structured_data(&attributes["structured_data"]);
            format!("<{priority}>{version} {time:.6} {host} {app} {process} {id} {data}")
        }
        SyslogProtocol::Rfc3164 => {
            let tag = match (app.as_str(), process.as_str()) {
                ("-", _) => String::new(),
                (_, "-") => format!(" {app}:"),
                _ => format!(" {app}[{process}]:"),
            };
            format!(
                "<{priority}>{} {host}{tag}",
                time.strftime("%b %e %H:%M:%S")
            )
        }
    };

    let body = to_json(record.body.as_ref());
    let message = to_text(attributes.get("message").unwrap_or(&body));
    match message.trim_end_matches(['\r', '\n']) {
        "" => header,
        message => format!("{header} {message}"),
    }
}

/// Maps an OTLP severity to syslog's. FATAL is `crit`, because servers broadcast `emerg` to all terminals.
fn map_severity(severity_number: i32) -> u8 {
    match severity_number {
        1..=8 => 7,
        9 => 6,
        13..=16 => 4,
        17 => 3,
        18..=24 => 2,
        _ => 5,
    }
}

/// A header field, which must be printable ASCII without spaces.
fn header_token(value: &str, length_max: usize) -> String {
    let value = if value.is_empty() { "-" } else { value };
    let printable = |character: char| {
        if character.is_ascii_graphic() {
            character
        } else {
            '_'
        }
    };
    value.chars().take(length_max).map(printable).collect()
}

fn structured_data(elements: &Json) -> String {
    let name = |name: &str| header_token(name, 32).replace(['=', ']', '"'], "_");
    let mut data = String::new();
    for (id, parameters) in elements.as_object().into_iter().flatten() {
        data.push('[');
        data.push_str(&name(id));
        for (key, value) in parameters.as_object().into_iter().flatten() {
            let value = to_text(value)
                .replace('\\', "\\\\")
                .replace('"', "\\\"")
                .replace(']', "\\]");
            data.push_str(&format!(" {}=\"{value}\"", name(key)));
        }
        data.push(']');
    }
    if data.is_empty() {
        "-".to_owned()
    } else {
        data
    }
}
