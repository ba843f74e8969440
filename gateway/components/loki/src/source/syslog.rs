//! Receives syslog messages over TCP, TLS and UDP.
//!
//! Syslog has no acknowledgements. Entries are written to disk before more is read from a
//! connection, so TCP senders get backpressure instead of losing data. Messages in flight are lost
//! if either side stops. UDP packets that overflow the receive buffer are lost and counted.
//!
//! ```alloy
//! loki.source.syslog "default" {
//!     forward_to = [loki.write.default.receiver]
//!
//!     listener {
//!         address = "0.0.0.0:1514"
//!         labels  = {job = "syslog"}
//!     }
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://loki:3100/loki/api/v1/push"
//!     }
//! }
//! ```

mod hosts;
mod reader;

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use engine::{
    batch::Payload,
    graph::{self, ComponentContext, ComponentError, TenantRole},
    net::{ListenAddress, Listener, listener::has_port, tls::ServerTlsHandle},
    relabel::RelabelRules,
};
use futures::future::{join_all, try_join_all};
use hosts::HostCache;
use prometheus_client::metrics::counter::Counter;
use reader::{SyslogPeer, SyslogReader};
use stanza::syslog::{CiscoOptions, FrameDecoder, FramingConfig};
use support::{
    ArgumentError,
    blocks::http_client::TlsConfig,
    component_metrics::counter,
    rate_limited_log::RateLimitedLog,
    socket_listener::{self, ListenerContext},
};
use syntax::{Object, Value};
use tokio_util::sync::CancellationToken;

use super::{
    super::LogsReceiver,
    source_output::{Drops, SourceOutput},
};

/// The default of `max_message_length`.
const MESSAGE_BYTES_MAX: usize = 2 << 20;

/// The default of `udp_queue_size`.
const QUEUED_PACKETS_MAX: usize = 10_000;

/// No UDP packet is larger.
const PACKET_BYTES_MAX: usize = 64 << 10;

/// Arguments of `loki.source.syslog`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Relabeling rules to apply to each entry. They see these labels, each with the prefix
    /// `__syslog_`: `connection_ip_address`, `connection_hostname`, `message_severity`,
    /// `message_facility`, `message_hostname`, `message_app_name`, `message_proc_id`,
    /// `message_msg_id`, `message_msg_counter` and `message_sequence`. Unlike in Alloy, a `drop`
    /// rule drops the entry.
    #[attr(default)]
    relabel_rules: RelabelRules,
    /// Configures a listener.
    #[block(name = "listener")]
    listeners: Vec<ListenerBlock>,
}

/// Configures a listener.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct ListenerBlock {
    /// Address to listen on, as `host:port`. Without a host, it listens on all interfaces.
    #[attr]
    address: String,
    /// How long an idle connection stays open.
    #[attr(default = "120s")]
    idle_timeout: Duration,
    /// Maximum number of open connections; 0 means 8192. At the limit, a new connection replaces
    /// the one that has been idle the longest. Specific to Corten.
    #[attr(default = 0)]
    max_connections: u32,
    /// Whether to expose structured data to relabeling rules. `[example@99999 test="yes"]` becomes
    /// the label `__syslog_message_sd_example_99999_test`.
    #[attr(default = false)]
    label_structured_data: bool,
    /// Labels to add to every entry.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// Maximum size in bytes of a message. Longer ones are truncated, which `corten status` reports.
    /// Newline-delimited TCP messages may always have 2 MiB. Alloy's default is 8192.
    #[attr(default = 2_097_152)]
    max_message_length: usize,
    /// Transport protocol: `tcp` or `udp`.
    #[attr(default = TransportProtocol::Tcp)]
    protocol: TransportProtocol,
    /// Whether to assume the current year for RFC 3164 timestamps, which have none. If `false`,
    /// such messages get the time of receipt.
    #[attr(default = false)]
    rfc3164_default_to_current_year: bool,
    /// Whether to accept RFC 5424 messages with an empty text.
    #[attr(default = false)]
    rfc5424_allow_empty_msg: bool,
    /// Message format. Messages in the other RFC format are detected and parsed too. Messages in
    /// neither format are ingested as plain text.
    #[attr(default = SyslogFormat::Rfc5424)]
    syslog_format: SyslogFormat,
    /// Number of UDP senders whose host names are cached.
    #[attr(default = 128)]
    udp_host_cache_size: usize,
    /// Number of UDP packets to buffer during a disk write. Further packets wait in the kernel's
    /// receive buffer. Alloy's default is 10.
    #[attr(default = 10_000)]
    udp_queue_size: usize,
    /// Whether to use the message's timestamp instead of the time of receipt.
    #[attr(default = false)]
    use_incoming_timestamp: bool,
    /// Whether to use the whole RFC 5424 message as the line, instead of only its text.
    #[attr(default = false)]
    use_rfc5424_message: bool,
    /// Configures framing for `syslog_format = "raw"`.
    #[block]
    raw_format_options: Option<RawFormatOptions>,
    /// Configures parsing of the fields that Cisco devices put before the timestamp.
    #[block]
    rfc3164_cisco_components: Option<CiscoComponents>,
    /// File with certificate revocation lists, in PEM or DER format. The listed client certificates
    /// are refused, also on open connections. It is reloaded when it changes.
    #[attr(file)]
    client_crl_file: Option<String>,
    /// Configures TLS. Without this block, connections are not encrypted.
    #[block]
    tls_config: Option<TlsConfig>,
}

