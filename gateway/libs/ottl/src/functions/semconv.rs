//! Functions specific to spans.

use std::borrow::Cow;

use super::editors::inputs;
use super::{OttlFunction, ParameterKind, converter, editor, literal_text, optional, required};
use crate::Value;
use crate::context::ContextFrame;
use crate::error::CheckError;
use crate::measure::adjusted_count;
use crate::record::EncodedRecord;

pub(super) const SPAN: &[OttlFunction] = &[converter("IsRootSpan", &[], |inputs| {
    let parent = inputs.scope.context.frame(ContextFrame::Item).bytes(PARENT);
    Ok(parent.iter().all(|byte| *byte == 0).into())
})];

pub(super) const COUNTS: &[OttlFunction] = &[converter("AdjustedCount", &[], |inputs| {
    let trace_state = inputs
        .scope
        .context
        .frame(ContextFrame::Item)
        .text(TRACE_STATE);
    Ok(adjusted_count(trace_state).into())
})];

pub(super) const EDITORS: &[OttlFunction] = &[editor(
    "set_semconv_span_name",
    &[
        required("semconv_version", ParameterKind::WrittenText),
        optional("original_span_name_attribute", ParameterKind::WrittenText),
    ],
    |arguments, context| {
        let original_key = match inputs(arguments, context) {
            inputs if inputs.has(1) => Some(inputs.text(1)?.into_owned()),
            _ => None,
        };
        let span = context.frame(ContextFrame::Item);
        let old = span.text(NAME).to_owned();
        let Some(name) = derive_name(span).filter(|name| *name != old) else {
            return Ok(());
        };
        let old = Value::from(old).encoded()?;
        let span = context.frame_mut(ContextFrame::Item);
        span.set_text(NAME, &name);
        if let Some(original_key) = original_key {
            span.set_attribute(ATTRIBUTES, &original_key, &old);
        }
        Ok(())
    },
)
.checked(|arguments, _| {
    let version = literal_text(arguments, 0).unwrap_or_default();
    let numbers = version
        .trim_start_matches('v')
        .split('.')
        .map(str::parse::<u32>);
    let numbers: Result<Vec<u32>, _> = numbers.collect();
    match numbers.as_deref() {
        Ok([1, 37..=43] | [1, 37..=42, _] | [1, 43, 0]) => {}
        Ok(_) => {
            return Err(CheckError::invalid(format!(
                "unsupported semconv version {version:?}: must be between 1.37.0 and 1.43.0"
            )));
        }
        Err(_) => {
            return Err(CheckError::invalid(format!(
                "failed to parse semconv version {version:?}"
            )));
        }
    }
    match literal_text(arguments, 1) {
        Some("") => Err(CheckError::invalid(
            "originalSpanNameAttribute cannot be an empty string",
        )),
        _ => Ok(()),
    }
})];

const TRACE_STATE: u32 = 3;
const PARENT: u32 = 4;
const NAME: u32 = 5;
const KIND: u32 = 6;
const ATTRIBUTES: u32 = 9;

/// Derives the span name that the semantic conventions prescribe.
fn derive_name(span: &EncodedRecord<'_>) -> Option<String> {
    match span.number(KIND) {
        2 => http_name(span, "http.route")
            .or_else(|| rpc_name(span))
            .or_else(|| messaging_name(span)),
        3 => http_name(span, "url.template")
            .or_else(|| rpc_name(span))
            .or_else(|| database_name(span))
            .or_else(|| messaging_name(span)),
        4 | 5 => messaging_name(span),
        _ => None,
    }
}

/// The value of the first of `keys` that exists.
fn first_attribute<'s>(span: &'s EncodedRecord<'_>, keys: &[&str]) -> Option<Cow<'s, str>> {
    let value = keys
        .iter()
        .find_map(|key| span.attribute(ATTRIBUTES, key))?;
    Some(protos::AttributeValue::new(value).to_text())
}

fn join_present(parts: [Option<Cow<'_, str>>; 2], separator: &str) -> Option<String> {
    match parts {
        [Some(one), Some(other)] => Some(format!("{one}{separator}{other}")),
        [one, other] => one.or(other).map(Cow::into_owned),
    }
}

fn http_name(span: &EncodedRecord<'_>, subject: &str) -> Option<String> {
    let method = first_attribute(span, &["http.request.method", "http.method"])?;
    join_present([Some(method), first_attribute(span, &[subject])], " ")
}

fn rpc_name(span: &EncodedRecord<'_>) -> Option<String> {
    let system = first_attribute(span, &["rpc.system.name", "rpc.system"])?;
    let method = first_attribute(span, &["rpc.method", "rpc.grpc.method"]);
    let service = first_attribute(span, &["rpc.service", "rpc.grpc.service"]);
    Some(match (service, method) {
        (Some(service), Some(method)) => format!("{service}/{method}"),
        (Some(service), None) => format!("{service}/*"),
        (None, Some(method)) => method.into_owned(),
        (None, None) => system.into_owned(),
    })
}

fn database_name(span: &EncodedRecord<'_>) -> Option<String> {
    let system = first_attribute(span, &["db.system.name", "db.system"])?;
    if let Some(summary) = first_attribute(span, &["db.query.summary"]) {
        return Some(summary.into_owned());
    }
    let operation = first_attribute(span, &["db.operation.name", "db.operation"]);
    let namespace = first_attribute(span, &["db.namespace", "db.name"]);
    let object = first_attribute(span, &["db.collection.name", "db.stored_procedure.name"]);
    let target = join_present([namespace, object], ".").or_else(|| server_address(span));
    join_present([operation, target.map(Cow::Owned)], " ").or_else(|| Some(system.into_owned()))
}

fn server_address(span: &EncodedRecord<'_>) -> Option<String> {
    let address = first_attribute(span, &["server.address"])?;
    join_present(
        [Some(address), first_attribute(span, &["server.port"])],
        ":",
    )
}

fn messaging_name(span: &EncodedRecord<'_>) -> Option<String> {
    let system = first_attribute(span, &["messaging.system"])?;
    let operation = first_attribute(span, &["messaging.operation.name", "messaging.operation"]);
    let is = |key: &str| first_attribute(span, &[key]).is_some_and(|value| value == "true");
    let destination = if is("messaging.destination.temporary") {
        Some("(temporary)".to_owned())
    } else if is("messaging.destination.anonymous") {
        Some("(anonymous)".to_owned())
    } else {
        let names = [
            "messaging.destination.template",
            "messaging.destination.name",
            "messaging.destination",
        ];
        first_attribute(span, &names)
            .map(Cow::into_owned)
            .or_else(|| server_address(span))
    };
    join_present([operation, destination.map(Cow::Owned)], " ")
        .or_else(|| Some(system.into_owned()))
}
