//! The commands and the page that read `--queries`.

use std::{collections::HashMap, fs, path::Path};

use axum::{
    Json, Router,
    extract::Query,
    http::{HeaderMap, StatusCode},
    routing::{get, post},
};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{Gateway, capture, corten};

const RULES: &str = "\
groups:
  - name: shop
    query_offset: 100s
    rules:
      - alert: Errors
        expr: sum by (code) (rate(requests_total[5m])) > 1
      - alert: Deep
        expr: depth > 100
";

/// A directory with the queries in `queries`.
fn write_queries() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let queries = directory.path().join("queries");
    fs::create_dir_all(queries.join("..data")).unwrap();
    fs::write(queries.join("..data/rules.yaml"), "[").unwrap();
    let utf16 = format!("\u{feff}{RULES}");
    let utf16 = Vec::from_iter(utf16.encode_utf16().flat_map(u16::to_le_bytes));
    fs::write(queries.join("rules.YML"), utf16).unwrap();
    directory
}

async fn run(directory: &Path, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = corten();
    command.current_dir(directory).args(arguments);
    let captured = tokio::task::spawn_blocking(move || capture(&mut command));
    let (status, text) = captured.await.unwrap();
    (status.code(), text)
}

async fn validate(directory: &Path, configuration: &str) -> (Option<i32>, String) {
    fs::write(directory.join("config.alloy"), configuration).unwrap();
    run(
        directory,
        &["validate", "--queries=queries", "config.alloy"],
    )
    .await
}

async fn serve(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    url
}

/// Its URL is not known during validation, and so neither is the output of the aggregation.
fn pipeline(aggregation: &str, endpoint: &str) -> String {
    format!(
        "prometheus.aggregate \"a\" {{\nforward_to = [prometheus.remote_write.w.receiver]\n{aggregation}\n}}\n\
         prometheus.remote_write \"w\" {{\nendpoint {{\nurl = sys.env(\"UNSET_URL\")\n{endpoint}\n}}\n}}\n"
    )
}

fn counter_rule(label: &str) -> String {
    format!(
        "rule {{\nmatch = \"requests_total\"\ntype = \"counter\"\nwithout = [\"{label}\"]\n}}\n"
    )
}

fn relabelling(arguments: &str) -> String {
    format!(
        "write_relabel_config {{\n{}\n}}",
        arguments.replace("; ", "\n")
    )
}

