//! Translates Datadog agent, tracer and library payloads to OTLP, matching the Collector's
//! receiver.

mod columns;
mod indexed;
mod logs;
mod metrics;
mod names;
mod schema;
mod sketch;
mod span;
mod tree;

use std::{
    borrow::Cow,
    collections::HashMap,
    mem,
    sync::{Mutex, PoisonError},
};

use opentelemetry_proto::tonic::common::v1::InstrumentationScope;

pub use self::logs::LogOptions;
use self::{names::translate_name, span::DatadogSpan, tree::ValueTree};
use crate::{
    Budget, Translated,
    translate::{AttributeMap, ElementCounter, FormatError, RequestBuilder, ScopeId},
};

/// Instrumentation scope name for all translated data.
const SCOPE: &str = "Datadog";

/// Sentinel for a chunk without a sampling priority.
const NO_PRIORITY: i64 = i8::MIN as i64;

/// Trace payload formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traces {
    /// Lists of spans in JSON or MessagePack: `/v0.3/traces` and `/v0.4/traces`.
    Lists,
    /// Lists of spans with a string table: `/v0.5/traces`.
    Dictionary,
    /// Spans with tracer metadata: `/v0.7/traces`.
    Payload,
    /// An agent payload in protobuf: `/api/v0.2/traces`.
    Agent,
}

/// Tracer metadata from the request headers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tracer {
    /// The application's language.
    pub language: String,
    /// The language version.
    pub language_version: String,
    /// The tracer's version.
    pub version: String,
    /// The container ID.
    pub container: String,
}

/// Cache of the upper halves of trace IDs, keyed by the lower halves. Not every span carries both,
/// and a trace can span several requests.
#[derive(Debug)]
pub struct TraceIds {
    size: usize,
    /// The current and the previous generation. With the mutex of `parking_lot`, this public type
    /// would not be `RefUnwindSafe`.
    known: Mutex<[HashMap<u64, u64>; 2]>,
}

impl TraceIds {
    /// Creates a cache that retains at least the last `size` IDs.
    pub fn new(size: usize) -> Self {
        Self {
            size,
            known: Mutex::default(),
        }
    }

    /// Returns the upper half for a trace, and caches it if the request carried one.
    fn high(&self, low: u64, explicit: Option<u64>) -> u64 {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let found = || known.iter().find_map(|ids| ids.get(&low).copied());
        let Some(high) = explicit.or_else(found) else {
            return 0;
        };
        if self.size > 0 {
            if known[0].len() >= self.size && !known[0].contains_key(&low) {
                known[1] = mem::take(&mut known[0]);
            }
            known[0].insert(low, high);
        }
        high
    }
}

/// Translates spans into an OTLP request.
///
/// # Errors
/// Fails if the body is malformed or exceeds `budget`.
pub fn traces(
    format: Traces,
    body: &[u8],
    tracer: &Tracer,
    ids: &TraceIds,
    budget: &Budget,
) -> Result<Vec<u8>, FormatError> {
    let mut elements = ElementCounter::new(budget);
    let mut spans = RequestBuilder::new(budget);
    let text: Cow<'_, str>;

    match format {
        Traces::Lists => {
            // A MessagePack array starts with a non-ASCII byte, unlike JSON.
            let lists = match body.first() {
                Some(0x80..) => ValueTree::msgpack(body, elements)?,
                _ => {
                    text = crate::lenient::decode_utf8(body);
                    ValueTree::json(&text, &mut elements)?
                }
            };
            add_lists(lists.elements(), tracer, ids, &mut spans)?;
        }
        Traces::Dictionary => {
            let body = ValueTree::msgpack(body, elements)?;
            let lists = schema::resolve_strings(&body, &mut ElementCounter::new(budget))?;
            add_lists(&lists, tracer, ids, &mut spans)?;
        }
        Traces::Payload => {
            let payload = ValueTree::msgpack(body, elements)?;
            add_payload(&payload, &ValueTree::Null, tracer, ids, &mut spans)?;
        }
        Traces::Agent => {
            let agent = ValueTree::protobuf(body, schema::AGENT, &mut elements)?;
            for payload in agent.get("tracer_payloads").elements() {
                add_payload(payload, &agent, tracer, ids, &mut spans)?;
            }
            for payload in agent.get("indexed_payloads").elements() {
                let payload = indexed::resolve_strings(payload, &mut elements)?;
                add_payload(&payload, &agent, tracer, ids, &mut spans)?;
            }
        }
    }
    Ok(spans.finish())
}

