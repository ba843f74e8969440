//! Reduces a batch to the items that a live debugging client has selected. It happens before
//! formatting, which shows only the first items.

use std::iter;

use protos::{
    SplitGranularity,
    prometheus::{self, SeriesView, Written},
};
use serde::Deserialize;

use crate::{
    batch::{
        Batch, LokiPayload, LokiStream, OtlpPayload, OtlpProfilesPayload, Payload,
        PrometheusPayload, PyroscopePayload,
    },
    batch_items::{BatchItem, ItemDepth, visit_items},
    selector::{DataSelector, SelectorError},
};

/// Maximum size of a request or profile that is decoded, in bytes.
pub(super) const DECODED_BYTES_MAX: u64 = 8 << 20;

/// The query parameters of a live stream. An empty one selects everything.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct FilterParameters {
    selector: String,
    text: String,
    tenant: String,
}

pub(super) struct LiveFilter {
    pub(super) selector: DataSelector,
    /// In lowercase.
    text: String,
    tenant: String,
}

impl LiveFilter {
    pub(super) fn new(parameters: &FilterParameters) -> Result<Self, SelectorError> {
        Ok(Self {
            selector: DataSelector::parse(&parameters.selector)?,
            text: parameters.text.trim().to_lowercase(),
            tenant: parameters.tenant.trim().to_owned(),
        })
    }

    /// Returns the matching part of a batch, if there is one.
    pub(super) fn apply(&self, batch: &Batch) -> Option<Batch> {
        if !self.tenant.is_empty() && batch.context.tenant.as_str() != self.tenant {
            return None;
        }
        // The items of such a request are counted, and none is shown.
        let is_too_large = matches!(batch.payload, Payload::Otlp(_))
            && batch.payload.uncompressed_bytes() > DECODED_BYTES_MAX;
        if is_too_large || (self.selector.is_empty() && self.text.is_empty()) {
            return Some(batch.clone());
        }

        let mut is_wanted = Vec::new();
        visit_items(&batch.payload, ItemDepth::Entries, &mut |item| {
            let count = item.series.map_or(1, SeriesView::items);
            is_wanted.extend(iter::repeat_n(self.matches(&item), count as usize));
        });
        if !is_wanted.contains(&true) {
            return None;
        }
        Some(Batch {
            context: batch.context.clone(),
            payload: select_items(&batch.payload, &is_wanted)?,
        })
    }

    fn matches(&self, item: &BatchItem<'_>) -> bool {
        let labels = Vec::from_iter(item.labels.iter());
        let has_text = |text: &str| text.to_lowercase().contains(&self.text);
        self.selector.matches(&labels)
            && self.selector.matches_line(item.text)
            && (self.text.is_empty()
                || has_text(item.text)
                || has_text(item.detail)
                || labels
                    .iter()
                    .any(|(name, value)| has_text(&format!("{name}={value}"))))
    }
}

/// Copies the items whose entry in `is_wanted` is true.
fn select_items(payload: &Payload, is_wanted: &[bool]) -> Option<Payload> {
    let by_number = |number: u64| is_wanted.get(number as usize) == Some(&true);
    let mut flags = is_wanted.iter();
    let mut is_next_wanted = || flags.next() == Some(&true);
    Some(match payload {
        Payload::Prometheus(request) => {
            let body = prometheus::select(request.body(), by_number);
            let mut written = Written::default();
            for series in prometheus::series(&body) {
                written += series.survey().0;
            }
            Payload::Prometheus(PrometheusPayload::new(body.into(), written))
        }
        Payload::Loki(loki) => {
            let mut streams = Vec::new();
            for stream in loki.streams() {
                let entries =
                    Vec::from_iter(stream.entries.iter().filter(|_| is_next_wanted()).cloned());
                if !entries.is_empty() {
                    let labels = stream.labels.clone();
                    streams.push(LokiStream { labels, entries });
                }
            }
            LokiPayload::new(streams).into()
        }
        Payload::Pyroscope(request) => {
            let profiles = request.profiles().iter().filter(|_| is_next_wanted());
            Payload::Pyroscope(PyroscopePayload::new(profiles.cloned().collect()))
        }
        Payload::OtlpProfiles(request) => {
            let body = protos::profiles::select(&request.body, by_number);
            OtlpProfilesPayload::plain(protos::profiles::count(&body), body.into()).into()
        }
        Payload::Otlp(otlp) => {
            let (signal, body) = (otlp.signal(), otlp.bytes().ok()?);
            let mut parts = protos::split_except(signal, &body, SplitGranularity::Item, 0, |_| {
                u64::from(is_next_wanted())
            });
            let part = parts.pop()?;
            OtlpPayload::plain(signal, part.items, part.body).into()
        }
    })
}

