//! The outcome of each store's responses. A row has the outcome, the status and the response.

use engine::net::client::BackendResponse;

use super::*;
use crate::s3_response::check_upload;

fn parse_rows(table: &str) -> impl Iterator<Item = (&str, u16, &str)> {
    table.trim().lines().map(|row| {
        let (outcome, rest) = row.trim().split_once(' ').unwrap();
        let (status, body) = rest.split_once(' ').unwrap();
        (outcome, status.parse().unwrap(), body)
    })
}

fn name_outcome(verdict: &DeliveryVerdict) -> &'static str {
    match verdict {
        DeliveryVerdict::Delivered => "stored",
        DeliveryVerdict::Itemized(outcomes) => match outcomes.rejected.first() {
            Some(rejected) => rejected.reason,
            None => name_outcome(&outcomes.verdict),
        },
        DeliveryVerdict::Rejected(_) => "bisect",
        DeliveryVerdict::TooLarge { .. } => "split",
        DeliveryVerdict::Retry { cause, .. } => match cause {
            RetryCause::Throttled => "defer",
            _ if cause.needs_operator() => "pause",
            _ if cause.may_have_stored() => "unknown",
            _ => "retry",
        },
        _ => panic!("{verdict:?}"),
    }
}

/// Responses of proxies, and messages that have a meaning only for other backends.
const COMMON: &str = r#"
    pause 200 <!DOCTYPE html><title>Sign in</title>
    pause 400 Client sent an HTTP request to an HTTPS server.
    pause 401 Unauthorized
    split 413 <html>Request Entity Too Large</html>
    retry 429 no org id; message too large
    unknown 500 out of order sample
    unknown 502 <html>Bad Gateway</html>
    retry 503 ingestion blocked for user
    unknown 507 Insufficient Storage
"#;

async fn check_table<A: ExporterArguments>(arguments: &str, table: &str) {
    let span = json!({ "traceId": "1".repeat(32), "spanId": "2".repeat(16), "name": "GET" });
    for (expected, status, body) in parse_rows(table).chain(parse_rows(COMMON)) {
        let address = mock_server(vec![(status, body.to_owned())]).await;
        let text = format!("{arguments}\nclient {{ endpoint = \"http://{address}\" }}");
        let verdict = build_backend::<A>(&text)
            .unwrap()
            .send(export_request(Signal::Traces, "shop", json!([span])))
            .await;

        assert_eq!(
            name_outcome(&verdict),
            expected,
            "{status} {body}: {verdict:?}"
        );
    }
}

