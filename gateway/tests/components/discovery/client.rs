//! The HTTP client's credentials, redirects and proxies.

use base64::{Engine, engine::general_purpose::STANDARD};
use test_support::eventually;

use crate::discovery::graph::{
    MockServer, ReceivedRequest, TestGraph, json, redirect, status, until_given,
};

const TARGETS: &str = r#"[{"targets": ["a:1"]}]"#;

/// Runs `discovery.http` with this URL and these arguments until it has targets.
async fn discover_over_http(label: &str, url: &str, arguments: &str) -> TestGraph {
    let graph = TestGraph::run(&format!(
        "discovery.http \"{label}\" {{\n url = \"{url}\"\n refresh_interval = \"20ms\"\n {arguments}\n}}\n\
         test.sink \"{label}\" {{\n targets = discovery.http.{label}.targets\n}}"
    ))
    .await;
    until_given(label, "__address__", &["a:1"]).await;
    graph
}

#[tokio::test]
async fn sends_configured_credentials() {
    let directory = tempfile::tempdir().unwrap();
    let secret = directory.path().join("secret");
    std::fs::write(&secret, "s3cret\n").unwrap();
    let file = secret.display();
    let basic = format!("Basic {}", STANDARD.encode("me:s3cret"));

    let table = [
        (
            "token",
            "bearer_token = \"s3cret\"".to_owned(),
            "Bearer s3cret",
        ),
        (
            "tokenfile",
            format!("bearer_token_file = \"{file}\""),
            "Bearer s3cret",
        ),
        (
            "basic",
            "basic_auth {\n username = \"me\"\n password = \"s3cret\"\n}".to_owned(),
            basic.as_str(),
        ),
        (
            "basicfile",
            format!("basic_auth {{\n username = \"me\"\n password_file = \"{file}\"\n}}"),
            basic.as_str(),
        ),
        (
            "authorization",
            "authorization {\n type = \"Token\"\n credentials = \"s3cret\"\n}".to_owned(),
            "Token s3cret",
        ),
        (
            "headers",
            "http_headers = {\"X-Scope-OrgID\" = [\"a\"]}".to_owned(),
            "",
        ),
    ];

    for (label, arguments, expected) in table {
        let server = MockServer::start(|_| json(TARGETS)).await;
        let _graph = discover_over_http(label, &server.url, &arguments).await;
        let request = &server.requests()[0];
        assert_eq!(request.header("authorization"), expected, "{label}");
        let tenant = if label == "headers" { "a" } else { "" };
        assert_eq!(request.header("x-scope-orgid"), tenant);
    }
}

#[tokio::test]
async fn credential_file_is_reloaded_and_missing_file_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let secret = directory.path().join("secret");
    std::fs::write(&secret, "one").unwrap();
    let server = MockServer::start(|_| json(TARGETS)).await;
    let arguments = format!("bearer_token_file = \"{}\"", secret.display());
    let graph = discover_over_http("changed", &server.url, &arguments).await;
    std::fs::write(&secret, "new-key").unwrap();
    let is_new = |request: &ReceivedRequest| request.header("authorization") == "Bearer new-key";
    eventually(async || server.requests().iter().any(is_new)).await;
    std::fs::remove_file(&secret).unwrap();
    eventually(async || !graph.health("discovery.http.changed").await.0).await;
    let (_, message) = graph.health("discovery.http.changed").await;
    assert!(
        message.contains("secret") && !message.contains("new-key"),
        "{message}"
    );
}

#[tokio::test]
async fn redirect_to_another_host_drops_credentials() {
    let other = MockServer::start(|_| json(TARGETS)).await;
    // The same server under another host name.
    let location = format!("{}/elsewhere", other.url.replace("127.0.0.1", "localhost"));
    let server = MockServer::start(move |request| match request.path.as_str() {
        "/" => redirect("/here"),
        "/here" => redirect(&location),
        path => panic!("{path}"),
    })
    .await;
    let arguments = "bearer_token = \"s3cret\"\n http_headers = {\"X-Key\" = [\"k\"]}";
    let _graph = discover_over_http("redirected", &server.url, arguments).await;
    let first = server.requests();
    assert_eq!(first[0].header("authorization"), "Bearer s3cret");
    assert_eq!(
        (first[1].path.as_str(), first[1].header("x-key")),
        ("/here", "k")
    );
    let last = &other.requests()[0];
    assert_eq!(
        (last.header("authorization"), last.header("x-key")),
        ("", "")
    );
    assert_eq!(last.path, "/elsewhere");
}

