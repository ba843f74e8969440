//! The spans of a trace arrive at any node while nodes are killed, join and leave. Sampled traces
//! are delivered complete, and no others are.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use axum::{Router, body::Bytes, routing::post};
use loadtest::{
    BodyEncoding, Signal,
    client::{ClientTarget, OtlpClient, OtlpProtocol, PreparedBody, SendOutcome},
    ports,
};
use parking_lot::Mutex;
use protos::otlp::{
    ExportTraceServiceRequest, Message,
    trace::v1::{ResourceSpans, ScopeSpans, Span, Status},
};
use test_support::{TIMEOUT, until};
use tokio::{net::TcpListener, sync::watch, task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::cluster::nodes::{TestCluster, TestNode, until_active};

pub(crate) const CONFIGURATION: &str = r#"
otelcol.receiver.otlp "in" {
	grpc {
		endpoint = sys.env("GRPC")
	}

	output {
		traces = [otelcol.processor.tail_sampling.errors.input]
	}
}

otelcol.processor.tail_sampling "errors" {
	decision_wait = "10s"

	policy {
		name = "errors"
		type = "status_code"

		status_code {
			status_codes = ["ERROR"]
		}
	}

	clustering {
		enabled = true
	}

	output {
		traces = [otelcol.exporter.otlphttp.out.input]
	}
}

otelcol.exporter.otlphttp "out" {
	client {
		endpoint    = "http://" + sys.env("BACKEND")
		compression = "none"
	}

	retry_on_failure {
		initial_interval = "100ms"
		max_interval     = "1s"
	}
}
"#;

/// The initial and the maximum number of nodes.
const NODES: usize = 3;
const NODES_MAX: usize = 4;

/// Spans per trace. Each is sent separately, to a different node.
const SPANS: u64 = 4;

/// One in this many traces has a span with an error.
const ERRORS: u64 = 3;

/// The time between the first and the last span of a trace.
const LENGTH: Duration = Duration::from_millis(1500);

/// The delay before a retry.
pub(crate) const PAUSE: Duration = Duration::from_millis(50);

/// The spans that have arrived, by trace.
pub(crate) type Arrived = Arc<Mutex<BTreeMap<u64, BTreeSet<u64>>>>;

/// A backend that records the spans it receives.
pub(crate) async fn backend(address: SocketAddr, tasks: &mut JoinSet<()>) -> Arrived {
    let arrived = Arrived::default();
    let listener = TcpListener::bind(address).await.unwrap();
    let take = {
        let arrived = arrived.clone();
        move |body: Bytes| async move {
            let request = ExportTraceServiceRequest::decode(body).unwrap();
            let scopes = request
                .resource_spans
                .into_iter()
                .flat_map(|resource| resource.scope_spans);
            let mut arrived = arrived.lock();
            for span in scopes.flat_map(|scope| scope.spans) {
                let trace = u64::from_be_bytes(span.trace_id[8..].try_into().unwrap());
                let number = u64::from_be_bytes(span.span_id.try_into().unwrap());
                arrived.entry(trace - 1).or_default().insert(number - 1);
            }
        }
    };
    let router = Router::new().route("/v1/traces", post(take));
    tasks.spawn(async move { axum::serve(listener, router).await.unwrap() });
    arrived
}

/// A request with one span of a trace.
pub(crate) fn request(trace: u64, number: u64) -> PreparedBody {
    request_of(vec![span(trace, number)])
}

pub(crate) fn span(trace: u64, number: u64) -> Span {
    let has_error = trace.is_multiple_of(ERRORS) && trace % SPANS == number;
    // An all-zero ID is invalid.
    let mut trace_id = (trace + 1).to_le_bytes().to_vec();
    trace_id.extend((trace + 1).to_be_bytes());
    Span {
        trace_id,
        span_id: (number + 1).to_be_bytes().to_vec(),
        status: Some(Status {
            code: if has_error { 2 } else { 1 },
            ..Status::default()
        }),
        ..Span::default()
    }
}

pub(crate) fn request_of(spans: Vec<Span>) -> PreparedBody {
    let scope_spans = vec![ScopeSpans {
        spans,
        ..ScopeSpans::default()
    }];
    let resource_spans = vec![ResourceSpans {
        scope_spans,
        ..ResourceSpans::default()
    }];
    let body = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
    PreparedBody::encoded(Signal::Traces, BodyEncoding::Identity, &body).unwrap()
}

/// Retries a span until a node accepts it.
async fn send(clients: &[OtlpClient], trace: u64, number: u64) {
    let request = request(trace, number);
    for node in trace + number.. {
        let client = &clients[node as usize % clients.len()];
        match client.send(&request).await {
            SendOutcome::Acked { .. } => return,
            _ => sleep(PAUSE).await,
        }
    }
}

/// Sends traces until stopped, and returns their number.
async fn load(
    addresses: Vec<SocketAddr>,
    started: watch::Sender<u64>,
    stop: CancellationToken,
) -> u64 {
    let client = |address: SocketAddr| {
        OtlpClient::new(ClientTarget::new(OtlpProtocol::Grpc, address.to_string()))
    };
    let clients: Arc<Vec<OtlpClient>> = Arc::new(addresses.into_iter().map(client).collect());
    let mut sending = JoinSet::new();
    let mut traces = 0;
    while !stop.is_cancelled() {
        let clients = clients.clone();
        let trace = traces;
        sending.spawn(async move {
            for number in 0..SPANS {
                send(&clients, trace, number).await;
                sleep(LENGTH / SPANS as u32).await;
            }
        });
        traces += 1;
        started.send_replace(traces);
        sleep(Duration::from_millis(20)).await;
    }
    while let Some(sent) = sending.join_next().await {
        sent.unwrap();
    }
    traces
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn sampled_traces_stay_complete_through_membership_changes() {
    let free = ports::free(NODES_MAX + 1).unwrap();
    let (out, grpc) = free.split_first().unwrap();
    let mut tasks = JoinSet::new();
    let arrived = backend(*out, &mut tasks).await;
    let cluster = TestCluster::new(NODES_MAX, CONFIGURATION);
    let launch = |index: usize| {
        let environment = [("GRPC", grpc[index]), ("BACKEND", *out)]
            .map(|(name, address)| (name.to_owned(), address.to_string().into()));
        cluster.launch_with(index, &format!("node-{index}"), &[], environment.into())
    };
    let mut nodes: Vec<TestNode> = (0..NODES).map(launch).collect();
    for node in &mut nodes {
        node.ready().await;
    }
    until_active(&nodes).await;

    let stop = CancellationToken::new();
    let (counter, mut started) = watch::channel(0);
    let load = tokio::spawn(load(grpc[..NODES].to_vec(), counter, stop.clone()));
    let mut after_traces = async |count: u64| {
        let goal = *started.borrow() + count;
        started.wait_for(|traces| *traces >= goal).await.unwrap();
    };
    after_traces(200).await;
    nodes[1].process.kill().await.unwrap();
    after_traces(50).await;
    nodes[1].process.restart().unwrap();
    nodes[1].ready().await;
    after_traces(100).await;
    nodes.push(launch(NODES));
    nodes[NODES].ready().await;
    until_active(&nodes).await;
    after_traces(200).await;
    // A node leaves gracefully with undecided traces. It delivers its last sampled ones after a
    // restart.
    nodes[0].process.terminate(TIMEOUT).await.unwrap();
    after_traces(150).await;
    stop.cancel();
    let sent = load.await.unwrap();
    nodes[0].process.restart().unwrap();

    let sampled = |trace: &u64| trace.is_multiple_of(ERRORS);
    let missing = || {
        let arrived = arrived.lock();
        let is_whole = |trace: &u64| {
            arrived
                .get(trace)
                .is_some_and(|it| it.len() as u64 == SPANS)
        };
        (0..sent)
            .filter(sampled)
            .filter(|trace| !is_whole(trace))
            .collect::<Vec<u64>>()
    };
    until("all sampled traces are whole", async || {
        missing().is_empty()
    })
    .await;
    let arrived = arrived.lock();
    let unexpected: Vec<&u64> = arrived.keys().filter(|trace| !sampled(trace)).collect();
    assert_eq!(
        unexpected,
        Vec::<&u64>::new(),
        "of {sent} traces, these were delivered although they were not sampled"
    );
}
