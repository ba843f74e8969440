//! Web SDK payloads and their conversion to log lines. Field names match Alloy's because dashboards
//! depend on them.

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Deserializer, de::DeserializeOwned, de::Error};
use serde_json::{Value as Json, value::RawValue};
use xxhash_rust::xxh3::xxh3_64;

/// A request. Items are parsed one at a time to limit memory use.
#[derive(Deserialize)]
pub(super) struct FaroPayload<'a> {
    #[serde(borrow, default, deserialize_with = "items")]
    pub(super) logs: Vec<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "items")]
    pub(super) exceptions: Vec<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "items")]
    pub(super) measurements: Vec<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "items")]
    pub(super) events: Vec<&'a RawValue>,
    /// OTLP in JSON.
    #[serde(borrow, default)]
    pub(super) traces: Option<&'a RawValue>,
    #[serde(default, deserialize_with = "without_nulls")]
    pub(super) meta: FaroMeta,
}

fn items<'de: 'a, 'a, D: Deserializer<'de>>(from: D) -> Result<Vec<&'a RawValue>, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// Deserializes a value, treating `null` as absent.
pub(super) fn without_nulls<'de, T: DeserializeOwned, D: Deserializer<'de>>(
    from: D,
) -> Result<T, D::Error> {
    let mut value = Json::deserialize(from)?;
    forget_nulls(&mut value);
    serde_json::from_value(value).map_err(D::Error::custom)
}

fn forget_nulls(value: &mut Json) {
    match value {
        Json::Object(members) => {
            members.retain(|_, value| !value.is_null());
            members.values_mut().for_each(forget_nulls);
        }
        Json::Array(elements) => {
            elements.retain(|element| !element.is_null());
            elements.iter_mut().for_each(forget_nulls);
        }
        _ => {}
    }
}

/// A string field that accepts any JSON value.
#[derive(Debug, Default)]
struct LenientString(String);

impl<'de> Deserialize<'de> for LenientString {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Json::deserialize(from).map(|value| Self(format_value(&value)))
    }
}

impl std::ops::Deref for LenientString {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

type StringMap = BTreeMap<String, LenientString>;

/// Metadata shared by all items of a request.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct FaroMeta {
    sdk: SdkMeta,
    pub(super) app: AppMeta,
    user: UserMeta,
    session: SessionMeta,
    page: PageMeta,
    browser: BrowserMeta,
    view: ViewMeta,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct SdkMeta {
    name: String,
    version: String,
    integrations: Vec<SdkIntegration>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct SdkIntegration {
    name: String,
    version: String,
}

/// A web application.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct AppMeta {
    pub(super) name: String,
    namespace: String,
    pub(super) release: String,
    version: String,
    pub(super) environment: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct UserMeta {
    email: LenientString,
    id: LenientString,
    username: LenientString,
    attributes: StringMap,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct SessionMeta {
    id: LenientString,
    attributes: StringMap,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PageMeta {
    id: LenientString,
    url: LenientString,
    attributes: StringMap,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct BrowserMeta {
    name: String,
    version: String,
    os: String,
    mobile: bool,
    user_agent: String,
    language: String,
    viewport_width: LenientString,
    viewport_height: LenientString,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ViewMeta {
    name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct TraceContext {
    trace_id: String,
    span_id: String,
}

/// An application log message.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct FaroLog {
    message: LenientString,
    level: String,
    context: StringMap,
    timestamp: String,
    trace: TraceContext,
}

/// An error and its stack trace.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct FaroException {
    #[serde(rename = "type")]
    kind: String,
    value: LenientString,
    pub(super) stacktrace: Option<Stacktrace>,
    timestamp: String,
    trace: TraceContext,
    context: StringMap,
}

/// A stack trace.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Stacktrace {
    pub(super) frames: Vec<StackFrame>,
}

/// A stack frame.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub(super) struct StackFrame {
    pub(super) function: String,
    pub(super) module: String,
    pub(super) filename: String,
    pub(super) lineno: u32,
    pub(super) colno: u32,
}

/// A set of measured values.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct FaroMeasurement {
    #[serde(rename = "type")]
    kind: String,
    values: BTreeMap<String, f64>,
    timestamp: String,
    trace: TraceContext,
    context: StringMap,
}

/// An application event.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct FaroEvent {
    name: String,
    domain: String,
    attributes: StringMap,
    timestamp: String,
    trace: TraceContext,
}

/// Names and values in the order in which they were first set.
#[derive(Clone, Debug, Default)]
pub(super) struct OrderedPairs {
    pairs: Vec<(String, Json)>,
    indices: HashMap<String, usize>,
}

impl OrderedPairs {
    fn set(&mut self, name: String, value: Json) {
        match self.indices.get(&name) {
            Some(index) => self.pairs[*index].1 = value,
            None => {
                self.indices.insert(name.clone(), self.pairs.len());
                self.pairs.push((name, value));
            }
        }
    }

