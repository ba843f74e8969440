//! The gRPC servers of receivers.

use std::{mem, pin::pin};

use bytes::Bytes;
use engine::{
    batch::{Codec, RefusalCause, Signal, Tenant},
    graph::{ComponentError, ErrorContext},
    ingest::AcceptedBatch,
    net::{
        Listener, ServerConfig,
        activity::ClientAddress,
        forwarding::{REQUEST_ID_HEADER, ReceiverFeatures},
        grpc::{self, GrpcMessage, GrpcResponseBody, encoding, is_grpc},
        grpc_health::GrpcHealthService,
        grpc_reflection::GrpcReflection,
        grpc_server::{GrpcMethodService, IncomingCall},
        tonic_adapter::{self, BytesCodec},
    },
    telemetry::RequestDurations,
};
use http::{HeaderValue, Response, StatusCode};
use otelcol_shared::server_settings::GrpcSettings;
use protos::response::PartialSuccess;
use support::identity::ClientIdentifier;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::admission::{BodyFormat, IncomingRequest, RequestAdmission};

/// The supported encodings, which are advertised in error responses.
const ENCODINGS: HeaderValue = HeaderValue::from_static("identity,gzip,zstd,deflate,snappy,lz4");

/// A unary method.
pub(super) struct UnaryMethod {
    pub(super) path: &'static str,
    pub(super) signal: Signal,
    pub(super) format: BodyFormat,
}

/// The methods of a receiver.
pub(super) struct GrpcService {
    admission: RequestAdmission,
    identification: ClientIdentifier,
    durations: RequestDurations,
    methods: Vec<UnaryMethod>,
    reflection: Option<GrpcReflection>,
    message_max: u64,
    plain_max: u64,
}

impl GrpcService {
    pub(super) fn new(
        settings: &GrpcSettings,
        admission: RequestAdmission,
        identification: ClientIdentifier,
        methods: Vec<UnaryMethod>,
    ) -> Self {
        let plain_max = settings.plain_max(admission.memory.request_max());
        Self {
            durations: admission
                .intake
                .request_durations("rpc_server_duration_milliseconds"),
            admission,
            identification,
            methods,
            reflection: None,
            message_max: settings.message_max(),
            plain_max,
        }
    }

    /// Enables server reflection. `descriptors` is an encoded `FileDescriptorSet`.
    pub(super) fn with_reflection(
        mut self,
        descriptors: &'static [u8],
    ) -> Result<Self, ComponentError> {
        let reflection = GrpcReflection::new(descriptors, &self.service_names());
        self.reflection = Some(reflection.context("gRPC reflection")?);
        Ok(self)
    }

    /// Serves the methods and the health service until `stop` is cancelled.
    pub(super) async fn serve(
        self,
        server: ServerConfig,
        listener: Listener,
        stop: CancellationToken,
    ) {
        let names = self.service_names();
        let service = GrpcHealthService::new(self, names, &listener, &stop);
        server.serve_grpc(listener, service, stop).await;
    }

    /// The services whose signals have a consumer.
    fn service_names(&self) -> Vec<&'static str> {
        self.methods
            .iter()
            .filter(|method| !self.admission.outputs.for_signal(method.signal).is_empty())
            .map(|method| service_of(method.path))
            .collect()
    }

    async fn reflect(
        &self,
        reflection: &GrpcReflection,
        call: &mut IncomingCall,
    ) -> Response<GrpcResponseBody> {
        let intake = &self.admission.intake;
        if let Err(refusal) = self.identification.authenticate(&call.head, intake).await {
            return grpc::refuse(grpc::status(&refusal));
        }
        reflection.respond(call).await
    }

    /// Serves a call in another format than OTLP, whose compressed message need not be kept.
    async fn admit_with_tonic(
        &self,
        mut request: IncomingRequest,
    ) -> Result<Response<GrpcResponseBody>, Status> {
        let codec = mem::replace(&mut request.codec, Codec::Identity);
        let message = mem::take(&mut request.body);
        let message =
            tonic_adapter::decompress(codec, message, self.plain_max, &mut request.reservation)
                .map_err(|refusal| {
                    let tenant = &request.sender.tenant;
                    grpc::status(&self.admission.refuse(request.signal, tenant, refusal))
                })?;
        let handler = |body: Bytes| async move {
            request.reservation.shrink_to(body.len() as u64);
            request.body = body;
            match self.admission.admit(request).await {
                Ok(_) => Ok(tonic::Response::new(Bytes::new())),
                Err(refusal) => Err(grpc::status(&refusal)),
            }
        };
        Ok(tonic_adapter::unary(BytesCodec, message, handler).await)
    }

    async fn ingest(
        &self,
        method: &UnaryMethod,
        call: &mut IncomingCall,
    ) -> Result<Response<GrpcResponseBody>, Status> {
        let refuse = |tenant: &Tenant, refusal| {
            grpc::status(&self.admission.refuse(method.signal, tenant, refusal))
        };
        if let Some(address) = call.client {
            call.head.extensions.insert(ClientAddress(address));
        }

        let intake = &self.admission.intake;
        let signal = method.signal;
        let sender = self
            .identification
            .identify(&call.head, intake, signal)
            .await;
        let sender = sender.map_err(|refusal| grpc::status(&refusal))?;
        let encoding = encoding(&call.head.headers)
            .inspect_err(|status| intake.states().bad_input("gRPC encoding", status.message()))?;
        let mut reservation = self.admission.new_reservation(&sender.tenant);
        let (codec, body) = grpc::read_message(
            &mut call.body(),
            encoding,
            self.message_max,
            &mut reservation,
        )
        .await
        .map_err(|refusal| refuse(&sender.tenant, refusal))?;
        let request = IncomingRequest {
            signal: method.signal,
            sender,
            codec,
            body,
            format: method.format.clone(),
            plain_max: self.plain_max,
            reservation,
        };
        if matches!(method.format, BodyFormat::Other(_)) {
            return Box::pin(self.admit_with_tonic(request)).await;
        }
        match self.admission.admit(request).await {
            Ok(accepted) => Ok(grpc::succeed(encode_response(accepted))),
            Err(refusal) => {
                if refusal.has_cause(RefusalCause::NoQuorum) {
                    call.request_reconnect();
                }
                Err(grpc::status(&refusal))
            }
        }
    }
}

