//! The records that each exporter writes, and the verdicts for its backend's responses.

mod addresses;
mod responses;
mod retries;

use std::time::{Duration, UNIX_EPOCH};

use engine::{
    batch::{Codec, MemoryBudget, OtlpFrame, RequestMetadata, Tenant},
    delivery::{DeliveryVerdict, Destination, ExportRequest, RetryCause},
    graph::ComponentContext,
    services::Services,
    telemetry::LogHandle,
};
use protos::{Budget, Signal};
use serde_json::{Value as Json, json};
use support::testing::{decode, mock_server};

use crate::{
    exporter::{clickhouse, elasticsearch, file, influxdb, opensearch, splunkhec, syslog, zipkin},
    item::working_memory,
    queued::ExporterArguments,
    records::{RecordBackend, encode_request},
};

const BUDGET_BYTES: u64 = 8 << 20;
const CLIENT: &str = "client { endpoint = \"http://127.0.0.1:1\" }";

fn build_backend<A: ExporterArguments>(text: &str) -> Result<A::Backend, String> {
    let services = Services::new(MemoryBudget::new(BUDGET_BYTES), LogHandle::start());
    let ctx = ComponentContext::alone("test", services);
    decode::<A>(text)?
        .backend(&ctx)
        .map_err(|error| error.to_string())
}

fn json_attributes(pairs: &[(&str, &str)]) -> Json {
    pairs
        .iter()
        .map(|(key, value)| json!({ "key": key, "value": { "stringValue": value } }))
        .collect()
}

fn export_request(signal: Signal, service: &str, items: Json) -> ExportRequest {
    let (resources, scopes, entries) = match signal {
        Signal::Logs => ("resourceLogs", "scopeLogs", "logRecords"),
        Signal::Metrics => ("resourceMetrics", "scopeMetrics", "metrics"),
        Signal::Traces => ("resourceSpans", "scopeSpans", "spans"),
    };
    let resource = json!({ "attributes": json_attributes(&[("service.name", service)]) });
    let text =
        json!({ resources: [{ "resource": resource, scopes: [{ entries: items }] }] }).to_string();
    let body =
        protos::json::to_protobuf(signal, text.as_bytes(), &Budget::for_bodies(BUDGET_BYTES))
            .unwrap();
    ExportRequest {
        signal: signal.into(),
        items: protos::count_items(signal, &body),
        frame: OtlpFrame {
            codec: Codec::Identity,
            plain_length: body.len() as u64,
            bytes: body.into(),
        },
        preceding: Vec::new(),
        tenant: Tenant::default(),
        metadata: RequestMetadata::default(),
        accepted_at: UNIX_EPOCH + Duration::from_secs(2),
        again: false,
        attempt: 0,
    }
}

fn logs_request(service: &str, count: usize, pairs: &[(&str, &str)]) -> ExportRequest {
    let record =
        json!({ "body": { "stringValue": "a\n\"b\"" }, "attributes": json_attributes(pairs) });
    export_request(Signal::Logs, service, vec![record; count].into())
}

fn span_request() -> ExportRequest {
    let span = json!({
        "traceId": "1".repeat(32), "spanId": "2".repeat(16), "name": "GET", "kind": 3,
        "startTimeUnixNano": "1000", "endTimeUnixNano": "1500", "status": { "code": 2 },
        "attributes": json_attributes(&[("peer.service", "db")]),
        "events": [{ "name": "retry", "timeUnixNano": "2000" }],
    });
    export_request(Signal::Traces, "shop", json!([span]))
}

fn histogram_request() -> ExportRequest {
    let point =
        json!({ "count": "3", "sum": 4.5, "explicitBounds": [1], "bucketCounts": ["1", "2"] });
    export_request(
        Signal::Metrics,
        "a b",
        json!([{ "name": "h", "histogram": { "dataPoints": [point] } }]),
    )
}

fn encoded_body(backend: Result<RecordBackend, String>, request: &ExportRequest) -> String {
    let mut memory = working_memory(&MemoryBudget::new(BUDGET_BYTES), request);
    let records = encode_request(
        &*backend.unwrap().store,
        request.otlp().unwrap(),
        request,
        &mut memory,
    );
    String::from_utf8(records.unwrap().body).unwrap()
}