    /// Sets a field unless the string is empty.
    fn text(&mut self, name: impl Into<String>, text: &str) {
        if !text.is_empty() {
            self.set(name.into(), text.into());
        }
    }

    fn add_strings(&mut self, prefix: &str, texts: &StringMap) {
        for (name, text) in texts {
            self.text(format!("{prefix}{name}"), text);
        }
    }

    fn trace(&mut self, trace: &TraceContext) {
        self.text("traceID", &trace.trace_id);
        self.text("spanID", &trace.span_id);
    }

    pub(super) fn add(&mut self, others: &Self) {
        for (name, value) in &others.pairs {
            self.set(name.clone(), value.clone());
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<String> {
        Some(format_value(&self.pairs[*self.indices.get(name)?].1))
    }

    /// Returns each name with its value as a string.
    pub(super) fn string_pairs(&self) -> impl Iterator<Item = (&str, String)> {
        self.pairs
            .iter()
            .map(|(name, value)| (name.as_str(), format_value(value)))
    }

    /// Encodes the pairs as a JSON object with sorted keys.
    pub(super) fn json(&self) -> String {
        let sorted: BTreeMap<&String, &Json> = self
            .pairs
            .iter()
            .map(|(name, value)| (name, value))
            .collect();
        serde_json::to_string(&sorted).unwrap_or_default()
    }
}

fn format_value(value: &Json) -> String {
    match value {
        Json::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Whole numbers are formatted without a decimal point.
#[expect(
    clippy::cast_possible_truncation,
    reason = "it has no fraction, and is small enough"
)]
fn to_json_number(number: f64) -> Json {
    if number.fract() == 0.0 && number.abs() < 1e15 {
        (number as i64).into()
    } else {
        number.into()
    }
}

/// Formats a timestamp as Go does: `2021-09-30 10:46:17.68 +0000 UTC`. Invalid input is returned
/// unchanged.
fn format_time(text: &str) -> String {
    if text.is_empty() {
        return "0001-01-01 00:00:00 +0000 UTC".to_owned();
    }
    match text.parse::<jiff::Timestamp>() {
        Ok(time) => {
            let shown = time.to_string().replace('T', " ");
            format!("{} +0000 UTC", shown.trim_end_matches('Z'))
        }
        Err(_) => text.to_owned(),
    }
}

impl FaroMeta {
    pub(super) fn pairs(&self) -> OrderedPairs {
        let Self {
            sdk,
            app,
            user,
            session,
            page,
            browser,
            view,
        } = self;

        let mut pairs = OrderedPairs::default();
        pairs.text("sdk_name", &sdk.name);
        pairs.text("sdk_version", &sdk.version);
        let integrations = sdk.integrations.iter();
        let integrations = integrations.map(|one| format!("{}:{}", one.name, one.version));
        pairs.text(
            "sdk_integrations",
            &integrations.collect::<Vec<_>>().join(","),
        );

        pairs.text("app_name", &app.name);
        pairs.text("app_namespace", &app.namespace);
        pairs.text("app_release", &app.release);
        pairs.text("app_version", &app.version);
        pairs.text("app_environment", &app.environment);

        pairs.text("user_email", &user.email);
        pairs.text("user_id", &user.id);
        pairs.text("user_username", &user.username);
        pairs.add_strings("user_attr_", &user.attributes);
        pairs.text("session_id", &session.id);
        pairs.add_strings("session_attr_", &session.attributes);
        pairs.text("page_id", &page.id);
        pairs.text("page_url", &page.url);
        pairs.add_strings("page_attr_", &page.attributes);

        pairs.text("browser_name", &browser.name);
        pairs.text("browser_version", &browser.version);
        pairs.text("browser_os", &browser.os);
        pairs.text(
            "browser_mobile",
            if browser.mobile { "true" } else { "false" },
        );
        pairs.text("browser_userAgent", &browser.user_agent);
        pairs.text("browser_language", &browser.language);
        pairs.text("browser_viewportWidth", &browser.viewport_width);
        pairs.text("browser_viewportHeight", &browser.viewport_height);
        pairs.text("view_name", &view.name);
        pairs
    }
}

impl FaroLog {
    pub(super) fn pairs(&self) -> OrderedPairs {
        let mut pairs = OrderedPairs::default();
        pairs.text("timestamp", &format_time(&self.timestamp));
        pairs.text("kind", "log");
        pairs.text("message", &self.message);
        pairs.text("level", &self.level);
        pairs.add_strings("context_", &self.context);
        pairs.trace(&self.trace);
        pairs
    }
}

impl FaroException {
    pub(super) fn pairs(&self) -> OrderedPairs {
        let frames = self.stacktrace.iter().flat_map(|trace| &trace.frames);
        let frames: String = frames.map(StackFrame::line).collect();
        let mut pairs = OrderedPairs::default();
        pairs.text("timestamp", &format_time(&self.timestamp));
        pairs.text("kind", "exception");
        pairs.text("type", &self.kind);
        pairs.text("value", &self.value);
        pairs.text(
            "stacktrace",
            &format!("{}: {}{frames}", self.kind, &*self.value),
        );
        pairs.text("hash", &xxh3_64(self.value.as_bytes()).to_string());
        pairs.add_strings("context_", &self.context);
        pairs.trace(&self.trace);
        pairs
    }
}

impl StackFrame {
    fn line(&self) -> String {
        let Self {
            function,
            module,
            filename,
            lineno,
            colno,
        } = self;
        let bar = if module.is_empty() { "" } else { "|" };
        format!("\n  at {function} ({module}{bar}{filename}:{lineno}:{colno})")
    }
}

impl FaroMeasurement {
    pub(super) fn pairs(&self) -> OrderedPairs {
        let mut pairs = OrderedPairs::default();
        pairs.text("timestamp", &format_time(&self.timestamp));
        pairs.text("kind", "measurement");
        pairs.text("type", &self.kind);
        for (name, value) in &self.values {
            pairs.text(name, &format!("{value:.6}"));
        }
        pairs.trace(&self.trace);
        pairs.add_strings("context_", &self.context);
        for (name, value) in &self.values {
            pairs.set(format!("value_{name}"), to_json_number(*value));
        }
        pairs
    }
}

impl FaroEvent {
    pub(super) fn pairs(&self) -> OrderedPairs {
        let mut pairs = OrderedPairs::default();
        pairs.text("timestamp", &format_time(&self.timestamp));
        pairs.text("kind", "event");
        pairs.text("event_name", &self.name);
        pairs.text("event_domain", &self.domain);
        pairs.add_strings("event_data_", &self.attributes);
        pairs.trace(&self.trace);
        pairs
    }
}
