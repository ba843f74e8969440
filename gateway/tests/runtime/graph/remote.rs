//! Imports over HTTP.

use std::{
    os::unix::fs::PermissionsExt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use corten::graph::{Engine, HealthState};
use parking_lot::Mutex;
use test_support::eventually;

use crate::graph::{
    git::engine_with_storage,
    parts::*,
    server::{ReceivedRequest, serve},
};

pub(crate) fn module(note: &str) -> String {
    format!("declare \"pipe\" {{ test.sink \"s\" {{ note = \"{note}\" }} }}")
}

pub(crate) async fn becomes(engine: &Engine, id: &str, state: HealthState, words: &str) {
    let mut found = health(engine, id).await;
    for _ in 0..12_000 {
        if found.0 == state && found.1.contains(words) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
        found = health(engine, id).await;
    }
    panic!("{id} is {found:?} after a minute, not {state:?} with {words:?}");
}

#[tokio::test]
async fn http_module_is_polled() {
    let content = Arc::new(Mutex::new((200, module("one"))));
    let requests = Arc::new(AtomicU64::new(0));
    let given = content.clone();
    let count = requests.clone();
    let address = serve(move |request: &ReceivedRequest| {
        count.fetch_add(1, Ordering::Relaxed);
        assert_eq!(request.method, "PUT");
        assert_eq!(request.path, "/modules/lib.alloy");
        assert_eq!(request.header("x-team"), "a");
        assert_eq!(request.header("authorization"), "Bearer token");
        assert_eq!(request.body, b"which");
        let (status, text) = given.lock().clone();
        (status, Vec::new(), text.into_bytes())
    });

    let text = format!(
        "import.http \"lib\" {{
            url            = \"http://{address}/modules/lib.alloy\"
            method         = \"PUT\"
            headers        = {{ \"X-Team\" = \"a\" }}
            body           = \"which\"
            poll_frequency = \"1s\"
            poll_timeout   = \"999ms\"
            client {{
                bearer_token = \"token\"
            }}
        }}
        lib.pipe \"h1\" {{ }}"
    );
    let engine = Arc::new(engine());
    load(&engine, &text).await;
    let _propagation = ExportPropagation::start(&engine);
    let id = "lib.pipe.h1/test.sink.s";
    let import = "import.http.lib";
    assert_eq!(seen(id).notes, ["one"]);

    *content.lock() = (503, "away".to_owned());
    becomes(&engine, import, HealthState::Healthy, "returned 503").await;

    *content.lock() = (200, "declare \"pipe\" {".to_owned());
    becomes(
        &engine,
        import,
        HealthState::Unhealthy,
        "/modules/lib.alloy:1",
    )
    .await;
    assert_eq!(seen(id).stopped, 0);

    *content.lock() = (200, format!("\n{}\n\n", module("two")));
    eventually(async || seen(id).running == 2).await;
    becomes(&engine, import, HealthState::Healthy, "").await;
    assert_eq!(seen(id).notes, ["one", "two"]);
    assert!(requests.load(Ordering::Relaxed) >= 4);
    engine.stop().await;
}

#[tokio::test]
async fn last_applied_http_module_loads_without_its_server() {
    let directory = tempfile::tempdir().unwrap();
    let content = Arc::new(Mutex::new((200, module("one"))));
    let given = content.clone();
    let address = serve(move |_| {
        let (status, text) = given.lock().clone();
        (status, Vec::new(), text.into_bytes())
    });
    let text = format!(
        "import.http \"lib\" {{
            url            = \"http://{address}/v1\"
            poll_frequency = \"2s\"
            poll_timeout   = \"1999ms\"
        }}
        lib.pipe \"cached\" {{ }}"
    );
    let id = "lib.pipe.cached/test.sink.s";
    let engine = engine_with_storage(directory.path());
    load(&engine, &text).await;
    let _propagation = ExportPropagation::start(&engine);
    *content.lock() = (200, module("two"));
    eventually(async || seen(id).running == 2).await;
    *content.lock() = (200, "declare \"renamed\" { }".to_owned());
    becomes(&engine, "import.http.lib", HealthState::Unhealthy, "").await;
    engine.stop().await;

    for status in [503, 200] {
        *content.lock() = (status, "<html>".to_owned());
        let engine = engine_with_storage(directory.path());
        refused(&engine, &text.replace("/v1", "/v2")).await;
        let runs = seen(id).running;
        load(&engine, &text).await;
        eventually(async || seen(id).running > runs).await;
        assert_eq!(seen(id).notes.last().unwrap(), "two");
        engine.stop().await;
    }
    let cache = std::fs::metadata(directory.path().join("data/import.http")).unwrap();
    assert_eq!(cache.permissions().mode() & 0o077, 0);
}

#[tokio::test]
async fn unavailable_http_module_fails_the_load() {
    let address = serve(|_| (404, Vec::new(), Vec::new()));
    let engine = engine();
    let text =
        format!("import.http \"lib\" {{ url = \"http://{address}/x\" }}\nlib.pipe \"h2\" {{ }}");
    let found = refused(&engine, &text).await;
    assert!(
        found.contains("failed to import import.http.lib") && found.contains("404"),
        "{found}"
    );

    // A remote module must not read local files.
    let content = "import.file \"f\" { filename = \"/etc/hostname\" }";
    let address = serve(move |_| (200, Vec::new(), content.into()));
    let text = format!("import.http \"lib\" {{ url = \"http://{address}/x\" }}");
    let found = refused(&engine, &text).await;
    assert!(
        found.contains("import.file cannot be used in a module"),
        "{found}"
    );
    // Validation fetches nothing, and does not check uses of the module.
    assert_eq!(check(&format!("{text}\nlib.pipe \"x\" {{ a = 1 }}")), "");

    for (text, expected) in [
        ("url = \"ftp://x\"", "must start with http"),
        (
            "url = \"http://x\"\n poll_timeout = \"2m\"",
            "poll_timeout must be less",
        ),
        (
            "url = \"http://x\"\n method = \"a b\"",
            "not a valid HTTP method",
        ),
        (
            "url = \"http://x\"\n headers = { \"a b\" = \"\" }",
            "not a valid HTTP header name",
        ),
        (
            "url = \"http://x\"\n client { proxy_url = \"http://p\"\n proxy_from_environment = true }",
            "proxy_url",
        ),
    ] {
        let found = check(&format!("import.http \"lib\" {{\n {text} }}"));
        assert!(found.contains(expected), "{text}\n{found}");
    }
}