fn json_lines(text: &str) -> Vec<Json> {
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Sends a request to a mock with these responses.
async fn send_to_mock<A: ExporterArguments>(
    text: &str,
    responses: &[(u16, Json)],
    request: ExportRequest,
) -> DeliveryVerdict {
    let responses = responses
        .iter()
        .map(|(status, body)| (*status, body.to_string()));
    let address = mock_server(responses.collect()).await;
    let backend = build_backend::<A>(&format!(
        "{text}\nclient {{ endpoint = \"http://{address}\" }}"
    ))
    .unwrap();
    backend.send(request).await
}

/// The indexes of the rejected and the remaining items.
fn item_outcomes(verdict: DeliveryVerdict) -> (Vec<u64>, Vec<u64>) {
    let DeliveryVerdict::Itemized(outcomes) = verdict else {
        panic!("{verdict:?}")
    };
    (
        outcomes
            .rejected
            .into_iter()
            .flat_map(|group| group.indexes)
            .collect(),
        outcomes.remaining,
    )
}

fn elasticsearch_document(mode: &str, request: &ExportRequest) -> Json {
    let text = format!("{CLIENT}\nlogs_index = \"l\"\nmapping {{ mode = \"{mode}\" }}");
    json_lines(&encoded_body(
        build_backend::<elasticsearch::Arguments>(&text),
        request,
    ))
    .remove(1)
}

#[test]
fn elasticsearch_modes_name_their_fields() {
    let request = logs_request(
        "shop",
        1,
        &[("a", "1"), ("a.b", "2"), ("exception.type", "E")],
    );
    let raw = json!({
        "@timestamp": "1970-01-01T00:00:02.000000000Z", "Body": "a\n\"b\"",
        "Resource.service.name": "shop", "Scope.name": "", "Scope.version": "",
        "SeverityNumber": 0, "TraceFlags": 0, "a.value": "1", "a.b": "2", "exception.type": "E",
    });
    assert_eq!(elasticsearch_document("raw", &request), raw);
    let ecs = json!({
        "@timestamp": "1970-01-01T00:00:02.000000000Z", "message": "a\n\"b\"",
        "service": { "name": "shop" }, "agent": { "name": "otlp" },
        "a": { "value": "1", "b": "2" }, "error": { "type": "E" },
    });
    assert_eq!(elasticsearch_document("ecs", &request), ecs);
    let span = elasticsearch_document("none", &span_request());
    assert_eq!(span["Kind"], "SPAN_KIND_CLIENT");
    assert_eq!(span["Attributes.peer.service"], "db");
    assert_eq!(span["Attributes.data_stream.dataset"], "generic");
    assert_eq!(span["Events.retry.time"], "1970-01-01T00:00:00.000002000Z");
}

#[test]
fn tenant_attribute_replaces_the_clients_value() {
    let tagger = crate::tenant::TenantTagger {
        attribute: "data_stream.namespace".to_owned(),
        budget: MemoryBudget::new(BUDGET_BYTES),
    };
    for (tenant, index) in [
        ("a", "logs-generic.otel-a"),
        ("", "logs-generic.otel-default"),
    ] {
        let mut request = logs_request("shop", 1, &[("data_stream.namespace", "other")]);
        request.tenant = Tenant::new(tenant).unwrap();
        let _memory = tagger.tag(&mut request).unwrap();
        let text = encoded_body(build_backend::<elasticsearch::Arguments>(CLIENT), &request);
        assert_eq!(json_lines(&text)[0]["create"]["_index"], index);
    }
}

#[test]
fn nested_attribute_cannot_replace_the_tenant() {
    let tagger = crate::tenant::TenantTagger {
        attribute: "org.id".to_owned(),
        budget: MemoryBudget::new(BUDGET_BYTES),
    };
    let members = json_attributes(&[("id", "forged"), ("name", "kept")]);
    let nested = json!([{ "key": "org", "value": { "kvlistValue": { "values": members } } }]);
    let settings = format!("{CLIENT}\ntenant_attribute = \"org.id\"");

    for tenant in ["checkout", ""] {
        let record = json!({ "body": { "stringValue": "line" }, "attributes": nested });
        let mut request = export_request(Signal::Logs, "shop", json!([record]));
        request.tenant = Tenant::sanitize(tenant);
        let _memory = tagger.tag(&mut request).unwrap();

        let splunk = format!("{settings}\nsplunk {{ token = \"t\" }}");
        let mut documents = vec![
            encoded_body(build_backend::<splunkhec::Arguments>(&splunk), &request),
            encoded_body(build_backend::<opensearch::Arguments>(&settings), &request),
        ];
        for mode in ["otel", "ecs", "none", "raw"] {
            let settings = format!("{settings}\nmapping {{ mode = {mode:?} }}");
            documents.push(encoded_body(
                build_backend::<elasticsearch::Arguments>(&settings),
                &request,
            ));
        }

        for document in documents {
            assert!(!document.contains("forged"), "{document}");
            assert!(
                document.contains("kept") && document.contains(tenant),
                "{document}"
            );
        }
    }
}

#[test]
fn elasticsearch_routes_to_data_streams() {
    let request = logs_request("shop", 1, &[("data_stream.dataset", "My-App"), ("a", "b")]);
    let lines = json_lines(&encoded_body(
        build_backend::<elasticsearch::Arguments>(CLIENT),
        &request,
    ));
    assert_eq!(
        lines[0],
        json!({ "create": { "_index": "logs-my_app.otel-default" } })
    );
    let document = json!({
        "@timestamp": "1970-01-01T00:00:02Z", "observed_timestamp": "1970-01-01T00:00:02Z",
        "data_stream": { "type": "logs", "dataset": "my_app.otel", "namespace": "default" },
        "body": { "text": "a\n\"b\"" }, "attributes": { "a": "b" },
        "resource": { "attributes": { "service.name": "shop" } }, "scope": {},
    });
    assert_eq!(lines[1], document);

    let text = format!("{CLIENT}\ntraces_index = \"t\"\nlogstash_format {{ enabled = true }}");
    let lines = json_lines(&encoded_body(
        build_backend::<elasticsearch::Arguments>(&text),
        &span_request(),
    ));
    assert_eq!(lines[0]["create"]["_index"], "t-1970.01.01");
    assert_eq!(lines[1]["duration"], 500);
    assert_eq!(
        lines[2]["create"]["_index"],
        "logs-generic.otel-default-1970.01.01"
    );
    assert_eq!(lines[3]["event_name"], "retry");
}

#[test]
fn opensearch_fills_in_index_names() {
    let text = format!(
        "{CLIENT}\nlogs_index = \"l-%{{service.name}}-%{{x}}\"\nlogs_index_time_format = \"yy.MM\""
    );
    for (request, index) in [
        (logs_request("A/b", 1, &[]), "l-a_b-unknown-70.01"),
        (span_request(), "ss4o_traces-default-namespace"),
    ] {
        let lines = json_lines(&encoded_body(
            build_backend::<opensearch::Arguments>(&text),
            &request,
        ));
        assert_eq!(lines[0]["create"]["_index"], index);
    }
    for (argument, value) in [
        ("logs_index", "Logs"),
        ("logs_index", "%{a"),
        ("traces_index_time_format", "YYYY"),
    ] {
        let error =
            build_backend::<opensearch::Arguments>(&format!("{CLIENT}\n{argument} = {value:?}"))
                .err();
        assert!(error.unwrap().starts_with(argument), "{value}");
    }
}

#[tokio::test]
async fn bulk_response_decides_each_document() {
    let results = [
        (201, ""),
        (400, "mapper_parsing_exception"),
        (429, ""),
        (409, ""),
        (400, "index_closed_exception"),
    ];
    let items = results
        .map(|(status, kind)| json!({ "create": { "status": status, "error": { "type": kind } } }));
    let response = [(200, json!({ "items": items }))];
    let verdict =
        send_to_mock::<opensearch::Arguments>("", &response, logs_request("a", 5, &[])).await;
    assert_eq!(item_outcomes(verdict), (vec![1], vec![2, 4]));
    let verdict =
        send_to_mock::<opensearch::Arguments>("", &response, logs_request("a", 6, &[])).await;
    assert_eq!(verdict.retry_cause(), Some(RetryCause::Failed));
}

#[tokio::test]
async fn translation_stops_at_the_memory_budget() {
    let verdict = send_to_mock::<opensearch::Arguments>(
        "",
        &[],
        logs_request(&"x".repeat(50_000), 1000, &[]),
    )
    .await;
    assert!(
        matches!(verdict, DeliveryVerdict::TooLarge { .. }),
        "{verdict:?}"
    );
}

#[tokio::test]
async fn splunk_continues_after_an_invalid_event() {
    let invalid = json!({ "text": "Invalid data format", "code": 6, "invalid-event-number": 1 });
    let responses = [(400, invalid), (503, json!({ "code": 9 }))];
    let verdict = send_to_mock::<splunkhec::Arguments>(
        "splunk { token = \"t\" }",
        &responses,
        logs_request("a", 4, &[]),
    )
    .await;
    assert_eq!(item_outcomes(verdict), (vec![1], vec![2, 3]));
}

#[tokio::test]
async fn only_unsent_chunks_are_retried() {
    let responses = [(200, Json::Null), (429, Json::Null)];
    let verdict = send_to_mock::<influxdb::Arguments>(
        "payload_max_lines = 2",
        &responses,
        logs_request("a", 5, &[]),
    )
    .await;
    assert_eq!(item_outcomes(verdict), (vec![], vec![2, 3, 4]));
}

#[test]
fn splunk_events_have_metadata_and_no_token() {
    let splunk =
        || build_backend::<splunkhec::Arguments>(&format!("{CLIENT}\nsplunk {{ token = \"t\" }}"));
    let request = logs_request(
        "shop",
        1,
        &[
            ("com.splunk.index", "i"),
            ("com.splunk.hec.access_token", "secret"),
        ],
    );
    let event = json!({ "time": 2.0, "host": "unknown", "index": "i", "fields": { "service.name": "shop" }, "event": "a\n\"b\"" });
    assert_eq!(json_lines(&encoded_body(splunk(), &request)), [event]);
    let bucket = json!({ "service.name": "a b", "metric_type": "Histogram", "le": "+Inf", "metric_name:h_bucket": 3.0 });
    assert_eq!(
        json_lines(&encoded_body(splunk(), &histogram_request()))[3]["fields"],
        bucket
    );
}

#[test]
fn influxdb_writes_both_metric_schemas() {
    let lines = |version: u8| {
        let text = format!("{CLIENT}\nmetrics_schema = \"telegraf-prometheus-v{version}\"");
        encoded_body(
            build_backend::<influxdb::Arguments>(&text),
            &histogram_request(),
        )
    };
    assert_eq!(
        lines(1),
        "h,service.name=a\\ b count=3.0,sum=4.5,1=1.0,+Inf=3.0 2000000000\n"
    );
    let expected = "prometheus,service.name=a\\ b h_count=3.0,h_sum=4.5 2000000000\n\
                    prometheus,le=1,service.name=a\\ b h_bucket=1.0 2000000000\n\
                    prometheus,le=+Inf,service.name=a\\ b h_bucket=3.0 2000000000\n";
    assert_eq!(lines(2), expected);
}

#[test]
fn syslog_frames_each_record_as_one_message() {
    let request = logs_request(
        "a",
        1,
        &[
            ("hostname", "my host"),
            ("appname", "su"),
            ("priority", "999"),
        ],
    );

    for (argument, expected) in [
        (
            "",
            "<165>1 1970-01-01T00:00:02.000000Z my_host su - - - a#012\"b\"\n",
        ),
        (
            "enable_octet_counting = true",
            "58 <165>1 1970-01-01T00:00:02.000000Z my_host su - - - a\n\"b\"\n",
        ),
        (
            "protocol = \"rfc3164\"",
            "<165>Jan  1 00:00:02 my_host su: a#012\"b\"\n",
        ),
    ] {
        let text = format!("endpoint = \"::1\"\ntls {{ insecure = true }}\n{argument}");
        assert_eq!(
            encoded_body(build_backend::<syslog::Arguments>(&text), &request),
            expected
        );
    }
}

#[test]
fn syslog_header_has_the_severity_service_and_process() {
    let record = json!({ "severityNumber": 21, "attributes": json_attributes(&[("hostname", "web"), ("proc_id", "4242")]) });
    let request = export_request(Signal::Logs, "sshd", json!([record]));
    let text = "endpoint = \"::1\"\nnetwork = \"udp\"\nprotocol = \"rfc3164\"";

    assert_eq!(
        encoded_body(build_backend::<syslog::Arguments>(text), &request),
        "<162>Jan  1 00:00:02 web sshd[4242]:\n"
    );
}

#[tokio::test]
async fn file_is_rotated_when_its_format_changes() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("out");
    let mut contents = Vec::new();
    for argument in ["", "compression = \"zstd\"", "format = \"proto\"", ""] {
        let backend =
            build_backend::<file::Arguments>(&format!("path = {path:?}\n{argument}")).unwrap();
        for _ in 0..2 {
            assert_eq!(
                backend.send(span_request()).await,
                DeliveryVerdict::Delivered
            );
        }
        contents.push(std::fs::read(&path).unwrap());
    }

    let entries = std::fs::read_dir(directory.path()).unwrap();
    let mut stored: Vec<_> = entries
        .map(|entry| std::fs::read(entry.unwrap().path()).unwrap())
        .collect();
    stored.sort();
    contents.sort();
    assert_eq!(stored, contents);
}

