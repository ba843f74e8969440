//! Receives syslog messages over TCP, TLS and UDP.
//!
//! Syslog has no acknowledgements. Over TCP, messages are written to disk before more is read,
//! which applies backpressure to the sender. Datagrams that cannot be buffered are dropped and
//! counted.
//!
//! ```alloy
//! otelcol.receiver.syslog "default" {
//!     protocol = "rfc5424"
//!
//!     tcp {
//!         listen_address = "0.0.0.0:1514"
//!     }
//!
//!     output {
//!         logs = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

use std::{sync::Arc, time::Duration};

use engine::{
    graph::{self, ComponentContext, ComponentError, TenantRole},
    net::{ListenAddress, tls::ServerTlsHandle},
};
use futures::future::join;
use otelcol_shared::{DebugMetrics, OutputBlock, ServerTlsBlock};
use stanza::syslog::FramingConfig;
use support::{ArgumentError, socket_listener};
use syntax::{ByteSize, Object, Value};
use tokio_util::sync::CancellationToken;

use super::{
    entry_settings::EntrySettings,
    lines::{LineListener, LineSettings},
    operators::{MultilineBlock, RetryOnFailure, TextEncoding, WhitespaceTrimming, pipeline},
    tcplog::{check_address, check_log_size, load_tls},
};

/// Arguments of `otelcol.receiver.syslog`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Whether to accept messages without a priority. If false, they are handled according to
    /// `on_error`.
    #[attr(default = false)]
    allow_skip_pri_header: bool,
    /// Whether messages are prefixed with their length. Octet counting is detected automatically,
    /// regardless of this setting.
    #[attr(default = false)]
    enable_octet_counting: bool,
    /// Whether a line without a syslog header continues the previous message of its TCP connection.
    /// Specific to Corten.
    #[attr(default = true)]
    join_continuation_lines: bool,
    /// The time zone for timestamps that have none.
    #[attr(default = "UTC")]
    location: String,
    /// Maximum size of an octet-counted message.
    #[attr(default = 0, unused = "messages are accepted up to max_log_size")]
    max_octets: usize,
    /// The trailer of messages without octet counting: `"LF"` or `"NUL"`. By default, both are
    /// accepted.
    #[attr]
    non_transparent_framing_trailer: Option<FrameTrailer>,
    /// What to do with a message that cannot be parsed: `"send"`, `"send_quiet"`, `"drop"` or
    /// `"drop_quiet"`.
    #[attr(default = OnError::Send)]
    on_error: OnError,
    /// Whether to parse messages as syslog before `operators` run. Specific to Corten.
    #[attr(default = true)]
    parse: bool,
    /// The syslog format. Messages in another format are parsed too, unless `strict_protocol` is
    /// set.
    #[attr(default = SyslogProtocol::Rfc5424)]
    protocol: SyslogProtocol,
    /// Whether `on_error` applies to messages that do not have the format in `protocol`, as it
    /// always does in Alloy. Specific to Corten.
    #[attr(default = false)]
    strict_protocol: bool,
    #[squash]
    entries: EntrySettings,
    /// The Collector's retry settings for entries that downstream components refuse.
    #[block(unused = "TCP senders are blocked until their messages are accepted")]
    retry_on_failure: Option<RetryOnFailure>,
    /// Enables and configures the TCP listener.
    #[block]
    tcp: Option<TcpBlock>,
    /// Enables and configures the UDP listener.
    #[block]
    udp: Option<UdpBlock>,
    /// Configures the component's debug metrics.
    #[block]
    debug_metrics: Option<DebugMetrics>,
    /// Where to send the logs.
    #[block]
    output: OutputBlock,
}

/// The syslog format.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyslogProtocol {
    /// RFC 3164 (BSD syslog).
    #[keyword("rfc3164")]
    Rfc3164,
    /// RFC 5424.
    #[keyword("rfc5424")]
    Rfc5424,
    /// Any text. Only a leading priority is decoded.
    #[keyword("none")]
    None,
}

/// The byte that ends a message.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameTrailer {
    /// A line feed.
    #[keyword("LF")]
    LineFeed,
    /// A zero byte.
    #[keyword("NUL")]
    Zero,
}

/// What to do with a message that cannot be parsed.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    /// Forward it unparsed, and log the error.
    #[keyword("send")]
    Send,
    /// Forward it unparsed.
    #[keyword("send_quiet")]
    SendQuiet,
    /// Drop it, and log the error.
    #[keyword("drop")]
    Drop,
    /// Drop it.
    #[keyword("drop_quiet")]
    DropQuiet,
}