#[cfg(test)]
mod tests {
    use protos::Signal;
    use serde_json::{Value, json};

    use super::*;
    use crate::{
        app::App,
        batch::{BatchContext, Labels, LokiEntry},
    };

    /// Returns the number of matching items and their text.
    fn filter(payload: &Payload, selector: &str, text: &str) -> Option<(u64, String)> {
        let parameters = FilterParameters {
            selector: selector.to_owned(),
            text: text.to_owned(),
            ..FilterParameters::default()
        };
        let batch = Batch {
            context: BatchContext::default(),
            payload: payload.clone(),
        };
        let matching = LiveFilter::new(&parameters).unwrap().apply(&batch)?;
        Some((matching.items(), App::describe(&matching)))
    }

    fn attributes(key: &str, value: &str) -> Value {
        json!([{ "key": key, "value": { "stringValue": value } }])
    }

    fn otlp(signal: Signal, request: &Value) -> Payload {
        let text = request.to_string();
        let budget = protos::Budget::for_bodies(text.len() as u64);
        let body = protos::json::to_protobuf(signal, text.as_bytes(), &budget).unwrap();
        OtlpPayload::plain(signal, protos::count_items(signal, &body), body.into()).into()
    }

    #[test]
    fn data_points_match_by_name_and_by_all_attributes() {
        let metric = |name: &str| {
            let points = ["200", "500"]
                .map(|code| json!({ "attributes": attributes("code", code), "asInt": "1" }));
            json!({ "name": name, "gauge": { "dataPoints": points } })
        };
        let resource = |service: &str| {
            json!({ "resource": { "attributes": attributes("service.name", service) },
                "scopeMetrics": [{ "metrics": [metric("visits"), metric("orders")] }] })
        };
        let request = json!({ "resourceMetrics": [resource("bank"), resource("shop")] });
        let payload = otlp(Signal::Metrics, &request);

        let selector = r#"orders{service_name="shop", code="500"}"#;
        let (items, text) = filter(&payload, selector, "").unwrap();
        assert_eq!(items, 1);
        assert!(
            text.contains("orders") && text.contains("Str(500)"),
            "{text}"
        );
        assert!(!text.contains("visits") && !text.contains("bank"), "{text}");
        assert_eq!(filter(&payload, "", "VISIT").unwrap().0, 4);
        assert_eq!(filter(&payload, "service.name=sho", ""), None);
    }

    #[test]
    fn lines_match_by_stream_metadata_and_content() {
        let stream = |app: &str| LokiStream {
            labels: Labels::from_iter([("app", app)]),
            entries: Vec::from_iter(["paid", "declined"].map(|line| LokiEntry {
                line: format!("{line} in {app}"),
                metadata: vec![("result".to_owned(), line.to_owned())],
                ..LokiEntry::default()
            })),
        };
        let payload = Payload::Loki(LokiPayload::new(vec![
            stream("shopping-cart"),
            stream("shop"),
        ]));
        for selector in [r#"{app="shop"} |= "decl""#, "app=shop result=declined"] {
            let (items, text) = filter(&payload, selector, "").unwrap();
            assert_eq!(items, 1, "{selector}");
            assert!(
                text.contains("declined in shop") && !text.contains("cart"),
                "{text}"
            );
        }
    }
}
