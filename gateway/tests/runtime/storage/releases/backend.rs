//! A backend for all protocols that accepts everything, and records the names of the items.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Router,
    body::Bytes,
    extract::{DefaultBodyLimit, State},
    http::{HeaderMap, Uri},
};
use parking_lot::Mutex;
use prost::Message;
use protos::prometheus::messages::v1::WriteRequest;

#[derive(Clone, Default)]
pub(super) struct ItemBackend {
    /// The items of each request, in the order of arrival.
    requests: Arc<Mutex<Vec<Vec<String>>>>,
}

impl ItemBackend {
    pub(super) async fn start(&self) -> String {
        let router = Router::new()
            .fallback(Self::receive)
            .layer(DefaultBodyLimit::disable())
            .with_state(self.clone());
        serve(router).await
    }

    /// An item must start with the request's tenant or `none`, and contain the URL's query.
    async fn receive(State(backend): State<Self>, uri: Uri, headers: HeaderMap, body: Bytes) {
        let decompress = || snap::raw::Decoder::new().decompress_vec(&body).unwrap();
        let items = match uri.path() {
            "/api/v1/write" => read_samples(&decompress()),
            "/loki/api/v1/push" => find_item_names(&decompress()),
            _ => find_item_names(&body),
        };
        let tenant = headers.get("x-scope-orgid").filter(|name| !name.is_empty());
        let tenant = tenant.map_or("none", |tenant| tenant.to_str().unwrap());
        // The query of a profile has its labels.
        let query = uri.query().filter(|_| uri.path() != "/ingest");
        let check_route = |item: String| {
            if item.split('/').next() == Some(tenant) && item.contains(query.unwrap_or_default()) {
                item
            } else {
                format!("sent to {uri} as {tenant}: {item}")
            }
        };
        let items = items.into_iter().map(check_route).collect();
        backend.requests.lock().push(items);
    }

    pub(super) fn requests(&self) -> Vec<Vec<String>> {
        self.requests.lock().clone()
    }

    pub(super) fn items(&self) -> Vec<String> {
        self.requests.lock().concat()
    }

    pub(super) fn assert_series_in_order(&self) {
        let items = self.items();
        let mut series = BTreeMap::<&str, Vec<u32>>::new();
        for item in items.iter().filter(|item| item.contains("/write-")) {
            let (name, number) = item.rsplit_once('/').unwrap();
            let numbers = series.entry(name).or_default();
            numbers.push(number.parse().unwrap());
        }
        for (name, numbers) in series {
            assert!(numbers.is_sorted(), "{name} is out of order: {numbers:?}");
        }
    }
}

/// Serves the router on loopback, and returns its URL.
pub(super) async fn serve(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    url
}

/// A sample's value is its number.
fn read_samples(body: &[u8]) -> Vec<String> {
    let mut items = Vec::new();
    for series in WriteRequest::decode(body).unwrap().timeseries {
        let label = series.labels.iter().find(|label| label.name == "item");
        let name = &label.unwrap().value;
        let values = series.samples.iter().map(|sample| sample.value);
        let numbers = values.filter(|value| !value.is_nan());
        items.extend(numbers.map(|number| format!("{name}/{number}")));
    }
    items
}

fn find_item_names(body: &[u8]) -> Vec<String> {
    String::from_utf8_lossy(body)
        .split("item:")
        .skip(1)
        .filter_map(|rest| Some(rest.split_once(';')?.0.to_owned()))
        .collect()
}
