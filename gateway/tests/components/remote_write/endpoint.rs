//! A mock remote write endpoint that decodes requests, checks them against the specification, and
//! has scripted responses.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use axum::{
    Router,
    body::Bytes,
    extract::State,
    http::{HeaderMap, HeaderName, StatusCode},
    response::{IntoResponse, Response},
};
use parking_lot::Mutex;
use protos::{
    otlp::Message,
    prometheus::messages::{v1, v2},
};
use test_support::wait_until;
use tokio::{net::TcpListener, task::JoinHandle};

/// A scripted response.
#[derive(Clone, Debug)]
pub(crate) struct ScriptedResponse {
    pub(crate) status: u16,
    pub(crate) body: &'static str,
    pub(crate) headers: Vec<(&'static str, String)>,
    /// Whether the data is stored, regardless of the status.
    pub(crate) keeps: bool,
}

impl ScriptedResponse {
    pub(crate) fn status(status: u16) -> Self {
        Self {
            status,
            body: "",
            headers: Vec::new(),
            keeps: false,
        }
    }
}

/// A sample, histogram or exemplar that arrived.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ReceivedItem {
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) timestamp: i64,
    pub(crate) value: ItemValue,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ItemValue {
    Sample {
        bits: u64,
        start: i64,
    },
    Histogram(Vec<u8>),
    Exemplar {
        bits: u64,
        labels: BTreeMap<String, String>,
    },
}

/// A decoded request.
#[derive(Clone, Debug)]
pub(crate) struct DecodedRequest {
    pub(crate) headers: HeaderMap,
    pub(crate) is_v2: bool,
    pub(crate) arrived: Vec<ReceivedItem>,
    /// The type and help text of each metric family.
    pub(crate) metadata: BTreeMap<String, (i32, String)>,
}

type Responder = Box<dyn Fn(&DecodedRequest) -> ScriptedResponse + Send>;

#[derive(Default)]
struct EndpointState {
    /// The next responses. After these, all requests succeed.
    script: Mutex<VecDeque<ScriptedResponse>>,
    /// An optional function that decides all responses.
    responder: Mutex<Option<Responder>>,
    taken: Mutex<Vec<DecodedRequest>>,
    /// All requests, including rejected ones.
    seen: Mutex<Vec<DecodedRequest>>,
    delay: Mutex<Duration>,
    in_flight: Mutex<(usize, usize)>,
    knows_v2: Mutex<bool>,
    /// Violations of the specification.
    faults: Mutex<Vec<String>>,
}

/// A running endpoint.
pub(crate) struct MockEndpoint {
    address: SocketAddr,
    shared: Arc<EndpointState>,
    serving: JoinHandle<()>,
}

impl Drop for MockEndpoint {
    fn drop(&mut self) {
        self.serving.abort();
        let faults = self.shared.faults.lock();
        if !std::thread::panicking() {
            assert!(faults.is_empty(), "{faults:?}");
        }
    }
}

impl MockEndpoint {
    pub(crate) async fn start() -> Self {
        Self::at("127.0.0.1:0".parse().unwrap()).await
    }

    pub(crate) async fn at(address: SocketAddr) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap();
        let shared = Arc::new(EndpointState::default());
        *shared.knows_v2.lock() = true;
        let router = Router::new()
            .fallback(handle_write)
            .with_state(shared.clone());
        let serving = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        Self {
            address,
            shared,
            serving,
        }
    }

    /// Makes the endpoint support only remote write 1.0.
    pub(crate) fn knows_v1_only(self) -> Self {
        *self.shared.knows_v2.lock() = false;
        self
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}/api/v1/push", self.address)
    }

    /// Sets the next responses.
    pub(crate) fn respond(&self, responses: impl IntoIterator<Item = ScriptedResponse>) {
        self.shared.script.lock().extend(responses);
    }

    /// Sets the function that decides all further responses.
    pub(crate) fn respond_with(
        &self,
        responder: impl Fn(&DecodedRequest) -> ScriptedResponse + Send + 'static,
    ) {
        *self.shared.responder.lock() = Some(Box::new(responder));
    }

    /// Delays each response.
    pub(crate) fn slow(&self, delay: Duration) {
        *self.shared.delay.lock() = delay;
    }

    pub(crate) fn taken(&self) -> Vec<DecodedRequest> {
        self.shared.taken.lock().clone()
    }

    pub(crate) fn seen(&self) -> Vec<DecodedRequest> {
        self.shared.seen.lock().clone()
    }

    /// The highest number of concurrent requests.
    pub(crate) fn max_concurrent_requests(&self) -> usize {
        self.shared.in_flight.lock().1
    }

    pub(crate) fn arrived(&self) -> Vec<ReceivedItem> {
        let request = self.taken().into_iter();
        request.flat_map(|request| request.arrived).collect()
    }

    /// Waits for exactly this many samples, histograms and exemplars.
    pub(crate) async fn until(&self, count: usize) -> Vec<ReceivedItem> {
        wait_until(async || self.arrived().len() >= count).await;
        let arrived = self.arrived();
        assert_eq!(arrived.len(), count, "{arrived:?}");
        arrived
    }
}