/// The TCP listener.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct TcpBlock {
    /// `host:port` to listen on.
    #[attr]
    listen_address: String,
    /// How long a connection may be idle. Zero means no limit.
    #[attr(default = "0s")]
    connection_idle_timeout: Duration,
    /// Maximum size of an entry, at least `"64KiB"`. Longer entries are truncated.
    #[attr(default = "1MiB")]
    max_log_size: ByteSize,
    /// Maximum number of open connections; 0 means 8192. At the limit, a new connection replaces
    /// the one that has been idle the longest. Specific to Corten.
    #[attr(default = 0)]
    max_connections: u32,
    #[squash]
    lines: FramingSettings,
    /// TLS settings. Without this block, connections are not encrypted.
    #[block]
    tls: Option<ServerTlsBlock>,
}

/// The UDP listener.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct UdpBlock {
    /// `host:port` to listen on.
    #[attr]
    listen_address: String,
    /// Whether `add_attributes` also adds the host names, which needs reverse DNS lookups.
    #[attr(default = true)]
    resolve_names: bool,
    #[squash]
    lines: FramingSettings,
    /// The Collector's concurrency settings for reading datagrams.
    #[block(name = "async", unused = "datagrams are read as fast as they arrive")]
    readers: Option<AsyncBlock>,
}

/// The Collector's concurrency settings for reading datagrams.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct AsyncBlock {
    /// Maximum number of queued datagrams.
    #[attr(default = 100)]
    max_queue_length: i64,
    /// Number of concurrent processors.
    #[attr(default = 1)]
    processors: i64,
    /// Number of concurrent readers.
    #[attr(default = 1)]
    readers: i64,
}

/// How input is split into messages.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct FramingSettings {
    /// Whether to add the local and peer addresses as `net.*` attributes.
    #[attr(default = false)]
    add_attributes: bool,
    /// The IANA name of the character encoding.
    #[attr(default)]
    encoding: String,
    /// Whether each packet is one message.
    #[attr(default = false)]
    one_log_per_packet: bool,
    #[squash]
    trimming: WhitespaceTrimming,
    /// How messages are delimited if their framing does not determine it.
    #[block]
    multiline: Option<MultilineBlock>,
}

impl TcpBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        check_address(&self.listen_address)
            .map_err(|why| ArgumentError::new("listen_address", why))?;
        check_log_size(self.max_log_size).map_err(|why| ArgumentError::new("max_log_size", why))?;
        self.lines.check()
    }
}

impl UdpBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        check_address(&self.listen_address)
            .map_err(|why| ArgumentError::new("listen_address", why))?;
        self.lines.check()
    }
}

impl FramingSettings {
    fn check(&self) -> Result<(), ArgumentError> {
        let text = TextEncoding::new(&self.encoding).map(drop);
        text.map_err(|why| ArgumentError::new("encoding", why))
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.tcp.is_none() && self.udp.is_none() {
            let why = "or udp must be configured";
            return Err(ArgumentError::new("tcp", why));
        }
        pipeline(&[self.describe_parser()]).map_err(|error| {
            ArgumentError::new("protocol", format!("is invalid: {}", error.source))
        })?;
        self.entries
            .build_operators(self.parse.then(|| self.describe_parser()))
            .map(drop)
    }

    /// Returns the settings of the syslog parser.
    fn describe_parser(&self) -> Object {
        let text = |text: &str| Value::from(text);
        let mut operator = Object::default();
        let protocol = match self.protocol {
            SyslogProtocol::Rfc3164 => "rfc3164",
            SyslogProtocol::Rfc5424 => "rfc5424",
            SyslogProtocol::None => "none",
        };
        let on_error = match self.on_error {
            OnError::Send => "send",
            OnError::SendQuiet => "send_quiet",
            OnError::Drop => "drop",
            OnError::DropQuiet => "drop_quiet",
        };

        for (name, value) in [
            ("type", text("syslog_parser")),
            ("protocol", text(protocol)),
            ("strict_protocol", self.strict_protocol.into()),
            ("location", text(&self.location)),
            ("on_error", text(on_error)),
            ("allow_skip_pri_header", self.allow_skip_pri_header.into()),
            ("enable_octet_counting", self.enable_octet_counting.into()),
        ] {
            operator.insert(name, value);
        }
        if let Some(trailer) = self.non_transparent_framing_trailer {
            let trailer = if trailer == FrameTrailer::Zero {
                "NUL"
            } else {
                "LF"
            };
            operator.insert("non_transparent_framing_trailer", text(trailer));
        }
        operator
    }

