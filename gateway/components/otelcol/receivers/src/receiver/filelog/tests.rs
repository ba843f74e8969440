use support::testing::{decode, warnings};

use super::*;

const LEAST: &str = "include = [\"/var/log/*.log\"]\noutput { }\n";

#[test]
fn defaults_match_alloy() {
    let arguments: Arguments = decode(LEAST).unwrap();
    assert_eq!(arguments.start_at, StartAt::End);
    assert_eq!(arguments.poll_interval, Duration::from_millis(200));
    assert_eq!(arguments.force_flush_period, Duration::from_millis(500));
    assert_eq!(arguments.max_log_size.bytes(), 1 << 20);
    let attributes = arguments.about.for_path("/no/such/app.log");
    let expected = [("log.file.name".to_owned(), "app.log".into())];
    assert_eq!(attributes, expected.into_iter().collect());
}

#[test]
fn all_arguments_are_accepted() {
    let text = r#"
        include            = ["/var/log/*.log"]
        exclude            = ["/var/log/excluded.log"]
        exclude_older_than = "24h0m0s"
        ordering_criteria {
            regex    = "^(?P<timestamp>\\d{8})_(?P<severity>\\d+)_"
            top_n    = 12
            group_by = "severity"
            sort_by {
                sort_type = "timestamp"
                regex_key = "timestamp"
                ascending = true
                layout    = "%Y%m%d"
                location  = "UTC"
            }
            sort_by {
                sort_type = "numeric"
                regex_key = "severity"
                ascending = true
            }
        }
        poll_interval              = "10s"
        start_at                   = "beginning"
        max_log_size               = "10MiB"
        encoding                   = "utf-16"
        force_flush_period         = "5s"
        delete_after_read          = true
        include_file_record_number = true
        compression                = "gzip"
        header {
            pattern = "^HEADER .*$"
            metadata_operators = [{
                type  = "regex_parser",
                regex = "^HEADER env='(?P<env>[^ ]+)'",
            }]
        }
        multiline {
            line_start_pattern = "\\d{4}-\\d{2}-\\d{2}"
            omit_pattern       = true
        }
        preserve_leading_whitespaces = true
        include_file_owner_name      = true
        attributes                   = { host = "EXPR(env(\"HOSTNAME\"))" }
        operators = [{
            type  = "regex_parser",
            regex = "^(?P<timestamp>[^ ]+)",
            timestamp = {
                parse_from = "attributes.timestamp",
                layout     = "%Y-%m-%dT%H:%M:%S.%fZ",
                location   = "UTC",
            },
        }]
        output { }
    "#;

    assert_eq!(warnings::<Arguments>(text), Vec::<String>::new());
}

#[test]
fn invalid_arguments_are_rejected() {
    let operators = "operators = [{ type = \"time_parser\", parse_from = \"timestamp\" }]";
    for (text, words) in [
        (operators, "'parse_from' unrecognized prefix"),
        ("operators = [{ type = \"bogus\" }]", "operator 1"),
        ("max_concurrent_files = 0", "max_concurrent_files"),
        ("max_batches = -3", "max_batches"),
        ("encoding = \"webdings\"", "unsupported encoding 'webdings'"),
        ("compression = \"tar\"", "compression"),
        ("start_at = \"middle\"", "start_at"),
        ("delete_after_read = true", "delete_after_read"),
        ("poll_interval = \"0s\"", "poll_interval"),
        ("max_log_size = 0", "max_log_size"),
        ("attributes = { a = \"EXPR(1 +)\" }", "attributes"),
        ("multiline { }", "line_start_pattern"),
        (
            "multiline {\nline_start_pattern = \"a\"\nline_end_pattern = \"b\"\n}",
            "line_end_pattern",
        ),
        (
            "multiline {\nline_end_pattern = \"(\"\n}",
            "line_end_pattern",
        ),
        (
            "header {\npattern = \"a\"\nmetadata_operators = [{ type = \"noop\" }]\n}",
            "header",
        ),
        (
            "start_at = \"beginning\"\nheader {\npattern = \"a\"\nmetadata_operators = []\n}",
            "metadata_operator",
        ),
    ] {
        let error = decode::<Arguments>(&format!("{LEAST}{text}")).unwrap_err();
        assert!(error.contains(words), "{text}: {error}");
    }
}

#[test]
fn unknown_operator_settings_cause_warnings() {
    let text = format!("{LEAST}operators = [{{ type = \"noop\", fied = 1 }}]");
    let found = warnings::<Arguments>(&text);
    assert!(
        found.iter().any(|warning| warning.contains("noop.fied")),
        "{found:?}"
    );
}

#[tokio::test]
async fn operators_cannot_change_the_identity_of_a_container() {
    use engine::{
        batch::MemoryBudget, graph::Component as _, services::Services, telemetry::LogHandle,
    };

    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("0.log");
    std::fs::write(&path, "line\n").unwrap();
    let services = Services::new(MemoryBudget::new(64 << 20), LogHandle::start());
    services.open(wal::Wal::open(wal::Options::new(directory.path().join("wal"))).unwrap());
    let ctx = ComponentContext::alone("otelcol.receiver.filelog.pod", services);
    let mut output = ctx.input().output_tap();

    let text = format!(
        r#"include = [{path:?}]
        start_at = "beginning"
        operators = [{{type = "add", field = "resource.namespace", value = "other"}}]
        output {{ }}"#
    );
    let identity = BTreeMap::from([("namespace".to_owned(), "own".to_owned())]);
    let receiver = Component::build(decode(&text).unwrap(), ctx)
        .unwrap()
        .for_container(
            &OutputBlock::default(),
            &identity,
            "pod".to_owned(),
            CancellationToken::new(),
            RetainedFiles::default(),
        );
    tokio::spawn(Arc::new(receiver).run(CancellationToken::new()));

    let body = output.recv().await.unwrap().payload.otlp_body().unwrap();
    let resource = protos::resources(&body).next().unwrap();
    assert_eq!(resource.attribute("namespace").unwrap().to_text(), "own");
}
