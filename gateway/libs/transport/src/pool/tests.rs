//! Tests against servers that close, refuse and limit connections.

use std::convert::Infallible;

use http_body_util::{BodyExt, StreamBody};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::{
    dial,
    tls::{ClientTls, PemSource, ServerTls, TlsSettings, client_certificates::ClientCertificates},
};

fn pool(dial: dial::DialSettings) -> ConnectionPool {
    let settings = ClientSettings {
        dial: dial::DialSettings::default(),
        idle_per_host: 10,
        idle_timeout: None,
        ping_interval: None,
        ping_timeout: Duration::from_secs(10),
        cookies: false,
    };
    ConnectionPool::new(Dialer::new(dial), &settings, ReadAhead::DEFAULT)
}

/// Sends a request, and waits until its connection is back in the pool.
async fn send_request(
    pool: &ConnectionPool,
    request: Request<Full<Bytes>>,
) -> Result<StatusCode, NoResponseError> {
    let answered = async {
        let response = pool.send(request).await?;
        let status = response.status();
        let _ = response.into_body().collect().await;
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        Ok(status)
    };
    let answered = tokio::time::timeout(Duration::from_secs(10), answered).await;
    answered.expect("the response arrives in time")
}

fn request(method: Method, url: &str) -> Request<Full<Bytes>> {
    let request = Request::builder().method(method).uri(url);
    request.body(Full::new(Bytes::from("body"))).unwrap()
}

/// Starts a server that passes each connection and its index to `serve`.
async fn listen<F: Future<Output = ()> + Send + 'static>(
    serve: impl Fn(TcpStream, usize) -> F + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        for number in 0.. {
            let (stream, _) = listener.accept().await.unwrap();
            tokio::spawn(serve(stream, number));
        }
    });
    address
}

/// Reads a request with a body of four bytes; false if there is none.
async fn read(stream: &mut TcpStream) -> bool {
    let mut text = Vec::new();
    while !text.ends_with(b"\r\n\r\nbody") {
        match stream.read_u8().await {
            Ok(byte) => text.push(byte),
            Err(_) => return false,
        }
    }
    true
}

async fn write_response(stream: &mut TcpStream, status: u16) {
    let text = format!("HTTP/1.1 {status} X\r\nContent-Length: 2\r\n\r\nok");
    stream.write_all(text.as_bytes()).await.unwrap();
}

#[tokio::test]
async fn idempotent_requests_are_resent_after_a_stale_connection() {
    // Each connection responds once, and closes on the next request.
    let address = listen(|mut stream, _| async move {
        if read(&mut stream).await {
            write_response(&mut stream, 200).await;
            read(&mut stream).await;
        }
    })
    .await;
    let pool = pool(dial::DialSettings::default());
    let url = format!("http://{address}/");
    for _ in 0..3 {
        assert_eq!(
            send_request(&pool, request(Method::GET, &url))
                .await
                .unwrap(),
            StatusCode::OK
        );
    }
    let lost = send_request(&pool, request(Method::POST, &url)).await;
    assert!(lost.is_err(), "the request may have been processed");
    let mut repeatable = request(Method::POST, &url);
    let key = HeaderValue::from_static("1");
    repeatable.headers_mut().insert("Idempotency-Key", key);
    for _ in 0..2 {
        assert_eq!(
            send_request(&pool, repeatable.clone()).await.unwrap(),
            StatusCode::OK
        );
    }
}

#[tokio::test]
async fn failing_connection_is_replaced() {
    for (bad, expected) in [
        (503, [503, 503, 200, 200]),
        (500, [500, 500, 200, 200]),
        (404, [404, 404, 200, 200]),
        (429, [429; 4]),
    ] {
        let address = listen(move |mut stream, number| async move {
            while read(&mut stream).await {
                write_response(&mut stream, if number == 0 { bad } else { 200 }).await;
            }
        })
        .await;
        let pool = pool(dial::DialSettings::default());
        let url = format!("http://{address}/");
        let mut statuses = Vec::new();
        for _ in 0..4 {
            let status = send_request(&pool, request(Method::POST, &url))
                .await
                .unwrap();
            statuses.push(status.as_u16());
        }
        assert_eq!(statuses, expected);
    }
}

#[tokio::test]
async fn requests_wait_at_the_connection_limit() {
    let address = listen(|mut stream, number| async move {
        while read(&mut stream).await {
            assert_eq!(number, 0, "only one connection is opened");
            write_response(&mut stream, 200).await;
        }
    })
    .await;
    let pool = pool(dial::DialSettings {
        connections_per_host: 1,
        ..dial::DialSettings::default()
    });
    let url = format!("http://{address}/");
    let all = (0..20).map(|_| send_request(&pool, request(Method::POST, &url)));
    for response in futures::future::join_all(all).await {
        assert_eq!(response.unwrap(), StatusCode::OK);
    }
}

