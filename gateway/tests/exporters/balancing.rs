//! Load balancing: a trace always goes to the same backend, and a removed backend's backlog goes to
//! the others.

use std::{collections::BTreeSet, path::Path, time::Duration};

use loadtest::{
    Encoding, Signal,
    client::{Answer, Client, Prepared, Protocol, Target},
    fetch, ports,
    process::{Command, Process, Ready},
};
use protos::otlp::{
    ExportTraceServiceRequest, Message,
    trace::v1::{ResourceSpans, ScopeSpans, Span},
};
use tokio::time::{Instant, sleep};

use crate::backend::{Backend, grpc_ok};

/// A generous timeout for every operation.
const PATIENCE: Duration = Duration::from_secs(30);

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
fn request() -> Prepared {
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
    Prepared::encoded(Signal::Traces, Encoding::Identity, &body).unwrap()
}

/// The numbers of the spans that a backend has received.
fn spans(backend: &Backend) -> BTreeSet<u64> {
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

async fn until(what: &str, is_so: impl Fn() -> bool) {
    let holds = loadtest::testkit::holds(async || is_so());
    assert!(holds.await, "timed out waiting until {what}");
}

async fn start(folder: &Path, admin: &str) -> Process {
    let arguments = [
        "run".to_owned(),
        folder.join("config.alloy").display().to_string(),
        format!("--server.http.listen-addr={admin}"),
        format!("--storage.path={}", folder.join("data").display()),
    ];
    let mut process = Process::start(Command {
        program: env!("CARGO_BIN_EXE_corten").into(),
        arguments: arguments.into_iter().map(Into::into).collect(),
        environment: Vec::new(),
        log: folder.join("log"),
    })
    .unwrap();
    let ready = Ready::Http {
        address: admin.to_owned(),
        path: "/-/ready".to_owned(),
    };
    process.wait_ready(&ready, PATIENCE).await.unwrap();
    process
}

#[tokio::test]
async fn traces_stay_together_and_move_from_removed_backend() {
    let folder = tempfile::tempdir().unwrap();
    let free = ports::free(3).unwrap();
    let [admin, receiver, gone] = [0, 1, 2].map(|number| free[number].to_string());
    let (one, two) = (Backend::start(grpc_ok).await, Backend::start(grpc_ok).await);
    let [first, second] = [&one, &two].map(|backend| backend.address.to_string());
    let write = |backends: &[String]| {
        let text = configuration(&receiver, backends);
        std::fs::write(folder.path().join("config.alloy"), text).unwrap();
    };
    write(&[first.clone(), second.clone(), gone]);
    let process = start(folder.path(), &admin).await;
    let client = Client::new(Target::new(Protocol::Grpc, receiver.clone()));
    let deadline = Instant::now() + PATIENCE;
    while !matches!(client.send(&request()).await, Answer::Acked { .. }) {
        assert!(Instant::now() < deadline, "the gateway accepts no requests");
        sleep(Duration::from_millis(50)).await;
    }
    until("both backends have their share", || {
        !spans(&one).is_empty() && !spans(&two).is_empty()
    })
    .await;
    sleep(Duration::from_millis(500)).await;
    let (ones, twos) = (spans(&one), spans(&two));
    assert!(ones.is_disjoint(&twos));
    for spans in [&ones, &twos] {
        assert!(
            spans.iter().all(|span| spans.contains(&(span ^ 1))),
            "{spans:?}"
        );
    }
    let waiting = 2 * TRACES as usize - ones.len() - twos.len();
    assert!(waiting > 0, "nothing is queued for the third backend");

    write(&[first, second]);
    process.hang_up().unwrap();
    until("the backlog has reached the other backends", || {
        spans(&one).len() + spans(&two).len() == 2 * TRACES as usize
    })
    .await;
    let (still, two) = (spans(&one), spans(&two));
    assert!(still.is_superset(&ones) && two.is_superset(&twos) && still.is_disjoint(&two));
    // Records are acknowledged in the queue shortly after they arrive.
    let deadline = Instant::now() + PATIENCE;
    loop {
        let (_, metrics) = fetch::get(&admin, "/metrics").await.unwrap();
        let owed = metrics.lines();
        let owed = owed.filter(|line| line.starts_with("corten_queue_items{"));
        let owed: Vec<&str> = owed.collect();
        if owed.len() == 2 && owed.iter().all(|line| line.ends_with(" 0.0")) {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "the third queue still exists: {owed:?}"
        );
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn full_backend_queue_refuses_instead_of_dropping() {
    let folder = tempfile::tempdir().unwrap();
    let free = ports::free(3).unwrap();
    let [admin, receiver, gone] = [0, 1, 2].map(|number| free[number].to_string());
    let well = Backend::start(grpc_ok).await;
    let text = configuration(&receiver, &[well.address.to_string(), gone]);
    let text = text.replace("client {", "queue { queue_size = 1 }\nclient {");
    std::fs::write(folder.path().join("config.alloy"), text).unwrap();
    let _process = start(folder.path(), &admin).await;
    let client = Client::new(Target::new(Protocol::Grpc, receiver));
    let is_taken = async || matches!(client.send(&request()).await, Answer::Acked { .. });
    loadtest::testkit::eventually(async || is_taken().await).await;
    until("the healthy backend has its share", || {
        !spans(&well).is_empty()
    })
    .await;
    for _ in 0..5 {
        sleep(Duration::from_millis(100)).await;
        assert!(!is_taken().await);
    }
}
