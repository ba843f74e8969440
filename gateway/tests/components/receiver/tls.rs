//! TLS and mutual TLS.

use std::{fs, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use corten::net::{
    grpc::{GrpcMessage, frame},
    tls::{ClientTls, PemSource, TlsSettings},
};
use protos::Signal;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::receiver::{
    bodies::request,
    clients::{call_over, method},
    gateway::{Gateway, GatewaySetup},
};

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

    /// Issues a certificate for `name`, and returns it with its key.
    fn issue(&self, name: &str) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        (
            params.signed_by(&key, &self.0).unwrap().pem(),
            key.serialize_pem(),
        )
    }
}

/// Builds client TLS settings that trust `ca` and optionally present a certificate.
fn client(ca: &TestAuthority, identity: Option<(String, String)>) -> ClientTls {
    let (certificate, key) = identity.unzip();
    let settings = TlsSettings {
        ca: Some(PemSource::Text(ca.pem())),
        certificate: certificate.map(PemSource::Text),
        key: key.map(PemSource::Text),
        ..TlsSettings::default()
    };
    ClientTls::new(settings, false, &["h2"]).unwrap()
}

async fn connect(address: SocketAddr, tls: &ClientTls) -> std::io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(address).await.unwrap();
    let connector = TlsConnector::from(tls.config().unwrap());
    connector
        .connect("localhost".try_into().unwrap(), stream)
        .await
}

/// Whether a request succeeds. With TLS 1.3, a client only learns of a rejected certificate when it
/// sends one.
async fn sends(address: SocketAddr, tls: &ClientTls) -> bool {
    let Ok(stream) = connect(address, tls).await else {
        return false;
    };
    let bytes = Bytes::from(request(Signal::Logs, 1));
    let framed = frame(&GrpcMessage {
        compressed: false,
        bytes,
    });
    call_over(stream, method(Signal::Logs), &[], framed)
        .await
        .is_ok()
}

#[tokio::test]
async fn server_and_client_certificates_are_verified() {
    let ours = Arc::new(TestAuthority::new());
    let others = TestAuthority::new();
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let (certificate, key) = ours.issue("localhost");
    fs::write(path("cert"), certificate).unwrap();
    fs::write(path("key"), key).unwrap();
    fs::write(path("ca"), ours.pem()).unwrap();

    let tls = format!(
        "cert_file = \"{}\"\nkey_file = \"{}\"",
        path("cert"),
        path("key")
    );
    let grpc = format!("tls {{\n{tls}\n}}");
    let gateway = Gateway::start(
        "tls",
        GatewaySetup {
            grpc: &grpc,
            ..GatewaySetup::default()
        },
    )
    .await;
    assert!(sends(gateway.grpc, &client(&ours, None)).await);
    assert!(
        !sends(gateway.grpc, &client(&others, None)).await,
        "an unknown authority"
    );
    let plain = TcpStream::connect(gateway.grpc).await.unwrap();
    assert!(
        call_over(plain, method(Signal::Logs), &[], "")
            .await
            .is_err(),
        "not encrypted"
    );

    let mutual = format!("tls {{\n{tls}\nclient_ca_file = \"{}\"\n}}", path("ca"));
    gateway
        .load(GatewaySetup {
            grpc: &mutual,
            ..GatewaySetup::default()
        })
        .await
        .unwrap();
    assert!(sends(gateway.grpc, &client(&ours, Some(ours.issue("client")))).await);
    assert!(
        !sends(gateway.grpc, &client(&ours, None)).await,
        "no certificate"
    );
    let untrusted = client(&ours, Some(others.issue("client")));
    assert!(
        !sends(gateway.grpc, &untrusted).await,
        "a certificate from another authority"
    );
}

#[tokio::test]
async fn invalid_tls_settings_are_rejected_with_a_reason() {
    let gateway = Gateway::start("tls_errors", GatewaySetup::default()).await;
    for (block, expected) in [
        (
            "cert_file = \"/nowhere\"\nkey_file = \"/nowhere\"",
            "cannot read /nowhere",
        ),
        ("max_version = \"1.0\"", "TLS 1.0 and 1.1 are insecure"),
        ("cert_pem = \"a\"\ncert_file = \"b\"", "mutually exclusive"),
        ("tpm { enabled = true }", "not supported"),
        ("", "needs a certificate"),
    ] {
        let grpc = format!("tls {{\n{block}\n}}");
        let refused = gateway
            .load(GatewaySetup {
                grpc: &grpc,
                ..GatewaySetup::default()
            })
            .await
            .unwrap_err();
        assert!(refused.contains(expected), "{refused}");
    }
}

#[tokio::test]
async fn verified_certificate_names_the_tenant() {
    let authority = TestAuthority::new();
    let directory = tempfile::tempdir().unwrap();
    let ca = directory.path().join("ca");
    let (certificate, key) = authority.issue("localhost");
    fs::write(&ca, authority.pem()).unwrap();
    let setup = GatewaySetup {
        grpc: &format!(
            "tls {{ cert_pem = {certificate:?}\nkey_pem = {key:?}\nclient_ca_file = {ca:?} }}"
        ),
        components: "tenancy { from.certificate { field = \"dns_name\"\nprefix = \"team.\" } }",
        ..GatewaySetup::default()
    };
    let gateway = Gateway::start("certificate_tenant", setup).await;
    for (name, is_accepted) in [("team.shop", true), ("shop", false)] {
        let tls = client(&authority, Some(authority.issue(name)));
        assert_eq!(sends(gateway.grpc, &tls).await, is_accepted, "{name}");
    }
    let arrived = gateway.arrived();
    assert!(
        arrived
            .iter()
            .map(|batch| batch.context.tenant.as_str())
            .eq(["shop"])
    );
    gateway.stop().await;
}
