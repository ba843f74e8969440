//! Server blocks that are accepted for compatibility with Alloy and have no effect.

use std::time::Duration;

use super::HttpServerTls;

/// The gRPC server that Alloy starts alongside the HTTP server. It has no services.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct GrpcServer {
    /// Address to listen on.
    #[attr(default)]
    listen_address: String,
    /// Port to listen on.
    #[attr(default = 0)]
    listen_port: u16,
    /// Maximum number of open connections.
    #[attr(default = 0)]
    conn_limit: u64,
    /// Maximum age of a connection.
    #[attr]
    max_connection_age: Option<Duration>,
    /// Grace period for in-flight requests when a connection reaches its maximum age.
    #[attr]
    max_connection_age_grace: Option<Duration>,
    /// How long an idle connection stays open.
    #[attr]
    max_connection_idle: Option<Duration>,
    /// Maximum request size in bytes.
    #[attr(default = 4_194_304)]
    server_max_recv_msg_size: u64,
    /// Maximum response size in bytes.
    #[attr(default = 4_194_304)]
    server_max_send_msg_size: u64,
    /// Maximum concurrent streams per connection.
    #[attr(default = 100)]
    server_max_concurrent_streams: u64,
    /// Configures TLS.
    #[block]
    tls: Option<HttpServerTls>,
}

/// HTTP/2 settings.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Http2Block {
    /// Whether HTTP/2 is enabled.
    #[attr(default = false)]
    enabled: bool,
    /// Maximum number of concurrent request handlers.
    #[attr(default = 0)]
    max_handlers: u64,
    /// Maximum concurrent streams per connection.
    #[attr(default = 100)]
    max_concurrent_streams: u32,
    /// Size of the HPACK decoder table in bytes.
    #[attr(default = 4096)]
    max_decoder_header_table_size: u32,
    /// Size of the HPACK encoder table in bytes.
    #[attr(default = 4096)]
    max_encoder_header_table_size: u32,
    /// Maximum frame size in bytes.
    #[attr(default = 0)]
    max_read_frame_size: u32,
    /// Whether to allow cipher suites that HTTP/2 prohibits.
    #[attr(default = false)]
    permit_prohibited_ciphers: bool,
    /// How long an idle connection stays open.
    #[attr(default = "0s")]
    idle_timeout: Duration,
    /// Idle time before a keepalive ping is sent.
    #[attr(default = "0s")]
    read_idle_timeout: Duration,
    /// Timeout for the response to a keepalive ping.
    #[attr(default = "15s")]
    ping_timeout: Duration,
    /// How long a write may block before the connection is closed.
    #[attr(default = "0s")]
    write_byte_timeout: Duration,
    /// Flow control window per connection, in bytes.
    #[attr(default = 0)]
    max_upload_buffer_per_connection: i32,
    /// Flow control window per stream, in bytes.
    #[attr(default = 0)]
    max_upload_buffer_per_stream: i32,
}
