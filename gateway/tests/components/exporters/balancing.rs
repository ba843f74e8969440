//! Load balancing: a trace always goes to the same backend, and a removed backend's backlog goes to
//! the others.

use std::{collections::BTreeSet, time::Duration};

use loadtest::{
    BodyEncoding, Signal,
    client::{ClientTarget, OtlpClient, OtlpProtocol, PreparedBody, SendOutcome},
    ports,
};
use protos::otlp::{
    ExportTraceServiceRequest, Message,
    trace::v1::{ResourceSpans, ScopeSpans, Span},
};
use test_support::{Gateway, eventually, until, wait_until};
use tokio::time::sleep;

use crate::exporters::backend::{MockBackend, grpc_ok};

const TRACES: u64 = 50;

fn configuration(receiver: &str, backends: &[String]) -> String {
    format!(
        r#"
otelcol.receiver.otlp "in" {{
	grpc {{
		endpoint = "{receiver}"
	}}

	output {{
		traces = [otelcol.exporter.loadbalancing.out.input]
	}}
}}

otelcol.exporter.loadbalancing "out" {{
	resolver {{
		static {{
			hostnames = {backends:?}
		}}
	}}

	protocol {{
		otlp {{
			client {{
				compression = "none"

				tls {{
					insecure = true
				}}
			}}
		}}
	}}
}}
"#
    )
}

/// Two spans of each trace, in one request.
fn request() -> PreparedBody {
    let span = |number: u64| Span {
        trace_id: [(number / 2).to_be_bytes(); 2].concat(),
        span_id: number.to_be_bytes().to_vec(),
        ..Span::default()
    };
    let scope_spans = vec![ScopeSpans {
        // Start above zero, because an all-zero ID is invalid.
        spans: (2..2 * TRACES + 2).map(span).collect(),
        ..ScopeSpans::default()
    }];
    let resource_spans = vec![ResourceSpans {
        scope_spans,
        ..ResourceSpans::default()
    }];
    let body = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
    PreparedBody::encoded(Signal::Traces, BodyEncoding::Identity, &body).unwrap()
}

/// The numbers of the spans that a backend has received.
fn spans(backend: &MockBackend) -> BTreeSet<u64> {
    let requests = backend.seen().into_iter().map(|seen| {
        // Skip the gRPC frame header: one flag byte and four length bytes.
        ExportTraceServiceRequest::decode(seen.body.slice(5..)).unwrap()
    });
    let resources = requests.flat_map(|request| request.resource_spans);
    let scopes = resources.flat_map(|resource| resource.scope_spans);
    let spans = scopes.flat_map(|scope| scope.spans);
    spans
        .map(|span| u64::from_be_bytes(span.span_id.try_into().unwrap()))
        .collect()
}

#[tokio::test]
async fn traces_stay_together_and_move_from_removed_backend() {
    let directory = tempfile::tempdir().unwrap();
    let free = ports::free(2).unwrap();
    let [receiver, gone] = [0, 1].map(|number| free[number].to_string());
    let one = MockBackend::start(grpc_ok).await;
    let two = MockBackend::start(grpc_ok).await;
    let [first, second] = [&one, &two].map(|backend| backend.address.to_string());
    let text = configuration(&receiver, &[first.clone(), second.clone(), gone]);
    let gateway = Gateway::start(directory.path(), &text, &[]).await.unwrap();
    let client = OtlpClient::new(ClientTarget::new(OtlpProtocol::Grpc, receiver.clone()));
    eventually(async || matches!(client.send(&request()).await, SendOutcome::Acked { .. })).await;
    until("both backends have their share", async || {
        !spans(&one).is_empty() && !spans(&two).is_empty()
    })
    .await;
    sleep(Duration::from_millis(500)).await;
    let ones = spans(&one);
    let twos = spans(&two);
    assert!(ones.is_disjoint(&twos));
    for spans in [&ones, &twos] {
        assert!(
            spans.iter().all(|span| spans.contains(&(span ^ 1))),
            "{spans:?}"
        );
    }
    let waiting = 2 * TRACES as usize - ones.len() - twos.len();
    assert!(waiting > 0, "nothing is queued for the third backend");

    let text = configuration(&receiver, &[first, second]);
    std::fs::write(directory.path().join("config.alloy"), text).unwrap();
    gateway.process.hang_up().unwrap();
    until("the backlog has reached the other backends", async || {
        spans(&one).len() + spans(&two).len() == 2 * TRACES as usize
    })
    .await;
    let still = spans(&one);
    let two = spans(&two);
    assert!(still.is_superset(&ones) && two.is_superset(&twos) && still.is_disjoint(&two));
    // Records are acknowledged in the queue shortly after they arrive.
    let mut queues: Vec<String> = Vec::new();
    let two_empty_queues = async || {
        let (_, metrics) = gateway.get("/metrics").await.unwrap();
        let lines = metrics
            .lines()
            .filter(|line| line.starts_with("corten_queue_items{"));
        queues = lines.map(str::to_owned).collect();
        queues.len() == 2 && queues.iter().all(|line| line.ends_with(" 0.0"))
    };
    assert!(
        wait_until(two_empty_queues).await,
        "the third queue still exists: {queues:?}"
    );
}

#[tokio::test]
async fn full_backend_queue_refuses_instead_of_dropping() {
    let directory = tempfile::tempdir().unwrap();
    let free = ports::free(2).unwrap();
    let [receiver, gone] = [0, 1].map(|number| free[number].to_string());
    let well = MockBackend::start(grpc_ok).await;
    let text = configuration(&receiver, &[well.address.to_string(), gone]);
    let text = text.replace("client {", "queue { queue_size = 1 }\nclient {");
    let _gateway = Gateway::start(directory.path(), &text, &[]).await.unwrap();
    let client = OtlpClient::new(ClientTarget::new(OtlpProtocol::Grpc, receiver));
    let is_taken = async || matches!(client.send(&request()).await, SendOutcome::Acked { .. });
    eventually(async || is_taken().await).await;
    until("the healthy backend has its share", async || {
        !spans(&well).is_empty()
    })
    .await;
    for _ in 0..5 {
        sleep(Duration::from_millis(100)).await;
        assert!(!is_taken().await);
    }
}
