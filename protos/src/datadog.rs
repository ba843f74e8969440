//! What Datadog's agents, tracers and libraries send, as OTLP, as the Collector's receiver translates it.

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
use self::{names::translated, span::DatadogSpan, tree::Tree};
use crate::{
    Budget,
    spans::{AttributeMap, Elements, FormatError, ScopeId, Spans},
};

/// The instrumentation that everything is said to come from.
const SCOPE: &str = "Datadog";

/// The priority of a chunk that has none.
const NO_PRIORITY: i64 = i8::MIN as i64;

/// How spans are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traces {
    /// Lists of spans, in JSON or MessagePack: `/v0.3/traces` and `/v0.4/traces`.
    Lists,
    /// The same with each text once: `/v0.5/traces`.
    Dictionary,
    /// With what a tracer says of itself: `/v0.7/traces`.
    Payload,
    /// What an agent has collected, in protobuf: `/api/v0.2/traces`.
    Agent,
}

/// What the headers of a request say of the tracer that sent it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tracer {
    /// The language of the application.
    pub language: String,
    /// Its version.
    pub language_version: String,
    /// The tracer's version.
    pub version: String,
    /// The container that it runs in.
    pub container: String,
}

/// The upper halves of trace ids by the lower ones, as long as they are remembered: not every span has both, and those
/// of a trace can come in several requests.
#[derive(Debug)]
pub struct TraceIds {
    size: usize,
    /// The last ones, and those before them.
    known: Mutex<[HashMap<u64, u64>; 2]>,
}

impl TraceIds {
    /// Remembers the last ids, this many at least.
    pub fn new(size: usize) -> Self {
        Self {
            size,
            known: Mutex::default(),
        }
    }

