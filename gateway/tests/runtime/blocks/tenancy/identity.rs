//! Logins, delegation, and tenants that the data names.

use std::sync::Arc;

use axum::{Json, routing::get};
use jsonwebtoken::{Algorithm, EncodingKey, Header, get_current_timestamp, jwk::Jwk};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::{PushProtocol::*, *};

#[tokio::test(flavor = "multi_thread")]
async fn token_outranks_header_and_data_unless_it_may_delegate() {
    let [a, edge] = ["secret-a", "secret-edge"].map(Sha256::digest);
    let gateway = TenantGateway::start(&format!(
        r#"tenancy {{
            delegates = ["edge-*"]
            from.token {{ tokens = {{"{a:x}" = "a", "{edge:X}" = "edge-1"}} }}
            from.data {{
                label              = "team"
                resource_attribute = "team"
            }}
        }}"#
    ))
    .await;

    let bearer = |token| ("authorization", token);
    let a = bearer("Bearer secret-a");
    let edge = bearer("bearer secret-edge");
    let as_b = ("x-scope-orgid", "b");
    let items = [("c", "1"), ("d", "1")];

    for protocol in PROTOCOLS {
        let send = async |headers: &[_]| gateway.send(protocol, headers, &items).await;
        assert_response(send(&[as_b]).await, 401, "no credentials");
        assert_response(
            send(&[bearer("Bearer guess")]).await,
            401,
            "not a known API token",
        );
        assert_response(send(&[a, as_b]).await, 403, "delegates");
        assert_response(
            send(&[edge, ("x-scope-orgid", "a/b")]).await,
            400,
            "not a valid tenant",
        );
        assert_accepted(send(&[a]).await);
        // b:secret-a
        assert_accepted(send(&[bearer("Basic YjpzZWNyZXQtYQ==")]).await);
        assert_accepted(send(&[edge, as_b]).await);
        assert_accepted(send(&[edge]).await);
    }
    gateway
        .expect_stored(&[("a", 12), ("b", 6), ("c", 3), ("d", 3)])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_that_is_not_allowed_does_not_fail_the_rest_of_a_request() {
    let gateway = TenantGateway::start(
        r#"tenancy {
            allowed_tenants    = ["team-*"]
            excluded_receivers = ["loki.*"]
            from.data { resource_attribute = "team" }
        }"#,
    )
    .await;
    let items = [("team-a", "1"), ("other", "1")];
    assert_response(
        gateway.send(Otlp, &[], &items).await,
        200,
        "allowed_tenants",
    );
    assert_response(
        gateway.send(Otlp, &[], &items[1..]).await,
        403,
        "allowed_tenants",
    );
    assert_response(
        gateway.send(RemoteWrite, &[], &items).await,
        401,
        "no tenant",
    );
    assert_accepted(gateway.send(Loki, &[], &items).await);
    gateway.expect_stored(&[("", 2), ("team-a", 1)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn processors_assign_data_that_has_no_tenant() {
    let gateway = TenantGateway::start("").await;
    for protocol in [Otlp, RemoteWrite] {
        assert_accepted(
            gateway
                .send(protocol, &[], &[("a", "1"), ("b", "1"), ("a", "2")])
                .await,
        );
    }
    gateway.expect_stored(&[("a", 4), ("b", 2)]).await;
}

/// An OpenID Connect issuer with one key. It responds with 503 while it has none.
struct MockIssuer {
    url: String,
    key: Arc<Mutex<Option<Jwk>>>,
}

impl MockIssuer {
    async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let key = Arc::<Mutex<Option<Jwk>>>::default();
        let keys = async |State(key): State<Arc<Mutex<Option<Jwk>>>>| {
            let key = key.lock().clone();
            let keys = key.map(|key| Json(json!({"keys": [{"kty": "future"}, key]})));
            keys.ok_or(StatusCode::SERVICE_UNAVAILABLE)
        };
        let discovery = Json(json!({"issuer": url, "jwks_uri": format!("{url}/keys")}));
        let routes = Router::new()
            .route("/.well-known/openid-configuration", get(discovery))
            .route("/keys", get(keys))
            .with_state(key.clone());
        tokio::spawn(async move { axum::serve(listener, routes).await });
        Self { url, key }
    }

    fn publish(&self, key: Option<&EncodingKey>) {
        let jwk = key.map(|key| Jwk::from_encoding_key(key, Algorithm::ES256).unwrap());
        *self.key.lock() = jwk;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn oidc_extension_verifies_tokens_and_exposes_the_subject() {
    let issuer = MockIssuer::start().await;
    let [key, other_key] = [(); 2]
        .map(|()| EncodingKey::from_ec_der(&rcgen::KeyPair::generate().unwrap().serialize_der()));
    issuer.publish(Some(&key));

    let address = test_support::free_address().to_string();
    let yaml = "
extensions:
  oidc:
    providers:
      - {issuer_url: 'ISSUER', audience: corten, username_claim: email}
      - {issuer_url: 'ISSUER', audience: second}
receivers: {otlp: {protocols: {http: {endpoint: 'ADDRESS', auth: {authenticator: oidc}}}}}
processors: {attributes: {actions: [{key: user, from_context: auth.subject, action: upsert}]}}
exporters: {debug: {verbosity: detailed}}
service:
  extensions: [oidc]
  pipelines: {logs: {receivers: [otlp], processors: [attributes], exporters: [debug]}}";
    let yaml = yaml
        .replace("ISSUER", &issuer.url)
        .replace("ADDRESS", &address);
    let directory = tempfile::tempdir().unwrap();
    let gateway =
        test_support::Gateway::start(directory.path(), &yaml, &["--config.format=otelcol"])
            .await
            .unwrap();

    let body = r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{}]}]}]}"#;
    for (key, claim, value, expected) in [
        (&other_key, "sub", json!("a"), 401),
        (&key, "aud", json!("other"), 401),
        (&key, "iss", json!("other"), 401),
        (&key, "exp", json!(1), 401),
        (&key, "sub", json!("a"), 200),
        (&key, "aud", json!("second"), 200),
    ] {
        let mut claims =
            json!({"iss": issuer.url, "aud": "corten", "exp": u32::MAX, "email": "pat@shop"});
        claims[claim] = value;
        let token = jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims, key).unwrap();
        let headers = [
            ("content-type", "application/json"),
            ("authorization", &format!("Bearer {token}")),
        ];
        let (status, text) =
            test_support::http_request(&address, ::http::Method::POST, "/v1/logs", &headers, body)
                .await
                .unwrap();
        assert_eq!(status, expected, "{claim}: {text}");
    }
    test_support::eventually(async || gateway.log().contains("pat@shop")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn header_setter_combines_claims_defaults_files_and_a_token() {
    let issuer = MockIssuer::start().await;
    let key = EncodingKey::from_ec_der(&rcgen::KeyPair::generate().unwrap().serialize_der());
    issuer.publish(Some(&key));

    let received = Arc::new(Mutex::new(HeaderMap::new()));
    let recorded = received.clone();
    let record = move |headers: HeaderMap| async move { *recorded.lock() = headers };
    let (_backend, url) =
        MockStore::<u64>::serve(Router::new().route("/v1/logs", post(record))).await;

    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("tokens"), "new # shop\nold\n").unwrap();
    std::fs::write(directory.path().join("region"), "north\n").unwrap();
    let address = test_support::free_address().to_string();
    let yaml = "
extensions:
  oidc: {issuer_url: 'ISSUER', audience: corten}
  bearertokenauth: {filename: 'DIRECTORY/tokens'}
  headers_setter:
    additional_auth: bearertokenauth
    headers:
      - {key: org, from_attribute: claims.org, default_value: unknown}
      - {key: team, from_context: team, default_value: unknown}
      - {key: region, value_file: 'DIRECTORY/region'}
receivers: {otlp: {protocols: {http: {endpoint: 'ADDRESS', auth: {authenticator: oidc}}}}}
exporters: {otlphttp: {endpoint: 'http://BACKEND', auth: {authenticator: headers_setter}}}
service:
  extensions: [oidc, headers_setter, bearertokenauth]
  pipelines: {logs: {receivers: [otlp], exporters: [otlphttp]}}";
    let yaml = yaml
        .replace("ISSUER", &issuer.url)
        .replace("ADDRESS", &address)
        .replace("BACKEND", &url)
        .replace("DIRECTORY", directory.path().to_str().unwrap());
    let gateway =
        test_support::Gateway::start(directory.path(), &yaml, &["--config.format=otelcol"])
            .await
            .unwrap();

    let claims = json!({"iss": issuer.url, "aud": "corten", "exp": u32::MAX, "org": 42});
    let token = jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims, &key).unwrap();
    let headers = [
        ("content-type", "application/json"),
        ("authorization", &format!("Bearer {token}")),
    ];
    let body = r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{}]}]}]}"#;
    let response =
        test_support::http_request(&address, ::http::Method::POST, "/v1/logs", &headers, body);
    assert_accepted(response.await.unwrap());

    test_support::eventually(async || !received.lock().is_empty()).await;
    let sent = ["authorization", "org", "team", "region"].map(|name| received.lock()[name].clone());
    assert_eq!(sent, ["Bearer new", "42", "unknown", "north"]);
    assert!(!gateway.log().contains("no receiver provides"));
}

