//! The example in the sizing guide holds for a pipeline that edits its data.

use http::Method;
use serde_json::{Value, json};
use test_support::{Gateway, free_address, http_request};
use xxhash_rust::xxh3::xxh3_128;

const GUIDE: &str = include_str!("../../../../docs/operate/sizing.md");

const REQUESTS: u64 = 40;
const SPANS_PER_REQUEST: u64 = 250;

/// The number that precedes `unit` in the guide.
fn figure(unit: &str) -> u64 {
    let (before, _) = GUIDE.split_once(unit).unwrap();
    before.rsplit(' ').next().unwrap().parse().unwrap()
}

/// A span of an HTTP server, of about 800 bytes in protobuf. Each trace has five.
fn server_span(number: u64) -> Value {
    let id = |seed: u64| format!("{:032x}", xxh3_128(&seed.to_le_bytes()));
    let random = xxh3_128(&number.to_be_bytes()) as u64;
    let route = ["cart", "checkout", "products", "users"][(random % 4) as usize];
    let item = random % 1_000_000;
    let attributes = [
        ("http.request.method", "GET".to_owned()),
        ("http.route", format!("/api/v2/{route}/{{id}}")),
        ("http.response.status_code", "200".to_owned()),
        ("http.response.body.size", (random % 9000).to_string()),
        ("url.scheme", "https".to_owned()),
        ("url.path", format!("/api/v2/{route}/{item}")),
        ("server.address", format!("{route}.shop.svc.cluster.local")),
        ("client.address", format!("192.0.2.{}", random % 251)),
        ("network.protocol.version", "1.1".to_owned()),
        ("network.peer.port", (30_000 + random % 29_989).to_string()),
        ("thread.name", format!("http-nio-8080-exec-{}", random % 13)),
        (
            "code.function.name",
            format!("com.example.shop.{route}.web.ApiController.findById"),
        ),
        ("session.id", id(number / 5 + (1 << 40))),
        (
            "user_agent.original",
            format!(
                "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/{}.0.0.0 Safari/537.36",
                120 + random % 17
            ),
        ),
    ];
    let start = 1_767_780_000_000_000_000 + number * 16_000 + random % 15_991;
    json!({
        "traceId": id(number / 5),
        "spanId": id(number)[16..],
        "parentSpanId": id(number + 1)[16..],
        "name": format!("GET /api/v2/{route}/{{id}}"),
        "kind": 2,
        "startTimeUnixNano": start.to_string(),
        "endTimeUnixNano": (start + random % 90_000_001).to_string(),
        "attributes": attributes.map(|(key, value)| json!({ "key": key, "value": { "stringValue": value } })),
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_the_example_holds_an_outage_of_edited_spans() {
    let spans = REQUESTS * SPANS_PER_REQUEST;
    let [receiver, down] = [(); 2].map(|()| free_address());
    let configuration = format!(
        r#"tenancy {{ }}
        otelcol.receiver.otlp "in" {{
            http {{ endpoint = "{receiver}" }}
            output {{ traces = [otelcol.processor.transform.edit.input] }}
        }}
        otelcol.processor.transform "edit" {{
            trace_statements {{
                context    = "resource"
                statements = [`set(attributes["k8s.cluster.name"], "prod")`]
            }}
            output {{ traces = [otelcol.exporter.otlphttp.down.input] }}
        }}
        otelcol.exporter.otlphttp "down" {{
            client {{ endpoint = "http://{down}" }}
        }}"#
    );
    let directory = tempfile::tempdir().unwrap();
    let budget = format!("--storage.budget={}B", spans * figure(" bytes in the WAL"));
    let flags = [budget.as_str()];
    let gateway = Gateway::start(directory.path(), &configuration, &flags);
    let gateway = gateway.await.unwrap();

    let receiver = receiver.to_string();
    let headers = [("content-type", "application/json")];
    for request in 0..REQUESTS {
        let numbers = request * SPANS_PER_REQUEST..(request + 1) * SPANS_PER_REQUEST;
        let spans = Vec::from_iter(numbers.map(server_span));
        let body = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] });
        let response = http_request(
            &receiver,
            Method::POST,
            "/v1/traces",
            &headers,
            body.to_string(),
        );
        assert_eq!(response.await.unwrap().0, 200, "request {request}");
    }

    let (_, metrics) = gateway.get("/metrics").await.unwrap();
    let accepted = metrics
        .lines()
        .filter(|line| line.starts_with("corten_tenant_accepted_bytes_total{"))
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap());
    let span_bytes = accepted.sum::<u64>() / spans;
    let expected = figure(" bytes uncompressed");
    assert!(
        span_bytes.abs_diff(expected) <= expected / 10,
        "{span_bytes}"
    );
}
