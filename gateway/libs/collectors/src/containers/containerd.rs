//! Lists containers from containerd, which is the only source of container metadata on most
//! Kubernetes nodes.

use std::{collections::HashMap, path::Path};

use tokio::net::UnixStream;
use tonic::{Request, metadata::AsciiMetadataValue};

use crate::rpc;

const METHOD: &str = "/containerd.services.containers.v1.Containers/List";

/// gRPC metadata key that selects the namespace.
const NAMESPACE: &str = "containerd-namespace";

/// Label that is `sandbox` on the container that owns a pod's network namespace.
const KIND: &str = "io.cri-containerd.kind";

/// Listing the containers of containerd failed.
#[derive(Debug, thiserror::Error)]
pub enum ContainerdError {
    #[error("failed to connect: {0}")]
    Connect(#[source] std::io::Error),
    #[error("invalid namespace {0:?}")]
    Namespace(String),
    #[error("request failed: {}", .0.message())]
    Request(#[source] tonic::Status),
}

#[derive(Clone, PartialEq, prost::Message)]
struct ListRequest {}

#[derive(Clone, PartialEq, prost::Message)]
struct ListResponse {
    #[prost(message, repeated, tag = "1")]
    containers: Vec<ContainerdContainer>,
}

/// A container in containerd.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ContainerdContainer {
    /// The container ID.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The container's labels, which include the pod name in Kubernetes.
    #[prost(map = "string, string", tag = "2")]
    pub labels: HashMap<String, String>,
    /// The container's image.
    #[prost(string, tag = "3")]
    pub image: String,
}

impl ContainerdContainer {
    /// Whether it uses another container's network namespace.
    pub fn shares_network(&self) -> bool {
        self.labels.get(KIND).is_some_and(|kind| kind != "sandbox")
    }
}

/// Lists all containers in a namespace.
///
/// # Errors
/// Fails if containerd is unreachable or returns an error.
pub async fn containers(
    socket: &Path,
    namespace: &str,
) -> Result<Vec<ContainerdContainer>, ContainerdError> {
    let stream = UnixStream::connect(socket).await;
    let stream = stream.map_err(ContainerdError::Connect)?;
    let mut request = Request::new(ListRequest {});
    let namespace: AsciiMetadataValue = namespace
        .parse()
        .map_err(|_| ContainerdError::Namespace(namespace.to_owned()))?;
    request.metadata_mut().insert(NAMESPACE, namespace);
    let response = rpc::call_unary(stream, "http://containerd", METHOD, request).await;
    let response: ListResponse = response.map_err(ContainerdError::Request)?;
    Ok(response.containers)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::stream;
    use http::{HeaderMap, HeaderValue, Response};
    use http_body_util::StreamBody;
    use hyper::{body::Frame, service::service_fn};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use prost::Message;
    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn lists_containers_with_labels() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("containerd.sock");
        let listener = UnixListener::bind(&socket).unwrap();

        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let response = service_fn(async |request: http::Request<hyper::body::Incoming>| {
                assert_eq!(request.uri().path(), METHOD);
                assert_eq!(request.headers()[NAMESPACE], "k8s.io");
                let container = |id: &str, kind: &str| ContainerdContainer {
                    id: id.to_owned(),
                    labels: HashMap::from([(KIND.to_owned(), kind.to_owned())]),
                    image: "web:1".to_owned(),
                };
                let containers = vec![container("a", "sandbox"), container("b", "container")];
                let message = ListResponse { containers }.encode_to_vec();
                let length = u32::try_from(message.len()).unwrap().to_be_bytes();
                let frame = [&[0][..], &length, &message].concat();
                let mut trailers = HeaderMap::new();
                trailers.insert("grpc-status", HeaderValue::from_static("0"));
                let frames = [Frame::data(Bytes::from(frame)), Frame::trailers(trailers)];
                let body = stream::iter(frames.map(Ok::<_, std::io::Error>));
                let response = Response::builder().header("content-type", "application/grpc");
                response.body(StreamBody::new(body))
            });
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            server
                .serve_connection(TokioIo::new(stream), response)
                .await
        });

        let found = containers(&socket, "k8s.io").await.unwrap();
        let found: Vec<_> = found
            .iter()
            .map(|known| (&*known.id, &*known.image, known.shares_network()))
            .collect();
        assert_eq!(found, [("a", "web:1", false), ("b", "web:1", true)]);

        let missing = containers(&directory.path().join("no"), "k8s.io").await;
        assert!(
            missing
                .unwrap_err()
                .to_string()
                .contains("failed to connect")
        );
    }
}
