//! The gRPC port of `otelcol.receiver.jaeger`.

use std::time::Duration;

use corten::{
    batch::Codec,
    net::grpc::{self, GrpcMessage},
};
use test_support::free_address;
use tonic::Code;

use crate::receiver::{
    clients::{call_raw, code},
    gateway::{Gateway, GatewaySetup},
};

/// Encodes a length-delimited protobuf field.
fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    prost::encoding::bytes::encode(number, &content.to_vec(), &mut encoded);
    encoded
}

#[tokio::test]
async fn post_spans_enforces_authentication_and_limits() {
    let address = free_address();
    let components = &format!(
        r#"otelcol.auth.bearer "jaeger" {{ token = "sesame" }}
        otelcol.receiver.jaeger "jaeger" {{
            protocols {{
                grpc {{
                    endpoint          = "{address}"
                    auth              = otelcol.auth.bearer.jaeger.handler
                    max_recv_msg_size = "1KiB"
                }}
            }}
            output {{ traces = [test.sink.jaeger.input] }}
        }}"#
    );
    let gateway = Gateway::start(
        "jaeger",
        GatewaySetup {
            components,
            ..GatewaySetup::default()
        },
    )
    .await;

    while tokio::net::TcpStream::connect(address).await.is_err() {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }

    let request = |name_length: usize| {
        let span = [
            field(1, &[1; 16]),
            field(2, &[2; 8]),
            field(3, &vec![b'x'; name_length]),
        ];
        field(1, &field(1, &span.concat()))
    };
    for (token, codec, message, expected) in [
        ("sesame", Codec::Identity, request(1), Code::Ok),
        ("sesame", Codec::SnappyFramed, request(1), Code::Ok),
        // Above tonic's default limit after decompression.
        ("sesame", Codec::Zstd, request(5 << 20), Code::Ok),
        (
            "sesame",
            Codec::Identity,
            request(2000),
            Code::ResourceExhausted,
        ),
        ("sesame", Codec::Gzip, vec![0xff], Code::InvalidArgument),
        ("invalid", Codec::Gzip, request(1), Code::Unauthenticated),
    ] {
        let token = format!("Bearer {token}");
        let headers = [
            ("authorization", &*token),
            ("grpc-encoding", codec.grpc_encoding().unwrap()),
        ];
        let body = grpc::frame(&GrpcMessage {
            compressed: codec != Codec::Identity,
            bytes: codec.compress(&message),
        });
        let path = "/jaeger.api_v2.CollectorService/PostSpans";
        let result = call_raw(address, path, &headers, body).await;
        assert_eq!(code(&result), expected, "{result:?}");
        assert_eq!(gateway.arrived().len(), usize::from(expected == Code::Ok));
        assert_eq!(gateway.memory.used(), 0);
    }

    let health = call_raw(address, "/grpc.health.v1.Health/Check", &[], grpc::EMPTY).await;
    assert_eq!(health.unwrap(), b"\x08\x01"[..]);
}
