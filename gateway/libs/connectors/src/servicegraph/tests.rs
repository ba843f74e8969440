//! Tests of span pairing, with both spans, one span, and any arrival order.

use std::collections::BTreeMap;

use protos::otlp::trace::v1::{self, Status};
use rand::{Rng, SeedableRng, rngs::StdRng, seq::SliceRandom};

use super::*;
use crate::testing::{SECOND, build_span, encode_spans as body, last_values};

const SERVER: i32 = 2;
const CLIENT: i32 = 3;
const PRODUCER: i32 = 4;
const CONSUMER: i32 = 5;

fn test_settings() -> ServiceGraphSettings {
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    ServiceGraphSettings {
        dimensions: Vec::new(),
        database_names: names(&["db.name"]),
        peers: names(&["peer.service", "db.system"]),
        has_virtual_label: false,
        buckets: BucketLayout::Explicit(vec![0.01, 1.0]),
        waiting_max: 1000,
        wait: Duration::from_secs(2),
        instance: None,
    }
}

/// A request with one span, given its service, kind, ID and parent ID, and duration.
fn encode_one_span(
    service: &str,
    kind: i32,
    ids: [u8; 2],
    milliseconds: u64,
    attributes: &[(&str, &str)],
) -> Vec<u8> {
    body(
        &[("service.name", service)],
        vec![build_edge_span(kind, ids, milliseconds, attributes)],
    )
}

fn build_edge_span(
    kind: i32,
    [own, parent]: [u8; 2],
    milliseconds: u64,
    attributes: &[(&str, &str)],
) -> v1::Span {
    v1::Span {
        kind,
        span_id: vec![own; 8],
        parent_span_id: vec![parent; 8],
        ..build_span("GET", milliseconds, attributes)
    }
}

/// Records all requests at once and flushes `seconds` later.
fn record_and_flush(
    settings: ServiceGraphSettings,
    bodies: &[Vec<u8>],
    seconds: u64,
) -> BTreeMap<String, Vec<u64>> {
    let mut graph = ServiceGraph::new(Arc::new(settings), 0);
    for body in bodies {
        graph.ingest(body, SECOND);
    }
    last_values(&graph.flush((1 + seconds) * SECOND))
}

/// The key of a metric for the given client and server.
fn series_key(name: &str, client: &str, connection: &str, server: &str, more: &str) -> String {
    let labels = format!("client={client}{more} connection_type={connection}");
    let failed = "failed=Some(BoolValue(false))";
    format!(" | traces_service_graph_{name} | {labels} {failed} server={server}")
}

#[test]
fn spans_are_paired_in_any_order() {
    let mut bodies = [
        encode_one_span("shop", CLIENT, [1, 9], 500, &[]),
        encode_one_span("stock", SERVER, [2, 1], 5, &[]),
    ];
    for _ in 0..2 {
        assert_eq!(
            record_and_flush(test_settings(), &bodies, 0),
            BTreeMap::from([
                (
                    series_key("request_total", "shop", "", "stock", ""),
                    vec![1]
                ),
                (
                    series_key("request_client", "shop", "", "stock", ""),
                    vec![1, 0, 1, 0]
                ),
                (
                    series_key("request_server", "shop", "", "stock", ""),
                    vec![1, 1, 0, 0]
                ),
            ])
        );
        bodies.reverse();
    }
}

#[test]
fn clock_step_does_not_change_how_long_a_span_waits() {
    const DAY: u64 = 86_400 * SECOND;
    let peer = encode_one_span("a", CLIENT, [1, 9], 5, &[("peer.service", "mail")]);
    let key = series_key("request_total", "a", "virtual_node", "mail", "");
    for (before, after) in [(DAY, 2 * DAY), (2 * DAY, DAY)] {
        let mut graph = ServiceGraph::new(Arc::new(test_settings()), before);
        graph.ingest(&peer, before);
        graph.follow_clock_step(after.cast_signed() - before.cast_signed());
        assert!(!last_values(&graph.flush(after + SECOND)).contains_key(&key));
        assert!(last_values(&graph.flush(after + 2 * SECOND)).contains_key(&key));
    }
}

