//! gRPC server reflection, in both versions that clients use.

use http::{Request, Response};
use http_body_util::Limited;
use tonic::{body::Body, codec::CompressionEncoding::Gzip, service::Routes};
use tonic_health::pb::{FILE_DESCRIPTOR_SET, health_server};
use tonic_reflection::{
    pb::{v1, v1alpha},
    server::{Builder, Error},
};
use tower::Service as _;

use super::{grpc::GrpcResponseBody, grpc_server::IncomingCall, tonic_adapter};

/// Maximum size of a request in bytes. It only contains a symbol or a file name.
const REQUEST_BYTES_MAX: usize = 4 << 10;

/// Maximum size of all requests of a call in bytes, because tonic buffers whole HTTP/2 frames.
const CALL_BYTES_MAX: usize = 64 << 10;

/// Describes the services of a port.
#[derive(Debug)]
pub struct GrpcReflection(Routes);

impl GrpcReflection {
    /// Lists `services` and the health service. `descriptors` is an encoded `FileDescriptorSet`.
    ///
    /// # Errors
    /// If the descriptors are invalid.
    pub fn new(descriptors: &'static [u8], services: &[&str]) -> Result<Self, Error> {
        let builder = |own_name: &str| {
            let builder = Builder::configure()
                .register_encoded_file_descriptor_set(descriptors)
                .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
                .with_service_name(health_server::SERVICE_NAME)
                .with_service_name(own_name);
            services
                .iter()
                .copied()
                .fold(builder, Builder::with_service_name)
        };

        let stable = builder(v1::server_reflection_server::SERVICE_NAME)
            .build_v1()?
            .accept_compressed(Gzip)
            .max_decoding_message_size(REQUEST_BYTES_MAX);
        let alpha = builder(v1alpha::server_reflection_server::SERVICE_NAME)
            .build_v1alpha()?
            .accept_compressed(Gzip)
            .max_decoding_message_size(REQUEST_BYTES_MAX);
        Ok(Self(Routes::new(stable).add_service(alpha).prepare()))
    }

    /// Whether a method path belongs to a reflection service.
    pub fn handles(path: &str) -> bool {
        path.starts_with("/grpc.reflection.")
    }

    /// Handles a call that the caller has authenticated.
    pub async fn respond(&self, call: &mut IncomingCall) -> Response<GrpcResponseBody> {
        let body = Body::new(Limited::new(call.take_body(), CALL_BYTES_MAX));
        let request = Request::from_parts(call.head.clone(), body);
        let Ok(response) = self.0.clone().call(request).await;
        tonic_adapter::streamed(response)
    }
}
