//! Remote values are fetched before their dependents are built, and polled afterwards.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use corten::graph::HealthState;
use parking_lot::Mutex;
use test_support::eventually;

use crate::graph::{
    parts::*,
    remote::becomes,
    server::{ReceivedRequest, serve},
};

#[tokio::test]
async fn dependents_wait_for_remote_value_and_follow_it() {
    let response = Arc::new(Mutex::new((200, " one\n")));
    let scripted = response.clone();
    let address = serve(move |request: &ReceivedRequest| {
        let (status, text) = *scripted.lock();
        (
            status,
            Vec::new(),
            format!("{text}{}", request.path).into_bytes(),
        )
    });

    let text = format!(
        "remote.http \"v1\" {{
            url            = \"http://{address}\" + test.text.path1.value
            poll_frequency = \"1s\"
            poll_timeout   = \"999ms\"
        }}
        test.text \"path1\" {{ value = \"/a\" }}
        test.sink \"user1\" {{ note = remote.http.v1.content }}"
    );
    let engine = Arc::new(engine());
    load(&engine, &text).await;
    let _propagation = ExportPropagation::start(&engine);
    let user = "test.sink.user1";
    let source = "remote.http.v1";
    assert_eq!(seen(user).notes, ["one\n/a"]);

    *response.lock() = (503, "");
    becomes(&engine, source, HealthState::Healthy, "returned 503").await;
    assert_eq!(seen(user).built, 1);

    *response.lock() = (200, "two");
    eventually(async || seen(user).notes.len() == 2).await;

    // A new URL is fetched before dependents are rebuilt.
    let path = TextExports {
        value: "/b".to_owned(),
    };
    seen("test.text.path1").ctx.unwrap().publish(&path);
    eventually(async || seen(user).notes.len() == 3).await;
    assert_eq!(seen(user).notes, ["one\n/a", "two/a", "two/b"]);
    // An unchanged component is not fetched again.
    assert_eq!(load(&engine, &text).await.unchanged, 3);
    engine.stop().await;
}

#[tokio::test]
async fn failed_fetch_fails_the_load() {
    let address = serve(|_| (404, Vec::new(), Vec::new()));
    let text = format!(
        "remote.http \"v2\" {{ url = \"http://{address}/x\" }}
        test.sink \"user2\" {{ note = remote.http.v2.content }}"
    );
    let errors = refused(&engine(), &text).await;
    let is_reported = errors.contains("failed to fetch remote.http.v2") && errors.contains("404");
    assert!(is_reported, "{errors}");
    // Validation sends no requests.
    assert_eq!(check(&text), "");
}

#[tokio::test]
async fn s3_object_may_appear_after_startup() {
    let file = |label: &str, address| {
        format!(
            "remote.s3 \"{label}\" {{
                path = \"s3://settings/note\"
                client {{
                    endpoint       = \"http://{address}\"
                    key            = \"name\"
                    secret         = \"sesame\"
                    use_path_style = true
                }}
            }}"
        )
    };
    let requests = AtomicU64::new(0);

    let address = serve(move |_| match requests.fetch_add(1, Ordering::Relaxed) {
        0 => (404, Vec::new(), Vec::new()),
        _ => (200, Vec::new(), b"one".to_vec()),
    });
    let never = serve(|_| (404, Vec::new(), Vec::new()));
    let late = file("late", address);
    let missing = file("missing", never);

    let engine = Arc::new(engine());
    let text = format!("{late}\n{missing}\ntest.sink \"s3\" {{ note = remote.s3.late.content }}");
    load(&engine, &text).await;
    let _propagation = ExportPropagation::start(&engine);

    eventually(async || seen("test.sink.s3").notes == ["", "one"]).await;
    let missing = "remote.s3.missing";
    becomes(&engine, missing, HealthState::Unhealthy, "404").await;
    engine.stop().await;
}

