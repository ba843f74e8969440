//! The `grpc.health.v1` service of receivers' gRPC ports.
//!
//! It needs no credentials, because Kubernetes probes cannot send any. It does not use the memory
//! budget either, so that an overloaded node is not restarted by a liveness probe.

use std::future::ready;

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse,
    health_check_response::ServingStatus,
    health_server::{Health, HealthServer},
};
use tower::Service as _;

use super::{
    Listener,
    grpc::{self, GrpcResponseBody},
    grpc_server::{GrpcMethodService, IncomingCall},
    tonic_adapter,
};

/// Maximum size of a request in bytes. It only contains a service name.
const REQUEST_BYTES_MAX: u64 = 1024;

/// Adds the health service to the services of a port.
pub struct GrpcHealthService<S> {
    inner: S,
    server: HealthServer<PortHealth>,
}

impl<S> GrpcHealthService<S> {
    /// Reports the health of the whole port and of each name in `services`. Watches end on `stop`.
    pub fn new(
        inner: S,
        services: Vec<&'static str>,
        listener: &Listener,
        stop: &CancellationToken,
    ) -> Self {
        let server = HealthServer::new(PortHealth {
            services,
            shutdown: listener.shutdown(),
            stop: stop.clone(),
        });
        Self { inner, server }
    }
}

impl<S: GrpcMethodService> GrpcMethodService for GrpcHealthService<S> {
    async fn respond(&self, call: &mut IncomingCall) -> http::Response<GrpcResponseBody> {
        if call.head.uri.path().starts_with("/grpc.health.v1.Health/")
            && grpc::is_grpc(&call.head.headers)
        {
            // Boxed, so that it does not enlarge the future of every data call.
            let response = Box::pin(respond(self.server.clone(), call)).await;
            return response.unwrap_or_else(grpc::refuse);
        }
        self.inner.respond(call).await
    }
}

async fn respond(
    mut server: HealthServer<PortHealth>,
    call: &mut IncomingCall,
) -> Result<http::Response<GrpcResponseBody>, Status> {
    let message = grpc::read(&mut call.body(), REQUEST_BYTES_MAX, &mut |_| Ok(())).await;
    let mut message = message.map_err(|error| grpc::invalid(&error.to_string()))?;
    if message.compressed {
        let plain =
            grpc::encoding(&call.head.headers)?.decompress(&message.bytes, REQUEST_BYTES_MAX);
        message.bytes = plain.map_err(|error| grpc::invalid(&error.to_string()))?;
    }

    let mut request = tonic_adapter::request(message.bytes);
    *request.uri_mut() = call.head.uri.clone();
    let Ok(response) = server.call(request).await;
    Ok(if call.head.uri.path().ends_with("/Watch") {
        tonic_adapter::streamed(response)
    } else {
        tonic_adapter::buffered(response).await
    })
}

/// The status of one port. tonic-health's own reporter never ends a watch, which would delay every
/// reload.
struct PortHealth {
    services: Vec<&'static str>,
    shutdown: CancellationToken,
    /// Also cancelled by a reload, which keeps the port open and is not a failure.
    stop: CancellationToken,
}

impl PortHealth {
    fn status(&self, service: &str) -> ServingStatus {
        if !service.is_empty() && !self.services.contains(&service) {
            ServingStatus::ServiceUnknown
        } else if self.shutdown.is_cancelled() {
            ServingStatus::NotServing
        } else {
            ServingStatus::Serving
        }
    }
}

#[tonic::async_trait]
impl Health for PortHealth {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let service = request.into_inner().service;
        match self.status(&service) {
            ServingStatus::ServiceUnknown => {
                Err(Status::not_found(format!("unknown service {service}")))
            }
            status => Ok(Response::new(message(status))),
        }
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let current = self.status(&request.get_ref().service);
        let shutdown = self.shutdown.clone();
        let stop = self.stop.clone();
        let change = stream::once(async move {
            stop.run_until_cancelled(shutdown.cancelled()).await;
            let has_changed = current == ServingStatus::Serving && shutdown.is_cancelled();
            has_changed.then_some(ServingStatus::NotServing)
        });

        // Clients restart a watch as soon as it ends, so it stays open until the server stops.
        let end = stream::once(self.stop.clone().cancelled_owned()).map(|()| None);
        let statuses = stream::iter([Some(current)]).chain(change).chain(end);
        Ok(Response::new(
            statuses.filter_map(ready).map(message).map(Ok).boxed(),
        ))
    }
}

fn message(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse {
        status: status.into(),
    }
}