#[test]
fn request_fails_if_either_span_fails() {
    let mut failed = build_edge_span(SERVER, [2, 1], 5, &[]);
    failed.status = Some(Status {
        code: 2,
        ..Status::default()
    });
    let bodies = [
        encode_one_span("a", PRODUCER, [1, 9], 5, &[]),
        body(
            &[("service.name", "b")],
            vec![v1::Span {
                kind: CONSUMER,
                ..failed
            }],
        ),
    ];
    let series = record_and_flush(test_settings(), &bodies, 0);
    let failed = series
        .iter()
        .find(|(key, _)| key.contains("request_failed_total"));
    let (key, count) = failed.unwrap();
    assert!(
        key.contains("connection_type=messaging_system failed=Some(BoolValue(true))"),
        "{key}"
    );
    assert_eq!(*count, [1]);
}

#[test]
fn missing_side_becomes_virtual_node() {
    let requests = |settings: ServiceGraphSettings, body: Vec<u8>, seconds| {
        let series = record_and_flush(settings, &[body], seconds).into_iter();
        let mut series = series.filter(|(key, _)| key.contains("request_total"));
        series.next().map(|(key, _)| key)
    };
    let database = encode_one_span("a", CLIENT, [1, 9], 5, &[("db.name", "orders")]);
    let expected = series_key("request_total", "a", "database", "orders", "");
    assert_eq!(requests(test_settings(), database, 0), Some(expected));

    let peer = encode_one_span("a", CLIENT, [1, 9], 5, &[("peer.service", "mail")]);
    assert_eq!(
        requests(test_settings(), peer.clone(), 1),
        None,
        "the server span may still arrive"
    );
    let expected = series_key("request_total", "a", "virtual_node", "mail", "");
    assert_eq!(requests(test_settings(), peer.clone(), 2), Some(expected));
    let without = ServiceGraphSettings {
        peers: Vec::new(),
        ..test_settings()
    };
    assert_eq!(requests(without, peer, 2), None);

    let root = encode_one_span("a", SERVER, [1, 0], 5, &[]);
    let labelled = ServiceGraphSettings {
        has_virtual_label: true,
        ..test_settings()
    };
    let expected =
        series_key("request_total", "user", "virtual_node", "a", "") + " virtual_node=client";
    assert_eq!(requests(labelled, root, 0), Some(expected));
    // The client span exists, but was sent elsewhere.
    let child = encode_one_span("a", SERVER, [1, 9], 5, &[]);
    assert_eq!(requests(test_settings(), child, 2), None);
}

#[test]
fn dimensions_are_prefixed_by_side() {
    let settings = ServiceGraphSettings {
        dimensions: vec!["zone".to_owned()],
        ..test_settings()
    };
    let bodies = [
        encode_one_span("a", CLIENT, [1, 9], 5, &[("zone", "x")]),
        encode_one_span("b", SERVER, [2, 1], 5, &[("zone", "y")]),
    ];
    let series = record_and_flush(settings, &bodies, 0);
    let expected = series_key("request_total", "a", "", "b", " client_zone=x") + " server_zone=y";
    assert_eq!(series.get(&expected), Some(&vec![1]), "{series:?}");
}

#[test]
fn all_series_have_instance_label() {
    let settings = ServiceGraphSettings {
        instance: Some("node-1".to_owned()),
        ..test_settings()
    };
    let bodies = [
        encode_one_span("a", CLIENT, [1, 9], 5, &[]),
        encode_one_span("b", SERVER, [2, 1], 5, &[]),
        encode_one_span("c", CLIENT, [3, 9], 5, &[]),
    ];
    let series = record_and_flush(settings, &bodies, 2);
    assert!(series.len() > 3, "{series:?}");
    let has_name = |series: &String| series.contains("collector.instance.id=node-1");
    assert!(series.keys().all(has_name), "{series:?}");
}