#[tokio::test]
async fn kubernetes_object_data_is_exported_by_key() {
    let address = serve(|request: &ReceivedRequest| {
        let object = match request.path.as_str() {
            "/api/v1/namespaces/apps/secrets/loki" => {
                r#"{"kind":"Secret","metadata":{"name":"loki"},"data":{"user":"YWRhbQ==","key":"c2VzYW1l"}}"#
            }
            "/api/v1/namespaces/apps/configmaps/loki" => {
                r#"{"kind":"ConfigMap","metadata":{"name":"loki"},"data":{"url":"http://loki"}}"#
            }
            other => panic!("{other}"),
        };
        let headers = vec![("content-type", "application/json".to_owned())];
        (200, headers, object.into())
    });

    let object = |kind: &str| {
        format!(
            "remote.kubernetes.{kind} \"k3\" {{
                namespace = \"apps\"
                name      = \"loki\"
                client {{
                    api_server = \"http://{address}\"
                }}
            }}"
        )
    };
    let secret = object("secret");
    let map = object("configmap");
    let text = format!(
        "{secret}\n{map}
        test.sink \"user3\" {{
            note = convert.nonsensitive(remote.kubernetes.secret.k3.data[\"user\"]) + \"@\" +
                remote.kubernetes.configmap.k3.data[\"url\"]
        }}"
    );

    let engine = engine();
    load(&engine, &text).await;
    assert_eq!(seen("test.sink.user3").notes, ["adam@http://loki"]);

    let leaking =
        format!("{secret}\ntest.sink \"u\" {{ note = remote.kubernetes.secret.k3.data.key }}");
    assert!(refused(&engine, &leaking).await.contains("secret"));
    assert_eq!(check(&text), "");
    engine.stop().await;
}

#[tokio::test]
async fn vault_requests_use_the_login_token() {
    let address = serve(|request: &ReceivedRequest| {
        let body = String::from_utf8_lossy(&request.body).into_owned();
        let (status, text) = match (request.method.as_str(), request.path.as_str()) {
            ("PUT", "/v1/sys/wrapping/unwrap") if request.header("x-vault-token") == "wrapped" => {
                (200, r#"{"data":{"secret_id":"sesame"}}"#)
            }
            ("PUT", "/v1/auth/approle/login")
                if body == r#"{"role_id":"corten","secret_id":"sesame"}"# =>
            {
                (200, r#"{"auth":{"client_token":"t1"}}"#)
            }
            ("PUT", "/v1/auth/people/login/adam") if body == r#"{"password":"eve"}"# => {
                (200, r#"{"auth":{"client_token":"t2"}}"#)
            }
            ("GET", "/v1/kv/data/loki/writer")
                if request.header("x-vault-token").starts_with('t') =>
            {
                (
                    200,
                    r#"{"data":{"data":{"user":"me","age":5},"metadata":{}}}"#,
                )
            }
            _ => (403, r#"{"errors":["permission denied"]}"#),
        };
        (status, Vec::new(), text.into())
    });

    let vault = |path: &str, auth: &str| {
        format!(
            "remote.vault \"s4\" {{
                server = \"http://{address}\"
                {path}
                {auth}
            }}
            test.sink \"user4\" {{ note = convert.nonsensitive(remote.vault.s4.data.user) }}"
        )
    };
    let whole = "path = \"kv/loki/writer\"";
    let parts = "path = \"kv\"\nkey = \"loki/writer\"";

    for (path, auth) in [
        (whole, "auth.token { token = \"t0\" }"),
        (
            parts,
            "auth.approle {\nrole_id = \"corten\"\nsecret = \"wrapped\"\nwrapping_token = true\n}",
        ),
        (
            whole,
            "auth.ldap {\nusername = \"adam\"\npassword = \"eve\"\nmount_path = \"people\"\n}",
        ),
    ] {
        let engine = engine();
        load(&engine, &vault(path, auth)).await;
        engine.stop().await;
    }
    assert_eq!(seen("test.sink.user4").notes, ["me"; 3]);

    let errors = refused(&engine(), &vault(whole, "auth.token { token = \"x\" }")).await;
    assert!(
        errors.contains("403 Forbidden permission denied"),
        "{errors}"
    );
    assert!(check(&vault(whole, "")).contains("requires exactly one auth block"));
}

#[tokio::test]
async fn vault_login_has_its_own_namespace_and_passes_a_proxy() {
    let address = serve(|request: &ReceivedRequest| {
        let namespace = if request.path == "/v1/login" {
            "admin"
        } else {
            "team"
        };
        let is_valid = request.header("x-vault-request") == "true"
            && request.header("x-vault-namespace") == namespace;
        let body = br#"{"auth":{"client_token":"t"},"data":{"data":{"a":"b"}}}"#;
        (if is_valid { 200 } else { 403 }, Vec::new(), body.to_vec())
    });
    let configuration = format!(
        "remote.vault \"proxied\" {{
            server    = \"http://{address}\"
            path      = \"kv/loki\"
            namespace = \"team\"
            auth.custom {{
                path      = \"login\"
                namespace = \"admin\"
                data      = {{}}
            }}
        }}
        test.sink \"proxied\" {{ note = convert.nonsensitive(remote.vault.proxied.data.a) }}"
    );

    let engine = engine();
    load(&engine, &configuration).await;
    assert_eq!(seen("test.sink.proxied").notes, ["b"]);
    engine.stop().await;
}

