//! A scripted backend that records its requests.

use std::{
    convert::Infallible,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, Uri, Version};
use http_body_util::{BodyExt, Full, StreamBody, combinators::BoxBody};
use hyper::body::{Frame, Incoming};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
    service::TowerToHyperService,
};
use parking_lot::Mutex;
use tokio::{io::AsyncWriteExt, net::TcpListener, task::JoinSet};
use tokio_rustls::TlsAcceptor;

pub(crate) type Body = BoxBody<Bytes, Infallible>;
pub(crate) type HttpResponse = Response<Body>;

/// A request that the backend received.
#[derive(Clone, Debug)]
pub(crate) struct ReceivedRequest {
    pub(crate) version: Version,
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl ReceivedRequest {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |value| value.to_str().unwrap())
    }
}

/// Produces the response to a request.
pub(crate) type Script = Arc<dyn Fn(&ReceivedRequest) -> HttpResponse + Send + Sync>;

/// A server on loopback that stops when dropped.
pub(crate) struct MockBackend {
    pub(crate) address: SocketAddr,
    seen: Arc<Mutex<Vec<ReceivedRequest>>>,
    connections: Arc<AtomicUsize>,
    _tasks: JoinSet<()>,
}

impl MockBackend {
    /// Starts a backend with this script.
    pub(crate) async fn start(
        script: impl Fn(&ReceivedRequest) -> HttpResponse + Send + Sync + 'static,
    ) -> Self {
        Self::listen(script, None, Duration::ZERO).await
    }

    /// Starts a backend that delays each response.
    pub(crate) async fn slow(
        pause: Duration,
        script: fn(&ReceivedRequest) -> HttpResponse,
    ) -> Self {
        Self::listen(script, None, pause).await
    }

    /// Starts a backend with TLS.
    pub(crate) async fn secure(
        tls: Arc<rustls::ServerConfig>,
        script: impl Fn(&ReceivedRequest) -> HttpResponse + Send + Sync + 'static,
    ) -> Self {
        Self::listen(script, Some(tls), Duration::ZERO).await
    }

    async fn listen(
        script: impl Fn(&ReceivedRequest) -> HttpResponse + Send + Sync + 'static,
        tls: Option<Arc<rustls::ServerConfig>>,
        pause: Duration,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let seen = Arc::default();
        let connections = Arc::new(AtomicUsize::new(0));
        let service = service(Arc::new(script), Arc::clone(&seen), pause);

        let mut tasks = JoinSet::new();
        let count = connections.clone();
        tasks.spawn(async move {
            let mut served = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                count.fetch_add(1, Ordering::SeqCst);
                let service = TowerToHyperService::new(service.clone());
                let tls = tls.clone();
                served.spawn(async move {
                    let builder = auto::Builder::new(TokioExecutor::new());
                    let _ = match tls {
                        None => {
                            builder
                                .serve_connection(TokioIo::new(stream), service)
                                .await
                        }
                        Some(tls) => match TlsAcceptor::from(tls).accept(stream).await {
                            Ok(stream) => {
                                builder
                                    .serve_connection(TokioIo::new(stream), service)
                                    .await
                            }
                            Err(_) => return,
                        },
                    };
                });
            }
        });

        Self {
            address,
            seen,
            connections,
            _tasks: tasks,
        }
    }

    /// All requests so far.
    pub(crate) fn seen(&self) -> Vec<ReceivedRequest> {
        self.seen.lock().clone()
    }

    /// The only request. Panics if there is not exactly one.
    pub(crate) fn only(&self) -> ReceivedRequest {
        let mut seen = self.seen();
        assert_eq!(seen.len(), 1, "{seen:?}");
        seen.remove(0)
    }

    /// How many connections it has accepted.
    pub(crate) fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }
}

type Service = tower::util::BoxCloneSyncService<Request<Incoming>, HttpResponse, hyper::Error>;

fn service(script: Script, seen: Arc<Mutex<Vec<ReceivedRequest>>>, pause: Duration) -> Service {
    let service = tower::service_fn(move |request: Request<Incoming>| {
        let script = script.clone();
        let seen = Arc::clone(&seen);
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            let version = head.version;
            let method = head.method;
            let uri = head.uri;
            let headers = head.headers;
            let request = ReceivedRequest {
                version,
                method,
                uri,
                headers,
                body,
            };
            seen.lock().push(request.clone());
            tokio::time::sleep(pause).await;
            Ok(script(&request))
        }
    });
    Service::new(service)
}

/// An HTTP response.
pub(crate) fn http(status: u16, headers: &[(&str, &str)], body: impl Into<Bytes>) -> HttpResponse {
    let mut builder = Response::builder().status(status);
    for (name, value) in headers {
        builder = builder.header(*name, *value);
    }
    builder.body(Full::new(body.into()).boxed()).unwrap()
}

/// A gRPC response with an optional message, followed by the status trailers.
pub(crate) fn grpc(message: Option<Bytes>, status: &tonic::Status) -> HttpResponse {
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers).unwrap();
    let frames = message
        .map(Frame::data)
        .into_iter()
        .chain([Frame::trailers(trailers)]);
    let body = StreamBody::new(futures::stream::iter(frames.map(Ok::<_, Infallible>)));
    let body = BodyExt::boxed(body);
    Response::builder()
        .header("content-type", "application/grpc")
        .body(body)
        .unwrap()
}

/// An empty success response.
pub(crate) fn grpc_ok(_: &ReceivedRequest) -> HttpResponse {
    grpc(Some(Bytes::from_static(&[0; 5])), &tonic::Status::ok(""))
}

/// A `CONNECT` proxy that records its request heads.
pub(crate) struct ConnectProxy {
    pub(crate) address: SocketAddr,
    pub(crate) heads: Arc<Mutex<Vec<String>>>,
    _task: JoinSet<()>,
}

impl ConnectProxy {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let heads = Arc::new(Mutex::new(Vec::new()));
        let recorded = heads.clone();
        let mut task = JoinSet::new();
        task.spawn(async move {
            loop {
                let (mut client, _) = listener.accept().await.unwrap();
                let recorded = recorded.clone();
                tokio::spawn(async move {
                    let head = read_head(&mut client).await;
                    let target = head.split(' ').nth(1).unwrap().to_owned();
                    recorded.lock().push(head);
                    let mut server = tokio::net::TcpStream::connect(target).await.unwrap();
                    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
                    let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
                });
            }
        });
        Self {
            address,
            heads,
            _task: task,
        }
    }
}

async fn read_head(stream: &mut tokio::net::TcpStream) -> String {
    use tokio::io::AsyncReadExt;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    String::from_utf8(head).unwrap()
}
