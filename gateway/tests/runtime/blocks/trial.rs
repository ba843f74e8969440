//! "Try a change" shows, runs and copies the real block, without its secrets.

use http::Method;
use test_support::{Gateway, capture, corten, free_address, http_request};
use url::form_urlencoded;

const MASKING: &str = r#"loki.process "a" {
	forward_to = []

	stage.json {
		expressions = {token_type = "auth.token_type"}
	}

	stage.replace {
		expression = "password: (\\S+)"
		replace    = "-"
	}

	stage.replace {
		expression = "\"password\":\\s*\"([^\"]*)\""
		replace    = "-"
	}

	stage.replace {
		expression = "https://[a-z]+:([^@]+)@"
		replace    = "-"
	}
}
"#;

/// The text of the textarea with this name.
fn textarea(page: &str, name: &str) -> String {
    let (_, rest) = page.split_once(&format!("name=\"{name}\"")).unwrap();
    let (_, rest) = rest.split_once(">\n").unwrap();
    let (text, _) = rest.split_once("</textarea>").unwrap();
    text.replace("&quot;", "\"")
}

async fn run_trial(gateway: &Gateway, id: &str, fields: &[(&str, &str)]) -> String {
    let form = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(fields)
        .finish();
    let path = format!("/try/{id}");
    let response = http_request(&gateway.admin, Method::POST, &path, &[], form);
    let (status, page) = response.await.unwrap();
    assert_eq!(status, 200, "{page}");
    page
}

#[tokio::test]
async fn masking_rules_are_shown_and_run_as_written() {
    let directory = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(directory.path(), MASKING, &[])
        .await
        .unwrap();
    let (_, page) = gateway.get("/try/loki.process.a").await.unwrap();
    let block = textarea(&page, "block");
    assert_eq!(block.trim_end(), MASKING.trim_end());

    let input = "{job=\"a\"} password: hunter2 https://me:hunter3@host";
    let fields = [("block", block.as_str()), ("input", input)];
    let page = run_trial(&gateway, "loki.process.a", &fields).await;
    let (_, outcome) = page.split_once("id=\"outcome\"").unwrap();
    assert_eq!(
        outcome.matches("password: - https://me:-@host").count(),
        2,
        "{outcome}"
    );

    let page = run_trial(&gateway, "loki.process.a", &fields[..1]).await;
    assert!(page.contains("because the input is empty"), "{page}");
}

#[tokio::test]
async fn copy_with_a_hidden_value_loads_only_after_it_is_filled_in() {
    let directory = tempfile::tempdir().unwrap();
    let configuration = r#"loki.process "a" {
        forward_to = []
        stage.static_labels { values = {api_token = "Zq7x"} }
    }"#;
    let gateway = Gateway::start(directory.path(), configuration, &[])
        .await
        .unwrap();
    let (_, page) = gateway.get("/try/loki.process.a").await.unwrap();
    let block = textarea(&page, "block");

    let fields = [("block", block.as_str()), ("input", "{job=\"a\"} line")];
    let tried = run_trial(&gateway, "loki.process.a", &fields).await;
    assert_eq!(tried.matches("<li class=\"same\">").count(), 2, "{tried}");
    assert!(tried.contains("in place of a hidden value"), "{tried}");
    assert!(!page.contains("Zq7x") && !tried.contains("Zq7x"), "{tried}");

    let copy = directory.path().join("copy.alloy");
    let filled_in = block.replace("(secret)", "\"Zq7x\"");
    for (text, loads) in [(block, false), (filled_in, true)] {
        std::fs::write(&copy, text).unwrap();
        let (status, output) = capture(corten().arg("validate").arg(&copy));
        assert_eq!(status.success(), loads, "{output}");
    }
}

#[tokio::test]
async fn block_with_a_hidden_key_runs() {
    let directory = tempfile::tempdir().unwrap();
    let configuration = format!(
        r#"otelcol.processor.redaction "a" {{
            allow_all_keys = true
            blocked_values = ["token=[a-z]+"]
            hash_function  = "hmac-sha512"
            hmac_key       = "{}"
            output {{ }}
        }}"#,
        "Zq7x".repeat(16)
    );
    let flags = ["--stability.level=experimental"];
    let gateway = Gateway::start(directory.path(), &configuration, &flags).await;
    let gateway = gateway.unwrap();
    let id = "otelcol.processor.redaction.a";
    let (_, page) = gateway.get(&format!("/try/{id}")).await.unwrap();
    let block = textarea(&page, "block");

    let fields = [
        ("block", block.as_str()),
        ("input", "{a=\"token=abc\"} line"),
    ];
    let tried = run_trial(&gateway, id, &fields).await;
    let (_, outcome) = tried.split_once("id=\"outcome\"").unwrap();
    assert_eq!(outcome.matches("<li class=\"same\">").count(), 2, "{tried}");
    assert!(
        !outcome.contains("token=abc") && !tried.contains("Zq7x"),
        "{tried}"
    );
}

#[tokio::test]
async fn waiting_for_data_keeps_the_edit_and_shows_a_changed_resource() {
    let directory = tempfile::tempdir().unwrap();
    let receiver = free_address().to_string();
    let block = |statement: &str| {
        format!(
            "otelcol.processor.transform \"a\" {{\n\
             trace_statements {{ statements = [`{statement}`] }}\n\
             output {{ traces = [otelcol.exporter.debug.out.input] }}\n}}\n"
        )
    };
    let configuration = format!(
        r#"livedebugging {{ enabled = true }}
        otelcol.receiver.otlp "in" {{
            http {{ endpoint = "{receiver}" }}
            output {{ traces = [otelcol.processor.transform.a.input] }}
        }}
        otelcol.exporter.debug "out" {{ }}
        {}"#,
        block("set(resource.attributes[\"zone\"], \"east\")")
    );
    let gateway = Gateway::start(directory.path(), &configuration, &[])
        .await
        .unwrap();

    let edited = block("set(resource.attributes[\"zone\"], \"west\")");
    let fields = [("block", edited.as_str()), ("capture", "1")];
    let send_spans = async {
        let span = serde_json::json!({ "traceId": "ab".repeat(16), "spanId": "cd".repeat(8), "name": "work" });
        let body =
            serde_json::json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": [span] }] }] });
        let headers = [("content-type", "application/json")];
        loop {
            let sent = http_request(
                &receiver,
                Method::POST,
                "/v1/traces",
                &headers,
                body.to_string(),
            );
            assert_eq!(sent.await.unwrap().0, 200);
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    };
    let page = tokio::select! {
        page = run_trial(&gateway, "otelcol.processor.transform.a", &fields) => page,
        page = send_spans => page,
    };

    assert_eq!(textarea(&page, "block"), edited);
    assert!(textarea(&page, "input").contains("work"), "{page}");
    for (class, zone) in [("gone", "east"), ("new", "west")] {
        let (_, item) = page.split_once(&format!("<li class=\"{class}\">")).unwrap();
        assert!(item.split("</li>").next().unwrap().contains(zone), "{page}");
    }
}