/// A transport protocol.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransportProtocol {
    /// TCP.
    #[keyword("tcp")]
    Tcp,
    /// UDP.
    #[keyword("udp")]
    Udp,
}

/// A message format.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyslogFormat {
    /// RFC 5424.
    #[keyword("rfc5424")]
    Rfc5424,
    /// RFC 3164 (BSD syslog).
    #[keyword("rfc3164")]
    Rfc3164,
    /// Any format. The line is used unchanged, except that a leading priority is removed.
    #[keyword("raw")]
    Raw,
}

/// Configures framing of raw messages.
#[derive(syntax::Arguments, Clone, Copy, Debug, PartialEq)]
pub struct RawFormatOptions {
    /// Whether messages end with a null byte instead of a newline.
    #[attr(default = false)]
    use_null_terminator_delimiter: bool,
}

/// The fields that Cisco devices put before the timestamp. They cannot be detected, so these
/// settings must match the devices' configuration.
#[derive(syntax::Arguments, Clone, Copy, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct CiscoComponents {
    /// Enables all fields.
    #[attr(default = false)]
    enable_all: bool,
    /// Whether messages include the device's host name.
    #[attr(default = false)]
    hostname: bool,
    /// Whether messages include the per-destination message counter.
    #[attr(default = false)]
    message_counter: bool,
    /// Whether timestamps include fractional seconds. They are parsed regardless.
    #[attr(default = false)]
    second_fractions: bool,
    /// Whether messages include the global sequence number.
    #[attr(default = false)]
    sequence_number: bool,
}

impl CiscoComponents {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.parts() == CiscoOptions::default() && !self.second_fractions {
            Err(ArgumentError::new(
                "enable_all",
                "or another argument must be true",
            ))
        } else {
            Ok(())
        }
    }

    fn parts(&self) -> CiscoOptions {
        CiscoOptions {
            message_counter: self.enable_all || self.message_counter,
            sequence_number: self.enable_all || self.sequence_number,
            hostname: self.enable_all || self.hostname,
        }
    }
}

impl ListenerBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if !has_port(&self.address) {
            let reason = format!(
                "is {:?}, expected host:port, such as \"0.0.0.0:514\"",
                self.address
            );
            return Err(ArgumentError::new("address", reason));
        }

        let format = self.syslog_format;
        let is_raw = self.syslog_format == SyslogFormat::Raw;
        let not_5424 = format != SyslogFormat::Rfc5424;
        let without_effect = [
            (
                "rfc5424_allow_empty_msg",
                self.rfc5424_allow_empty_msg && not_5424,
            ),
            ("use_rfc5424_message", self.use_rfc5424_message && is_raw),
            (
                "rfc3164_default_to_current_year",
                self.rfc3164_default_to_current_year && is_raw,
            ),
            (
                "use_incoming_timestamp",
                self.use_incoming_timestamp && is_raw,
            ),
            (
                "raw_format_options",
                self.raw_format_options.is_some() && !is_raw,
            ),
            (
                "rfc3164_cisco_components",
                self.rfc3164_cisco_components.is_some() && format != SyslogFormat::Rfc3164,
            ),
        ];

        if let Some((argument, _)) = without_effect.into_iter().find(|(_, is_given)| *is_given) {
            return Err(ArgumentError::new(
                argument,
                "has no effect with this syslog_format",
            ));
        }
        Ok(())
    }

    fn warnings(&self) -> Vec<(&'static str, String)> {
        let Some(tls) = &self.tls_config else {
            let warning = (
                "client_crl_file",
                "has no effect without tls_config".to_owned(),
            );
            return Vec::from_iter(self.client_crl_file.is_some().then_some(warning));
        };
        if self.protocol == TransportProtocol::Udp {
            let why = "has no effect: TLS is not supported with protocol \"udp\"";
            return vec![("tls_config", why.to_owned())];
        }
        let unused = tls.unused_by_servers();
        let warning = |argument| format!("sets {argument}, which has no effect on a server");
        unused
            .map(|argument| ("tls_config", warning(argument)))
            .collect()
    }

    fn listen_address(&self) -> ListenAddress {
        match self.protocol {
            TransportProtocol::Tcp => ListenAddress::Tcp(self.address.clone()),
            TransportProtocol::Udp => ListenAddress::Udp(self.address.clone()),
        }
    }

    fn encryption(&self) -> Result<ServerTlsHandle, String> {
        let tls = self
            .tls_config
            .as_ref()
            .map(|tls| tls.server(self.client_crl_file.as_deref()))
            .transpose();
        tls.map(ServerTlsHandle::from)
            .map_err(|error| format!("listener {}: {error}", self.address))
    }

    fn framing(&self) -> FramingConfig {
        let ends_with_zero = self
            .raw_format_options
            .is_some_and(|options| options.use_null_terminator_delimiter);
        FramingConfig {
            joins_lines: true,
            end: if ends_with_zero { 0 } else { b'\n' },
            is_raw: self.syslog_format == SyslogFormat::Raw,
            is_datagram: self.protocol == TransportProtocol::Udp,
            message_bytes_max: positive_or(self.max_message_length, MESSAGE_BYTES_MAX),
        }
    }

    fn idle_timeout(&self) -> Duration {
        if self.idle_timeout.is_zero() {
            Duration::from_secs(120)
        } else {
            self.idle_timeout
        }
    }
}

