//! Tests that the oracle can fail: it must detect a proxy that acknowledges everything but drops,
//! repeats or alters requests.

#![expect(clippy::unwrap_used, reason = "all of this file is test code")]

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::{TokioExecutor, TokioIo},
};
use loadtest::{
    CheckLevel, DeliveryOracle, DeliveryVerdict, Signal,
    backend::{BackendOptions, MockBackend},
    client::{ClientTarget, OtlpProtocol},
    generate::{RequestGenerator, RequestProfile},
    load::{LoadConfig, LoadCounters},
};
use tokio::{net::TcpListener, sync::watch};

/// What the proxy does to every tenth request.
#[derive(Clone, Copy, Debug, PartialEq)]
enum ProxyFault {
    None,
    Drop,
    Repeat,
    FlipBit,
    ChangeTenant,
    CutInHalf,
}

type Forward = Client<HttpConnector, Full<Bytes>>;

/// Forwards requests to `backend` and always responds with success.
async fn start_proxy(backend: SocketAddr, fault: ProxyFault) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let client: Forward = Client::builder(TokioExecutor::new()).build_http();
    let count = Arc::new(AtomicU64::new(0));
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let client = client.clone();
            let count = Arc::clone(&count);
            let service = service_fn(move |request| {
                let struck = count.fetch_add(1, Ordering::Relaxed) % 10 == 3;
                let fault = if struck { fault } else { ProxyFault::None };
                pass_on(client.clone(), backend, fault, request)
            });
            let server = hyper::server::conn::http1::Builder::new();
            tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
        }
    });
    address
}

async fn pass_on(
    client: Forward,
    backend: SocketAddr,
    fault: ProxyFault,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (mut head, body) = request.into_parts();
    let mut body = body.collect().await.unwrap().to_bytes().to_vec();

    let mut times = 1;
    match fault {
        ProxyFault::None => {}
        ProxyFault::Drop => times = 0,
        ProxyFault::Repeat => times = 2,
        ProxyFault::FlipBit => {
            let middle = body.len() / 2;
            body[middle] ^= 1;
        }
        ProxyFault::ChangeTenant => {
            head.headers
                .insert("x-scope-orgid", HeaderValue::from_static("blue"));
        }
        ProxyFault::CutInHalf => body.truncate(body.len() / 2),
    }

    head.uri = format!("http://{backend}{}", head.uri.path())
        .parse()
        .unwrap();
    head.headers.remove("content-length");
    for _ in 0..times {
        let body = Full::new(Bytes::from(body.clone()));
        drop(
            client
                .request(Request::from_parts(head.clone(), body))
                .await,
        );
    }
    Ok(Response::new(Full::new(Bytes::new())))
}

async fn verdict_on(fault: ProxyFault) -> DeliveryVerdict {
    let oracle = DeliveryOracle::new(77, &["backend"]);
    let options = BackendOptions {
        protocol: OtlpProtocol::Http,
        address: "127.0.0.1:0".parse().unwrap(),
        check: CheckLevel::Verify,
        destination: oracle.destination("backend"),
    };
    let backend = MockBackend::start(options).await.unwrap();

    let target = ClientTarget::new(
        OtlpProtocol::Http,
        start_proxy(backend.address(), fault).await.to_string(),
    );
    let load = LoadConfig {
        limit: Some(2000),
        ..LoadConfig::new(target.as_tenant(Some("red")))
    };
    let generator = Arc::new(RequestGenerator::new(RequestProfile::new(
        Signal::Metrics,
        20,
    )));
    let gauge = Arc::new(LoadCounters::default());
    let stop = watch::Sender::new(false);

    load.run(&generator, &oracle, &gauge, &stop.subscribe())
        .await
        .unwrap();
    assert_eq!(
        gauge.sent().acked,
        2000,
        "the proxy acknowledges everything"
    );
    oracle.verdicts().remove(0)
}

#[tokio::test]
async fn oracle_detects_every_proxy_fault() {
    let cases = [
        (ProxyFault::None, true),
        (ProxyFault::Drop, false),
        (ProxyFault::Repeat, true),
        (ProxyFault::FlipBit, false),
        (ProxyFault::ChangeTenant, false),
        (ProxyFault::CutInHalf, false),
    ];
    for (fault, clean) in cases {
        let verdict = verdict_on(fault).await;
        let total = verdict.total();
        assert_eq!(verdict.clean(), clean, "{fault:?}\n{verdict}");
        assert_eq!(total.acked, 2000);

        // Every tenth request of twenty items.
        let (missing, duplicates, misdelivered) = match fault {
            ProxyFault::None => (0, 0, 0),
            ProxyFault::Drop | ProxyFault::CutInHalf => (200, 0, 0),
            ProxyFault::Repeat => (0, 200, 0),
            ProxyFault::ChangeTenant => (0, 0, 200),
            ProxyFault::FlipBit => (total.missing, 0, 0),
        };
        assert_eq!(
            (total.missing, total.duplicates, total.misdelivered),
            (missing, duplicates, misdelivered),
            "{fault:?}\n{verdict}"
        );
        if fault == ProxyFault::FlipBit {
            assert!(total.missing > 0, "{verdict}");
            assert!(total.corrupted + verdict.undecodable > 0, "{verdict}");
        }
    }
}