#[tokio::test]
async fn validate_refuses_the_rules_that_can_change_a_result() {
    let directory = write_queries();
    let by_name = r#"source_labels = ["__name__"]; "#;
    let of_endpoint = |arguments: &str| pipeline("", &relabelling(arguments));
    let in_module = format!(
        "declare \"m\" {{\nargument \"names\" {{ }}\nprometheus.relabel \"r\" {{\nforward_to = []\n\
         rule {{\naction = \"drop\"\n{}regex = argument.names.value\n}}\n}}\n}}\n\
         m \"one\" {{ names = \"dep.*\" }}\n",
        by_name.replace("; ", "\n")
    );

    for (configuration, code, expected) in [
        (pipeline(&counter_rule("pod"), ""), 0, "UNSET_URL"),
        (
            pipeline(&counter_rule("code"), ""),
            1,
            r#"rules.YML, rule "Errors": the query needs the label "code" of requests_total: sum by"#,
        ),
        (
            pipeline(&format!("interval = \"2m\"\n{}", counter_rule("pod")), ""),
            1,
            "needs a range of four intervals (8m",
        ),
        (
            pipeline(&(counter_rule("pod") + &counter_rule("code")), ""),
            0,
            "rule 2 of prometheus.aggregate.a can never match, because rule 1",
        ),
        (
            in_module,
            1,
            "rule 1 of m.one/prometheus.relabel.r can change",
        ),
        (
            of_endpoint(&format!(r#"{by_name}action = "drop"; regex = "go_.*""#)),
            0,
            "UNSET_URL",
        ),
        (
            of_endpoint(&format!(r#"{by_name}action = "drop"; regex = "depth|x""#)),
            1,
            r#"rule "Deep": the query reads depth"#,
        ),
        (
            of_endpoint(&format!(
                r#"{by_name}action = "drop"; regex = sys.env("UNSET")"#
            )),
            0,
            "only known at run time",
        ),
        (
            of_endpoint(&format!(r#"{by_name}action = "keep""#)),
            0,
            "because it is an allowlist",
        ),
        (
            of_endpoint(r#"action = "labeldrop"; regex = "__tmp.*""#),
            0,
            "UNSET_URL",
        ),
        (
            of_endpoint(r#"action = "labeldrop"; regex = "code""#),
            1,
            "needs the label \"code\"",
        ),
        (
            of_endpoint(r#"action = "labelkeep"; regex = "__name__|code""#),
            1,
            "2 queries",
        ),
        (
            of_endpoint(&format!(
                r#"{by_name}regex = "requests_total"; target_label = "uid"; replacement = """#
            )),
            0,
            "series collide",
        ),
    ] {
        let (status, text) = validate(directory.path(), &configuration).await;
        assert!(
            status == Some(code) && text.contains(expected),
            "{configuration}\n{text}"
        );
        // The warning about the URL is the only diagnostic of a rule that passes.
        assert_eq!(
            expected == "UNSET_URL",
            !text.contains(" 1 of ") && !text.contains(" 2 of "),
            "{text}"
        );
    }
}

#[tokio::test]
async fn unreachable_rule_names_the_first_rule_that_covers_it() {
    let directory = write_queries();
    let names = [
        "a_one", "a_.*", ".*_two", "a_(one)", "a_two", "b_two", "b_one",
    ];
    let rules = names.map(|names| {
        counter_rule("pod").replace("\"requests_total\"", &format!("`{{__name__=~{names:?}}}`"))
    });
    let (_, output) = validate(directory.path(), &pipeline(&rules.concat(), "")).await;
    for (later, earlier) in [(4, 1), (5, 2), (6, 3)] {
        let expected = format!(
            "rule {later} of prometheus.aggregate.a can never match, because rule {earlier} "
        );
        assert!(output.contains(&expected), "{output}");
    }
    assert_eq!(output.matches("can never match").count(), 3, "{output}");
}

#[tokio::test]
async fn sum_without_a_label_that_some_series_may_lack_cannot_be_judged() {
    let directory = write_queries();
    let rules = RULES.replace("by (code)", "without (pod)");
    fs::write(directory.path().join("queries/rules.YML"), rules).unwrap();
    let (status, text) = validate(directory.path(), &pipeline(&counter_rule("pod"), "")).await;
    assert!(
        status == Some(0) && text.contains("cannot judge rule 1"),
        "{text}"
    );
}

#[tokio::test]
async fn files_without_a_query_are_named() {
    let directory = write_queries();
    fs::write(directory.path().join("queries/README.md"), "[").unwrap();
    let (status, text) = validate(directory.path(), "").await;
    assert_eq!(
        (status, text.trim()),
        (Some(0), "warning: found no query in queries/README.md")
    );

    let rules = directory.path().join("queries/rules.YML");
    for (text, expected) in [
        ("groups: []", "found no query"),
        ("a: [", "is not valid YAML"),
    ] {
        fs::write(&rules, text).unwrap();
        let (status, text) = validate(directory.path(), "").await;
        assert!(status == Some(1) && text.contains(expected), "{text}");
    }
}

type Parameters = Query<HashMap<String, String>>;

/// A backend that returns at most ten series, of which each metric has 20.
fn limited_backend() -> Router {
    const NAMES: [&str; 4] = ["depth", "requests_total", "unused.metric", "up"];
    let series = async |headers: HeaderMap, Query(parameters): Parameters| {
        assert_eq!(headers["x-scope-orgid"], "shop");
        let selector = parameters["match[]"].replace('\\', "");
        let code = ["200", "500"].map(|code| selector.contains(code));
        let names = Vec::from_iter(NAMES.iter().filter(|name| selector.contains(*name)));
        let (name, code) = match (&names[..], code) {
            _ if selector.ends_with("code=~\"\"}") => return Ok(Json(json!({"data": []}))),
            ([name], [true, false]) => (name, "200"),
            ([name], [false, true]) => (name, "500"),
            _ => return Err(StatusCode::UNPROCESSABLE_ENTITY),
        };
        let pods =
            (0..10).map(|pod| json!({"__name__": name, "code": code, "pod": pod.to_string()}));
        Ok(Json(json!({"data": Vec::from_iter(pods)})))
    };
    let data = |data: Value| get(async move || Json(json!({"data": data})));
    Router::new()
        .route("/api/v1/series", get(series))
        .route("/api/v1/labels", data(json!(["__name__", "code", "pod"])))
        .route("/api/v1/label/__name__/values", data(json!(NAMES)))
        .route("/api/v1/label/code/values", data(json!(["200", "500"])))
        .route(
            "/api/v1/metadata",
            data(json!({"requests_total": [{"type": "counter"}]})),
        )
}

#[tokio::test]
async fn suggested_rules_load_and_pass_validation() {
    let (directory, url) = (write_queries(), serve(limited_backend()).await);
    let arguments = [
        "cost",
        "suggest",
        "--queries=queries",
        "--tenant=shop",
        &url,
    ];
    let (status, text) = run(directory.path(), &arguments).await;
    assert_eq!(status, Some(0), "{text}");

    let [summary, drop, aggregation] = text.split("\n\n").collect::<Vec<_>>()[..] else {
        panic!("{text}");
    };
    assert!(summary.contains("80 before, 42 after"), "{summary}");
    assert!(
        drop.contains(r#""unused\\.metric", // 20"#) && drop.contains("every tenant"),
        "{drop}"
    );
    for expected in [
        "20 before, 2 after",
        "replica_label",
        r#"["pod"]"#,
        r#"["shop"]"#,
    ] {
        assert!(aggregation.contains(expected), "{aggregation}");
    }
    let (status, text) = validate(directory.path(), &pipeline(aggregation, drop)).await;
    assert!(
        status == Some(0) && !text.contains(" of prometheus."),
        "{text}"
    );
}

#[tokio::test]
async fn compare_lists_the_queries_whose_results_differ() {
    let query = async |headers: HeaderMap, Query(parameters): Parameters| {
        let value = match (
            headers["x-scope-orgid"] == "full",
            parameters["query"].contains("depth"),
        ) {
            (true, _) => "100",
            (false, true) => "80",
            (false, false) => "95",
        };
        let result = json!([{"metric": {"code": "200"}, "value": [1, value]}]);
        Json(json!({"data": {"resultType": "vector", "result": result}}))
    };
    let url = serve(Router::new().route("/api/v1/query", get(query))).await;
    let directory = write_queries();
    let mut arguments = vec![
        "compare",
        "queries",
        "--queries=queries",
        "--tenants=full,cut",
        &url,
    ];

    let (status, text) = run(directory.path(), &arguments).await;
    assert_eq!(status, Some(1), "{text}");
    for expected in [
        r#"rule "Deep""#,
        "100 in full, 80 in cut",
        "1 of 2 queries with data differ",
    ] {
        assert!(
            text.contains(expected) && !text.contains("Errors"),
            "{text}"
        );
    }
    arguments.push("--tolerance=20");
    assert_eq!(run(directory.path(), &arguments).await.0, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn cost_page_proposes_only_what_the_queries_and_the_running_rules_allow() {
    let series = ["requests_total", "depth", "ruled_total"]
        .iter()
        .flat_map(|name| {
            (0..40).map(move |number| {
                format!(
                    "{name}{{code=\"{}\",user=\"{}\"}} 1\n",
                    number % 20,
                    number / 20
                )
            })
        });
    let exposition = String::from_iter(series);
    let router = Router::new()
        .route("/metrics", get(async move || exposition))
        .route(
            "/write",
            post(async |_: axum::body::Bytes| StatusCode::NO_CONTENT),
        );
    let url = serve(router).await;
    // The rule selects none of these series, so they reach the destination.
    let rule = counter_rule("pod").replace("\"requests_total\"", "`ruled_total{job=\"other\"}`");
    let configuration = format!(
        "prometheus.scrape \"s\" {{\ntargets = [{{__address__ = \"{}\"}}]\nscrape_interval = \"1s\"\n\
         scrape_timeout = \"1s\"\nforward_to = [prometheus.aggregate.a.receiver]\n}}\n{}",
        url.trim_start_matches("http://"),
        pipeline(&rule, "").replace("sys.env(\"UNSET_URL\")", &format!("\"{url}/write\""))
    );
    let directory = write_queries();
    let flag = format!("--queries={}", directory.path().join("queries").display());
    let gateway = Gateway::start(directory.path(), &configuration, &[&flag])
        .await
        .unwrap();

    gateway.until("/cost", "ruled_total").await.unwrap();
    let page = gateway
        .get("/cost")
        .await
        .unwrap()
        .1
        .replace("&quot;", "\"");
    for expected in [
        "checked against 2 queries",
        "Read by 1 query",
        r#"without = ["user"]"#,
    ] {
        assert!(page.contains(expected), "{expected}: {page}");
    }
    for unexpected in [
        r#"["code"]"#,
        r#"="depth""#,
        r#"= "depth""#,
        r#"="ruled_total""#,
    ] {
        assert!(!page.contains(unexpected), "{unexpected}: {page}");
    }
    gateway.end().await.unwrap();
}
