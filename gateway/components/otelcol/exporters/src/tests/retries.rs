//! The identity of retried writes, and the writes that find rejected items.

use otelcol_shared::s3::object_id;

use super::*;
use crate::write_id::WriteIds;

fn start_write_ids() -> WriteIds {
    let services = Services::new(MemoryBudget::new(BUDGET_BYTES), LogHandle::start());
    WriteIds::new(&ComponentContext::alone("test", services))
}

#[test]
fn only_a_retry_has_the_id_of_an_earlier_write() {
    let ids = start_write_ids();
    let request = span_request();
    let failed = ids.claim(&request, b"a").id;
    assert_eq!(start_write_ids().claim(&request, b"a").id, failed);
    assert_ne!(ids.claim(&request, b"b").id, failed);
    let other_tenant = ExportRequest {
        tenant: Tenant::new("other").unwrap(),
        ..span_request()
    };
    assert_ne!(ids.claim(&other_tenant, b"a").id, failed);

    let retry = ids.claim(&request, b"a");
    assert_eq!(retry.id, failed);
    assert_ne!(ids.claim(&request, b"a").id, failed);
    retry.confirm();
    assert_ne!(ids.claim(&request, b"a").id, failed);
}

#[test]
fn object_names_have_the_time_of_acceptance() {
    let id = start_write_ids().claim(&span_request(), b"a").id;
    for (name, time) in [
        (object_id::format_number(id), Some(2000)),
        (id.to_string(), Some(2000)),
        (u64::MAX.to_string(), None),
    ] {
        assert_eq!(
            object_id::parse_time(&format!("a_b/logs_{name}.json.gz")),
            time
        );
    }
}

#[tokio::test]
async fn influxdb_finds_rejected_points_with_three_writes() {
    let pair = [
        json!({ "timeUnixNano": "9", "asDouble": 1.5 }),
        json!({ "timeUnixNano": "1", "asInt": "1" }),
    ];
    let points: Vec<_> = pair.iter().cycle().take(200).collect();
    let metrics = json!([{ "name": "a b", "gauge": { "dataPoints": points } }]);
    let request = export_request(Signal::Metrics, "shop", metrics);
    let (valid, rejected): (Vec<u64>, Vec<u64>) = (0..200).partition(|item| item % 2 == 0);

    for cause in [
        "points beyond retention policy",
        r#"field type conflict: input field "gauge" on measurement "a b" is type integer, already exists as type float"#,
    ] {
        let error = (
            400,
            json!({ "error": format!("partial write: {cause} dropped=100") }),
        );
        for (status, remaining) in [(200, Vec::new()), (500, valid.clone())] {
            let responses = [error.clone(), error.clone(), (status, Json::Null)];
            let verdict =
                send_to_mock::<influxdb::Arguments>("", &responses, request.clone()).await;
            assert_eq!(item_outcomes(verdict), (rejected.clone(), remaining));
        }
    }
}

#[tokio::test]
async fn clickhouse_splits_an_insert_that_spans_too_many_days() {
    let responses = [
        (500, json!("Code: 497. Not enough privileges")),
        (
            500,
            json!("Code: 252. Too many partitions for single INSERT block"),
        ),
        (200, Json::Null),
        (503, Json::Null),
    ];
    let verdict =
        send_to_mock::<clickhouse::Arguments>("", &responses, logs_request("a", 4, &[])).await;

    assert_eq!(item_outcomes(verdict), (vec![], vec![2, 3]));
}