#[tokio::test(flavor = "multi_thread")]
async fn jwt_is_verified_through_key_rotation_and_issuer_outages() {
    let issuer = MockIssuer::start().await;
    let gateway = TenantGateway::start(&format!(
        r#"tenancy {{
            from.jwt {{
                issuer   = "{}"
                audience = "telemetry"
                claim    = "/org/team"
            }}
        }}"#,
        issuer.url
    ))
    .await;

    let generate =
        |()| EncodingKey::from_ec_der(&rcgen::KeyPair::generate().unwrap().serialize_der());
    let [old, new] = [(); 2].map(generate);
    let now = get_current_timestamp();
    let sign = |key: &EncodingKey, claim: &str, value: Value| {
        let mut claims = json!({"iss": issuer.url, "aud": ["telemetry"], "exp": now + 3600, "org": {"team": "a"}});
        claims[claim] = value;
        jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims, key).unwrap()
    };
    let send = async |token: &str| {
        let header = format!("Bearer {token}");
        gateway
            .send(Loki, &[("authorization", &header)], &[("x", "1")])
            .await
    };
    let [by_old, by_new] = [&old, &new].map(|key| sign(key, "sub", json!("pod")));

    assert_response(send(&by_old).await, 503, "signing keys");
    issuer.publish(Some(&old));
    assert_accepted(send(&by_old).await);

    for (claim, value, expected) in [
        ("exp", json!(now - 3600), "expired"),
        ("nbf", json!(now + 3000), "not valid yet"),
        ("aud", json!("other"), "audience"),
        ("iss", json!("other"), "trusted issuer"),
        ("org", json!({}), "no claim \"/org/team\""),
        ("org", json!({"team": ["a", "b"]}), "exactly one"),
    ] {
        assert_response(send(&sign(&old, claim, value)).await, 401, expected);
    }
    assert_response(send(&by_new).await, 401, "signature");
    // {"alg":"none"}
    let unsigned = format!("eyJhbGciOiJub25lIn0.{}.", by_old.split('.').nth(1).unwrap());
    assert_eq!(send(&unsigned).await.0, 401);

    issuer.publish(Some(&new));
    assert_accepted(send(&by_new).await);
    assert_response(send(&by_old).await, 401, "signature");

    issuer.publish(None);
    assert_accepted(send(&sign(&new, "org", json!({"team": ["b"]}))).await);
    gateway.expect_stored(&[("a", 2), ("b", 1)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ignore_audience_skips_only_the_audience_check() {
    let issuer = MockIssuer::start().await;
    let key = EncodingKey::from_ec_der(&rcgen::KeyPair::generate().unwrap().serialize_der());
    issuer.publish(Some(&key));
    let block = format!(
        "issuer = {:?}\nignore_audience = true\nclaim = \"team\"",
        issuer.url
    );
    let gateway = TenantGateway::start(&format!("tenancy {{\nfrom.jwt {{\n{block}\n}}\n}}")).await;
    for (claim, value, status) in [
        ("sub", json!("pod"), 204),
        ("aud", json!("any"), 204),
        ("exp", json!(1), 401),
    ] {
        let mut claims =
            json!({"iss": issuer.url, "exp": get_current_timestamp() + 3600, "team": "a"});
        claims[claim] = value;
        let token = jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims, &key).unwrap();
        let header = format!("Bearer {token}");
        let response = gateway
            .send(Loki, &[("authorization", &header)], &[("x", "1")])
            .await;
        assert_eq!(response.0, status, "{claim}");
    }
}

/// Keycloak groups, Entra application IDs and Kubernetes service accounts.
const MAPPED_ISSUERS: &str = r#"tenancy {
    delegates = ["edge-*"]
    from.certificate { }
    from.jwt {
        issuer   = "ISSUER"
        audience = "telemetry"
        claim    = "groups"
        delegates = ["/platform"]
        map {
            rule {
                regex   = "/teams/([^/]+)"
                tenants = ["${1}"]
            }
        }
    }
    from.jwt {
        issuer   = "entra"
        jwks_url = "ISSUER/keys"
        audience = "telemetry"
        claim    = "azp"
        map {
            tenants = {"6e74172b-be56-4843-9ff4-e66a39bb12e3" = "a", "typo" = 1042}
        }
    }
    from.jwt {
        issuer   = "kubernetes"
        jwks_url = "ISSUER/keys"
        audience = "telemetry"
        claim    = "sub"
        map {
            rule {
                regex   = "system:serviceaccount:([^:]+):.+"
                tenants = ["${1}"]
            }
        }
    }
}"#;