/// As in Alloy, 0 selects the default.
fn positive_or(number: usize, default: usize) -> usize {
    if number == 0 { default } else { number }
}

/// The `loki.source.syslog` component.
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

/// State shared by all connections of a listener.
struct ListenerState {
    block: ListenerBlock,
    rules: RelabelRules,
    context: ListenerContext,
    counts: SyslogMetrics,
    failures: RateLimitedLog,
}

/// Message counters. The names match Alloy's.
#[derive(Clone)]
struct SyslogMetrics {
    entries: Counter,
    errors: Counter,
    empty: Counter,
}

impl SyslogMetrics {
    fn new(ctx: &ComponentContext) -> Self {
        let metric = |name, help| counter(ctx, name, help);
        Self {
            entries: metric("loki_source_syslog_entries", "Syslog messages received"),
            errors: metric(
                "loki_source_syslog_parsing_errors",
                "Syslog messages in an unknown format that were ingested as plain text",
            ),
            empty: metric(
                "loki_source_syslog_empty_messages",
                "Syslog messages with an empty text",
            ),
        }
    }
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        // Load the certificates now, so that invalid ones fail the reload.
        for block in &arguments.listeners {
            block.encryption()?;
            if block.tls_config.is_some() && block.protocol == TransportProtocol::Udp {
                let component = ctx.id();
                let address = &block.address;
                tracing::warn!(%component, address, "tls_config has no effect: UDP is not encrypted");
            }
        }
        Ok(Self { arguments, ctx })
    }

    fn tenant_role(_arguments: &Arguments) -> TenantRole {
        TenantRole::AssignsDefault
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        let blocks = self.arguments.listeners.iter();
        blocks.map(ListenerBlock::listen_address).collect()
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        let shown = self.arguments.listeners.iter().map(|block| {
            let labels: engine::batch::Labels = block.labels.iter().collect();
            let info = [
                ("listen_address", Value::from(block.address.as_str())),
                ("labels", Value::from(labels.to_string().as_str())),
            ];
            let pairs = info
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value));
            ("listener", pairs.collect())
        });
        shown.collect()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let mut output =
            SourceOutput::new(&self.ctx, &self.arguments.forward_to).for_default_tenant();
        let mut protocols = self.arguments.listeners.iter().map(|block| &block.protocol);
        if protocols.all(|protocol| *protocol == TransportProtocol::Udp) {
            output = output.without_backpressure();
        }
        let counts = SyslogMetrics::new(&self.ctx);
        let addresses = self.listen_addresses();
        let open = |address| self.ctx.listen(address);
        let sockets = try_join_all(addresses.iter().map(open)).await?;

        let mut listeners = Vec::new();
        for (block, socket) in self.arguments.listeners.iter().zip(sockets) {
            let listener = ListenerState {
                block: block.clone(),
                rules: self.arguments.relabel_rules.clone(),
                context: ListenerContext {
                    encryption: block.encryption()?,
                    memory: self.ctx.services().memory().clone(),
                    output: output.clone(),
                },
                counts: counts.clone(),
                failures: RateLimitedLog::for_component(&self.ctx),
            };
            listeners.push(Arc::new(listener).listen(socket, stop.clone()));
        }

        // Without listeners, idle until cancelled.
        if listeners.is_empty() {
            stop.cancelled().await
        } else {
            drop(join_all(listeners).await)
        }
        Ok(())
    }
}

