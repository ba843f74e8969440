//! Tests against a mock TDS server, with and without TLS.

use std::time::Duration;

use decoders::tds::packets::{self, TdsTlsStream};
use protos::prometheus::exposition::Exposition;
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    crypto::aws_lc_rs,
    pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer},
};
use tokio::io::{AsyncWriteExt, duplex};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::dial::{DialFuture, Stream};

/// Sends a message as one packet.
async fn send_reply(stream: &mut Stream, message: &[u8]) {
    let length = u16::try_from(message.len() + 8).unwrap().to_be_bytes();
    let head = [4, 1, length[0], length[1], 0, 0, 1, 0];
    stream.write_all(&head).await.unwrap();
    stream.write_all(message).await.unwrap();
    stream.flush().await.unwrap();
}

fn encode_utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

const DONE: [u8; 13] = [0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

/// A result with the numeric column `n` and one row.
fn encode_result() -> Vec<u8> {
    let column = [
        &[0x81, 1, 0, 0, 0, 0, 0, 0, 0, 0x38, 1][..],
        &encode_utf16("n"),
    ]
    .concat();
    [&column[..], &[0xd1, 7, 0, 0, 0], &DONE].concat()
}

fn encode_error(reason: &str) -> Vec<u8> {
    let length = u8::try_from(reason.len()).unwrap();
    let error = [
        &[0; 6][..],
        &[length, 0],
        &encode_utf16(reason),
        &[0, 0, 0, 0, 0, 0],
    ]
    .concat();
    let length = u8::try_from(error.len()).unwrap();
    [&[0xaa, length, 0][..], &error, &DONE].concat()
}

/// Handles pre-login, accepts the user `me`, and responds to `SELECT 7` and `SELECT 1`.
async fn serve_queries(mut stream: Stream, tls: Option<TlsAcceptor>) {
    let encryption = if tls.is_some() { 1 } else { 2 };
    let prelogin = packets::receive_message(&mut stream).await.unwrap();
    assert_eq!(prelogin.len(), 18);
    send_reply(&mut stream, &[1, 0, 6, 0, 1, 0xff, encryption]).await;
    if let Some(tls) = tls {
        let mut encrypted = tls.accept(TdsTlsStream::new(stream)).await.unwrap();
        encrypted.get_mut().0.open();
        stream = Box::new(encrypted);
    }
    let login = packets::receive_message(&mut stream).await.unwrap();
    let user = usize::from(u16::from_le_bytes([login[40], login[41]]));
    if login[user..user + 4] != encode_utf16("me") {
        send_reply(&mut stream, &encode_error("Login failed.")).await;
        return;
    }
    send_reply(&mut stream, &[&[0xad, 0, 0][..], &DONE].concat()).await;
    while let Ok(request) = packets::receive_message(&mut stream).await {
        let sql = request[22..].to_vec();
        let response = if sql == encode_utf16("SELECT 7") || sql == encode_utf16("SELECT 1") {
            encode_result()
        } else {
            encode_error("Invalid object name.")
        };
        send_reply(&mut stream, &response).await;
    }
}

fn build_collector(user: &str, is_encrypted: bool, parameters: &str) -> SqlServer {
    SqlServer::new(test_options(user, is_encrypted, parameters))
}

/// Each call creates a mock server with a new certificate, which only its own client trusts.
fn test_options(user: &str, is_encrypted: bool, parameters: &str) -> SqlServerOptions {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let certified = rcgen::generate_simple_self_signed(["db".to_owned()]).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(certified.cert.der().clone()).unwrap();
    let client = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();

    let key = PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
    // A handshake wrapped in TDS packets is limited to TLS 1.2.
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certified.cert.der().clone()], PrivateKeyDer::from(key))
        .unwrap();
    let tls = is_encrypted.then(|| TlsAcceptor::from(Arc::new(config)));

    let dialer = Dialer::new(move |address| -> DialFuture {
        assert_eq!(address, "db:1433");
        let (server, client) = duplex(1 << 12);
        tokio::spawn(serve_queries(Box::new(server), tls.clone()));
        Box::pin(async { Ok(Box::new(client) as Stream) })
    });

    let text = "metrics:
- {metric_name: a, type: gauge, help: A, values: [n], query: SELECT 7}
- {metric_name: b, type: gauge, help: B, values: [n], query: SELECT b FROM nothing}";
    SqlServerOptions {
        source: DataSource::parse(&format!("sqlserver://{user}:secret@db{parameters}")).unwrap(),
        dialer,
        tls: Some(Arc::new(ClientTls::fixed(client))),
        lifetime: Duration::ZERO,
        name: "first".to_owned(),
        queries: QuerySet::parse(text).unwrap(),
        limit: Duration::from_secs(60),
    }
}

#[tokio::test]
async fn queries_succeed_with_and_without_tls() {
    for (is_encrypted, parameters) in [(false, ""), (true, ""), (true, "?encrypt=true")] {
        let server = build_collector("me", is_encrypted, parameters);
        for _ in 0..2 {
            let mut page = Exposition::new();
            server.collect(&mut page).await.unwrap();
            let text = page.finish();
            assert!(text.contains("\na 7\n"), "{text}");
            assert!(text.contains("\nup{target=\"first\"} 1\n"), "{text}");
            assert!(!text.contains("\nb "), "{text}");
        }
    }
}

#[tokio::test]
async fn login_failures_name_the_cause() {
    for (user, is_encrypted, parameters, expected) in [
        ("you", false, "", "Login failed."),
        ("me", false, "?encrypt=true", "does not support encryption"),
        ("me", true, "?encrypt=disable", "requires encryption"),
    ] {
        let mut page = Exposition::new();
        let server = build_collector(user, is_encrypted, parameters);
        let error = server.collect(&mut page).await.unwrap_err().to_string();
        assert!(
            error.contains(expected) && !error.contains("secret"),
            "{error}"
        );
        assert!(page.finish().contains("\nup{target=\"first\"} 0\n"));
    }
}

#[tokio::test]
async fn tls_configuration_decides_which_server_is_trusted() {
    let mut mismatched = test_options("me", true, "?encrypt=true");
    mismatched.tls = test_options("me", true, "?encrypt=true").tls;
    let server = SqlServer::new(mismatched);
    let error = server.collect(&mut Exposition::new()).await.unwrap_err();
    assert!(error.to_string().contains("certificate"), "{error}");
}

#[test]
fn trust_server_certificate_applies_in_any_position() {
    for (parameters, expected) in [
        ("encrypt=true", false),
        ("encrypt=true&TrustServerCertificate=true", true),
        ("TrustServerCertificate=true&encrypt=true", true),
    ] {
        let source = DataSource::parse(&format!("sqlserver://me:secret@db?{parameters}")).unwrap();
        assert_eq!(source.trusts_all, expected, "{parameters}");
    }
}
