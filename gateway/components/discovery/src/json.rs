//! Helpers for discoverers that turn JSON responses into labels.

use std::{collections::HashMap, time::Duration};

use cloud::cloud_api::escape;
use engine::{
    discovery::{SOURCE_BYTES_MAX, Target, join_host_port, sanitize},
    graph::{ComponentError, ErrorContext},
};
use http::{HeaderMap, HeaderValue, Uri, header};
use serde_json::Value;
use support::{blocks::http_client::HttpClient, json_size::parsed_size, response_memory};

/// Where providers describe the cause in an error response.
const ERROR_POINTERS: [&str; 9] = [
    "/message",
    "/msg",
    "/error/message",
    "/error_description",
    "/error",
    "/errors/0/reason",
    "/messages/0/message",
    "/Errors/0/Details",
    "/Errors/0/Type",
];

/// Larger error responses are not parsed, which also limits the length of a message.
const ERROR_BYTES_MAX: usize = 2048;

/// Fetches JSON from a URL. The caller applies the timeout.
///
/// # Errors
/// Fails if the request fails or the response is not JSON.
pub(super) async fn fetch_json(client: &HttpClient, url: &Uri) -> Result<Value, ComponentError> {
    let json = HeaderValue::from_static("application/json");
    let headers = HeaderMap::from_iter([(header::ACCEPT, json)]);
    let response = client.get_whole(url, &headers, Duration::MAX, SOURCE_BYTES_MAX);
    parse_response(url, &response.await?)
}

/// Parses a JSON response.
///
/// # Errors
/// Fails on an error status or invalid JSON.
pub(super) fn parse_response(
    url: &Uri,
    response: &http::Response<bytes::Bytes>,
) -> Result<Value, ComponentError> {
    if !response.status().is_success() {
        let cause = error_cause(response.body()).unwrap_or_default();
        return Err(format!("{url} returned {}{cause}", response.status()).into());
    }
    let bytes_max = response_memory::bytes_max();
    if parsed_size(response.body()) > bytes_max {
        return Err(format!("parsing the response from {url} needs more than {bytes_max} bytes of memory; raise --memory.limit").into());
    }
    serde_json::from_str(&protos::lenient::repair_json(response.body()))
        .with_context(|| format!("invalid response from {url}"))
}

/// Returns the provider's error message as a suffix.
fn error_cause(body: &[u8]) -> Option<String> {
    let error: Value = serde_json::from_slice(&body[..body.len().min(ERROR_BYTES_MAX)]).ok()?;
    let message = first_text(ERROR_POINTERS.iter().filter_map(|it| error.pointer(it)))?;
    Some(format!(": {}", message.replace(char::is_control, " ")))
}

/// Appends a path and query parameters to a base URL.
///
/// # Errors
/// Fails if the result is invalid.
pub(super) fn join_url(
    base: &Uri,
    path: &str,
    parameters: &[(&str, &str)],
) -> Result<Uri, ComponentError> {
    let pairs = parameters.iter();
    let pairs = pairs.map(|(name, value)| format!("{name}={}", escape(value)));
    let query = pairs.collect::<Vec<_>>().join("&");
    let base = base.to_string();
    let mark = if query.is_empty() { "" } else { "?" };
    let text = format!("{}{path}{mark}{query}", base.trim_end_matches('/'));
    text.parse()
        .map_err(|_| format!("{text} is not a valid URL").into())
}

/// Returns an array's elements, or none for other values.
pub(super) fn as_list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the elements of an array that a response must have, so that unrelated JSON does not
/// remove all targets.
///
/// # Errors
/// Fails for other values. `name` describes the elements.
pub(super) fn require_array<'a>(
    value: &'a Value,
    name: &str,
) -> Result<&'a [Value], ComponentError> {
    match value {
        Value::Array(elements) => Ok(elements),
        _ => Err(format!("the response has no list of {name}").into()),
    }
}

/// Indexes objects by one of their fields.
pub(super) fn index_by<'a>(objects: &'a [Value], field: &str) -> HashMap<String, &'a Value> {
    objects.iter().map(|it| (to_text(&it[field]), it)).collect()
}

/// Converts an array's elements to strings.
pub(super) fn to_strings(values: &Value) -> Vec<String> {
    as_list(values).iter().map(to_text).collect()
}

/// Converts a value to a string. Null becomes empty.
pub(super) fn to_text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Returns the first string that is not empty.
pub(super) fn first_text<'a>(values: impl IntoIterator<Item = &'a Value>) -> Option<&'a str> {
    values
        .into_iter()
        .filter_map(Value::as_str)
        .find(|text| !text.is_empty())
}

/// Joins values and also surrounds them with the separator, so that a regular expression can match
/// any of them regardless of position.
pub(super) fn join_enclosed(values: &Value, separator: &str) -> String {
    format!(
        "{separator}{}{separator}",
        to_strings(values).join(separator)
    )
}

/// Builds a target's labels, which share a prefix.
#[derive(Clone, Debug)]
pub(super) struct PrefixedLabels {
    beginning: &'static str,
    all: Vec<(String, String)>,
}

impl PrefixedLabels {
    pub(super) fn new(beginning: &'static str) -> Self {
        let all = Vec::new();
        Self { beginning, all }
    }

    /// Sets a label to a JSON value.
    pub(super) fn set(&mut self, name: &str, value: &Value) {
        self.set_text(name, to_text(value));
    }

    /// Sets a label unless the value is empty.
    pub(super) fn set_some(&mut self, name: &str, value: &Value) {
        let text = to_text(value);
        if !text.is_empty() {
            self.set_text(name, text);
        }
    }

    pub(super) fn set_text(&mut self, name: &str, value: impl Into<String>) {
        let name = format!("{}{name}", self.beginning);
        self.all.push((name, value.into()));
    }

    /// Sets a label to an integer. A missing value is 0, as in Prometheus.
    pub(super) fn set_integer(&mut self, name: &str, value: &Value) {
        self.set_text(name, value.as_i64().unwrap_or_default().to_string());
    }

    /// Sets a label in the format of [`join_enclosed`], unless there are no values.
    pub(super) fn set_joined(&mut self, name: &str, values: &[String], separator: &str) {
        if !values.is_empty() {
            let values = values.join(separator);
            self.set_text(name, format!("{separator}{values}{separator}"));
        }
    }

    /// Sets labels from pairs of a name and a JSON pointer, skipping missing and empty values.
    pub(super) fn set_pointers(&mut self, object: &Value, pointers: &[(&str, &str)]) {
        for (name, pointer) in pointers {
            self.set_some(name, object.pointer(pointer).unwrap_or(&Value::Null));
        }
    }

    /// Sets one label per field of an object.
    pub(super) fn set_each(&mut self, name: &str, fields: &Value) {
        for (field, value) in fields.as_object().into_iter().flatten() {
            self.set(&format!("{name}{}", sanitize(field)), value);
        }
    }

    /// Adds other labels, which take precedence.
    pub(super) fn extend(&mut self, others: &Self) {
        self.all.extend(others.all.iter().cloned());
    }

    /// Builds the target with the given address.
    pub(super) fn at(self, host: &str, port: impl std::fmt::Display) -> Target {
        self.into_target(join_host_port(host, port))
    }

    /// Builds the target with an address that is used verbatim.
    pub(super) fn into_target(mut self, address: String) -> Target {
        self.all.push(("__address__".to_owned(), address));
        Target::new(self.all)
    }

    /// Adds a label without the prefix.
    pub(super) fn with(mut self, name: &str, value: impl Into<String>) -> Self {
        self.all.push((name.to_owned(), value.into()));
        self
    }
}
