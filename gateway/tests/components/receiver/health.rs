//! Health checks on the data ports.

use http::Method;
use tonic::{Code, Streaming, codec::CompressionEncoding};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus,
    health_client::HealthClient,
};

use crate::receiver::{
    clients::send,
    gateway::{Gateway, GatewaySetup},
};

fn request(service: &str) -> HealthCheckRequest {
    HealthCheckRequest {
        service: service.to_owned(),
    }
}

async fn next(watch: &mut Streaming<HealthCheckResponse>) -> Option<ServingStatus> {
    Some(watch.message().await.unwrap()?.status())
}

#[tokio::test]
async fn checks_need_no_credentials_and_fail_during_shutdown() {
    let gateway = Gateway::with_token("health").await;
    let mut client =
        HealthClient::new(gateway.channel().await).send_compressed(CompressionEncoding::Gzip);
    let mut watch = client.watch(request("")).await.unwrap().into_inner();
    for (status, http_status) in [
        (ServingStatus::Serving, 200),
        (ServingStatus::NotServing, 503),
    ] {
        for service in ["", "opentelemetry.proto.collector.logs.v1.LogsService"] {
            let response = client.check(request(service)).await.unwrap();
            assert_eq!(response.get_ref().status(), status);
        }
        assert_eq!(next(&mut watch).await, Some(status));
        let response = send(gateway.http, Method::GET, "/-/ready", &[], "").await;
        assert_eq!(response.status, http_status);
        gateway.begin_shutdown();
    }
    gateway.stop().await;
    assert_eq!(next(&mut watch).await, None);
}

#[tokio::test]
async fn reload_ends_a_watch_without_reporting_a_failure() {
    let gateway = Gateway::with_token("health_reload").await;
    let mut client = HealthClient::new(gateway.channel().await);
    let mut watch = client.watch(request("")).await.unwrap().into_inner();
    assert_eq!(next(&mut watch).await, Some(ServingStatus::Serving));
    gateway.load(GatewaySetup::default()).await.unwrap();
    assert_eq!(next(&mut watch).await, None);
}

#[tokio::test]
async fn unknown_services_large_requests_and_excess_watches_are_refused() {
    let gateway = Gateway::with_token("health_limits").await;
    let mut client = HealthClient::new(gateway.channel().await);
    for (length, code) in [(1, Code::NotFound), (2000, Code::InvalidArgument)] {
        let refused = client.check(request(&"x".repeat(length))).await;
        assert_eq!(refused.unwrap_err().code(), code);
    }
    let mut watches = Vec::new();
    for _ in 0..8 {
        let mut watch = client.watch(request("x")).await.unwrap().into_inner();
        assert_eq!(next(&mut watch).await, Some(ServingStatus::ServiceUnknown));
        watches.push(watch);
    }
    let refused = client.watch(request("")).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    client.check(request("")).await.unwrap();
}
