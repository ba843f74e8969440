//! The `http` block: authentication and TLS for the admin server.

use std::{fs, sync::Arc};

use axum::{Router, http::Uri};
use base64::{Engine, prelude::BASE64_STANDARD};
use corten::net::tls::{ClientTls, PemSource, TlsSettings};
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use test_support::{TIMEOUT, until};
use tokio::net::TcpListener;

use crate::blocks::gateway::Gateway;

fn basic_auth_header(user: &str) -> String {
    format!("Authorization: Basic {}", BASE64_STANDARD.encode(user))
}

#[tokio::test]
async fn authentication_is_enforced_across_reloads() {
    let locked = "http {
        auth {
            basic {
                username = \"ann\"
                password = \"secret\"
            }
        }
    }";
    let gateway = Gateway::unconfigured().await;
    let (status, response) = gateway.get("/metrics", &[]).await;
    assert_eq!(status, 503);
    assert!(response.contains("first configuration"), "{response}");
    assert_eq!(gateway.get("/-/healthy", &[]).await.0, 200);

    gateway.load(locked).await.unwrap();
    let (status, response) = gateway.get("/metrics", &[]).await;
    assert_eq!(status, 401);
    assert!(
        response.contains("www-authenticate: Basic realm=\"Restricted\""),
        "{response}"
    );
    let ann = basic_auth_header("ann:secret");
    let bob = basic_auth_header("bob:secret");
    assert_eq!(gateway.get("/metrics", &[&ann]).await.0, 200);
    assert_eq!(gateway.get("/metrics", &[&bob]).await.0, 401);

    // An invalid configuration changes nothing. A valid one replaces the user.
    gateway.load("http {\ntls { }\n}").await.unwrap_err();
    assert_eq!(gateway.get("/metrics", &[]).await.0, 401);
    gateway.load(&locked.replace("ann", "bob")).await.unwrap();
    assert_eq!(gateway.get("/metrics", &[&ann]).await.0, 401);
    assert_eq!(gateway.get("/metrics", &[&bob]).await.0, 200);

    let filtered = "filter {\npaths = [\"/-/\"]\nauthenticate_matching_paths = false\n}\n}\n}";
    let filtered = locked.replace("}\n        }\n    }", &format!("}}\n{filtered}"));
    gateway.load(&filtered).await.unwrap();
    assert_eq!(gateway.get("/-/ready", &[]).await.0, 200);
    assert_eq!(gateway.get("/api/v0/web/components", &[]).await.0, 401);

    gateway.load(locked).await.unwrap();
    gateway.app.drain().await;
    assert_eq!(
        gateway.get("/metrics", &[]).await.0,
        401,
        "authentication is enforced during shutdown"
    );
}