impl ListenerState {
    async fn listen(self: Arc<Self>, socket: Listener, stop: CancellationToken) {
        match self.block.protocol {
            TransportProtocol::Tcp => {
                let max_connections = self.block.max_connections;
                socket_listener::serve(self, socket, max_connections, stop).await;
            }
            TransportProtocol::Udp => {
                let datagrams = SyslogDatagramReader {
                    reader: SyslogReader::new(self.clone()),
                    hosts: HostCache::default(),
                };
                socket_listener::receive(&*self, datagrams, &socket, &stop).await;
            }
        }
    }
}

impl socket_listener::LineProtocol for ListenerState {
    type Reader = SyslogConnection;

    fn context(&self) -> &ListenerContext {
        &self.context
    }

    async fn connection(self: &Arc<Self>, [peer, _]: [Option<SocketAddr>; 2]) -> SyslogConnection {
        let peer = match peer {
            Some(address) if !self.rules.is_empty() => hosts::resolve_peer(address.ip()).await,
            _ => SyslogPeer::default(),
        };
        SyslogConnection {
            frames: FrameDecoder::new(self.block.framing()),
            reader: SyslogReader::new(self.clone()),
            peer,
        }
    }

    fn idle_timeout(&self) -> Duration {
        self.block.idle_timeout()
    }

    fn taken(&self, lines: u64) {
        self.counts.entries.inc_by(lines);
    }
}

/// The reader of one TCP connection.
struct SyslogConnection {
    frames: FrameDecoder,
    reader: SyslogReader,
    peer: SyslogPeer,
}

impl socket_listener::StreamParser for SyslogConnection {
    fn buffer(&mut self) -> &mut Vec<u8> {
        self.frames.buffer()
    }

    fn may_go_on(&self) -> bool {
        self.frames.may_go_on()
    }

    fn read(&mut self, has_more: bool, is_over: bool) {
        self.reader
            .read_all(&mut self.frames, &self.peer, has_more, is_over);
        self.frames.compact();
    }

    fn take(&mut self) -> (Payload, Drops) {
        self.reader.take()
    }
}

/// The reader of a UDP socket.
struct SyslogDatagramReader {
    reader: SyslogReader,
    hosts: HostCache,
}

impl socket_listener::DatagramParser for SyslogDatagramReader {
    fn bytes_max(&self) -> usize {
        // One extra byte reveals that a message is too long.
        self.reader
            .block()
            .framing()
            .message_bytes_max
            .min(PACKET_BYTES_MAX)
            + 1
    }

    fn waiting_max(&self) -> usize {
        positive_or(self.reader.block().udp_queue_size, QUEUED_PACKETS_MAX)
    }

    async fn read(&mut self, bytes: &[u8], from: SocketAddr) {
        let hosts_max = positive_or(self.reader.block().udp_host_cache_size, 128);
        let peer = if self.reader.needs_peer() {
            self.hosts.resolve_cached(from.ip(), hosts_max).await
        } else {
            Arc::new(SyslogPeer::default())
        };
        let framing = self.reader.block().framing();
        let taken = bytes.len().min(framing.message_bytes_max);
        if taken < bytes.len() {
            self.reader.cut_off(taken);
        }
        let mut frames = FrameDecoder::new(framing);
        frames.buffer().extend_from_slice(&bytes[..taken]);
        self.reader.read_all(&mut frames, &peer, false, true);
    }

    fn len(&self) -> usize {
        self.reader.len()
    }

    fn take(&mut self) -> (Payload, Drops) {
        self.reader.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_without_effect_are_rejected() {
        let check = |text: &str| {
            let text = format!("forward_to = []\nlistener {{\n{text}\n}}");
            support::testing::decode::<Arguments>(&text)
        };
        assert!(check("address = \":514\"").is_ok());

        for (text, words) in [
            ("address = \"localhost\"", "host:port"),
            ("address = \":514\"\nprotocol = \"sctp\"", "protocol"),
            (
                "address = \":514\"\nsyslog_format = \"cef\"",
                "syslog_format",
            ),
            (
                "address = \":514\"\nsyslog_format = \"raw\"\nuse_incoming_timestamp = true",
                "use_incoming_timestamp has no effect",
            ),
            (
                "address = \":514\"\nsyslog_format = \"rfc3164\"\nrfc5424_allow_empty_msg = true",
                "rfc5424_allow_empty_msg has no effect",
            ),
            (
                "address = \":514\"\nraw_format_options { }",
                "raw_format_options has no effect",
            ),
            (
                "address = \":514\"\nrfc3164_cisco_components { enable_all = true }",
                "rfc3164_cisco_components has no effect",
            ),
            (
                "address = \":514\"\nsyslog_format = \"rfc3164\"\nrfc3164_cisco_components { }",
                "enable_all or another argument must be true",
            ),
        ] {
            let error = check(text).map(drop).unwrap_err();
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
