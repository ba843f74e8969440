//! Both exporters over TLS, through proxies, and with credentials.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use corten::{
    batch::{Codec, RequestMetadata},
    delivery::{DeliveryVerdict, Destination, ExportRequest},
    net::{
        client_certificates::ClientCertificates,
        tls::{PemSource, ServerTls, TlsSettings},
    },
};
use http::{HeaderMap, Version};
use otelcol_exporters::exporter::{otlp, otlphttp};
use otelcol_shared::{AuthHandler, ClientAuth, ClientAuthError};
use protos::Signal;
use syntax::{Object, ToValue};

use super::{
    backend::{ConnectProxy, HttpResponse, MockBackend, ReceivedRequest, grpc_ok, http},
    decode, decode_in, request, word,
};

/// A certificate with its key.
struct TlsIdentity {
    certificate: String,
    key: String,
}

impl TlsIdentity {
    fn self_signed(name: &str) -> Self {
        let certified = rcgen::generate_simple_self_signed(vec![name.to_owned()]).unwrap();
        Self {
            certificate: certified.cert.pem(),
            key: certified.signing_key.serialize_pem(),
        }
    }

    /// A server configuration that presents this certificate, and requires the client's if one is
    /// given.
    fn serve(&self, client: Option<&Self>) -> Arc<rustls::ServerConfig> {
        let settings = TlsSettings {
            certificate: Some(PemSource::Text(self.certificate.clone())),
            key: Some(PemSource::Text(self.key.clone())),
            ..TlsSettings::default()
        };
        let clients = match client {
            None => ClientCertificates::Unasked,
            Some(client) => ClientCertificates::Checked {
                required: true,
                authorities: Some(PemSource::Text(client.certificate.clone())),
            },
        };
        ServerTls::new(settings, clients, &["h2", "http/1.1"])
            .unwrap()
            .config()
    }

    /// The arguments that make a client present this certificate.
    fn shown(&self) -> String {
        format!(
            "cert_pem = `{}`\n key_pem = `{}`",
            self.certificate, self.key
        )
    }
}

/// The arguments that make a client trust a server.
fn trusting(server: &TlsIdentity) -> String {
    format!("ca_pem = `{}`", server.certificate)
}

fn ok(_: &ReceivedRequest) -> HttpResponse {
    http(200, &[], "")
}

async fn send_grpc(endpoint: &str, tls: &str) -> DeliveryVerdict {
    let text = format!("client {{ endpoint = \"{endpoint}\"\n tls {{ {tls} }} }}");
    let backend = otlp::GrpcBackend::new(&decode(&text).unwrap()).unwrap();
    backend.send(request(Signal::Logs, Codec::Gzip)).await
}

async fn send_http(endpoint: &str, client: &str, tls: &str) -> DeliveryVerdict {
    let text =
        format!("client {{ endpoint = \"https://{endpoint}\"\n{client}\n tls {{ {tls} }} }}");
    let backend = otlphttp::OtlpHttpBackend::new(&decode(&text).unwrap()).unwrap();
    backend.send(request(Signal::Logs, Codec::Gzip)).await
}

#[tokio::test]
async fn only_trusted_servers_receive_data() {
    let server = TlsIdentity::self_signed("127.0.0.1");
    let other = TlsIdentity::self_signed("127.0.0.1");
    let grpc = MockBackend::secure(server.serve(None), grpc_ok).await;
    let plain = MockBackend::secure(server.serve(None), ok).await;
    let grpc_at = grpc.address.to_string();
    let plain_at = plain.address.to_string();

    for (tls, is_trusted) in [
        (trusting(&server), true),
        (trusting(&other), false),
        ("insecure_skip_verify = true".to_owned(), true),
        (
            format!("{}\n server_name = \"other.example\"", trusting(&server)),
            false,
        ),
        (
            format!("{}\n min_version = \"TLS 1.3\"", trusting(&server)),
            true,
        ),
    ] {
        for verdict in [
            send_grpc(&grpc_at, &tls).await,
            send_http(&plain_at, "", &tls).await,
        ] {
            if is_trusted {
                assert_eq!(verdict, DeliveryVerdict::Delivered, "{tls}");
            } else {
                assert_eq!(word(&verdict), "retry", "{tls}");
                assert!(verdict.message().contains("TLS handshake"), "{verdict:?}");
            }
        }
    }

    assert!(
        grpc.seen()
            .iter()
            .all(|seen| seen.version == Version::HTTP_2)
    );
    assert_eq!((grpc.seen().len(), plain.seen().len()), (3, 3));
}