#[tokio::test]
async fn removing_the_block_disables_authentication() {
    let gateway =
        Gateway::start("http {\nauth {\nbasic {\nusername = \"a\"\npassword = \"b\"\n}\n}\n}")
            .await;
    assert_eq!(gateway.get("/metrics", &[]).await.0, 401);
    gateway.load("").await.unwrap();
    tokio::time::timeout(TIMEOUT, async {
        while gateway.get("/metrics", &[]).await.0 == 401 {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn empty_password_admits_no_client() {
    let gateway =
        Gateway::start("http {\nauth {\nbasic {\nusername = \"a\"\npassword = \"\"\n}\n}\n}").await;
    assert_eq!(
        gateway.get("/metrics", &[&basic_auth_header("a:")]).await.0,
        401
    );
}

#[tokio::test]
async fn exporter_parameters_need_the_login_on_a_public_path() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = listener.local_addr().unwrap();
    let probed: Arc<Mutex<Vec<String>>> = Arc::default();
    let routes = Router::new().fallback({
        let probed = probed.clone();
        move |uri: Uri| {
            probed.lock().push(uri.path().to_owned());
            std::future::ready("ok")
        }
    });
    tokio::spawn(async { axum::serve(listener, routes).await });
    let was_probed = |path: &str| probed.lock().iter().any(|probed| probed == path);

    let gateway = Gateway::start(&format!(
        r#"http {{
            auth {{
                basic {{
                    username = "ann"
                    password = "secret"
                }}
                filter {{
                    paths                       = ["/api/v0/component/"]
                    authenticate_matching_paths = false
                }}
            }}
        }}
        prometheus.exporter.self "own" {{ }}
        prometheus.exporter.blackbox "probe" {{
            config = "{{modules: {{api: {{prober: http, http: {{bearer_token: token}}}}}}}}"
            target {{
                name    = "api"
                address = "http://{server}/listed"
                module  = "api"
            }}
        }}
        prometheus.scrape "probe" {{
            targets         = prometheus.exporter.blackbox.probe.targets
            forward_to      = []
            scrape_interval = "2s"
            scrape_timeout  = "2s"
        }}"#
    ))
    .await;
    until("Corten's own scrape probes the target", async || {
        was_probed("/listed")
    })
    .await;
    let own = "/api/v0/component/prometheus.exporter.self.own/metrics";
    assert_eq!(gateway.get(own, &[]).await.0, 200);

    let exporter = "/api/v0/component/prometheus.exporter.blackbox.probe/metrics";
    let probe = format!("{exporter}?module=api&target=http://{server}/other");
    let wrong = basic_auth_header("ann:wrong");
    for path in [
        &probe,
        &format!("{exporter}?hostname=a"),
        &format!("{own}?a"),
    ] {
        assert_eq!(gateway.get(path, &[]).await.0, 401, "{path}");
        assert_eq!(gateway.get(path, &[&wrong]).await.0, 401, "{path}");
    }
    assert!(!was_probed("/other"));

    let ann = basic_auth_header("ann:secret");
    assert_eq!(gateway.get(&probe, &[&ann]).await.0, 200);
    assert!(was_probed("/other"));
}

struct TestAuthority(CertifiedIssuer<'static, KeyPair>);

impl TestAuthority {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn pem(&self) -> String {
        self.0.as_ref().pem()
    }

    /// Issues a certificate and key for a name.
    fn issue(&self, name: &str) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap();
        (certificate.pem(), key.serialize_pem())
    }

    /// A client that trusts this CA and presents the given certificate.
    fn client(&self, identity: Option<(String, String)>) -> ClientTls {
        let (certificate, key) = identity.unzip();
        let settings = TlsSettings {
            ca: Some(PemSource::Text(self.pem())),
            certificate: certificate.map(PemSource::Text),
            key: key.map(PemSource::Text),
            ..TlsSettings::default()
        };
        ClientTls::new(settings, false, &["http/1.1"]).unwrap()
    }
}

/// Whether the client gets a response. With TLS 1.3, a rejected certificate is detected only after
/// the handshake.
async fn is_answered(gateway: &Gateway, client: &ClientTls) -> bool {
    matches!(gateway.get_over(client, "/-/ready").await, Ok((200, _)))
}

#[tokio::test]
async fn each_client_auth_type_admits_the_right_clients() {
    let ours = Arc::new(TestAuthority::new());
    let others = TestAuthority::new();
    let (certificate, key) = ours.issue("localhost");
    let ca = ours.pem();
    let with = |kind: &str, ca: &str| {
        format!(
            "http {{\ntls {{\ncert_pem = `{certificate}`\nkey_pem = `{key}`\n\
             client_auth_type = \"{kind}\"\n{ca}\n}}\n}}"
        )
    };
    let ca = format!("client_ca_pem = `{ca}`");
    let nobody = ours.client(None);
    let friend = ours.client(Some(ours.issue("friend")));
    let untrusted = ours.client(Some(others.issue("stranger")));

    let gateway = Gateway::start(&with("NoClientCert", "")).await;
    assert!(is_answered(&gateway, &nobody).await);
    assert!(
        !is_answered(&gateway, &others.client(None)).await,
        "the client trusts a different CA"
    );

    for (kind, ca, answered) in [
        ("RequestClientCert", "", [true, true, true]),
        ("RequireAnyClientCert", &*ca, [false, true, true]),
        ("VerifyClientCertIfGiven", &*ca, [true, true, false]),
        ("RequireAndVerifyClientCert", &*ca, [false, true, false]),
    ] {
        gateway.load(&with(kind, ca)).await.unwrap();
        for (number, client) in [&nobody, &friend, &untrusted].into_iter().enumerate() {
            let found = is_answered(&gateway, client).await;
            assert_eq!(found, answered[number], "{kind}, client {number}");
        }
    }
}

#[tokio::test]
async fn renewed_certificate_is_served_without_reload() {
    let first = TestAuthority::new();
    let second = TestAuthority::new();
    let directory = tempfile::tempdir().unwrap();
    let certificate = directory.path().join("cert");
    let key = directory.path().join("key");
    let write = |authority: &TestAuthority| {
        let (certificate_pem, key_pem) = authority.issue("localhost");
        fs::write(&certificate, certificate_pem).unwrap();
        fs::write(&key, key_pem).unwrap();
    };
    write(&first);
    let gateway = Gateway::start(&format!(
        "http {{\ntls {{\ncert_file = \"{}\"\nkey_file = \"{}\"\nmin_version = \"TLS13\"\n\
         cipher_suites = [\"TLS_AES_128_GCM_SHA256\"]\ncurve_preferences = [\"CurveP256\"]\n}}\n}}",
        certificate.display(),
        key.display()
    ))
    .await;
    assert!(is_answered(&gateway, &first.client(None)).await);
    write(&second);
    let renewed = second.client(None);
    tokio::time::timeout(TIMEOUT, async {
        while !is_answered(&gateway, &renewed).await {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    })
    .await
    .unwrap();
}
