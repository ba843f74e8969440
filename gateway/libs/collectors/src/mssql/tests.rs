//! Tests against a mock TDS server, with and without TLS.

use std::{
    io::{self, Read, Write},
    os::unix::net::UnixStream,
    sync::Arc,
    thread,
};

use rustls::{
    ServerConfig, ServerConnection, StreamOwned, crypto::aws_lc_rs, pki_types::PrivatePkcs8KeyDer,
};

use super::*;
use crate::dial::{DialFuture, Stream};

/// Column types, encoded values and the expected labels.
const VALUES: &[(&[u8], &[u8], &str)] = &[
    (&[0x38], &[0xfe, 0xff, 0xff, 0xff], "-2"),
    (&[0x30], &[0xff], "255"),
    (&[0x26, 8], &[8, 0, 0, 0, 0, 1, 0, 0, 0], "4294967296"),
    (&[0x68, 1], &[1, 1], "1"),
    (&[0x6d, 8], &[8, 0, 0, 0, 0, 0, 0, 0xf8, 0x3f], "1.5"),
    (&[0x6a, 17, 38, 3], &[5, 0, 0x39, 0x30, 0, 0], "-12.345"),
    (&[0x6c, 5, 9, 4], &[5, 1, 5, 0, 0, 0], "0.0005"),
    (&[0x3c], &[0, 0, 0, 0, 0x10, 0x27, 0, 0], "1.0000"),
    (
        &[0xe7, 8, 0, 0, 0, 0, 0, 0],
        &[4, 0, b'a', 0, 0xe9, 0],
        "a\u{e9}",
    ),
    (
        &[0xa7, 8, 0, 9, 4, 0xd0, 0, 0x34],
        &[2, 0, b'a', 0xe9],
        "a\u{e9}",
    ),
    (
        &[0xe7, 0xff, 0xff, 0, 0, 0, 0, 0],
        &[
            4, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, b'a', 0, 2, 0, 0, 0, b'b', 0, 0, 0, 0, 0,
        ],
        "ab",
    ),
    (
        &[0x6f, 8],
        &[8, 1, 0, 0, 0, 0x2c, 1, 0, 0],
        "1900-01-02T00:00:01",
    ),
    (
        &[0x2a, 0],
        &[6, 5, 0, 0, 0x21, 0x49, 0x0b],
        "2026-01-02T00:00:05",
    ),
    (&[0x62, 0, 0, 0, 0], &[6, 0, 0, 0, 0x38, 0, 7, 0, 0, 0], "7"),
    (&[0xa5, 8, 0], &[2, 0, 1, 0xab], "0x01AB"),
    (&[0x6c, 5, 9, 0], &[5, 1, 5, 0, 0, 0], "5"),
    (&[0x6f, 4], &[4, 1, 0, 61, 0], "1900-01-02T01:01:00"),
    (&[0x28], &[3, 0x21, 0x49, 0x0b], "2026-01-02"),
    (&[0x29, 1], &[3, 15, 0, 0], "00:00:01.5"),
    (
        &[0x2b, 0],
        &[8, 5, 0, 0, 0x21, 0x49, 0x0b, 60, 0],
        "2026-01-02T00:00:05Z",
    ),
    (
        &[0x24, 16],
        &[16, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15],
        "03020100-0504-0706-0809-0A0B0C0D0E0F",
    ),
];

/// Packet types.
const RESPONSE: u8 = 4;
const PRELOGIN: u8 = 0x12;

