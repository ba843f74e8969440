//! Tests `otelcol.receiver.otlp` over loopback: requests, responses and forwarded batches.

mod admission;
mod arguments;
mod bodies;
mod clients;
mod cloudwatch;
mod connections;
mod cors;
mod gateway;
mod grpc;
mod health;
mod http;
mod http2;
mod identity;
mod jaeger;
mod loki_push;
mod reflection;
mod s3;
mod tls;