async fn handle_write(
    State(shared): State<Arc<EndpointState>>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let knows_v2 = *shared.knows_v2.lock();
    let content_type = headers["content-type"].to_str().unwrap().to_owned();
    if content_type.contains("v2.Request") && !knows_v2 {
        return StatusCode::UNSUPPORTED_MEDIA_TYPE.into_response();
    }

    let request = match decode_request(&headers, &content_type, &body) {
        Ok(request) => request,
        Err(fault) => {
            shared.faults.lock().push(fault);
            return StatusCode::IM_A_TEAPOT.into_response();
        }
    };
    shared.seen.lock().push(request.clone());

    {
        let mut in_flight = shared.in_flight.lock();
        in_flight.0 += 1;
        in_flight.1 = in_flight.1.max(in_flight.0);
    }
    let delay = *shared.delay.lock();
    tokio::time::sleep(delay).await;
    shared.in_flight.lock().0 -= 1;

    let scripted = shared.script.lock().pop_front();
    let judged = || {
        shared
            .responder
            .lock()
            .as_ref()
            .map(|responder| responder(&request))
    };
    let reply = scripted
        .or_else(judged)
        .unwrap_or_else(|| ScriptedResponse {
            keeps: true,
            ..ScriptedResponse::status(204)
        });

    let mut response = (StatusCode::from_u16(reply.status).unwrap(), reply.body).into_response();
    if reply.keeps {
        let counts = |predicate: fn(&ItemValue) -> bool| {
            let matching = request
                .arrived
                .iter()
                .filter(|arrived| predicate(&arrived.value));
            matching.count().to_string()
        };
        if knows_v2 {
            for (name, count) in [
                (
                    "samples",
                    counts(|value| matches!(value, ItemValue::Sample { .. })),
                ),
                (
                    "histograms",
                    counts(|value| matches!(value, ItemValue::Histogram(_))),
                ),
                (
                    "exemplars",
                    counts(|value| matches!(value, ItemValue::Exemplar { .. })),
                ),
            ] {
                let name = format!("x-prometheus-remote-write-{name}-written");
                let name: HeaderName = name.parse().unwrap();
                response.headers_mut().insert(name, count.parse().unwrap());
            }
        }
        store_request(&shared, request);
    }
    for (name, value) in reply.headers {
        response.headers_mut().insert(name, value.parse().unwrap());
    }
    response
}

/// Stores a request, and checks that each series is still in order.
fn store_request(shared: &EndpointState, request: DecodedRequest) {
    let mut all = shared.taken.lock();
    all.push(request);
    let mut last: HashMap<_, i64> = HashMap::new();
    let arrived = all.iter().flat_map(|request| &request.arrived);
    for sample in arrived.filter(|arrived| !matches!(arrived.value, ItemValue::Exemplar { .. })) {
        let before = last.insert(sample.labels.clone(), sample.timestamp);
        if before.is_some_and(|before| before > sample.timestamp) {
            let fault = format!("{:?} is out of order", sample.labels);
            shared.faults.lock().push(fault);
        }
    }
}

fn decode_request(
    headers: &HeaderMap,
    content_type: &str,
    body: &[u8],
) -> Result<DecodedRequest, String> {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let is_v2 = content_type == "application/x-protobuf;proto=io.prometheus.write.v2.Request";
    if !is_v2 && content_type != "application/x-protobuf" {
        return Err(format!("content type {content_type}"));
    }

    let version = header("x-prometheus-remote-write-version");
    let expected = if is_v2 { "2.0.0" } else { "0.1.0" };
    if version != Some(expected) || header("content-encoding") != Some("snappy") {
        return Err(format!("headers {headers:?}"));
    }
    if !header("user-agent").is_some_and(|agent| agent.starts_with("Corten/")) {
        return Err("no user agent".to_owned());
    }

    let plain = snap::raw::Decoder::new()
        .decompress_vec(body)
        .map_err(|error| error.to_string())?;
    let (arrived, metadata) = if !is_v2 {
        decode_v1(&v1::WriteRequest::decode(&*plain).map_err(|error| error.to_string())?)?
    } else {
        decode_v2(&v2::Request::decode(&*plain).map_err(|error| error.to_string())?)?
    };
    Ok(DecodedRequest {
        headers: headers.clone(),
        is_v2,
        arrived,
        metadata,
    })
}