#[tokio::test(flavor = "multi_thread")]
async fn claims_map_to_tenants_also_after_a_restart_without_the_issuer() {
    let issuer = MockIssuer::start().await;
    let key = EncodingKey::from_ec_der(&rcgen::KeyPair::generate().unwrap().serialize_der());
    issuer.publish(Some(&key));
    let mut gateway = TenantGateway::start(&MAPPED_ISSUERS.replace("ISSUER", &issuer.url)).await;

    let groups = |groups: &[&str]| json!({"iss": issuer.url, "groups": groups});
    let application = |id: &str| json!({"iss": "entra", "azp": id});
    let account = |name: &str| json!({"iss": "kubernetes", "sub": name});
    let cases = [
        (groups(&["/staff", "/teams/a"]), "", 204),
        (groups(&["/teams/a", "/teams/b"]), "b", 204),
        (groups(&["/teams/a", "/teams/b"]), "c", 403),
        (groups(&["/teams/a", "/teams/b"]), "", 401),
        (groups(&["/guests/teams/a"]), "a", 403),
        (groups(&["/platform"]), "c", 204),
        (groups(&["edge-cache"]), "c", 403),
        (application("6e74172b-be56-4843-9ff4-e66a39bb12e3"), "", 204),
        (application("typo"), "", 403),
        (application("/platform"), "c", 403),
        (account("system:serviceaccount:b:default"), "", 204),
        (
            account("system:serviceaccount:edge-cache:default"),
            "b",
            403,
        ),
    ];
    let check_cases = async |gateway: &TenantGateway| {
        for (mut claims, tenant, status) in cases.clone() {
            claims["aud"] = "telemetry".into();
            claims["exp"] = (get_current_timestamp() + 3600).into();
            let token =
                jsonwebtoken::encode(&Header::new(Algorithm::ES256), &claims, &key).unwrap();
            let login = format!("Bearer {token}");
            let headers = [("authorization", &*login), ("x-scope-orgid", tenant)];

            let response = gateway.send(Loki, &headers, &[("x", "1")]).await;
            assert_eq!(response.0, status, "{claims} {response:?}");
        }
    };

    check_cases(&gateway).await;
    gateway.expect_stored(&[("a", 2), ("b", 2), ("c", 1)]).await;
    assert!(gateway.gateway.log().contains("refused a client"));

    gateway.gateway.end().await.unwrap();
    issuer.publish(None);
    gateway.gateway = Gateway::start(gateway.directory.path(), &gateway.configuration, &FLAGS)
        .await
        .unwrap();
    check_cases(&gateway).await;
}

#[test]
fn refusal_without_receiver_auth_has_a_bearer_challenge() {
    let identifier = support::identity::ClientIdentifier::new(None, false, None).unwrap();
    let mut response = http::Response::builder().status(401).body(()).unwrap();

    identifier.add_challenge(&mut response);
    assert_eq!(
        response.headers()["www-authenticate"],
        "Bearer realm=\"corten\""
    );
}
