//! The addresses that nodes compare before a handoff.

use engine::delivery::Destination;

use super::build_backend;
use crate::{
    exporter::{awss3, clickhouse, elasticsearch, file, httplog, opensearch, s3logs, syslog},
    queued::ExporterArguments,
};

const CLIENT: &str = "client { endpoint = \"http://me:sesame@127.0.0.1:1/one\" }";

/// Checks that the address depends on each `one` in the arguments, but not on the password.
fn check_address<A: ExporterArguments>(text: &str) {
    let address = |text: &str| build_backend::<A>(text).unwrap().address();
    assert!(!address(text).urls.is_empty(), "{text}");
    let address = |text: &str| address(text).digest(None);
    let first = address(text);
    assert_eq!(first, address(&text.replace("sesame", "rotated")));
    for (start, word) in text.match_indices("one") {
        let mut changed = text.to_owned();
        changed.replace_range(start..start + word.len(), "two");
        assert_ne!(first, address(&changed), "{changed}");
    }
}

#[tokio::test]
async fn network_exporters_have_comparable_addresses() {
    check_address::<httplog::Arguments>(CLIENT);
    check_address::<clickhouse::Arguments>(&format!(
        "{CLIENT}\ndatabase = \"one\"\nlogs_table_name = \"one\""
    ));
    check_address::<elasticsearch::Arguments>(&format!(
        "{CLIENT}\nlogs_index = \"one\"\nadditional_endpoints = [\"http://127.0.0.1:2/one\"]"
    ));
    check_address::<opensearch::Arguments>(&format!("{CLIENT}\ndataset = \"one\""));
    check_address::<syslog::Arguments>("endpoint = \"one.localhost\"\nnetwork = \"udp\"");

    let bucket = "endpoint = \"http://127.0.0.1:1/one\"\ns3_bucket = \"one\"";
    check_address::<awss3::Arguments>(&format!(
        "s3_uploader {{\n{bucket}\ns3_prefix = \"one\"\n}}"
    ));
    check_address::<s3logs::Arguments>(&format!("{bucket}\npath = \"one/%{{index}}\""));
}

#[tokio::test]
async fn file_has_no_url() {
    let directory = tempfile::tempdir().unwrap();
    let text = format!("path = \"{}/out\"", directory.path().display());
    let backend = build_backend::<file::Arguments>(&text).unwrap();
    assert!(backend.address().urls.is_empty());
}