#[tokio::test]
async fn vault_retries_rate_limits_and_stale_standbys() {
    let requests = AtomicU64::new(0);
    let address = serve(move |_| match requests.fetch_add(1, Ordering::SeqCst) {
        0 => (429, Vec::new(), Vec::new()),
        1 => (412, Vec::new(), Vec::new()),
        _ => (200, Vec::new(), br#"{"data":{"data":{"a":"b"}}}"#.to_vec()),
    });
    let configuration = format!(
        "remote.vault \"retried\" {{
            server = \"http://{address}\"
            path   = \"kv/loki\"
            auth.token {{ token = \"t\" }}
            client_options {{ min_retry_wait = \"1ms\" }}
        }}
        test.sink \"retried\" {{ note = convert.nonsensitive(remote.vault.retried.data.a) }}"
    );
    let engine = engine();
    load(&engine, &configuration).await;
    assert_eq!(seen("test.sink.retried").notes, ["b"]);
    engine.stop().await;
}

#[tokio::test]
async fn vault_token_is_renewed_and_replaced_only_when_denied() {
    let counters: Arc<[AtomicU64; 3]> = Arc::default();
    let served = counters.clone();
    let address = serve(move |request: &ReceivedRequest| {
        let [logins, renewals, reads] = &*served;
        // The first token is renewed after six seconds, and is then revoked.
        let lease = |seconds: u64| {
            let token = logins.load(Ordering::SeqCst);
            format!(
                r#"{{"auth":{{"client_token":"t{token}","lease_duration":{seconds},"renewable":true}}}}"#
            )
        };
        let is_revoked = renewals.load(Ordering::SeqCst) > 0;
        let (status, body) = match request.path.as_str() {
            "/v1/auth/approle/login" => {
                logins.fetch_add(1, Ordering::SeqCst);
                (200, lease(if is_revoked { 3600 } else { 9 }))
            }
            "/v1/auth/token/renew-self" => {
                renewals.fetch_add(1, Ordering::SeqCst);
                (200, lease(3600))
            }
            _ if is_revoked && request.header("x-vault-token") == "t1" => (403, "{}".to_owned()),
            _ => {
                reads.fetch_add(1, Ordering::SeqCst);
                (200, r#"{"data":{"data":{"user":"me"}}}"#.to_owned())
            }
        };
        (status, Vec::new(), body.into())
    });

    let configuration = format!(
        "remote.vault \"renewed\" {{
            server           = \"http://{address}\"
            path             = \"kv/loki\"
            reread_frequency = \"100ms\"
            auth.approle {{
                role_id = \"corten\"
                secret  = \"once\"
            }}
        }}"
    );
    let engine = engine();
    load(&engine, &configuration).await;

    let counts = || {
        counters
            .each_ref()
            .map(|count| count.load(Ordering::SeqCst))
    };
    eventually(async || counts()[0] == 2).await;
    let reads = counts()[2];
    eventually(async || counts()[2] >= reads + 3).await;
    assert_eq!(counts()[..2], [2, 1], "logins and renewals");
    engine.stop().await;
}