#[tokio::test]
async fn stream_limit_opens_another_connection() {
    let generated = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let certificate = PemSource::Text(generated.cert.pem());
    let server = TlsSettings {
        certificate: Some(certificate.clone()),
        key: Some(PemSource::Text(generated.signing_key.serialize_pem())),
        ..TlsSettings::default()
    };
    let server = ServerTls::new(server, ClientCertificates::Unasked, &["h2"]).unwrap();
    let connections = Arc::new(AtomicUsize::new(0));
    let count = connections.clone();
    // Responses never end, like followed logs.
    let address = listen(move |stream, _| {
        let config = server.config();
        let count = count.clone();
        async move {
            count.fetch_add(1, Ordering::Relaxed);
            let stream = TlsAcceptor::from(config).accept(stream).await.unwrap();
            let response = hyper::service::service_fn(|_| async {
                let first =
                    futures::stream::iter([Ok::<_, Infallible>(Frame::data(Bytes::from("a")))]);
                let endless = futures::StreamExt::chain(first, futures::stream::pending());
                Ok::<_, Infallible>(Response::new(StreamBody::new(endless)))
            });
            let mut http2 = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            http2.max_concurrent_streams(10);
            let _ = http2.serve_connection(TokioIo::new(stream), response).await;
        }
    })
    .await;
    let settings = TlsSettings {
        ca: Some(certificate),
        ..TlsSettings::default()
    };
    let pool = pool(dial::DialSettings {
        tls: Some(Arc::new(ClientTls::new(settings, false, &["h2"]).unwrap())),
        ..dial::DialSettings::default()
    });
    let url = format!("https://localhost:{}/", address.port());
    let mut bodies = Vec::new();
    for number in 1..=25_usize {
        let opened = pool.send(request(Method::GET, &url));
        let opened = tokio::time::timeout(Duration::from_secs(10), opened).await;
        let mut body = opened.expect("the response arrives").unwrap().into_body();
        body.frame().await.unwrap().unwrap();
        bodies.push(body);
        assert_eq!(connections.load(Ordering::Relaxed), number.div_ceil(10));
    }
    // Finished streams free their slots.
    bodies.truncate(1);
    let mut body = pool
        .send(request(Method::GET, &url))
        .await
        .unwrap()
        .into_body();
    body.frame().await.unwrap().unwrap();
    assert_eq!(connections.load(Ordering::Relaxed), 3);
}

#[tokio::test]
async fn certificate_change_replaces_connections() {
    let generated = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let server = TlsSettings {
        certificate: Some(PemSource::Text(generated.cert.pem())),
        key: Some(PemSource::Text(generated.signing_key.serialize_pem())),
        ..TlsSettings::default()
    };
    let server = ServerTls::new(server, ClientCertificates::Unasked, &[]).unwrap();
    let connections = Arc::new(AtomicUsize::new(0));
    let count = connections.clone();
    let address = listen(move |stream, _| {
        let config = server.config();
        let count = count.clone();
        async move {
            count.fetch_add(1, Ordering::Relaxed);
            let stream = TlsAcceptor::from(config).accept(stream).await.unwrap();
            let response = hyper::service::service_fn(|_| async {
                Ok::<_, Infallible>(Response::new(Full::new(Bytes::from("ok"))))
            });
            let http1 = hyper::server::conn::http1::Builder::new();
            let _ = http1.serve_connection(TokioIo::new(stream), response).await;
        }
    })
    .await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("ca.pem");
    std::fs::write(&path, generated.cert.pem()).unwrap();
    let settings = TlsSettings {
        ca: Some(PemSource::File(path.clone())),
        ..TlsSettings::default()
    };
    let tls = Arc::new(ClientTls::new(settings, false, &[]).unwrap());
    let first_config = tls.config().unwrap();
    let pool = pool(dial::DialSettings {
        tls: Some(tls.clone()),
        ..dial::DialSettings::default()
    });
    let url = format!("https://localhost:{}/", address.port());
    for expected in [1, 1, 2, 2] {
        if expected == 2 && connections.load(Ordering::Relaxed) == 1 {
            std::fs::write(&path, format!("{}\n", generated.cert.pem())).unwrap();
            tokio::time::pause();
            tokio::time::advance(2 * crate::tls::reload::CHECK_INTERVAL).await;
            // A check is skipped while another test reads the expiry of all certificates.
            let is_reloaded = (0..1000).any(|_| {
                std::thread::sleep(Duration::from_millis(10));
                !Arc::ptr_eq(&tls.config().unwrap(), &first_config)
            });
            assert!(is_reloaded);
            tokio::time::resume();
        }
        let status = send_request(&pool, request(Method::POST, &url)).await;
        assert_eq!(status.unwrap(), StatusCode::OK);
        assert_eq!(connections.load(Ordering::Relaxed), expected);
    }
}

#[tokio::test]
async fn unusual_response_headers_are_accepted() {
    let many = "Set-Cookie: c=1\r\n".repeat(150);
    for headers in [
        "X-Folded: a;\r\n  b\r\n",
        "X-Space : a\r\n",
        "PHP Warning: a\r\n",
        &many,
    ] {
        let response = format!("HTTP/1.1 200 OK\r\n{headers}Content-Length: 0\r\n\r\n");
        let address = listen(move |mut stream, _| {
            let response = response.clone();
            async move {
                read(&mut stream).await;
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        })
        .await;
        let request = request(Method::GET, &format!("http://{address}/"));
        let status = send_request(&pool(dial::DialSettings::default()), request).await;
        assert_eq!(status.unwrap(), StatusCode::OK, "{headers}");
    }
}

#[tokio::test]
async fn only_connections_with_a_permit_are_kept() {
    let permits = Arc::new(Semaphore::new(1));
    let pools = [(); 2].map(|()| pool(dial::DialSettings::default()));
    for (pool, expected) in pools.iter().zip([[200, 200], [200, 201]]) {
        pool.limit_kept_connections(permits.clone());
        let address = listen(|mut stream, number| async move {
            while read(&mut stream).await {
                write_response(&mut stream, 200 + number as u16).await;
            }
        })
        .await;
        for expected in expected {
            let status =
                send_request(pool, request(Method::GET, &format!("http://{address}/"))).await;
            assert_eq!(status.unwrap().as_u16(), expected);
        }
    }
}
