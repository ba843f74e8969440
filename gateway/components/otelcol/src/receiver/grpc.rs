//! The gRPC servers of receivers.

use std::pin::pin;

use bytes::Bytes;
use engine::{
    batch::{Codec, Tenant},
    delivery::AcceptedBatch,
    net::{
        grpc::{self, GrpcMessage, GrpcResponseBody},
        grpc_server::{GrpcMethodService, IncomingCall},
    },
};
use http::{HeaderMap, HeaderValue, Response, StatusCode, header::CONTENT_TYPE};
use protos::{Signal, response::PartialSuccess};
use tonic::Status;

use super::{
    admission::{BodyFormat, IncomingRequest, RequestAdmission},
    identity::{ClientIdentifier, ClientIdentity},
    settings::GrpcSettings,
};

/// The supported encodings, which are advertised in error responses.
const ENCODINGS: HeaderValue = HeaderValue::from_static("identity,gzip,zstd,deflate,snappy,lz4");

/// A unary method.
pub(super) struct UnaryMethod {
    pub(super) path: &'static str,
    pub(super) signal: Signal,
    pub(super) form: BodyFormat,
}

/// The methods of a receiver.
pub(super) struct GrpcService {
    admission: RequestAdmission,
    identification: ClientIdentifier,
    methods: Vec<UnaryMethod>,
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
        Self {
            admission,
            identification,
            methods,
            message_max: settings.message_max(),
            plain_max: settings.plain_max(),
        }
    }

    async fn ingest(
        &self,
        method: &UnaryMethod,
        call: &mut IncomingCall,
    ) -> Result<AcceptedBatch, Status> {
        let refuse = |tenant: &Tenant, refusal| {
            grpc::status(&self.admission.refuse(method.signal, tenant, refusal))
        };
        let (intake, signal) = (&self.admission.intake, method.signal.into());
        let sender = self
            .identification
            .identify(&call.head, intake, signal)
            .await;
        let sender = ClientIdentity {
            client: call.client,
            ..sender.map_err(|refusal| grpc::status(&refusal))?
        };
        let (encoding, mut share) = (
            encoding(&call.head.headers)?,
            self.admission.share(&sender.tenant),
        );
        let (codec, body) =
            grpc::read_message(&mut call.body(), encoding, self.message_max, &mut share)
                .await
                .map_err(|refusal| refuse(&sender.tenant, refusal))?;
        let admitted = self.admission.admit(IncomingRequest {
            signal: method.signal,
            sender,
            codec,
            body,
            form: method.form.clone(),
            plain_max: self.plain_max,
            share,
        });
        admitted.await.map_err(|refusal| grpc::status(&refusal))
    }
}

impl GrpcMethodService for GrpcService {
    async fn answer(&self, call: &mut IncomingCall) -> Response<GrpcResponseBody> {
        let (head, path) = (&call.head, call.head.uri.path());
        if head.method != http::Method::POST || !is_grpc(&head.headers) {
            let mut response = Response::new(GrpcResponseBody::default());
            *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
            return response;
        }
        let Some(method) = self.methods.iter().find(|method| method.path == path) else {
            let message = format!("unknown method {}", grpc::shorten(path));
            return grpc::refuse(Status::unimplemented(message));
        };
        if let Some(reason) = self.admission.refuse_unrouted(method.signal) {
            let message = format!("unknown service {}: {reason}", service_of(path));
            return grpc::refuse(Status::unimplemented(message));
        }
        let timeout = grpc::timeout(&head.headers);
        // Pinned in place, so that it is not stored twice in this future, which is moved for every
        // call.
        let taken = pin!(self.ingest(method, call));
        let result = match timeout {
            Ok(None) => taken.await,
            Ok(Some(timeout)) => match tokio::time::timeout(timeout, taken).await {
                Ok(result) => result,
                Err(_) => Err(Status::deadline_exceeded(
                    "the data was not written to the WAL before the call's deadline",
                )),
            },
            Err(error) => Err(grpc::invalid(&error.to_string())),
        };
        match result {
            Ok(accepted) => grpc::succeed(reply(accepted)),
            Err(status) => {
                let mut response = grpc::refuse(status);
                response
                    .headers_mut()
                    .insert(grpc::ACCEPT_ENCODING, ENCODINGS);
                response
            }
        }
    }
}

/// Returns the service name in a method path.
fn service_of(path: &str) -> &str {
    path.trim_start_matches('/')
        .split('/')
        .next()
        .unwrap_or_default()
}

/// Whether a request has a gRPC content type.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers
        .get(CONTENT_TYPE)
        .map(HeaderValue::as_bytes)
        .unwrap_or_default();
    let rest = content_type.strip_prefix(b"application/grpc");
    // Only protobuf messages are supported, which is also the default.
    rest.is_some_and(|rest| {
        rest.is_empty() || rest.starts_with(b";") || rest.starts_with(b"+proto")
    })
}

/// Parses the `grpc-encoding` of a call.
///
/// # Errors
/// `UNIMPLEMENTED` if the encoding is not supported.
pub(crate) fn encoding(headers: &HeaderMap) -> Result<Codec, Status> {
    let Some(value) = headers.get(grpc::ENCODING) else {
        return Ok(Codec::Identity);
    };
    value
        .to_str()
        .ok()
        .and_then(Codec::from_grpc_encoding)
        .ok_or_else(|| {
            Status::unimplemented(
                "grpc-encoding is not supported; grpc-accept-encoding lists the supported ones",
            )
        })
}

fn reply(accepted: AcceptedBatch) -> Bytes {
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