type Read = (Vec<ReceivedItem>, BTreeMap<String, (i32, String)>);

fn decode_v1(request: &v1::WriteRequest) -> Result<Read, String> {
    let mut arrived = Vec::new();
    for series in &request.timeseries {
        let labels = series
            .labels
            .iter()
            .map(|l| (l.name.as_str(), l.value.as_str()));
        let labels = check_labels(labels)?;
        let exemplars = series.exemplars.iter().map(|exemplar| {
            let own = exemplar
                .labels
                .iter()
                .map(|l| (l.name.clone(), l.value.clone()));
            (own.collect(), exemplar.value, exemplar.timestamp)
        });
        push_items(
            &mut arrived,
            &labels,
            &series.samples,
            &series.histograms,
            exemplars,
        );
    }
    let metadata = request.metadata.iter().map(|family| {
        let name = family.metric_family_name.clone();
        (name, (family.kind, family.help.clone()))
    });
    Ok((arrived, metadata.collect()))
}

fn decode_v2(request: &v2::Request) -> Result<Read, String> {
    let symbols = &request.symbols;
    let mut sorted: Vec<_> = symbols.iter().collect();
    sorted.sort();
    sorted.dedup();
    if symbols.first().map(String::as_str) != Some("") || sorted.len() != symbols.len() {
        return Err(format!("symbols {symbols:?}"));
    }

    let text = |index: u32| {
        symbols
            .get(index as usize)
            .map(String::as_str)
            .ok_or("no symbol")
    };
    let pairs = |indexes: &[u32]| -> Result<Vec<(String, String)>, &str> {
        let pairs = indexes.chunks(2).map(|pair| match pair {
            [name, value] => Ok((text(*name)?.to_owned(), text(*value)?.to_owned())),
            _ => Err("odd references"),
        });
        pairs.collect()
    };

    let mut arrived = Vec::new();
    let mut metadata = BTreeMap::new();
    for series in &request.timeseries {
        let own = pairs(&series.labels_refs)?;
        let labels = check_labels(
            own.iter()
                .map(|(name, value)| (name.as_str(), value.as_str())),
        )?;
        let mut exemplars = Vec::new();
        for exemplar in &series.exemplars {
            let own = pairs(&exemplar.labels_refs)?.into_iter().collect();
            exemplars.push((own, exemplar.value, exemplar.timestamp));
        }
        push_items(
            &mut arrived,
            &labels,
            &series.samples,
            &series.histograms,
            exemplars.into_iter(),
        );
        if let Some(entry) = &series.metadata {
            let entry = (entry.kind, text(entry.help_ref)?.to_owned());
            metadata.insert(labels["__name__"].clone(), entry);
        }
    }
    Ok((arrived, metadata))
}

/// Checks that labels are sorted, unique and non-empty.
fn check_labels<'a>(
    labels: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<BTreeMap<String, String>, String> {
    let labels: Vec<_> = labels.collect();
    let is_sorted = labels.is_sorted_by(|(a, _), (b, _)| a < b);
    let has_values = labels
        .iter()
        .all(|(name, value)| !name.is_empty() && !value.is_empty());
    if is_sorted && has_values && !labels.is_empty() {
        Ok(labels
            .into_iter()
            .map(|(n, v)| (n.to_owned(), v.to_owned()))
            .collect())
    } else {
        Err(format!("labels {labels:?}"))
    }
}

fn push_items(
    arrived: &mut Vec<ReceivedItem>,
    labels: &BTreeMap<String, String>,
    samples: &[v1::Sample],
    histograms: &[protos::prometheus::messages::Histogram],
    exemplars: impl Iterator<Item = (BTreeMap<String, String>, f64, i64)>,
) {
    let mut one = |timestamp, value| {
        arrived.push(ReceivedItem {
            labels: labels.clone(),
            timestamp,
            value,
        });
    };
    for sample in samples {
        let bits = sample.value.to_bits();
        let start = sample.start_timestamp;
        one(sample.timestamp, ItemValue::Sample { bits, start });
    }
    for histogram in histograms {
        one(
            histogram.timestamp,
            ItemValue::Histogram(histogram.encode_to_vec()),
        );
    }
    for (labels, value, timestamp) in exemplars {
        let bits = value.to_bits();
        one(timestamp, ItemValue::Exemplar { bits, labels });
    }
}
