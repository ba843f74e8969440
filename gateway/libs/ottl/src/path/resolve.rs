//! Resolves path names to fields.

use super::{FieldRef, FieldType, table};
use crate::CompileError;
use crate::context::ContextLevel;
use crate::error::find_similar;
use crate::tree::PathSegment;

/// Whether paths need a context prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PathSyntax {
    /// The prefix is required, because the context is inferred from it.
    Full,
    /// The prefix is optional.
    Short,
}

/// The former name of the scope context.
const OLD_SCOPE: &str = "instrumentation_scope";
const CLIENT: &str = "otelcol";

/// The contexts that paths in `level` can refer to, starting with `level` itself.
pub(crate) const fn reach(level: ContextLevel) -> &'static [ContextLevel] {
    use ContextLevel::{DataPoint, Exemplar, Log, Metric, Resource, Scope, Span, SpanEvent};
    match level {
        Resource => &[Resource],
        Scope => &[Scope, Resource],
        Log => &[Log, Scope, Resource],
        Span => &[Span, Scope, Resource],
        SpanEvent => &[SpanEvent, Span, Scope, Resource],
        Metric => &[Metric, Scope, Resource],
        DataPoint => &[DataPoint, Metric, Scope, Resource],
        Exemplar => &[Exemplar, DataPoint, Metric, Scope, Resource],
    }
}

/// Looks up a context by name.
pub(crate) fn level_of(name: &str) -> Option<ContextLevel> {
    match name {
        OLD_SCOPE => Some(ContextLevel::Scope),
        _ => ContextLevel::ALL
            .into_iter()
            .find(|level| level.name() == name),
    }
}

/// Resolves a path in the context `level`. `at` is its offset, for errors.
pub(crate) fn resolve(
    level: ContextLevel,
    names: PathSyntax,
    at: usize,
    segments: &[PathSegment],
) -> Result<FieldRef, CompileError> {
    let whole = || {
        let names: Vec<&str> = segments.iter().map(|segment| &*segment.name).collect();
        names.join(".")
    };
    let first = &segments[0];
    let has_context = segments.len() > 1 && first.keys.is_empty();
    let named = level_of(&first.name).filter(|_| has_context);
    let is_client = has_context && first.name == CLIENT;

    if named.is_none() && !is_client && names == PathSyntax::Full {
        let examples = reach(level)
            .iter()
            .map(|level| format!("{}.{}", level.name(), whole()));
        let examples: Vec<String> = examples.collect();
        let message = format!(
            "the path {} must start with a context, such as {}",
            whole(),
            examples.join(" or ")
        );
        return Err(CompileError::new(at, message));
    }
    if let Some(named) = named.filter(|named| !reach(level).contains(named)) {
        let names: Vec<&str> = reach(level).iter().map(|level| level.name()).collect();
        let message = format!(
            "the {} context cannot access {}; it can access {}",
            level.name(),
            named.name(),
            names.join(", ")
        );
        return Err(CompileError::new(at, message));
    }

    let rest = &segments[usize::from(named.is_some() || is_client)..];
    let target = named.unwrap_or(level);
    let names: Vec<&str> = rest.iter().map(|segment| &*segment.name).collect();
    let name = names.join(".");
    if name == table::CACHE.0 && !is_client {
        if target != level {
            let own = level.name();
            let message = format!("each context has its own cache; use {own}.cache");
            return Err(CompileError::new(at, message));
        }
        return with_keys(at, rest, table::CACHE.1);
    }

    let rows = if is_client {
        table::CLIENT
    } else {
        table::paths_for(target)
    };
    if let Some((_, field)) = rows.iter().find(|(known, _)| *known == name) {
        return with_keys(at, rest, *field);
    }

    let context = if is_client { CLIENT } else { target.name() };
    let mut message = format!("a {context} has no path {name}");
    let known = rows.iter().map(|(known, _)| *known);
    match find_similar(&name, known.clone()) {
        Some(suggestion) => message.push_str(&format!(", did you mean {suggestion}?")),
        None => {
            let known: Vec<&str> = known.collect();
            message.push_str(&format!(", but {}", known.join(", ")));
        }
    }
    Err(CompileError::new(at, message))
}

/// Checks that keys appear only where the path can be indexed.
fn with_keys(
    at: usize,
    segments: &[PathSegment],
    field: FieldRef,
) -> Result<FieldRef, CompileError> {
    let Some((last, before)) = segments.split_last() else {
        return Ok(field);
    };
    let takes = |segment: &&PathSegment| segment.keys.is_empty();
    let invalid = before.iter().find(|segment| !takes(segment));
    let invalid = invalid.or((!field.form.takes_keys() && !takes(&last)).then_some(last));
    if let Some(segment) = invalid {
        let at = segment.keys.first().map_or(at, |key| key.at);
        let message = format!("{} cannot be indexed", segment.name);
        return Err(CompileError::new(at, message));
    }
    if field.form == FieldType::TraceState && last.keys.len() > 1 {
        return Err(CompileError::new(at, "trace_state takes one key"));
    }
    Ok(field)
}