impl GrpcMethodService for GrpcService {
    async fn respond(&self, call: &mut IncomingCall) -> Response<GrpcResponseBody> {
        let head = &call.head;
        let path = call.head.uri.path();
        if head.method != http::Method::POST || !is_grpc(&head.headers) {
            self.admission.intake.states().bad_input(
                "not gRPC",
                "a client sent plain HTTP to the gRPC port; use the HTTP port",
            );
            let mut response = Response::new(GrpcResponseBody::default());
            *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
            return response;
        }

        let Some(method) = self.methods.iter().find(|method| method.path == path) else {
            if let Some(reflection) = &self.reflection
                && GrpcReflection::handles(path)
            {
                return Box::pin(self.reflect(reflection, call)).await;
            }
            let message = format!("unknown method {}", grpc::shorten(path));
            self.admission.intake.states().bad_input(
                "gRPC method",
                format_args!("a gRPC client called the {message}"),
            );
            return grpc::refuse(Status::unimplemented(message));
        };
        let _timer = self.durations.start();
        if let Some(reason) = self.admission.refuse_unrouted(method.signal) {
            let message = format!("unknown service {}: {reason}", service_of(path));
            return grpc::refuse(Status::unimplemented(message));
        }

        // A Corten extends its timeout while the upload makes progress, and cancels the call itself.
        let timeout = if head.headers.contains_key(&REQUEST_ID_HEADER) {
            Ok(None)
        } else {
            grpc::timeout(&head.headers)
        };
        let result = {
            // Pinned in place, so that it is not stored twice in this future, which is moved for
            // every call.
            let ingested = pin!(self.ingest(method, call));
            match timeout {
                Ok(None) => ingested.await,
                Ok(Some(timeout)) => match tokio::time::timeout(timeout, ingested).await {
                    Ok(result) => result,
                    Err(_) => Err(Status::deadline_exceeded(
                        "the data was not written to the WAL before the call's deadline",
                    )),
                },
                Err(error) => Err(grpc::invalid(&error.to_string())),
            }
        };

        let mut response = match result {
            Ok(response) => response,
            Err(status) => {
                let mut response = grpc::refuse(status);
                response
                    .headers_mut()
                    .insert(grpc::ACCEPT_ENCODING, ENCODINGS);
                response
            }
        };
        ReceiverFeatures { zstd: true }.advertise(&call.head.headers, response.headers_mut());
        response
    }
}

/// Returns the service name in a method path.
fn service_of(path: &str) -> &str {
    path.trim_start_matches('/')
        .split('/')
        .next()
        .unwrap_or_default()
}

fn encode_response(accepted: AcceptedBatch) -> Bytes {
    if accepted == AcceptedBatch::default() {
        return grpc::EMPTY;
    }
    let partial = partial_success(accepted);
    grpc::frame(&GrpcMessage {
        compressed: false,
        bytes: partial.encode(),
    })
}

/// Builds the partial success for permanently rejected items.
pub(super) fn partial_success(accepted: AcceptedBatch) -> PartialSuccess {
    PartialSuccess {
        rejected: i64::try_from(accepted.rejected).unwrap_or(i64::MAX),
        message: accepted
            .message
            .map(|text| grpc::shorten(&text).to_owned())
            .unwrap_or_default(),
    }
}