#[tokio::test]
async fn redirects_are_limited_and_can_be_disabled() {
    let server = MockServer::start(|_| redirect("/again")).await;
    for (label, arguments, words) in [
        ("endless", "", "redirected more than 10 times"),
        ("refused", "follow_redirects = false", "returned 302"),
    ] {
        let graph = TestGraph::run(&format!(
            "discovery.http \"{label}\" {{\n url = \"{}\"\n {arguments}\n}}",
            server.url
        ))
        .await;
        let id = format!("discovery.http.{label}");
        eventually(async || graph.health(&id).await.1.contains(words)).await;
    }
}

#[tokio::test]
async fn oauth_token_is_cached_and_renewed_when_rejected() {
    // The server accepts client credentials only in the form body, and its first token is invalid.
    let issued = std::sync::Arc::new(std::sync::atomic::AtomicU32::new(0));
    let count = issued.clone();
    let tokens = MockServer::start(move |request| {
        if !request.header("authorization").is_empty() {
            return status(401);
        }
        let number = count.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        json(format!(
            r#"{{"access_token": "t{number}", "token_type": "bearer", "expires_in": "3600"}}"#
        ))
    })
    .await;
    let server = MockServer::start(|request| match request.header("authorization") {
        "Bearer t1" => json(TARGETS),
        _ => status(401),
    })
    .await;

    let arguments = format!(
        "oauth2 {{\n client_id = \"me\"\n client_secret = \"s 3\"\n token_url = \"{}/token\"\n \
         scopes = [\"a\", \"b\"]\n endpoint_params = {{\"audience\" = \"x&y\"}}\n}}",
        tokens.url
    );
    let _graph = discover_over_http("oauth", &server.url, &arguments).await;

    let enough = server.requests().len() + 3;
    eventually(async || server.requests().len() >= enough).await;
    let requests = tokens.requests();
    assert_eq!(
        requests.len(),
        3,
        "expected header auth, form auth and a renewal: {requests:?}"
    );
    assert_eq!(
        requests[2].body,
        "audience=x%26y&client_id=me&client_secret=s%203&grant_type=client_credentials&scope=a%20b"
    );
}

#[tokio::test]
async fn empty_secrets_count_as_unset() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "s3cret\n").unwrap();
    let path = file.path().display();

    for (label, arguments, expected) in [
        ("no_token", "bearer_token = \"\"".to_owned(), ""),
        (
            "beside",
            "bearer_token = \"\"\n basic_auth {\n username = \"u\"\n password = \"p\"\n}"
                .to_owned(),
            "Basic dTpw",
        ),
        (
            "empty_password",
            format!(
                "basic_auth {{\n username = \"u\"\n password = \"\"\n password_file = \"{path}\"\n}}"
            ),
            "Basic dTpzM2NyZXQ=",
        ),
        (
            "no_credentials",
            "authorization {\n credentials = \"\"\n}".to_owned(),
            "",
        ),
    ] {
        let server = MockServer::start(|_| json(TARGETS)).await;
        let _graph = discover_over_http(label, &server.url, &arguments).await;
        assert_eq!(
            server.requests()[0].header("authorization"),
            expected,
            "{label}"
        );
    }
}

#[tokio::test]
async fn url_credentials_are_sent_and_not_exposed() {
    let server = MockServer::start(|_| json(TARGETS)).await;
    let url = server.url.replace("http://", "http://me:p%40ss@");
    let _graph = discover_over_http("account", &url, "").await;
    assert_eq!(
        server.requests()[0].header("authorization"),
        "Basic bWU6cEBzcw=="
    );
    let label = &crate::discovery::graph::given("account")[0]["__meta_url"];
    assert!(!label.contains("ss"), "{label}");
}