    fn settings(
        &self,
        lines: &FramingSettings,
        bytes_max: usize,
        is_datagram: bool,
    ) -> Result<LineSettings, ComponentError> {
        let is_text = lines.multiline.is_some() || lines.one_log_per_packet;
        let has_headers = self.protocol != SyslogProtocol::None;
        let framing = FramingConfig {
            end: match self.non_transparent_framing_trailer {
                Some(FrameTrailer::Zero) => 0,
                _ => b'\n',
            },
            is_raw: false,
            joins_lines: is_datagram || self.join_continuation_lines && has_headers,
            is_datagram,
            message_bytes_max: bytes_max,
        };
        Ok(LineSettings {
            split: lines.trimming.split(lines.multiline.as_ref(), bytes_max)?,
            text: TextEncoding::new(&lines.encoding)?,
            is_whole: lines.one_log_per_packet,
            framing: (!is_text).then_some(framing),
            operators: self
                .entries
                .build_operators(self.parse.then(|| self.describe_parser()))?,
            attributes: self.entries.build_attributes()?,
            scope: self.entries.scope.clone(),
            adds_attributes: lines.add_attributes,
            resolves_names: !is_datagram || self.udp.as_ref().is_some_and(|udp| udp.resolve_names),
            idle_timeout: self
                .tcp
                .as_ref()
                .map_or(Duration::ZERO, |tcp| tcp.connection_idle_timeout),
        })
    }
}

/// The `otelcol.receiver.syslog` component.
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        // Load the certificates now, so that an invalid one fails the reload.
        let tls = arguments.tcp.as_ref().and_then(|tcp| tcp.tls.as_ref());
        load_tls(tls)?;
        Ok(Self { arguments, ctx })
    }

    fn tenant_role(_arguments: &Arguments) -> TenantRole {
        TenantRole::AssignsDefault
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        let Arguments { tcp, udp, .. } = &self.arguments;
        let tcp = tcp
            .iter()
            .map(|tcp| ListenAddress::Tcp(tcp.listen_address.clone()));
        let udp = udp
            .iter()
            .map(|udp| ListenAddress::Udp(udp.listen_address.clone()));
        tcp.chain(udp).collect()
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let arguments = &self.arguments;
        let ctx = &self.ctx;
        let open = async |address| ctx.listen(&address).await;
        let tcp = match &arguments.tcp {
            None => None,
            Some(tcp) => {
                let bytes_max = usize::try_from(tcp.max_log_size.bytes()).unwrap_or(usize::MAX);
                let settings = arguments.settings(&tcp.lines, bytes_max, false)?;
                let encryption = load_tls(tcp.tls.as_ref())?;
                let listener =
                    LineListener::new(ctx, &arguments.output, encryption, settings, "IP.TCP");
                let socket = open(ListenAddress::Tcp(tcp.listen_address.clone())).await?;
                Some((Arc::new(listener), socket, tcp.max_connections))
            }
        };

        let udp = match &arguments.udp {
            None => None,
            Some(udp) => {
                let settings = arguments.settings(&udp.lines, usize::MAX, true)?;
                let encryption = ServerTlsHandle::from(None);
                let listener =
                    LineListener::new(ctx, &arguments.output, encryption, settings, "IP.UDP")
                        .without_backpressure();
                let socket = open(ListenAddress::Udp(udp.listen_address.clone())).await?;
                Some((Arc::new(listener), socket))
            }
        };

        let connections = async {
            if let Some((listener, socket, max_connections)) = tcp {
                socket_listener::serve(listener, socket, max_connections, stop.clone()).await;
            }
        };
        let datagrams = async {
            if let Some((listener, socket)) = udp {
                listener.receive(&socket, &stop).await;
            }
        };
        join(connections, datagrams).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    #[test]
    fn max_octets_does_not_truncate_messages() {
        let text = "max_octets = 5\nudp {\nlisten_address = \":514\"\n}\noutput { }";
        let arguments = decode::<Arguments>(text).unwrap();
        let lines = &arguments.udp.as_ref().unwrap().lines;
        let settings = arguments.settings(lines, 1 << 20, false).unwrap();
        assert_eq!(settings.framing.unwrap().message_bytes_max, 1 << 20);
    }

    #[test]
    fn errors_name_the_invalid_argument() {
        let check = |text: &str| decode::<Arguments>(&format!("{text}\noutput {{ }}"));
        let tcp = "tcp {\nlisten_address = \":514\"\n}";
        let arguments = check(tcp).unwrap();
        assert!(!arguments.strict_protocol);
        assert_eq!(
            (arguments.protocol, arguments.on_error),
            (SyslogProtocol::Rfc5424, OnError::Send)
        );

        for (text, words) in [
            ("", "tcp"),
            ("udp {\nlisten_address = \"x\"\n}", "host:port"),
            (&format!("protocol = \"rfc1\"\n{tcp}"), "protocol"),
            (&format!("location = \"Nowhere/At_All\"\n{tcp}"), "location"),
            (
                &format!("non_transparent_framing_trailer = \"CR\"\n{tcp}"),
                "trailer",
            ),
            (
                &format!("protocol = \"rfc3164\"\nenable_octet_counting = true\n{tcp}"),
                "octet_counting",
            ),
            (&format!("on_error = \"explode\"\n{tcp}"), "on_error"),
            (
                "tcp {\nlisten_address = \":1\"\nmax_log_size = 5\n}",
                "max_log_size",
            ),
        ] {
            let error = check(text).unwrap_err();
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