fn add_lists(
    lists: &[ValueTree<'_>],
    tracer: &Tracer,
    ids: &TraceIds,
    items: &mut RequestBuilder,
) -> Result<(), FormatError> {
    // These formats carry the environment and version only in span tags.
    let [env, version] = ["env", "version"].map(|name| {
        let mut all = lists.iter().flat_map(ValueTree::elements);
        let found = all.find_map(|span| {
            let text = span.get("meta").get(name).text();
            Some(text).filter(|text| !text.is_empty())
        });
        found.unwrap_or_default()
    });

    let resource = tracer_resource(
        [
            ("container.id", &*tracer.container),
            ("process.runtime.version", &tracer.language_version),
            ("deployment.environment.name", env),
            ("service.version", version),
        ],
        &ValueTree::Null,
        tracer,
    );

    let mut target = TracerOutput {
        resource,
        scopes: HashMap::new(),
        version: &tracer.version,
        ids,
    };
    for list in lists {
        target.add(list.elements(), None, items)?;
    }
    Ok(())
}

/// Adds a tracer payload, using the agent's metadata as a fallback.
fn add_payload(
    payload: &ValueTree<'_>,
    agent: &ValueTree<'_>,
    tracer: &Tracer,
    ids: &TraceIds,
    items: &mut RequestBuilder,
) -> Result<(), FormatError> {
    let get = |name: &str| payload.get(name).text();
    let or_agent = |name: &str| match get(name) {
        "" => agent.get(name).text(),
        own => own,
    };
    let resource = tracer_resource(
        [
            ("container.id", get("container_id")),
            ("telemetry.sdk.language", get("language_name")),
            ("process.runtime.version", get("language_version")),
            ("deployment.environment.name", or_agent("env")),
            ("host.name", or_agent("hostname")),
            ("service.version", get("app_version")),
            ("telemetry.sdk.version", get("tracer_version")),
        ],
        payload.get("tags"),
        tracer,
    );

    let mut target = TracerOutput {
        resource,
        scopes: HashMap::new(),
        version: get("tracer_version"),
        ids,
    };
    for chunk in payload.get("chunks").elements() {
        let priority = chunk.get("priority").int();
        let priority = (priority != NO_PRIORITY).then_some(priority as f64);
        target.add(chunk.get("spans").elements(), priority, items)?;
    }
    Ok(())
}

/// Builds the resource attributes shared by all spans of a tracer.
fn tracer_resource<const N: usize>(
    known: [(&str, &str); N],
    tags: &ValueTree<'_>,
    tracer: &Tracer,
) -> AttributeMap {
    let mut attributes = AttributeMap::default();
    attributes.put_text("telemetry.sdk.name", "Datadog");
    let tags = tags.members().iter();
    let tags = tags.map(|(name, value)| (translate_name(name.text()), value.text()));
    let known = known.into_iter().map(|(name, value)| (name.into(), value));
    for (name, value) in known.chain(tags) {
        if !value.is_empty() {
            attributes.put_text(&name, value);
        }
    }

    if !tracer.version.is_empty() {
        attributes.put_text(
            "telemetry.sdk.version",
            format!("Datadog-{}", tracer.version),
        );
    }
    match &*tracer.language {
        "" => {}
        ".NET" => attributes.put_text("telemetry.sdk.language", "dotnet"),
        language => attributes.put_text("telemetry.sdk.language", language),
    }
    attributes
}

/// Output state for the spans of one tracer.
struct TracerOutput<'t> {
    resource: AttributeMap,
    /// The output scope of each service seen so far.
    scopes: HashMap<String, ScopeId>,
    version: &'t str,
    ids: &'t TraceIds,
}

impl TracerOutput<'_> {
    /// Adds spans of one trace.
    fn add<'s>(
        &mut self,
        spans: &'s [ValueTree<'s>],
        priority: Option<f64>,
        items: &mut RequestBuilder,
    ) -> Result<(), FormatError> {
        let all = || spans.iter().map(DatadogSpan);
        let priority = priority.or_else(|| all().find_map(|span| span.priority()));
        let explicit = all().find_map(|span| span.trace_id_high());
        let low = spans.first().map_or(0, |span| span.get("trace_id").uint());
        let high = self.ids.high(low, explicit);
        for span in all() {
            items.ensure_capacity(span.embedded_json_memory())?;
            let scope = self.scope(span.service(), items)?;
            items.push(scope, &span.into_otlp(high, priority))?;
        }
        Ok(())
    }

    fn scope(&mut self, service: &str, items: &mut RequestBuilder) -> Result<ScopeId, FormatError> {
        if let Some(scope) = self.scopes.get(service) {
            return Ok(*scope);
        }
        let mut resource = self.resource.clone();
        resource.put_text("service.name", service);
        let scope = InstrumentationScope {
            name: SCOPE.to_owned(),
            version: self.version.to_owned(),
            ..InstrumentationScope::default()
        };
        let scope = items.group(&metrics::resource_of(resource), &scope)?;
        self.scopes.insert(service.to_owned(), scope);
        Ok(scope)
    }
}