#[tokio::test]
async fn elasticsearch_documents() {
    let table = r#"
        stored 409 version_conflict_engine_exception [1]: version conflict, document already exists (current version [1])
        invalid 400 document_parsing_exception [1:9] failed to parse field [a] of type [long]. Preview of field's value: 'pipeline with id'
        invalid 400 illegal_argument_exception Limit of total fields [1000] has been exceeded
        invalid 400 invalid_index_name_exception Invalid index name [A], must be lowercase
        retry 400 illegal_argument_exception Document ID is not supported in create/index operation request
        defer 400 index_closed_exception closed
        defer 400 illegal_argument_exception no write index is defined for alias [a]
        defer 400 illegal_argument_exception pipeline with id [p] does not exist
        defer 400 validation_exception Validation Failed: 1: this action would add [2] shards
        defer 403 cluster_block_exception index [a] blocked by: [FORBIDDEN/5/index read-only (api)];
        defer 403 cluster_block_exception index [a] blocked by: [FORBIDDEN/8/index write (api)];
        defer 403 security_exception action [indices:admin/auto_create] is unauthorized for user [u]
        defer 404 index_not_found_exception no such index [a]
        defer 429 cluster_block_exception index [a] blocked by: [TOO_MANY_REQUESTS/12/disk usage exceeded flood-stage watermark];
        defer 503 unavailable_shards_exception [a][0] primary shard is not active
        pause 403 cluster_block_exception blocked by: [FORBIDDEN/6/cluster read-only (api)];
        retry 429 es_rejected_execution_exception rejected execution of primary operation
        unknown 500 fail_processor_exception failed
    "#;
    for (expected, status, error) in parse_rows(table) {
        let (kind, reason) = error.split_once(' ').unwrap();
        let result = json!({ "status": status, "error": { "type": kind, "reason": reason } });
        let responses = [(200, json!({ "items": [{ "create": result }] }))];

        let routed =
            send_to_mock::<elasticsearch::Arguments>("", &responses, logs_request("a", 1, &[]))
                .await;
        assert_eq!(name_outcome(&routed), expected, "{error}");
        let fixed =
            send_to_mock::<opensearch::Arguments>("", &responses, logs_request("a", 1, &[])).await;
        assert_eq!(
            name_outcome(&fixed),
            expected.replace("defer", "pause"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn elasticsearch_requests() {
    let table = r#"
        unknown 200 {}
        pause 400 {"error":{"type":"action_request_validation_exception"}}
        retry 429 {"error":{"type":"circuit_breaking_exception"}}
    "#;
    check_table::<elasticsearch::Arguments>("", table).await;
}

#[tokio::test]
async fn influxdb_requests() {
    let table = r#"
        too_old 400 {"error":"partial write: points beyond retention policy dropped=1"}
        too_old 422 {"message":"failure writing points to database: partial write: dropped 1 points outside retention policy of duration 1h0m0s dropped=1 for database: d"}
        invalid 400 {"error":"partial write: field type conflict: input field \"a\" on measurement \"m\" is type integer, already exists as type float dropped=1"}
        invalid 400 {"error":"partial write: max-series-per-database limit exceeded: (1000000) dropped=1"}
        invalid 400 {"code":"invalid","message":"unable to parse 'database is required': invalid field format"}
        invalid 400 {"error":"partial write of line protocol occurred","data":[]}
        defer 400 {"error":"partial write: shard 3 is pending deletion dropped=1"}
        bisect 400 {"error":"another error"}
        pause 400 {"error":"database is required"}
        pause 404 {"error":"database not found: \"d\""}
        pause 500 {"error":"retention policy not found: r"}
        retry 500 {"error":"engine: cache-max-memory-size exceeded: (2/1)"}
        unknown 500 {"error":"timeout"}
        unknown 500 {"error":"partial write"}
    "#;
    check_table::<influxdb::Arguments>("", table).await;
}

#[tokio::test]
async fn splunkhec_requests() {
    let table = r#"
        stored 200 {"text":"Success","code":0}
        invalid 400 {"text":"Invalid data format","code":6,"invalid-event-number":0}
        invalid 400 {"text":"Error in handling indexed fields","code":15,"invalid-event-number":0}
        bisect 400 {"text":"Invalid data format","code":6}
        retry 400 {"text":"Incorrect index","code":7,"invalid-event-number":1}
        pause 400 {"text":"Data channel is missing","code":10,"invalid-event-number":0}
        pause 400 {"text":"Token disabled","code":22}
        pause 403 {"text":"Invalid token","code":4}
        retry 429 {"text":"HEC queue is at capacity and cannot process any more requests","code":26}
        unknown 500 {"text":"Internal server error","code":8}
        retry 503 {"text":"Server is busy","code":9,"invalid-event-number":0}
    "#;
    check_table::<splunkhec::Arguments>("splunk { token = \"t\" }", table).await;
}

#[tokio::test]
async fn clickhouse_requests() {
    let table = r#"
        retry 200 Code: 241. DB::Exception: Memory limit (total) exceeded
        unknown 200 Code: 1000. DB::Exception: I/O error
        unknown 400 Code: 27. DB::Exception: Cannot parse input
        pause 403 Code: 516. DB::Exception: default: Authentication failed
        pause 404 Code: 60. DB::Exception: Table otel.otel_traces does not exist
        unknown 408 Code: 159. DB::Exception: Wait for async insert timeout (120000 ms) exceeded
        retry 500 Code: 252. DB::Exception: Too many parts (3001)
        retry 500 Code: 252. DB::Exception: Too many partitions for single INSERT block
        unknown 500 Code: 319. DB::Exception: Unknown status, client must retry
        pause 500 Code: 497. DB::Exception: Not enough privileges
    "#;
    check_table::<clickhouse::Arguments>("create_schema = false", table).await;
}

#[tokio::test]
async fn zipkin_requests() {
    let table = r#"
        bisect 400 Malformed reading List<Span> from json
    "#;
    check_table::<zipkin::Arguments>("", table).await;
}

#[test]
fn s3_uploads() {
    let table = r#"
        defer 301 PermanentRedirect
        retry 400 RequestTimeout
        retry 400 BadDigest
        split 400 EntityTooLarge
        pause 400 ExpiredToken
        pause 400 InvalidStorageClass
        defer 403 AccessDenied
        pause 403 SignatureDoesNotMatch
        defer 404 NoSuchBucket
        retry 409 OperationAborted
        unknown 500 InternalError
        retry 503 SlowDown
    "#;
    for (expected, status, code) in parse_rows(table) {
        let response = BackendResponse {
            status: status.try_into().unwrap(),
            headers: http::HeaderMap::new(),
            body: format!("<?xml version=\"1.0\"?><Error><Code>{code}</Code></Error>").into(),
        };
        let outcome = |is_routed| name_outcome(&check_upload(&response, is_routed).unwrap_err());

        assert_eq!(outcome(true), expected, "{code}");
        assert_eq!(outcome(false), expected.replace("defer", "pause"), "{code}");
    }
}