const DONE: [u8; 13] = [0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

fn send(stream: &mut impl Write, kind: u8, message: &[u8]) -> io::Result<()> {
    let [high, low] = u16::try_from(message.len() + 8).unwrap().to_be_bytes();
    stream.write_all(&[&[kind, 1, high, low, 0, 0, 1, 0][..], message].concat())?;
    stream.flush()
}

fn receive(stream: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut head = [0; 8];
    stream.read_exact(&mut head)?;
    let mut message = vec![0; usize::from(u16::from_be_bytes([head[2], head[3]])) - 8];
    stream.read_exact(&mut message)?;
    Ok(message)
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Encodes a token that contains one string, followed by `DONE`.
fn token(kind: u8, before: &[u8], text: &str, after: &[u8]) -> Vec<u8> {
    let length = |length| u16::try_from(length).unwrap().to_le_bytes();
    let body = [before, &length(text.len()), &utf16(text), after].concat();
    [&[kind][..], &length(body.len()), &body, &DONE].concat()
}

fn error(message: &str) -> Vec<u8> {
    token(0xaa, &[0; 6], message, &[0; 6])
}

/// A result with the column `n` and one row.
fn result(kind: &[u8], value: &[u8]) -> Vec<u8> {
    [
        &[0x81, 1, 0, 0, 0, 0, 0, 0, 0][..],
        kind,
        b"\x01n\0\xd1",
        value,
        &DONE,
    ]
    .concat()
}

/// Negotiates encryption in the way that the host name describes.
fn serve(mut stream: UnixStream, host: &str, tls: Arc<ServerConfig>) -> io::Result<()> {
    let mut tls = ServerConnection::new(tls).unwrap();
    let prelogin = [1, 0, 6, 0, 1, 0xff, if host == "tls:1433" { 1 } else { 2 }];
    if host == "strict:1433" {
        let mut stream = StreamOwned::new(tls, stream);
        receive(&mut stream)?;
        send(&mut stream, RESPONSE, &prelogin)?;
        return session(stream);
    }
    receive(&mut stream)?;
    send(&mut stream, RESPONSE, &prelogin)?;
    match host {
        "plain:1433" | "replica:7" => session(stream),
        "router:1433" => {
            receive(&mut stream)?;
            let redirect = token(0xe3, &[20, 23, 0, 0, 7, 0], "replica\\A", &[0, 0]);
            send(&mut stream, RESPONSE, &redirect)
        }
        "tls:1433" => {
            while tls.is_handshaking() {
                tls.read_tls(&mut &receive(&mut stream)?[..])?;
                tls.process_new_packets().map_err(io::Error::other)?;
                let mut records = Vec::new();
                if tls.write_tls(&mut records)? > 0 {
                    send(&mut stream, PRELOGIN, &records)?;
                }
            }
            session(StreamOwned::new(tls, stream))
        }
        _ => Err(io::ErrorKind::NotFound.into()),
    }
}

/// Accepts the user `me`, and responds to `SELECT n` with that entry of [`VALUES`].
fn session(mut stream: impl Read + Write) -> io::Result<()> {
    let login = receive(&mut stream)?;
    let user = usize::from(u16::from_le_bytes([login[40], login[41]]));
    if !login[user..].starts_with(&utf16("me")) {
        return send(&mut stream, RESPONSE, &error("Login failed."));
    }
    let acknowledgement = [0xad, 10, 0, 1, 0x74, 0, 0, 4, 0, 16, 0, 0, 0];
    send(&mut stream, RESPONSE, &[acknowledgement, DONE].concat())?;
    loop {
        let batch = receive(&mut stream)?;
        let index =
            (0..VALUES.len()).find(|index| batch.ends_with(&utf16(&format!("SELECT {index}"))));
        let response = match index.map(|index| VALUES[index]) {
            // The second result set must be ignored.
            Some((kind, value, _)) => [result(kind, value), result(&[0x30], &[9])].concat(),
            None => error("Invalid object name."),
        };
        send(&mut stream, RESPONSE, &response)?;
    }
}

/// Scrapes twice and returns the second result. `CA` in `url` is the path of the certificate.
async fn scrape(url: &str) -> (Result<(), ScrapeError>, String) {
    let made = rcgen::generate_simple_self_signed(["tls".to_owned()]).unwrap();
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca, made.cert.pem()).unwrap();
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    // A handshake wrapped in TDS packets is limited to TLS 1.2.
    let tls = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS12])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key.into())
        .map(Arc::new)
        .unwrap();
    let dialer = Dialer::new(move |host| -> DialFuture {
        let (host, tls) = (host.to_owned(), tls.clone());
        let (server, client) = UnixStream::pair().unwrap();
        thread::spawn(move || serve(server, &host, tls));
        client.set_nonblocking(true).unwrap();
        let client = tokio::net::UnixStream::from_std(client).unwrap();
        Box::pin(async { Ok(Box::new(client) as Stream) })
    });
    let mut queries = "metrics:
- {metric_name: b, type: gauge, help: B, values: [n], query: SELECT b FROM nothing}
- {metric_name: a, type: gauge, help: A, values: [n], query: SELECT 0}"
        .to_owned();
    for index in 0..VALUES.len() {
        queries += &format!(
            "\n- {{metric_name: v{index}, type: gauge, help: V, key_labels: [n], static_value: 1, \
             query: SELECT {index}}}"
        );
    }
    let url = format!("sqlserver://{url}").replace("CA", ca.path().to_str().unwrap());
    let server = SqlServer::new(SqlServerOptions {
        source: DataSource::parse(&url).unwrap(),
        dialer,
        lifetime: Duration::ZERO,
        name: "first".to_owned(),
        queries: QuerySet::parse(&queries).unwrap(),
        limit: Duration::from_secs(60),
    });
    let first = server.collect(&mut Exposition::new()).await;
    let mut page = Exposition::new();
    let second = server.collect(&mut page).await;
    assert_eq!(first.is_ok(), second.is_ok());
    (second, page.finish())
}

#[tokio::test]
async fn queries_succeed_in_every_encryption_mode_and_after_a_redirect() {
    for address in [
        "plain",
        "plain?encrypt=disable",
        "router",
        "tls",
        "tls?encrypt=disable",
        "tls?encrypt=true&certificate=CA",
        "tls?TrustServerCertificate=true&encrypt=true&certificate=CA&hostNameInCertificate=other",
        "strict?encrypt=strict&certificate=CA&hostNameInCertificate=tls",
    ] {
        let (result, text) = scrape(&format!("me:secret@{address}")).await;
        assert!(result.is_ok(), "{address}: {result:?}");
        assert!(text.contains("\na -2\n"), "{address}: {text}");
        assert!(text.contains("\nup{target=\"first\"} 1\n"), "{text}");
        assert!(!text.contains("\nb "), "{text}");
    }
}

#[tokio::test]
async fn formats_all_types() {
    let (_, text) = scrape("me:secret@plain").await;
    for (index, (_, _, label)) in VALUES.iter().enumerate() {
        let line = format!("\nv{index}{{n=\"{label}\"}} 1\n");
        assert!(text.contains(&line), "{line} is missing in {text}");
    }
    assert!(!text.contains("n=\"9\""), "{text}");
}

#[tokio::test]
async fn login_failures_name_the_cause() {
    for (url, expected) in [
        ("you:secret@plain", "Login failed."),
        (
            "me:secret@plain?encrypt=true",
            "does not support encryption",
        ),
        ("me:secret@tls?encrypt=true", "Set certificate"),
        (
            "me:secret@strict?encrypt=strict&certificate=CA",
            "not valid for name",
        ),
    ] {
        let (result, text) = scrape(url).await;
        let why = result.unwrap_err().to_string();
        assert!(why.contains(expected) && !why.contains("secret"), "{why}");
        assert!(text.contains("\nup{target=\"first\"} 0\n"));
    }
}
