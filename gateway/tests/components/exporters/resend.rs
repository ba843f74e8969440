//! The HTTP and gRPC clients resend a request at once only if the server did not process it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use engine::{
    batch::Codec,
    net::{
        grpc_client::{CallError, GrpcChannel, OutgoingCall},
        peers::{BalancingPolicy, PeerSettings},
    },
};
use http::{HeaderMap, Request, Uri, uri::PathAndQuery};
use tokio::{
    io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;
use transport::{
    client::{ClientSettings, PooledClient},
    dial::DialSettings,
    tls::{ClientTls, PemSource, ServerTls, TlsSettings, client_certificates::ClientCertificates},
    unprocessed::RESENDS_MAX,
};

const TIMEOUT: Duration = Duration::from_secs(60);

const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// How the server fails a request.
#[derive(Clone, Copy, Debug)]
enum StreamFailure {
    Reset(h2::Reason),
    /// A GOAWAY that excludes the stream.
    GoAwayBefore,
    /// A GOAWAY that includes the stream, and no response.
    GoAwayAfter,
}

/// The failure, the requests that get it, and the requests that the server must receive.
const CASES: [(StreamFailure, usize, usize); 5] = [
    (StreamFailure::GoAwayBefore, 2, 3),
    (StreamFailure::Reset(h2::Reason::REFUSED_STREAM), 2, 3),
    (
        StreamFailure::Reset(h2::Reason::REFUSED_STREAM),
        usize::MAX,
        1 + RESENDS_MAX,
    ),
    (StreamFailure::Reset(h2::Reason::INTERNAL_ERROR), 1, 1),
    (StreamFailure::GoAwayAfter, 1, 1),
];

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [
        &[0, 0, payload.len() as u8, kind, flags][..],
        &stream.to_be_bytes(),
        payload,
    ]
    .concat()
}

async fn serve(
    mut socket: impl AsyncRead + AsyncWrite + Unpin,
    failure: StreamFailure,
    failures: usize,
    requests: &AtomicUsize,
) -> io::Result<()> {
    socket.read_exact(&mut [0; 24]).await?;
    socket.write_all(&frame(SETTINGS, 0, 0, &[])).await?;
    loop {
        socket.flush().await?;
        let length_and_kind = socket.read_u32().await?;
        let flags = socket.read_u8().await?;
        let stream = socket.read_u32().await?;
        socket
            .read_exact(&mut vec![0; (length_and_kind >> 8) as usize])
            .await?;
        if stream == 0 || flags & END_STREAM == 0 {
            continue;
        }

        let go_away = |last: u32| frame(GOAWAY, 0, 0, &(u64::from(last) << 32).to_be_bytes());
        let is_accepted = requests.fetch_add(1, Ordering::Relaxed) >= failures;
        let response = match failure {
            // This is status 200 in HPACK.
            _ if is_accepted => frame(HEADERS, END_STREAM | END_HEADERS, stream, &[0x88]),
            StreamFailure::Reset(reason) => {
                frame(RST_STREAM, 0, stream, &u32::from(reason).to_be_bytes())
            }
            StreamFailure::GoAwayBefore => go_away(0),
            StreamFailure::GoAwayAfter => {
                socket.write_all(&go_away(stream)).await?;
                return socket.shutdown().await;
            }
        };
        socket.write_all(&response).await?;
    }
}

/// Starts a server. Returns how to reach it, and its number of requests.
async fn listen(failure: StreamFailure, failures: usize) -> (Uri, DialSettings, Arc<AtomicUsize>) {
    let generated = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    let certificate = Some(PemSource::Text(generated.cert.pem()));
    let server = TlsSettings {
        certificate: certificate.clone(),
        key: Some(PemSource::Text(generated.signing_key.serialize_pem())),
        ..TlsSettings::default()
    };
    let server = ServerTls::new(server, ClientCertificates::Unasked, &["h2"]).unwrap();
    let client = TlsSettings {
        ca: certificate,
        ..TlsSettings::default()
    };
    let dial = DialSettings {
        tls: Some(Arc::new(ClientTls::new(client, false, &["h2"]).unwrap())),
        ..DialSettings::default()
    };

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/", listener.local_addr().unwrap());
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = requests.clone();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let handshake = TlsAcceptor::from(server.config()).accept(socket);
            let counter = counter.clone();
            tokio::spawn(async move { serve(handshake.await?, failure, failures, &counter).await });
        }
    });
    (url.parse().unwrap(), dial, requests)
}

#[tokio::test]
async fn http_client_resends_only_unprocessed_requests() {
    for (failure, failures, expected) in CASES {
        let (url, dial, requests) = listen(failure, failures).await;
        let client = PooledClient::new(ClientSettings {
            dial,
            idle_per_host: 1,
            idle_timeout: None,
            ping_interval: None,
            ping_timeout: TIMEOUT,
            cookies: false,
        });
        let result = client
            .send(Request::post(url).body("body".into()).unwrap(), TIMEOUT)
            .await;
        assert_eq!(
            result.is_ok(),
            expected > failures,
            "{failure:?}: {result:?}"
        );
        assert_eq!(requests.load(Ordering::Relaxed), expected, "{failure:?}");
    }
}

#[tokio::test]
async fn grpc_client_resends_only_unprocessed_calls() {
    for (failure, failures, expected) in CASES {
        let (destination, dial, requests) = listen(failure, failures).await;
        let settings = PeerSettings {
            destination,
            dial,
            balancing: BalancingPolicy::PickFirst,
            pings: None,
            send_buffer_bytes: 1024,
        };
        let call = OutgoingCall {
            path: PathAndQuery::from_static("/a.B/C"),
            codec: Codec::Identity,
            message: vec!["body".into()],
            headers: HeaderMap::new(),
            timeout: TIMEOUT,
        };
        let result = GrpcChannel::new(settings, None, false).unary(call).await;
        let has_response = !matches!(result, Err(CallError::NoAnswer(_)));
        assert_eq!(has_response, expected > failures, "{failure:?}: {result:?}");
        assert_eq!(requests.load(Ordering::Relaxed), expected, "{failure:?}");
    }
}