#[test]
fn zipkin_span_has_endpoints_and_status() {
    let expected = json!({
        "traceId": "1".repeat(32), "id": "2".repeat(16), "kind": "CLIENT", "name": "GET",
        "timestamp": 1, "duration": 1,
        "localEndpoint": { "serviceName": "shop" }, "remoteEndpoint": { "serviceName": "db" },
        "annotations": [{ "timestamp": 2, "value": "retry" }],
        "tags": { "error": "true", "otel.status_code": "ERROR" },
    });
    assert_eq!(
        json_lines(&encoded_body(build_backend::<zipkin::Arguments>(CLIENT), &span_request())[1..]),
        [expected]
    );
}

#[tokio::test]
async fn grouped_files_stay_in_their_directory() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("out/*.json");
    let text = format!(
        "path = {path:?}\ngroup_by {{\nenabled = true\nresource_attribute = \"service.name\"\n}}"
    );
    let backend = build_backend::<file::Arguments>(&text).unwrap();
    assert_eq!(
        backend.send(logs_request("a/b", 2, &[])).await,
        DeliveryVerdict::Delivered
    );
    assert!(directory.path().join("out/a/b.json").is_file());
    for value in ["../b", ""] {
        assert_eq!(
            item_outcomes(backend.send(logs_request(value, 2, &[])).await),
            (vec![0, 1], vec![])
        );
    }
}

