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
        let kept = match inputs(arguments, context) {
            inputs if inputs.has(1) => Some(inputs.text(1)?.into_owned()),
            _ => None,
        };
        let span = context.frame(ContextFrame::Item);
        let old = span.text(NAME).to_owned();
        let Some(name) = derive(span).filter(|name| *name != old) else {
            return Ok(());
        };
        let old = Value::from(old).encoded()?;
        let span = context.frame_mut(ContextFrame::Item);
        span.set_text(NAME, &name);
        if let Some(kept) = kept {
            span.set_attribute(ATTRIBUTES, &kept, &old);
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
fn derive(span: &EncodedRecord<'_>) -> Option<String> {
    match span.number(KIND) {
        2 => http(span, "http.route")
            .or_else(|| rpc(span))
            .or_else(|| messaging(span)),
        3 => http(span, "url.template")
            .or_else(|| rpc(span))
            .or_else(|| database(span))
            .or_else(|| messaging(span)),
        4 | 5 => messaging(span),
        _ => None,
    }
}

/// The value of the first of `keys` that exists.
fn first<'s>(span: &'s EncodedRecord<'_>, keys: &[&str]) -> Option<Cow<'s, str>> {
    let value = keys
        .iter()
        .find_map(|key| span.attribute(ATTRIBUTES, key))?;
    Some(protos::AttributeValue::new(value).to_text())
}

fn joined(parts: [Option<Cow<'_, str>>; 2], between: &str) -> Option<String> {
    match parts {
        [Some(one), Some(other)] => Some(format!("{one}{between}{other}")),
        [one, other] => one.or(other).map(Cow::into_owned),
    }
}

fn http(span: &EncodedRecord<'_>, subject: &str) -> Option<String> {
    let method = first(span, &["http.request.method", "http.method"])?;
    joined([Some(method), first(span, &[subject])], " ")
}

fn rpc(span: &EncodedRecord<'_>) -> Option<String> {
    let system = first(span, &["rpc.system.name", "rpc.system"])?;
    let method = first(span, &["rpc.method", "rpc.grpc.method"]);
    let service = first(span, &["rpc.service", "rpc.grpc.service"]);
    Some(match (service, method) {
        (Some(service), Some(method)) => format!("{service}/{method}"),
        (Some(service), None) => format!("{service}/*"),
        (None, Some(method)) => method.into_owned(),
        (None, None) => system.into_owned(),
    })
}

fn database(span: &EncodedRecord<'_>) -> Option<String> {
    let system = first(span, &["db.system.name", "db.system"])?;
    if let Some(summary) = first(span, &["db.query.summary"]) {
        return Some(summary.into_owned());
    }
    let operation = first(span, &["db.operation.name", "db.operation"]);
    let namespace = first(span, &["db.namespace", "db.name"]);
    let object = first(span, &["db.collection.name", "db.stored_procedure.name"]);
    let target = joined([namespace, object], ".").or_else(|| server(span));
    joined([operation, target.map(Cow::Owned)], " ").or_else(|| Some(system.into_owned()))
}

fn server(span: &EncodedRecord<'_>) -> Option<String> {
    let address = first(span, &["server.address"])?;
    joined([Some(address), first(span, &["server.port"])], ":")
}

fn messaging(span: &EncodedRecord<'_>) -> Option<String> {
    let system = first(span, &["messaging.system"])?;
    let operation = first(span, &["messaging.operation.name", "messaging.operation"]);
    let is = |key: &str| first(span, &[key]).is_some_and(|value| value == "true");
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
        first(span, &names)
            .map(Cow::into_owned)
            .or_else(|| server(span))
    };
    joined([operation, destination.map(Cow::Owned)], " ").or_else(|| Some(system.into_owned()))
}
