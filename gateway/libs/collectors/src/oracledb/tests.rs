//! Tests of metrics files and rows. `gateway/tests/e2e/exporters_compare/test_oracledb.py`
//! tests sessions against a mock server.

use std::fs;

use tokio::net::TcpListener;

use super::*;
use crate::sql::ResultSet;

fn sample_lines(exposition: Exposition) -> Vec<String> {
    let text = exposition.finish();
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines.map(str::to_owned).collect()
}

fn render_metric(toml: &str, rows: &ResultSet) -> Result<Vec<String>, crate::BoxError> {
    let metrics = metric::from_toml(&format!("[[metric]]\nrequest = 'q'\n{toml}"))?;
    let mut exposition = Exposition::new();
    let mut page = ExpositionWriter::new(&mut exposition);
    let labels = [("database", "d")];
    metrics[0].write(rows, &labels, &mut SeenSeries::default(), &mut page)?;
    Ok(sample_lines(exposition))
}

#[test]
fn duplicate_rows_are_dropped() {
    let toml = "Context = 'c'\nLabels = ['Kind']\nMetricsDesc = { N = 'h' }";
    let rows = [&["a", "1.5"][..], &["a", "2"], &["-", "-"], &["b", "many"]];
    assert_eq!(
        render_metric(toml, &ResultSet::from_table(&["KIND", "N"], &rows)).unwrap(),
        [
            r#"oracledb_c_n{kind="a",database="d"} 1.5"#,
            r#"oracledb_c_n{kind="",database="d"} 0"#
        ]
    );
}

#[test]
fn fieldtoappend_ends_the_metric_name() {
    let toml = "labels = ['name']\nfieldtoappend = 'NAME'\nmetricsdesc.n = 'h'";
    let rows = [
        &["parse count (total)", "1"][..],
        &["User I/O", "2"],
        &["SQL*Net a-b\"}", "3"],
    ];
    assert_eq!(
        render_metric(toml, &ResultSet::from_table(&["NAME", "N"], &rows)).unwrap(),
        [
            r#"oracledb_parse_count_total{database="d"} 1"#,
            r#"oracledb_sqlnet_a_b__{database="d"} 3"#,
            r#"oracledb_user_io{database="d"} 2"#
        ]
    );
}

#[test]
fn histogram_buckets_are_sorted() {
    let toml = "metricsdesc.s = 'h'\nmetricstype.s = 'histogram'\nmetricsbuckets.s = { a = '20', b = 0.5 }";
    let rows = ResultSet::from_table(&["S", "COUNT", "A", "B"], &[&["70", "9", "8", "1"]]);
    assert_eq!(
        render_metric(toml, &rows).unwrap(),
        [
            r#"oracledb_s_bucket{database="d",le="0.5"} 1"#,
            r#"oracledb_s_bucket{database="d",le="20"} 8"#,
            r#"oracledb_s_bucket{database="d",le="+Inf"} 9"#,
            r#"oracledb_s_sum{database="d"} 70"#,
            r#"oracledb_s_count{database="d"} 9"#
        ]
    );
}

#[test]
fn invalid_definitions_are_reported() {
    let none = ResultSet::from_table(&["N"], &[]);
    let one = ResultSet::from_table(&["M"], &[&["1"]]);
    for (toml, rows, words) in [
        (
            "",
            &none,
            "metric definition number 1 is invalid: request and metricsdesc",
        ),
        ("= 1", &none, "line 3"),
        ("metricsdesc.n = 'h'", &none, "set ignorezeroresult"),
        ("metricsdesc.n = 'h'", &one, "the columns M"),
        ("metricsdesc.m = ''\nlabels = ['database']", &one, "label"),
        ("metricsdesc.m = ''\nquerytimeout = '5'", &one, "duration"),
        (
            "metricsdesc.m = ''\nmetricstype.m = 'histogram'",
            &one,
            "metricsbuckets",
        ),
    ] {
        let error = render_metric(toml, rows).unwrap_err().to_string();
        assert!(error.contains(words), "{toml}: {error}");
    }
    let toml = "metricsdesc.n = 'h'\nignorezeroresult = true";
    assert_eq!(render_metric(toml, &none).unwrap(), Vec::<String>::new());
}

#[tokio::test]
async fn files_override_and_invalid_file_keeps_last_contents() {
    let directory = tempfile::tempdir().unwrap();
    let [toml, yaml, absent] =
        ["a.toml", "b.yml", "c.toml"].map(|name| directory.path().join(name));
    let text = "\u{feff}[[metric]]\r\ncontext = 'process'\r\nrequest = 'mine;'\r\nmetricsdesc.count = 'h'\r\n";
    let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(&toml, wide).unwrap();
    let text = "metrics:\n- {context: b, request: more, metricsdesc: {n: h}, databases: [one]}";
    fs::write(&yaml, text).unwrap();
    let files = MetricsFiles::new(Some(absent.clone()), vec![toml.clone(), absent, yaml]);
    let default_count = MetricsFiles::new(None, Vec::new()).metrics().await.len();
    for next in ["[[broken", "metrics = 1", ""] {
        let metrics = files.metrics().await;
        let [.., mine, more] = &metrics[..] else {
            panic!("{metrics:?}")
        };
        assert_eq!((default_count, metrics.len()), (12, 13));
        assert_eq!((mine.sql(), more.sql()), ("mine", "more"));
        assert!(more.is_for("one") && !more.is_for("two") && mine.is_for("two"));
        fs::write(&toml, next).unwrap();
    }
    let metrics = files.metrics().await;
    assert!(metrics.iter().all(|metric| metric.sql() != "mine"));
}

#[tokio::test]
async fn hung_listener_is_down_and_retried_every_minute() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let text = format!("oracle://me:x@{}/s", listener.local_addr().unwrap());
    let no_credentials = LoginCredentials {
        user: "",
        password: "",
    };
    let oracle = OracleCollector::new(OracleOptions {
        databases: vec![DatabaseConfig {
            name: "d".to_owned(),
            labels: [("site".to_owned(), "a".to_owned())].into(),
            source: DataSource::parse(&text, no_credentials).unwrap(),
        }],
        default_metrics: None,
        custom_metrics: Vec::new(),
        query_timeout: Duration::from_secs(5),
    });

    let limit = Duration::from_millis(50);
    for _ in 0..4 {
        let mut exposition = Exposition::new();
        oracle.collect(limit, &mut exposition).await;
        let samples = sample_lines(exposition);
        for sample in [
            r#"oracledb_up{site="a",database="d"} 0"#,
            "oracledb_exporter_last_scrape_error 1",
        ] {
            assert!(samples.iter().any(|one| one == sample), "{samples:?}");
        }
    }

    let login_error = async || {
        let query = oracle.query_database(&oracle.targets[0], &[], Instant::now() + limit);
        query.await.unwrap_err().to_string()
    };
    assert!(login_error().await.contains("retrying every minute"));
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(61)).await;
    assert_eq!(login_error().await, "login timed out");
    assert!(login_error().await.contains("retrying every minute"));
}
