//! The logfmt fields of a Faro item, with the Collector's names and order.

use indexmap::IndexMap;
use serde_json::Value as Json;

/// The JSON pointer and the name of each field. A name that ends in `_` is the prefix for the
/// members of an object.
type FieldTable = [(&'static str, &'static str)];

const TRACE: &FieldTable = &[("/trace/trace_id", "traceID"), ("/trace/span_id", "spanID")];
const CONTEXT: &FieldTable = &[("/context", "context_")];
const ACTION: &FieldTable = &[
    ("/action/id", "action_id"),
    ("/action/name", "action_name"),
    ("/action/parentId", "action_parent_id"),
];

const CLIENT: &FieldTable = &[
    ("/app/name", "app_name"),
    ("/app/namespace", "app_namespace"),
    ("/app/release", "app_release"),
    ("/app/version", "app_version"),
    ("/app/environment", "app_environment"),
    ("/user/email", "user_email"),
    ("/user/id", "user_id"),
    ("/user/username", "user_username"),
    ("/user/attributes", "user_attr_"),
    ("/session/id", "session_id"),
    ("/session/attributes", "session_attr_"),
    ("/page/id", "page_id"),
    ("/page/url", "page_url"),
    ("/page/attributes", "page_attr_"),
    ("/browser/name", "browser_name"),
    ("/browser/version", "browser_version"),
    ("/browser/os", "browser_os"),
];

const BROWSER: &FieldTable = &[
    ("/browser/userAgent", "browser_userAgent"),
    ("/browser/language", "browser_language"),
    ("/browser/viewportWidth", "browser_viewportWidth"),
    ("/browser/viewportHeight", "browser_viewportHeight"),
];

const LOCATION: &FieldTable = &[
    ("/view/name", "view_name"),
    ("/geo/continent_iso", "geo_continent_iso"),
    ("/geo/country_iso", "geo_country_iso"),
    ("/geo/subdivision_iso", "geo_subdivision_iso"),
    ("/geo/city", "geo_city"),
    ("/geo/asn_org", "geo_asn_org"),
    ("/geo/asn_id", "geo_asn_id"),
];

/// Non-empty values in the order in which they were first set.
#[derive(Default)]
pub(super) struct LineFields(IndexMap<String, String>);

impl LineFields {
    /// The fields that all items of a request share.
    pub(super) fn of_meta(meta: &Json) -> Self {
        let mut fields = Self::default();
        fields.copy(
            meta,
            &[("/sdk/name", "sdk_name"), ("/sdk/version", "sdk_version")],
        );
        let integrations = array_elements(&meta["sdk"]["integrations"])
            .iter()
            .map(|it| format!("{}:{}", to_text(&it["name"]), to_text(&it["version"])));
        fields.set(
            "sdk_integrations",
            integrations.collect::<Vec<_>>().join(","),
        );

        fields.copy(meta, CLIENT);
        fields.set(
            "browser_mobile",
            meta["browser"]["mobile"]
                .as_bool()
                .unwrap_or(false)
                .to_string(),
        );
        fields.copy(meta, BROWSER);
        let brands = &meta["browser"]["brands"];
        fields.set(
            "browser_brands",
            brands.as_str().unwrap_or_default().to_owned(),
        );
        for (index, brand) in array_elements(brands).iter().enumerate() {
            fields.set_members(&format!("browser_brand_{index}_"), brand, to_text);
        }

        if meta["k6"]["isK6Browser"].as_bool() == Some(true) {
            fields.set("k6_isK6Browser", "true".to_owned());
        }
        fields.copy(meta, LOCATION);
        fields
    }

    /// Formats an item, followed by these fields.
    pub(super) fn line(&self, kind: &str, item: &Json) -> String {
        let mut fields = Self::default();
        let time = to_text(&item["timestamp"]);
        let parsed = time.parse::<jiff::Timestamp>();
        fields.set("timestamp", parsed.map_or(time, |time| time.to_string()));
        fields.set("kind", kind.to_owned());

        match kind {
            "log" => fields.copy(
                item,
                &[("/message", "message"), ("/level", "level"), CONTEXT[0]],
            ),
            "exception" => {
                fields.copy(item, &[("/type", "type"), ("/value", "value")]);
                fields.set("stacktrace", stack_trace(item));
            }
            "measurement" => {
                fields.copy(item, &[("/type", "type"), CONTEXT[0]]);
                fields.set_members("", &item["values"], |value| {
                    format!("{:.6}", value.as_f64().unwrap_or_default())
                });
            }
            _ => fields.copy(
                item,
                &[
                    ("/name", "event_name"),
                    ("/domain", "event_domain"),
                    ("/attributes", "event_data_"),
                ],
            ),
        }

        for table in [TRACE, CONTEXT, &[("/values", "value_")], ACTION] {
            fields.copy(item, table);
        }
        fields.0.extend(self.0.clone());
        otelcol_shared::logfmt::line(
            fields
                .0
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_str())),
        )
    }

    fn set(&mut self, name: &str, value: String) {
        if !value.is_empty() {
            self.0.insert(name.to_owned(), value);
        }
    }

    fn set_members(&mut self, prefix: &str, object: &Json, format: fn(&Json) -> String) {
        let mut members: Vec<_> = object.as_object().into_iter().flatten().collect();
        members.sort_by_key(|member| member.0);
        for (key, value) in members {
            self.set(&format!("{prefix}{key}"), format(value));
        }
    }

    fn copy(&mut self, source: &Json, table: &FieldTable) {
        for (pointer, name) in table {
            match source.pointer(pointer) {
                Some(object) if name.ends_with('_') => self.set_members(name, object, to_text),
                Some(value) => self.set(name, to_text(value)),
                None => {}
            }
        }
    }
}

fn stack_trace(exception: &Json) -> String {
    let mut trace = format!(
        "{}: {}",
        to_text(&exception["type"]),
        to_text(&exception["value"])
    );
    for frame in array_elements(&exception["stacktrace"]["frames"]) {
        let [function, module, file] =
            ["function", "module", "filename"].map(|key| to_text(&frame[key]));
        let [line, column] = ["lineno", "colno"].map(|key| frame[key].as_u64().unwrap_or(0));
        let bar = if module.is_empty() { "" } else { "|" };
        trace += &format!("\n  at {function} ({module}{bar}{file}:{line}:{column})");
    }
    trace
}

pub(super) fn array_elements(list: &Json) -> &[Json] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// A string unchanged, null as the empty string, and other values as JSON.
pub(super) fn to_text(value: &Json) -> String {
    match value {
        Json::Null => String::new(),
        Json::String(text) => text.clone(),
        other => other.to_string(),
    }
}