    /// The upper half for a trace, which may have been told just now.
    fn high(&self, low: u64, told: Option<u64>) -> u64 {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let found = || known.iter().find_map(|ids| ids.get(&low).copied());
        let Some(high) = told.or_else(found) else {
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

/// Translates spans into a request.
///
/// # Errors
/// When they are malformed, or over `budget`.
pub fn traces(
    format: Traces,
    body: &[u8],
    tracer: &Tracer,
    ids: &TraceIds,
    budget: &Budget,
) -> Result<Vec<u8>, FormatError> {
    let mut elements = Elements::new(budget);
    let mut spans = Spans::new(budget);
    let text: Cow<'_, str>;
    match format {
        Traces::Lists => {
            // In MessagePack a list does not begin with a character of JSON.
            let lists = match body.first() {
                Some(0x80..) => Tree::msgpack(body, elements)?,
                _ => {
                    text = String::from_utf8_lossy(body);
                    Tree::json(&text, &mut elements)?
                }
            };
            add_lists(lists.elements(), tracer, ids, &mut spans)?;
        }
        Traces::Dictionary => {
            let body = Tree::msgpack(body, elements)?;
            let lists = schema::spelled_out(&body, &mut Elements::new(budget))?;
            add_lists(&lists, tracer, ids, &mut spans)?;
        }
        Traces::Payload => {
            let payload = Tree::msgpack(body, elements)?;
            add_payload(&payload, &Tree::Null, tracer, ids, &mut spans)?;
        }
        Traces::Agent => {
            let agent = Tree::protobuf(body, schema::AGENT, &mut elements)?;
            for payload in agent.get("tracer_payloads").elements() {
                add_payload(payload, &agent, tracer, ids, &mut spans)?;
            }
            for payload in agent.get("indexed_payloads").elements() {
                let payload = indexed::spelled_out(payload, &mut elements)?;
                add_payload(&payload, &agent, tracer, ids, &mut spans)?;
            }
        }
    }
    Ok(spans.finish())
}

fn add_lists(
    lists: &[Tree<'_>],
    tracer: &Tracer,
    ids: &TraceIds,
    items: &mut Spans,
) -> Result<(), FormatError> {
    // A tracer says of itself in its spans what it has no other place for.
    let [env, version] = ["env", "version"].map(|name| {
        let mut all = lists.iter().flat_map(Tree::elements);
        let found = all.find_map(|span| {
            let text = span.get("meta").get(name).text();
            Some(text).filter(|text| !text.is_empty())
        });
        found.unwrap_or_default()
    });
    let resource = resource(
        [
            ("container.id", &*tracer.container),
            ("process.runtime.version", &tracer.language_version),
            ("deployment.environment.name", env),
            ("service.version", version),
        ],
        &Tree::Null,
        tracer,
    );
    let mut target = Target {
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

/// What a tracer says of itself, and the agent that it was sent to.
fn add_payload(
    payload: &Tree<'_>,
    agent: &Tree<'_>,
    tracer: &Tracer,
    ids: &TraceIds,
    items: &mut Spans,
) -> Result<(), FormatError> {
    let get = |name: &str| payload.get(name).text();
    let or_agent = |name: &str| match get(name) {
        "" => agent.get(name).text(),
        own => own,
    };
    let resource = resource(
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
    let mut target = Target {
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

/// What all spans of a tracer have in common.
fn resource<const N: usize>(
    known: [(&str, &str); N],
    tags: &Tree<'_>,
    tracer: &Tracer,
) -> AttributeMap {
    let mut attributes = AttributeMap::default();
    attributes.put_text("telemetry.sdk.name", "Datadog");
    let tags = tags.members().iter();
    let tags = tags.map(|(name, value)| (translated(name.text()), value.text()));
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

/// Where the spans of a tracer go.
struct Target<'t> {
    resource: AttributeMap,
    /// The output scope of each service seen so far.
    scopes: HashMap<String, ScopeId>,
    version: &'t str,
    ids: &'t TraceIds,
}

impl Target<'_> {
    /// Adds spans of one trace.
    fn add<'s>(
        &mut self,
        spans: &'s [Tree<'s>],
        priority: Option<f64>,
        items: &mut Spans,
    ) -> Result<(), FormatError> {
        let all = || spans.iter().map(DatadogSpan);
        let priority = priority.or_else(|| all().find_map(|span| span.priority()));
        let told = all().find_map(|span| span.trace_id_high());
        let low = spans.first().map_or(0, |span| span.get("trace_id").uint());
        let high = self.ids.high(low, told);
        for span in all() {
            items.ensure_capacity(span.embedded_json_memory())?;
            let scope = self.scope(span.service(), items)?;
            items.push(scope, &span.into_otlp(high, priority))?;
        }
        Ok(())
    }

    fn scope(&mut self, service: &str, items: &mut Spans) -> Result<ScopeId, FormatError> {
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

/// How metrics are written.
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

/// Translates metrics into a request. `now` is the time of checks that have none, in nanoseconds since 1970.
///
/// # Errors
/// When they are malformed, or over `budget`.
pub fn metrics(
    format: Metrics,
    body: &[u8],
    now: u64,
    budget: &Budget,
) -> Result<Vec<u8>, FormatError> {
    let mut elements = Elements::new(budget);
    let mut items = Spans::new(budget);
    let text: Cow<'_, str>;
    let body = match format {
        Metrics::Series3 => columns::series(body, &mut elements)?,
        Metrics::Series2Proto => Tree::protobuf(body, schema::SERIES, &mut elements)?,
        Metrics::Sketches => Tree::protobuf(body, schema::SKETCHES, &mut elements)?,
        Metrics::Series1 | Metrics::Series2Json | Metrics::Checks => {
            text = String::from_utf8_lossy(body);
            Tree::json(&text, &mut elements)?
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
    Ok(items.finish())
}

/// Translates log records in JSON into a request.
///
/// # Errors
/// When they are malformed, or over `budget`.
pub fn logs(body: &[u8], options: LogOptions, budget: &Budget) -> Result<Vec<u8>, FormatError> {
    let text = String::from_utf8_lossy(body);
    let mut elements = Elements::new(budget);
    let body = Tree::json(&text, &mut elements)?;
    let mut items = Spans::new(budget);
    for record in one_or_more(&body)? {
        logs::add(record, options, elements.clone(), &mut items)?;
    }
    Ok(items.finish())
}

/// The elements of a list, or the one object that stands there without it.
fn one_or_more<'t, 'a>(body: &'t Tree<'a>) -> Result<&'t [Tree<'a>], FormatError> {
    match body {
        Tree::List(list) => Ok(list),
        Tree::Map(_) => Ok(std::slice::from_ref(body)),
        _ => Err(FormatError::new("expected an object or a list of them")),
    }
}

#[cfg(test)]
mod tests;
