//! Server reflection on the gRPC port.

use tonic::{Code, Request, Status};
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
};

use crate::receiver::gateway::Gateway;

async fn query(
    gateway: &Gateway,
    token: &str,
    message: MessageRequest,
) -> Result<MessageResponse, Status> {
    let mut request = Request::new(futures::stream::iter([ServerReflectionRequest {
        host: String::new(),
        message_request: Some(message),
    }]));
    let token = format!("Bearer {token}").parse().unwrap();
    request.metadata_mut().insert("authorization", token);
    let mut client = ServerReflectionClient::new(gateway.channel().await);
    let mut responses = client.server_reflection_info(request).await?.into_inner();
    Ok(responses
        .message()
        .await?
        .unwrap()
        .message_response
        .unwrap())
}

#[tokio::test]
async fn authenticated_clients_can_list_and_describe_services() {
    let gateway = Gateway::with_token("reflection").await;
    let list = || MessageRequest::ListServices(String::new());
    let refused = query(&gateway, "invalid", list()).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);
    let response = query(&gateway, "sesame", list()).await.unwrap();
    let MessageResponse::ListServicesResponse(list) = response else {
        panic!("{response:?}");
    };
    let names: Vec<_> = list.service.iter().map(|service| &*service.name).collect();
    assert_eq!(
        names,
        [
            "grpc.health.v1.Health",
            "grpc.reflection.v1.ServerReflection",
            "opentelemetry.proto.collector.logs.v1.LogsService",
            "opentelemetry.proto.collector.metrics.v1.MetricsService",
            "opentelemetry.proto.collector.trace.v1.TraceService"
        ]
    );
    for name in names {
        let symbol = MessageRequest::FileContainingSymbol(name.to_owned());
        let response = query(&gateway, "sesame", symbol).await.unwrap();
        assert!(matches!(
            response,
            MessageResponse::FileDescriptorResponse(_)
        ));
    }
}
