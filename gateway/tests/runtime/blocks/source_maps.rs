//! The servers from which `faro.receiver` downloads the scripts that clients name.

use std::sync::Arc;

use axum::{
    Router,
    response::{IntoResponse, Redirect},
};
use http::{Method, Uri};
use parking_lot::Mutex;
use serde_json::json;
use test_support::{Gateway, free_port, http_request};
use tokio::net::TcpListener;

#[tokio::test(flavor = "multi_thread")]
async fn loopback_is_reached_only_under_a_configured_name() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let script_port = listener.local_addr().unwrap().port();
    let requested = Arc::new(Mutex::new(Vec::new()));
    let paths = requested.clone();
    let scripts = Router::new().fallback(move |uri: Uri| async move {
        paths.lock().push(uri.path().to_owned());
        uri.query().map_or_else(
            || "a()".into_response(),
            |target| Redirect::to(target).into_response(),
        )
    });
    tokio::spawn(async move { axum::serve(listener, scripts).await });

    let named = format!("http://127.0.0.1:{script_port}");
    let unnamed = format!("http://localhost:{script_port}");
    let port = free_port();
    let configuration = format!(
        r#"faro.receiver "in" {{
            server {{ listen_port = {port} }}
            sourcemaps {{
                download_from_origins = ["*", "{named}"]
                download_timeout      = "0s"
            }}
            output {{ logs = [loki.echo.out.receiver] }}
        }}
        loki.echo "out" {{ }}"#
    );
    let directory = tempfile::tempdir().unwrap();
    let _gateway = Gateway::start(directory.path(), &configuration, &[])
        .await
        .unwrap();

    for (url, expected) in [
        (format!("{unnamed}/a.js"), &[][..]),
        (format!("{named}/a.js?{unnamed}/b.js"), &["/a.js"]),
        (format!("{named}/a.js?/b.js"), &["/a.js", "/b.js"]),
    ] {
        let frame = json!({"filename": url, "lineno": 1, "colno": 1});
        let body = json!({"exceptions": [{"stacktrace": {"frames": [frame]}}]}).to_string();
        let headers = [("content-type", "application/json")];
        let (status, _) = http_request(
            &format!("127.0.0.1:{port}"),
            Method::POST,
            "/collect",
            &headers,
            body,
        )
        .await
        .unwrap();

        assert_eq!(status, 202);
        assert_eq!(std::mem::take(&mut *requested.lock()), expected, "{url}");
    }
}
