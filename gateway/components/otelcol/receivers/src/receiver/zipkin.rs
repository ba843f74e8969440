//! Receives Zipkin spans over HTTP, and responds once they are on disk.
//!
//! Paths that contain `api/v1/spans` accept version 1 as JSON or Thrift. All other paths accept
//! version 2 as JSON or protobuf.
//!
//! ```alloy
//! otelcol.receiver.zipkin "default" {
//!     output {
//!         traces = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

use std::sync::Arc;

use engine::net::response::HttpResponse;
use http::{HeaderMap, request::Parts};
use otelcol_shared::{DebugMetrics, OutputBlock, server_settings::HttpSettings};
use protos::zipkin::{Format, Options, translate};
use support::clock;

use super::{
    admission::BodyFormat,
    http::{HttpIngest, RouteHandler, content_type},
    http_component::{HttpComponent, HttpReceiver, check_address},
    spans::SpanRouteHandler,
};

/// Arguments of `otelcol.receiver.zipkin`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = check_address)]
pub struct Arguments {
    /// `host:port` to listen on.
    #[attr(default = "0.0.0.0:9411")]
    endpoint: String,
    /// Whether to convert tags that look like numbers or booleans to those types.
    #[attr(default = false)]
    parse_string_tags: bool,
    /// Whether to write `network.local.address`, `network.peer.address`, `service.peer.name` and
    /// `http.response.status_code` instead of their older names, as the Collector does. Specific to
    /// Corten.
    #[attr(default = false)]
    current_attribute_names: bool,
    #[squash]
    settings: HttpSettings,
    /// Where to send the spans.
    #[block]
    output: OutputBlock,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
}

/// The `otelcol.receiver.zipkin` component.
pub type Component = HttpComponent<Arguments>;

impl HttpReceiver for Arguments {
    fn endpoint(&self) -> &str {
        &self.endpoint
    }

    fn settings(&self) -> &HttpSettings {
        &self.settings
    }

    fn output(&self) -> OutputBlock {
        self.output.clone()
    }

    fn handler(self, ingest: HttpIngest) -> impl RouteHandler {
        SpanRouteHandler {
            ingest,
            path: None,
            format: move |head: &Parts| Ok::<_, Box<HttpResponse>>(body_format(head, &self)),
        }
    }
}

/// Returns the translator for a request.
fn body_format(head: &Parts, arguments: &Arguments) -> BodyFormat {
    let Arguments {
        parse_string_tags,
        current_attribute_names,
        ..
    } = *arguments;
    let format = detect_format(head.uri.path(), &head.headers);
    BodyFormat::Other(Arc::new(move |body, budget| {
        let options = Options {
            parse_string_tags,
            now: clock::nanoseconds(),
        };
        let mut translated = translate(format, body, options, budget)?;
        if current_attribute_names && let Some(renamed) = rename_attributes(&translated.body) {
            translated.body = renamed;
        }
        Ok(translated)
    }))
}

/// Returns the request with the current semantic conventions, or `None` if nothing changes.
fn rename_attributes(body: &[u8]) -> Option<Vec<u8>> {
    protos::edit::edit(protos::Signal::Traces, body, |resource| {
        resource.each(&mut |scope| scope.each(&mut |span| span.attributes(rename_keys)));
    })
}

fn rename_keys(attributes: &mut protos::edit::AttributeList<'_>) {
    for (old, new) in [
        ("http.status_code", "http.response.status_code"),
        ("net.host.ip", "network.local.address"),
        ("net.peer.ip", "network.peer.address"),
        ("peer.service", "service.peer.name"),
    ] {
        if attributes.get(new).is_none()
            && let Some(value) = attributes.get(old).cloned()
        {
            attributes.remove(old);
            attributes.set(new, value);
        }
    }
}

fn detect_format(path: &str, headers: &HeaderMap) -> Format {
    let kind = content_type(headers).unwrap_or_default();
    if path.contains("api/v1/spans") {
        if kind == "application/x-thrift" {
            Format::V1Thrift
        } else {
            Format::V1Json
        }
    } else if kind == "application/x-protobuf" {
        Format::V2Proto
    } else {
        Format::V2Json
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderValue, header::CONTENT_TYPE};

    use super::*;

    #[test]
    fn path_and_content_type_select_the_format() {
        for (path, kind, expected) in [
            ("/api/v1/spans", "application/json", Format::V1Json),
            ("/api/v1/spans", "application/x-thrift", Format::V1Thrift),
            ("/api/v2/spans", "application/x-protobuf", Format::V2Proto),
            (
                "/api/v2/spans",
                "application/json; charset=utf-8",
                Format::V2Json,
            ),
            ("/", "", Format::V2Json),
        ] {
            let kind = (CONTENT_TYPE, HeaderValue::from_static(kind));
            assert_eq!(
                detect_format(path, &HeaderMap::from_iter([kind])),
                expected,
                "{path}"
            );
        }
    }
}