#[test]
fn clickhouse_rows_have_the_collectors_columns() {
    let row = |request: &ExportRequest| {
        let record = encoded_body(build_backend::<clickhouse::Arguments>(CLIENT), request);
        json_lines(&record[1..]).remove(0)
    };
    let log = row(&logs_request("shop", 1, &[("b", "1"), ("a", "2")]));
    assert_eq!(log["LogAttributes"].to_string(), r#"{"a":"2","b":"1"}"#);
    assert_eq!(log["ServiceName"], "shop");
    assert_eq!(log["Timestamp"], "1970-01-01T00:00:02Z");
    assert_eq!(row(&histogram_request())["TimeUnix"], log["Timestamp"]);
    assert_eq!(row(&span_request())["Events.Name"], json!(["retry"]));
    assert_eq!(row(&histogram_request())["BucketCounts"], json!([1, 2]));
}

#[tokio::test]
async fn clickhouse_retries_only_the_table_that_failed() {
    let points = json!({ "dataPoints": [{ "asInt": "1" }] });
    let metrics = json!([{ "name": "a", "sum": points }, { "name": "b", "gauge": points }]);
    let request = export_request(Signal::Metrics, "shop", metrics);
    let responses = [(200, json!({})), (503, json!({}))];
    let verdict =
        send_to_mock::<clickhouse::Arguments>("create_schema = false", &responses, request);
    assert_eq!(item_outcomes(verdict.await), (vec![], vec![0]));
}

#[tokio::test]
async fn error_text_does_not_override_the_status() {
    for text in [
        "[parent] Data too large, would be [2gb], which is larger than the limit",
        "unable to parse 'ingestion blocked for user'",
    ] {
        let verdict =
            send_to_mock::<opensearch::Arguments>("", &[(429, text.into())], span_request()).await;
        assert_eq!(verdict.retry_cause(), Some(RetryCause::Busy));
        assert!(verdict.message().contains(text), "{verdict:?}");
    }
}

#[test]
fn client_cannot_select_the_index_of_another_tenant() {
    let text = format!("{CLIENT}\ntenant_attribute = \"data_stream.namespace\"");
    let request = logs_request("a", 1, &[("elasticsearch.index", "logs-generic.otel-b")]);
    let lines = json_lines(&encoded_body(
        build_backend::<elasticsearch::Arguments>(&text),
        &request,
    ));
    assert_eq!(lines[0]["create"]["_index"], "logs-generic.otel-default");
}

#[test]
fn ecs_keeps_a_structured_body() {
    let body = json!({ "kvlistValue": { "values": json_attributes(&[("a", "b")]) } });
    let request = export_request(Signal::Logs, "a", json!([{ "body": body }]));
    assert_eq!(
        elasticsearch_document("ecs", &request)["message"],
        r#"{"a":"b"}"#
    );
}

#[test]
fn opensearch_renames_an_attribute_that_is_also_a_parent() {
    let request = logs_request("a", 1, &[("a", "1"), ("a-b", "2"), ("a.b", "3")]);
    let lines = json_lines(&encoded_body(
        build_backend::<opensearch::Arguments>(CLIENT),
        &request,
    ));
    let keys: Vec<_> = lines[1]["attributes"].as_object().unwrap().keys().collect();
    assert_eq!(keys, ["a.value", "a-b", "a.b", "data_stream"]);
}

#[test]
fn influxdb_logs_of_one_second_get_distinct_and_repeatable_times() {
    let mut times = std::collections::BTreeSet::new();
    for host in ["a", "b", "a"] {
        let lines = encoded_body(
            build_backend::<influxdb::Arguments>(CLIENT),
            &logs_request("shop", 100, &[("host", host)]),
        );
        for rest in lines.split("time_unix_nano=2000000000i ").skip(1) {
            times.insert(rest.lines().next().unwrap().parse::<u64>().unwrap());
        }
    }
    assert_eq!(times.range(2_000_000_000..3_000_000_000).count(), 200);
}

#[test]
fn influxdb_tenant_is_a_tag() {
    let text = format!("{CLIENT}\ntenant_attribute = \"tenant\"");
    let line = encoded_body(
        build_backend::<influxdb::Arguments>(&text),
        &logs_request("a", 1, &[("tenant", "t")]),
    );
    assert!(line.starts_with("logs,service.name=a,tenant=t "), "{line}");
}

#[test]
fn elasticsearch_maps_each_metric_type() {
    let exponential = json!({
        "zeroCount": "1", "positive": { "offset": 1, "bucketCounts": ["2", "0", "3"] },
        "negative": { "bucketCounts": ["4", "5"] },
    });
    let buckets =
        |bounds: Json, counts: Json| json!({ "explicitBounds": bounds, "bucketCounts": counts });
    let stored = |values: &[f64], counts: &[u64]| json!({ "values": values, "counts": counts });
    let hint =
        json!({ "arrayValue": { "values": [{ "stringValue": "aggregate_metric_double" }] } });
    let hints = json!([{ "key": "elasticsearch.mapping.hints", "value": hint }]);
    let totals = json!({ "count": "2", "sum": 3 });
    let summary = json!({ "sum": 3.0, "value_count": 2 });

    for (kind, temporality, point, template, value) in [
        (
            "gauge",
            0,
            json!({ "asDouble": 0 }),
            "gauge_double",
            json!(0.0),
        ),
        ("sum", 1, json!({ "asInt": "0" }), "gauge_long", json!(0)),
        ("sum", 2, json!({ "asInt": "7" }), "counter_long", json!(7)),
        ("summary", 0, totals.clone(), "summary", summary.clone()),
        (
            "histogram",
            1,
            json!({ "count": "2", "sum": 3, "attributes": hints }),
            "summary",
            summary,
        ),
        ("histogram", 1, totals, "histogram", stored(&[1.5], &[2])),
        (
            "histogram",
            1,
            buckets(json!([2, 4]), json!([1, 2, 3])),
            "histogram",
            stored(&[1.0, 3.0, 4.0], &[1, 2, 3]),
        ),
        (
            "histogram",
            1,
            buckets(json!([0]), json!([1, 2])),
            "histogram",
            stored(&[0.0], &[3]),
        ),
        (
            "exponentialHistogram",
            1,
            exponential,
            "histogram",
            stored(&[-3.0, -1.5, 0.0, 3.0, 12.0], &[5, 4, 1, 2, 3]),
        ),
    ] {
        let data = json!({ "aggregationTemporality": temporality, "isMonotonic": true, "dataPoints": [point] });
        let request = export_request(Signal::Metrics, "a", json!([{ "name": "m", kind: data }]));
        let lines = json_lines(&encoded_body(
            build_backend::<elasticsearch::Arguments>(CLIENT),
            &request,
        ));
        assert_eq!(lines[0]["create"]["_index"], "metrics-generic.otel-default");
        assert_eq!(
            lines[0]["create"]["dynamic_templates"]["metrics.m"],
            template
        );
        assert_eq!(lines[1]["metrics"]["m"], value);
    }
}

#[tokio::test]
async fn elasticsearch_point_conflict_is_delivered_only_for_a_retry() {
    let response = [(200, json!({ "items": [{ "create": { "status": 409 } }] }))];
    let verdict =
        send_to_mock::<elasticsearch::Arguments>("", &response, histogram_request()).await;
    assert_eq!(item_outcomes(verdict), (vec![0], vec![]));
    let retry = ExportRequest {
        again: true,
        ..histogram_request()
    };
    assert_eq!(
        send_to_mock::<elasticsearch::Arguments>("", &response, retry).await,
        DeliveryVerdict::Delivered
    );
}

#[tokio::test]
async fn splunk_delivers_only_after_indexer_acknowledgement() {
    let text = |timeout: &str| format!("splunk {{\ntoken = \"t\"\nack_timeout = {timeout:?}\n}}");
    let responses = [
        (200, json!({ "code": 0, "ackId": 3 })),
        (200, json!({ "acks": { "2": true, "3": false } })),
        (503, Json::Null),
        (200, json!({ "acks": { "3": true } })),
    ];
    for (timeout, count, is_delivered) in [("1m", 4, true), ("250ms", 2, false), ("0s", 1, true)] {
        let verdict = send_to_mock::<splunkhec::Arguments>(
            &text(timeout),
            &responses[..count],
            span_request(),
        )
        .await;
        assert_eq!(verdict == DeliveryVerdict::Delivered, is_delivered);
        assert_eq!(
            verdict.retry_cause(),
            (!is_delivered).then_some(RetryCause::Busy)
        );
    }
}

#[tokio::test]
async fn splunk_rejects_only_the_events_of_an_incorrect_index() {
    let incorrect = (
        400,
        json!({ "code": 7, "invalid-event-number": 1 }).to_string(),
    );
    let address = mock_server(vec![incorrect.clone(), (200, String::new()), incorrect]).await;
    let text = format!("splunk {{ token = \"t\" }}\nclient {{ endpoint = \"http://{address}\" }}");
    let backend = build_backend::<splunkhec::Arguments>(&text).unwrap();
    let records = ["a", "b", "a", "b"]
        .map(|index| json!({ "attributes": json_attributes(&[("com.splunk.index", index)]) }));
    let request = export_request(Signal::Logs, "a", json!(records));
    let verdict = backend.send(request.clone()).await;
    assert_eq!(verdict.retry_cause(), Some(RetryCause::Busy));
    assert_eq!(
        item_outcomes(backend.send(request).await),
        (vec![1, 3], vec![])
    );
}
