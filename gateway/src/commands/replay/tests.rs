//! Tests with a segment written by Prometheus's own code. It has 6,000 samples of one series in
//! records that span pages, and one histogram of each type.

use std::{io::Read, path::Path, sync::Arc, time::Duration};

use axum::{Router, http::StatusCode, routing::post};
use bytes::Bytes;
use clap::Parser;
use parking_lot::Mutex;
use prost::Message;
use protos::prometheus::messages::{
    Count, ZeroCount,
    v1::{Sample, WriteRequest},
};
use tokio::time::Instant;

use super::*;
use crate::cli::{Cli, Command};

fn sample_segment() -> Vec<u8> {
    let mut bytes = Vec::new();
    let packed = &include_bytes!("segment.gz")[..];
    flate2::read::GzDecoder::new(packed)
        .read_to_end(&mut bytes)
        .unwrap();
    bytes
}

fn parse_options(directory: &Path, more: &[&str]) -> ReplayOptions {
    let directory = directory.to_str().unwrap();
    let arguments = ["corten", "replay", directory]
        .into_iter()
        .chain(more.iter().copied());
    match Cli::parse_from(arguments).command {
        Command::Replay(options) => options,
        other => panic!("{other:?}"),
    }
}

/// The requests that a backend accepted.
type AcceptedRequests = Arc<Mutex<Vec<WriteRequest>>>;

/// Starts a mock backend that fails the first request, and rejects a retry within the initial
/// backoff. Like Prometheus, it then rejects any request with a sample that is not newer than
/// `newest` and all previously accepted samples.
async fn start_backend(mut newest: i64) -> (String, AcceptedRequests) {
    let accepted = AcceptedRequests::default();
    let recorded = accepted.clone();
    let mut first_request: Option<Instant> = None;
    let respond = move |body: Bytes| {
        let Some(failed_at) = first_request else {
            first_request = Some(Instant::now());
            return (StatusCode::SERVICE_UNAVAILABLE, "");
        };
        if failed_at.elapsed() < Duration::from_secs(1) {
            return (StatusCode::UNAUTHORIZED, "retried without a backoff");
        }

        let body = snap::raw::Decoder::new().decompress_vec(&body).unwrap();
        let request = WriteRequest::decode(&*body).unwrap();
        let samples = request.timeseries.iter().flat_map(|series| &series.samples);
        let times: Vec<i64> = samples.map(|sample| sample.timestamp).collect();
        if times.iter().any(|time| *time <= newest) {
            return (StatusCode::BAD_REQUEST, "out of order sample\n");
        }
        newest = times.into_iter().max().unwrap_or(newest);
        recorded.lock().push(request);
        (StatusCode::NO_CONTENT, "")
    };

    let respond = Arc::new(Mutex::new(respond));
    let router = Router::new().route(
        "/push",
        post(async move |body: Bytes| (respond.lock())(body)),
    );
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/push", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    (url, accepted)
}

const START_MILLIS: i64 = 1_767_312_000_000;

#[tokio::test]
async fn replays_only_samples_missing_from_backend() {
    let directory = tempfile::tempdir().unwrap();
    let wal = directory.path().join("wal");
    std::fs::create_dir(&wal).unwrap();
    std::fs::write(wal.join("00000000"), sample_segment()).unwrap();

    let (url, accepted) = start_backend(START_MILLIS + 1049).await;
    let flags = [
        url.as_str(),
        "--since=1767312000.999",
        "--label=job=other",
        "--label=cluster=eu",
    ];

    let sent = replay_segments(&parse_options(directory.path(), &flags))
        .await
        .unwrap();
    assert_eq!((sent.account.accepted, sent.unknown), (4950, 0));
    assert_eq!(sent.account.rejected["out_of_order"].samples, 50);
    assert_eq!(sent.newest, START_MILLIS + 5999);

    let accepted = accepted.lock();
    let samples = accepted.iter().flat_map(|request| &request.timeseries);
    let samples: Vec<_> = samples.flat_map(|series| &series.samples).collect();
    assert_eq!(samples.len(), 4950);
    for (sample, number) in samples.iter().zip(1050_i32..) {
        assert_eq!(
            (sample.timestamp, sample.value),
            (START_MILLIS + i64::from(number), f64::from(number) / 2.0)
        );
    }

    let labels = &accepted[0].timeseries[0].labels;
    let labels = labels.iter().map(|label| (&*label.name, &*label.value));
    assert_eq!(
        labels.collect::<Vec<_>>(),
        [("__name__", "m1"), ("cluster", "eu"), ("job", "shop")]
    );
}