#[test]
fn spans_over_store_limit_are_counted_as_dropped() {
    let settings = ServiceGraphSettings {
        waiting_max: 1,
        ..test_settings()
    };
    let bodies = [1, 2, 3].map(|id| encode_one_span("a", CLIENT, [id, 9], 5, &[]));
    let series = record_and_flush(settings, &bodies, 0);
    let key = " | traces_service_graph_dropped_spans_total | client=a connection_type= server=";
    assert_eq!(series, BTreeMap::from([(key.to_owned(), vec![2])]));
}

#[test]
fn each_request_is_counted_once_in_any_order() {
    for seed in 0..50 {
        let mut chance = StdRng::seed_from_u64(seed);
        let mut expected: BTreeMap<String, u64> = BTreeMap::new();
        let mut spans = Vec::new();
        for id in 1..chance.random_range(2..100) {
            let services = ["a", "b", "c"];
            let [client, server] = [(); 2].map(|()| services[chance.random_range(0..3)]);
            spans.push(encode_one_span(client, CLIENT, [id, 200], 5, &[]));
            spans.push(encode_one_span(server, SERVER, [100 + id, id], 5, &[]));
            *expected
                .entry(series_key("request_total", client, "", server, ""))
                .or_default() += 1;
        }
        spans.shuffle(&mut chance);
        let mut graph = ServiceGraph::new(Arc::new(test_settings()), 0);
        // All spans arrive before the first one expires.
        for (number, body) in (0..).zip(&spans) {
            graph.ingest(body, SECOND + number * 1_000_000);
        }
        let series = last_values(&graph.flush(10 * SECOND)).into_iter();
        let series = series
            .filter(|(key, _)| !key.contains("request_client") && !key.contains("request_server"));
        let series: BTreeMap<_, _> = series.map(|(key, value)| (key, value[0])).collect();
        assert_eq!(series, expected, "seed {seed}");
        assert!(graph.edges.is_empty() && graph.order.is_empty());
    }
}

#[test]
fn moved_spans_count_like_spans_that_stayed() {
    let settings = ServiceGraphSettings {
        dimensions: vec!["http_method".to_owned(), "peer.service".to_owned()],
        ..test_settings()
    };
    let failed = v1::Span {
        status: Some(Status {
            code: 2,
            ..Status::default()
        }),
        ..build_edge_span(CONSUMER, [4, 3], 10, &[])
    };
    let before = [
        encode_one_span("shop", CLIENT, [1, 9], 500, &[("http_method", "GET")]),
        body(&[("service.name", "mail")], vec![failed]),
        encode_one_span("shop", CLIENT, [5, 9], 1000, &[("db.system", "redis")]),
    ]
    .concat();
    let after = [
        encode_one_span("stock", SERVER, [2, 1], 5, &[]),
        encode_one_span("shop", PRODUCER, [3, 9], 5, &[]),
    ]
    .concat();

    let mut old_owner = ServiceGraph::new(Arc::new(settings.clone()), 0);
    old_owner.extend_wait(Duration::from_secs(3));
    old_owner.ingest(&before, SECOND);
    assert!(old_owner.flush(5 * SECOND).is_empty());
    assert!(old_owner.take_unpaired(&|_| None).is_empty());
    let (_, moved) = old_owner.take_unpaired(&|_| Some("b".to_owned())).remove(0);

    assert!(old_owner.flush(60 * SECOND).is_empty());
    assert_eq!(
        record_and_flush(settings.clone(), &[after.clone(), moved], 9),
        record_and_flush(settings, &[before, after], 9)
    );
}

#[test]
fn pair_is_flushed_under_the_revision_of_its_first_span() {
    let client = encode_one_span("shop", CLIENT, [1, 9], 5, &[]);
    let server = encode_one_span("stock", SERVER, [2, 1], 5, &[]);
    let mut graph = ServiceGraph::new(Arc::new(test_settings()), 0);
    graph.ingest(&client, SECOND);
    graph.select_revision(1, SECOND);
    graph.ingest(&server, SECOND);
    assert!(graph.flush(2 * SECOND).is_empty() && graph.holds_spans_of(0));

    graph.select_revision(0, SECOND);
    assert_eq!(
        last_values(&graph.flush(2 * SECOND)),
        record_and_flush(test_settings(), &[client, server], 1)
    );
    assert!(!graph.holds_spans_of(0));
}
