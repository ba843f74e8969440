//! Runs the filters that join records. Their timeouts are too long to affect the results.

use serde_json::json;
use test_support::free_address;

use super::{BulkBackend, assert_documents, post, start};

#[tokio::test]
async fn concat_joins_each_stream_across_a_crash() {
    let directory = tempfile::tempdir().unwrap();
    let backend = BulkBackend::start().await;
    let port = free_address().port();
    let source = format!(
        "<source>;@type http;bind 127.0.0.1;port {port};format json;</source>;<filter app>;@type concat;key message;stream_identity_key id;multiline_start_regexp /^[A-Z]/;flush_interval 1h;</filter>;{}",
        backend.fluentd_match("app other")
    );
    let send = async |tag: &str, id: u8, message: &str| {
        let record = json!({"id": id, "message": message, "time": 1_234_567_890});
        assert_eq!(post(port, tag, &record.to_string()).await, 200);
    };

    let gateway = start(directory.path(), "fluentd", &source).await;
    send("app", 1, "A").await;
    send("app", 2, "B").await;
    send("app", 1, "\"a\"").await;
    gateway.kill().await.unwrap();

    let _gateway = start(directory.path(), "fluentd", &source).await;
    send("other", 1, "C").await;
    for (id, message) in [(2, "b"), (3, "stray"), (1, "Next"), (2, "Next")] {
        send("app", id, message).await;
    }

    backend
        .assert_messages(&["A\n\"a\"", "B\nb", "C", "stray"])
        .await;
    let documents = backend.receive(4).await;
    assert_eq!(documents[1]["id"], 2);
    assert!(
        documents[1]["@timestamp"]
            .as_str()
            .unwrap()
            .starts_with("2009-02-13T23:31:30")
    );
}

#[tokio::test]
async fn fluent_bit_adds_only_missing_line_breaks() {
    let source = [
        "[PARSER];Name json;Format json",
        "[MULTILINE_PARSER];Name trace;Type regex;Flush_Timeout 3600000",
        r#"Rule "start_state" "/^\d/" "cont";Rule "cont" "/^(?!\d)/" "cont""#,
        "[INPUT];Name tail;Path DIR/a.log;Read_from_Head on;Parser json",
        "[FILTER];Name multiline;Match *;multiline.key_content message;multiline.parser trace",
    ];
    let lines = ["1", "", "a", "2\n", "b\n", "3", "4"]
        .map(|message| json!({"message": message}).to_string() + "\n");

    let expected = ["1\n\na", "2\nb\n", "3"].map(|message| json!({"message": message}));
    assert_documents("fluentbit", &source.join(";"), &lines.concat(), &expected).await;
}