#[tokio::test]
async fn server_name_defaults_to_endpoint_host() {
    let server = TlsIdentity::self_signed("tempo.example");
    let backend = MockBackend::secure(server.serve(None), grpc_ok).await;
    let address = backend.address.to_string();
    let tls = trusting(&server);
    assert_eq!(word(&send_grpc(&address, &tls).await), "retry");
    let named = format!("{tls}\n server_name = \"tempo.example\"");
    assert_eq!(
        send_grpc(&address, &named).await,
        DeliveryVerdict::Delivered
    );
}

#[tokio::test]
async fn client_presents_its_certificate() {
    let server = TlsIdentity::self_signed("127.0.0.1");
    let client = TlsIdentity::self_signed("client");
    let backend = MockBackend::secure(server.serve(Some(&client)), grpc_ok).await;
    let address = backend.address.to_string();
    let tls = trusting(&server);
    assert_eq!(word(&send_grpc(&address, &tls).await), "retry");
    let known = format!("{tls}\n{}", client.shown());
    assert_eq!(
        send_grpc(&address, &known).await,
        DeliveryVerdict::Delivered
    );
    let untrusted = format!("{tls}\n{}", TlsIdentity::self_signed("client").shown());
    assert_eq!(word(&send_grpc(&address, &untrusted).await), "retry");
}

#[tokio::test]
async fn http2_is_used_if_offered_and_enabled() {
    let server = TlsIdentity::self_signed("127.0.0.1");
    for (client, version) in [
        ("", Version::HTTP_2),
        ("force_attempt_http2 = false", Version::HTTP_11),
        ("headers = { Host = \"tempo.internal\" }", Version::HTTP_11),
    ] {
        let backend = MockBackend::secure(server.serve(None), ok).await;
        let verdict = send_http(&backend.address.to_string(), client, &trusting(&server)).await;
        assert_eq!(verdict, DeliveryVerdict::Delivered, "{client}");
        assert_eq!(backend.only().version, version, "{client}");
    }
}

#[tokio::test]
async fn tls_is_tunnelled_through_proxy() {
    let server = TlsIdentity::self_signed("127.0.0.1");
    let backend = MockBackend::secure(server.serve(None), ok).await;
    let proxy = ConnectProxy::start().await;
    let client = format!("proxy_url = \"http://me:pass@{}\"", proxy.address);
    let address = backend.address.to_string();
    let verdict = send_http(&address, &client, &trusting(&server)).await;
    assert_eq!(verdict, DeliveryVerdict::Delivered);
    let heads = proxy.heads.lock().clone();
    assert_eq!(heads.len(), 1);
    assert!(
        heads[0].starts_with(&format!("CONNECT {address} HTTP/1.1\r\n")),
        "{heads:?}"
    );
    assert!(
        heads[0].contains("Proxy-Authorization: Basic bWU6cGFzcw=="),
        "{heads:?}"
    );
    // The proxy's credentials must not reach the backend.
    assert_eq!(backend.only().header("proxy-authorization"), "");
}

/// Forwards a client header as the authorization.
struct HeaderForwarder {
    is_secret: bool,
}

impl ClientAuth for HeaderForwarder {
    fn add_to_address(&self, _: &mut corten::delivery::BackendAddress) {}

    fn apply(
        &self,
        metadata: &RequestMetadata,
        headers: &mut HeaderMap,
    ) -> Result<(), ClientAuthError> {
        let value = metadata
            .values("who")
            .next()
            .ok_or_else(|| ClientAuthError::Token("the client is unknown".into()))?;
        headers.insert("authorization", value.parse().unwrap());
        Ok(())
    }

    fn context_keys(&self) -> Vec<String> {
        vec!["who".to_owned()]
    }

    fn is_secret(&self) -> bool {
        self.is_secret
    }
}

fn scope(is_secret: bool) -> Object {
    let handler = AuthHandler::auth(
        &"auth".into(),
        Some(Arc::new(HeaderForwarder { is_secret })),
        None,
    );
    let mut scope = Object::default();
    scope.insert("creds".to_owned(), handler.to_value());
    scope
}

fn from(who: &str) -> ExportRequest {
    let metadata = RequestMetadata::new([("who".to_owned(), who.to_owned())]);
    ExportRequest {
        metadata,
        ..request(Signal::Logs, Codec::Gzip)
    }
}