/// Metrics payload formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metrics {
    /// `/api/v1/series`, in JSON.
    Series1,
    /// `/api/v2/series`, in JSON.
    Series2Json,
    /// `/api/v2/series`, in protobuf.
    Series2Proto,
    /// `/api/intake/metrics/v3/series`, in protobuf.
    Series3,
    /// `/api/v1/check_run`, in JSON.
    Checks,
    /// `/api/beta/sketches`, in protobuf.
    Sketches,
}

/// Translates metrics into an OTLP request. `now`, in Unix nanoseconds, is used for service checks
/// without a timestamp.
///
/// # Errors
/// Fails if the body is malformed or exceeds `budget`.
pub fn metrics(
    format: Metrics,
    body: &[u8],
    now: u64,
    budget: &Budget,
) -> Result<Vec<u8>, FormatError> {
    translate_metrics(format, body, now, budget).map(|translated| translated.body)
}

/// Like [`metrics()`], and counts the invalid points that are skipped.
///
/// # Errors
/// Fails if the body is malformed or exceeds `budget`.
pub fn translate_metrics(
    format: Metrics,
    body: &[u8],
    now: u64,
    budget: &Budget,
) -> Result<Translated, FormatError> {
    let mut elements = ElementCounter::new(budget);
    let mut items = RequestBuilder::new(budget);
    let text: Cow<'_, str>;
    let body = match format {
        Metrics::Series3 => columns::decode_series(body, &mut elements)?,
        Metrics::Series2Proto => ValueTree::protobuf(body, schema::SERIES, &mut elements)?,
        Metrics::Sketches => ValueTree::protobuf(body, schema::SKETCHES, &mut elements)?,
        Metrics::Series1 | Metrics::Series2Json | Metrics::Checks => {
            text = crate::lenient::decode_utf8(body);
            ValueTree::json(&text, &mut elements)?
        }
    };

    match format {
        Metrics::Series1 => {
            for series in body.get("series").elements() {
                metrics::add_series(series, &mut elements, &mut items)?;
            }
        }
        Metrics::Series2Json | Metrics::Series2Proto | Metrics::Series3 => {
            for series in body.get("series").elements() {
                metrics::add_series_2(series, &mut elements, &mut items)?;
            }
        }
        Metrics::Checks => {
            for check in one_or_more(&body)? {
                metrics::add_check(check, now, &mut items)?;
            }
        }
        Metrics::Sketches => {
            for series in body.get("sketches").elements() {
                metrics::add_sketches(series, &mut elements, &mut items)?;
            }
        }
    }
    Ok(items.into_translated())
}

/// Translates JSON log records into an OTLP request.
///
/// # Errors
/// Fails if the body is malformed or exceeds `budget`.
pub fn logs(body: &[u8], options: LogOptions, budget: &Budget) -> Result<Vec<u8>, FormatError> {
    translate_logs(body, options, budget).map(|translated| translated.body)
}

/// Like [`logs()`], and counts the invalid records that are skipped.
///
/// # Errors
/// Fails if the body is malformed or exceeds `budget`.
pub fn translate_logs(
    body: &[u8],
    options: LogOptions,
    budget: &Budget,
) -> Result<Translated, FormatError> {
    let text = crate::lenient::decode_utf8(body);
    let mut elements = ElementCounter::new(budget);
    let body = ValueTree::json(&text, &mut elements)?;
    let mut items = RequestBuilder::new(budget);
    for record in one_or_more(&body)? {
        logs::add_record(record, options, elements.clone(), &mut items)?;
    }
    Ok(items.into_translated())
}

/// Returns the elements of an array, or a single object as one element.
fn one_or_more<'t, 'a>(body: &'t ValueTree<'a>) -> Result<&'t [ValueTree<'a>], FormatError> {
    match body {
        ValueTree::List(list) => Ok(list),
        ValueTree::Map(_) => Ok(std::slice::from_ref(body)),
        _ => Err(FormatError::new(
            "expected an object or an array of objects",
        )),
    }
}

#[cfg(test)]
mod tests;