#[tokio::test]
async fn endpoint_params_override_token_request_defaults() {
    // This server returns 403 for header authentication, and 201 with the token.
    let tokens = MockServer::start(|request| match request.header("authorization") {
        "" => {
            let mut response = json(r#"{"access_token": "t"}"#);
            *response.status_mut() = axum::http::StatusCode::CREATED;
            response
        }
        _ => status(403),
    })
    .await;
    let server = MockServer::start(|request| match request.header("authorization") {
        "Bearer t" => json(TARGETS),
        _ => status(401),
    })
    .await;
    let arguments = format!(
        "oauth2 {{\n client_id = \"me\"\n client_secret = \"s\"\n token_url = \"{}\"\n \
         endpoint_params = {{\"grant_type\" = \"password\"}}\n}}",
        tokens.url
    );
    let _graph = discover_over_http("grant", &server.url, &arguments).await;
    let requests = tokens.requests();
    assert_eq!(requests[0].body, "grant_type=password");
    assert_eq!(
        requests[1].body,
        "client_id=me&client_secret=s&grant_type=password"
    );
}

#[tokio::test]
async fn connects_through_socks_proxy() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};

    let server = MockServer::start(|_| json(TARGETS)).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = listener.local_addr().unwrap();
    let address = server.url.strip_prefix("http://").unwrap().to_owned();
    let port: u16 = address.split(':').next_back().unwrap().parse().unwrap();
    tokio::spawn(async move {
        // RFC 1928 and 1929: password authentication, and a destination given by host name.
        let (mut client, _) = listener.accept().await.unwrap();
        let mut greeting = [0; 3];
        client.read_exact(&mut greeting).await.unwrap();
        client.write_all(&[5, 2]).await.unwrap();
        let mut account = [0; 5];
        client.read_exact(&mut account).await.unwrap();
        assert_eq!(&account, b"\x01\x01u\x01p");
        client.write_all(&[1, 0]).await.unwrap();
        let mut wanted = vec![0; 5 + "elsewhere".len() + 2];
        client.read_exact(&mut wanted).await.unwrap();
        let expected = [&[5, 1, 0, 3, 9][..], b"elsewhere", &port.to_be_bytes()].concat();
        assert_eq!(wanted, expected);
        client
            .write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0])
            .await
            .unwrap();
        let mut upstream = tokio::net::TcpStream::connect(&address).await.unwrap();
        let _ = copy_bidirectional(&mut client, &mut upstream).await;
    });
    let through = format!("proxy_url = \"socks5://u:p@{proxy}\"");
    let _graph = discover_over_http("socks", &format!("http://elsewhere:{port}/x"), &through).await;
    assert_eq!(server.requests()[0].path, "/x");
}

#[tokio::test]
async fn proxy_is_used_except_for_no_proxy_hosts() {
    let server = MockServer::start(|_| json(TARGETS)).await;
    let proxy = MockServer::start(|_| json(TARGETS)).await;
    let through = format!("proxy_url = \"{}\"", proxy.url);
    let _graph = discover_over_http("proxied", &format!("{}/x", server.url), &through).await;
    assert!(server.requests().is_empty());
    assert!(proxy.requests()[0].path.ends_with("/x"));
    let before = proxy.requests().len();
    let around = format!("{through}\n no_proxy = \"127.0.0.1\"");
    let _other = discover_over_http("around", &server.url, &around).await;
    assert!(!server.requests().is_empty() && before > 0);
}

#[tokio::test]
async fn username_and_headers_are_read_from_files() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("name");
    std::fs::write(&file, "\u{feff}me\r\n").unwrap();
    let server = MockServer::start(|_| json(TARGETS)).await;
    let arguments = format!(
        "http_header_files = {{team = [{file:?}]}}\nbasic_auth {{ username_file = {file:?} }}"
    );

    let _graph = discover_over_http("namefile", &server.url, &arguments).await;
    let expected = format!("Basic {}", STANDARD.encode("me:"));
    assert_eq!(server.requests()[0].header("authorization"), expected);
    assert_eq!(server.requests()[0].header("team"), "me");

    std::fs::write(&file, "you").unwrap();
    let is_new = |request: &ReceivedRequest| request.header("team") == "you";
    eventually(async || server.requests().iter().any(is_new)).await;
}

#[tokio::test]
async fn jwt_bearer_grant_sends_a_signed_assertion() {
    use jsonwebtoken::{Algorithm, DecodingKey, Validation};

    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap();
    let tokens = MockServer::start(|_| json(r#"{"access_token": "t"}"#)).await;
    let server = MockServer::start(|_| json(TARGETS)).await;
    let arguments = format!(
        r#"oauth2 {{
            client_id = "me"
            token_url = "{}"
            grant_type = "urn:ietf:params:oauth:grant-type:jwt-bearer"
            client_certificate_key = {:?}
            claims = {{roles = ["writer", 1]}}
        }}"#,
        tokens.url,
        key.serialize_pem()
    );

    let _graph = discover_over_http("assertion", &server.url, &arguments).await;
    assert_eq!(server.requests()[0].header("authorization"), "Bearer t");

    let requests = tokens.requests();
    let (assertion, grant_type) = requests[0].body.split_once('&').unwrap();
    assert!(grant_type.ends_with("jwt-bearer"), "{grant_type}");

    let assertion = assertion.strip_prefix("assertion=").unwrap();
    let public_key = DecodingKey::from_rsa_pem(key.public_key_pem().as_bytes()).unwrap();
    let mut validation = Validation::new(Algorithm::RS256);
    validation.set_audience(&[&tokens.url]);
    let token = jsonwebtoken::decode::<serde_json::Value>(assertion, &public_key, &validation);
    let claims = token.unwrap().claims;
    assert_eq!(claims["iss"], "me");
    assert_eq!(claims["roles"], serde_json::json!(["writer", 1]));
}