#[tokio::test]
async fn credentials_come_from_the_handler_for_each_request() {
    let grpc = MockBackend::start(grpc_ok).await;
    let text = format!(
        "client {{ endpoint = \"http://{}\"\n auth = creds }}",
        grpc.address
    );
    let arguments = decode_in(&text, &scope(false)).unwrap();
    let to_grpc = otlp::GrpcBackend::new(&arguments).unwrap();

    let plain = MockBackend::start(ok).await;
    let text = format!(
        "client {{ endpoint = \"http://{}\"\n auth = creds }}",
        plain.address
    );
    let to_plain =
        otlphttp::OtlpHttpBackend::new(&decode_in(&text, &scope(true)).unwrap()).unwrap();

    for who in ["a", "b"] {
        assert_eq!(to_grpc.send(from(who)).await, DeliveryVerdict::Delivered);
        assert_eq!(to_plain.send(from(who)).await, DeliveryVerdict::Delivered);
    }
    for backend in [&grpc, &plain] {
        let seen = backend.seen();
        assert_eq!(
            [
                seen[0].header("authorization"),
                seen[1].header("authorization")
            ],
            ["a", "b"]
        );
    }

    let unknown = to_grpc.send(request(Signal::Logs, Codec::Gzip)).await;
    assert_eq!(
        (word(&unknown), unknown.message()),
        ("unready", "the client is unknown")
    );
    assert_eq!(
        grpc.seen().len(),
        2,
        "nothing may be sent without credentials"
    );
}

#[tokio::test]
async fn grpc_refuses_to_send_secrets_in_plaintext() {
    let grpc = MockBackend::start(grpc_ok).await;
    let text = format!(
        "client {{ endpoint = \"{}\"\n auth = creds\n tls {{ insecure = true }} }}",
        grpc.address
    );
    for (is_secret, expected) in [(true, "unready"), (false, "delivered")] {
        let arguments = decode_in(&text, &scope(is_secret)).unwrap();
        let backend = otlp::GrpcBackend::new(&arguments).unwrap();
        let verdict = backend.send(from("a")).await;
        assert_eq!(word(&verdict), expected);
        assert_eq!(verdict.message().contains("unencrypted"), is_secret);
    }
    assert_eq!(grpc.seen().len(), 1);
}

#[test]
fn storage_and_auth_handlers_are_not_interchangeable() {
    let mut scope = scope(false);
    scope.insert(
        "disk".to_owned(),
        AuthHandler::of_storage(&"disk".into(), None).to_value(),
    );
    let decode = |text: &str| decode_in::<otlphttp::Arguments>(text, &scope);
    let client = "client { endpoint = \"http://a\" }";
    let queue = |handler: &str| format!("{client}\nsending_queue {{ storage = {handler} }}");
    assert!(decode(&queue("disk")).is_ok());
    let refusal = decode(&queue("creds")).unwrap_err();
    assert!(
        refusal.contains("auth does not support storage"),
        "{refusal}"
    );
    let arguments = decode("client { endpoint = \"http://a\"\n auth = disk }").unwrap();
    let refusal = otlphttp::OtlpHttpBackend::new(&arguments)
        .err()
        .unwrap()
        .to_string();
    assert!(
        refusal.contains("disk does not support client authentication"),
        "{refusal}"
    );
}

#[derive(Default)]
struct RejectionCounter(AtomicUsize);

impl ClientAuth for RejectionCounter {
    fn add_to_address(&self, _: &mut corten::delivery::BackendAddress) {}

    fn apply(&self, _: &RequestMetadata, _: &mut HeaderMap) -> Result<(), ClientAuthError> {
        Ok(())
    }

    fn report_rejection(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn is_secret(&self) -> bool {
        false
    }
}

#[tokio::test]
async fn rejected_credentials_are_reported_to_the_handler() {
    for (status, rejections) in [(503, 0), (401, 2)] {
        let counter = Arc::new(RejectionCounter::default());
        let handler = AuthHandler::auth(&"auth".into(), Some(counter.clone()), None);
        let mut scope = Object::default();
        scope.insert("creds".to_owned(), handler.to_value());

        let backend = MockBackend::start(move |_| http(status, &[], "")).await;
        let text = format!(
            "client {{ endpoint = \"http://{}\"\n auth = creds }}",
            backend.address
        );
        let to_grpc = otlp::GrpcBackend::new(&decode_in(&text, &scope).unwrap()).unwrap();
        let to_http = otlphttp::OtlpHttpBackend::new(&decode_in(&text, &scope).unwrap()).unwrap();

        assert_ne!(to_grpc.send(from("a")).await, DeliveryVerdict::Delivered);
        assert_ne!(to_http.send(from("a")).await, DeliveryVerdict::Delivered);
        assert_eq!(counter.0.load(Ordering::Relaxed), rejections);
    }
}