#[tokio::test]
async fn series_with_equal_labels_are_merged() {
    let series = |job: &str, time: i64| TimeSeries {
        labels: vec![Label {
            name: "job".to_owned(),
            value: job.to_owned(),
        }],
        samples: vec![Sample {
            timestamp: time,
            ..Sample::default()
        }],
        ..TimeSeries::default()
    };
    let found = merge_duplicates(vec![series("b", 1), series("a", 2), series("b", 3)]);
    let times = found.iter().map(|series| {
        let times = series.samples.iter().map(|sample| sample.timestamp);
        times.collect::<Vec<_>>()
    });
    assert_eq!(times.collect::<Vec<_>>(), [vec![2], vec![1, 3]]);
}

/// Prometheus writes these records with `--enable-feature=st-storage`.
#[test]
fn decodes_samples_with_start_timestamps() {
    let value = 1.5_f64.to_be_bytes();
    let record = [
        // Zigzag encoding doubles the numbers.
        &[11, 10, 100, 80][..],
        &value,
        &[2, 20, 1],
        &value,
        &[1, 0, 2, 4],
        &value,
        &[0, 1, 0],
        &value,
    ]
    .concat();
    let Some(WalRecord::Samples(samples)) = record::read(&record) else {
        panic!("failed to decode the record");
    };
    let samples = samples
        .iter()
        .map(|(number, sample)| (*number, sample.timestamp, sample.start_timestamp));
    let expected = [(5, 50, 40), (6, 60, 40), (5, 50, 42), (5, 49, 0)];
    assert_eq!(samples.collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn decodes_histograms() {
    let segment = sample_segment();
    let records =
        SegmentRecords::new(&segment).map(|record| record::read(&record.unwrap()).unwrap());
    let histograms = records.filter_map(|record| match record {
        WalRecord::Histograms(histograms) => Some(histograms),
        _ => None,
    });
    let histograms: Vec<_> = histograms.flatten().collect();
    let [(2, whole), (3, float)] = &histograms[..] else {
        panic!("{histograms:?}");
    };

    assert_eq!(
        (whole.count, whole.zero_count),
        (Some(Count::Int(9)), Some(ZeroCount::Int(2)))
    );
    assert_eq!(
        (whole.schema, whole.sum, &*whole.positive_deltas),
        (1, 12.5, &[3, 1][..])
    );
    assert_eq!(
        (float.count, &*float.positive_counts),
        (Some(Count::Float(9.0)), &[3.0, 4.0][..])
    );
    assert_eq!(
        (
            float.positive_spans[0].offset,
            float.positive_spans[0].length
        ),
        (1, 2)
    );
}

#[test]
fn corruption_skips_rest_of_page() {
    let whole = sample_segment();
    let read = |bytes: &[u8]| {
        let (records, damage): (Vec<_>, Vec<_>) =
            SegmentRecords::new(bytes).partition(Result::is_ok);
        (records.len(), damage)
    };
    assert_eq!(read(&whole), (15, Vec::new()));
    // The last record is torn.
    assert!(read(&whole[..20_000]).1.is_empty());
    let mut corrupt = whole;
    corrupt[10_000] ^= 1;
    let (count, damage) = read(&corrupt);
    assert!(matches!(damage[..], [Err(at)] if at < 10_000), "{damage:?}");
    let (before, _) = read(&corrupt[..10_000]);
    assert!(before < count && count < 15, "{before} {count}");
}

#[test]
fn segments_are_read_in_order_from_last_checkpoint() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    assert!(
        segments::list_files(path)
            .unwrap_err()
            .to_string()
            .contains("no WAL segments")
    );
    for name in ["00000002", "00000003", "00000010", "00000004", "other"] {
        std::fs::write(path.join(name), "").unwrap();
    }
    for checkpoint in ["checkpoint.00000001", "checkpoint.00000003"] {
        std::fs::create_dir(path.join(checkpoint)).unwrap();
        std::fs::write(path.join(checkpoint).join("00000000"), "").unwrap();
    }
    let found = segments::list_files(path).unwrap();
    let expected = ["checkpoint.00000003/00000000", "00000004", "00000010"];
    assert_eq!(found, expected.map(|name| path.join(name)));
}
