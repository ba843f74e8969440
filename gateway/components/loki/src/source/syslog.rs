//! Listens for syslog messages over TCP, TLS and UDP.
//!
//! Syslog knows no acknowledgement. What can be done is done: lines are on disk before more is read from
//! a connection, so a sender has to wait where Corten cannot take them, instead of losing them here. What
//! is under way when either side goes away is lost, and so are datagrams for which there is no room;
//! those are counted.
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

use common::{
    blocks::http_client::TlsConfig,
    failures::Failures,
    meters::counter,
    senders::{self, Way},
};
use engine::{
    batch::Payload,
    graph::{self, ComponentContext},
    net::{Address, Listener, listener::has_port, tls::Encryption},
    relabel::Rules,
};
use futures::future::{join_all, try_join_all};
use hosts::Hosts;
use prometheus_client::metrics::counter::Counter;
use reader::{Peer, Reader};
use stanza::syslog::{Cisco, Frames, Framing};
use syntax::{Object, Value};
use tokio_util::sync::CancellationToken;

use super::{
    super::LogsReceiver,
    outlet::{Drops, Outlet},
};

/// Where to listen, and what is done to what comes.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Who takes the lines.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// What is done to the labels of each line. Rules see what is known of a message, in labels that begin
    /// with `__syslog_`: `connection_ip_address` and `connection_hostname` of the sender, and of the
    /// message `message_severity`, `message_facility`, `message_hostname`, `message_app_name`,
    /// `message_proc_id`, `message_msg_id`, `message_msg_counter` and `message_sequence`. A rule that drops
    /// drops the line, which it does not in Alloy.
    #[attr(default)]
    relabel_rules: Rules,
    /// An address to listen on.
    #[block(name = "listener")]
    listeners: Vec<ListenerBlock>,
}

/// An address to listen on, and what comes there.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct ListenerBlock {
    /// Where to listen, `host:port`; without a host on all addresses of the machine.
    #[attr]
    address: String,
    /// How long a connection may be silent before it is closed.
    #[attr(default = "120s")]
    idle_timeout: Duration,
    /// Whether rules see structured data, too: `[example@99999 test="yes"]` as the label
    /// `__syslog_message_sd_example_99999_test`.
    #[attr(default = false)]
    label_structured_data: bool,
    /// Labels of all lines.
    #[attr(default)]
    labels: BTreeMap<String, String>,
    /// Bytes that a message may have which comes with its length in front, or as a datagram. The rest of a longer
    /// one is cut off. A message that ends with its line may have 2 MiB.
    #[attr(default = 8192)]
    max_message_length: usize,
    /// `tcp` or `udp`.
    #[attr(default = Protocol::Tcp)]
    protocol: Protocol,
    /// Whether a time without a year, as RFC 3164 has it, is of the present one. Without it such a time says
    /// nothing, and the time counts at which a message came.
    #[attr(default = false)]
    rfc3164_default_to_current_year: bool,
    /// Whether messages of RFC 5424 without a text are taken.
    #[attr(default = false)]
    rfc5424_allow_empty_msg: bool,
    /// How messages are written. A message in the form of the other standard is read as what it is, and one that is
    /// in neither is a line with what is known of it.
    #[attr(default = Format::Rfc5424)]
    syslog_format: Format,
    /// Senders of datagrams whose names are remembered.
    #[attr(default = 128)]
    udp_host_cache_size: usize,
    /// Datagrams that are taken in while those before them are written to disk. Further ones wait in the
    /// kernel, as far as it has room.
    #[attr(default = 10)]
    udp_queue_size: usize,
    /// Whether the time in a message counts, instead of the time at which it comes.
    #[attr(default = false)]
    use_incoming_timestamp: bool,
    /// Whether the line is the whole message of RFC 5424, and not its text alone.
    #[attr(default = false)]
    use_rfc5424_message: bool,
    /// How lines are told apart where `syslog_format` is `raw`.
    #[block]
    raw_format_options: Option<RawFormatOptions>,
    /// What devices by Cisco put in front of the time.
    #[block]
    rfc3164_cisco_components: Option<CiscoComponents>,
    /// How connections are encrypted; without this block they are not.
    #[block]
    tls_config: Option<TlsConfig>,
}

/// How messages get here.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Over connections.
    #[keyword("tcp")]
    Tcp,
    /// As datagrams.
    #[keyword("udp")]
    Udp,
}

/// How messages are written.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// As RFC 5424 says.
    #[keyword("rfc5424")]
    Rfc5424,
    /// As RFC 3164 says, which is how BSD did it.
    #[keyword("rfc3164")]
    Rfc3164,
    /// In any way: a line is taken as it is, without its priority.
    #[keyword("raw")]
    Raw,
}

/// How raw lines are told apart.
#[derive(syntax::Arguments, Clone, Copy, Debug, PartialEq)]
pub struct RawFormatOptions {
    /// Whether a line ends with a zero byte, and not with a line feed.
    #[attr(default = false)]
    use_null_terminator_delimiter: bool,
}

/// What devices by Cisco put in front of the time. It must be what the devices are set to send, for it
/// cannot be told apart otherwise.
#[derive(syntax::Arguments, Clone, Copy, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct CiscoComponents {
    /// All of these.
    #[attr(default = false)]
    enable_all: bool,
    /// The name of the device.
    #[attr(default = false)]
    hostname: bool,
    /// A number that counts messages to this receiver.
    #[attr(default = false)]
    message_counter: bool,
    /// Fractions of seconds in the time. They are read in any case.
    #[attr(default = false)]
    second_fractions: bool,
    /// A number that counts all messages.
    #[attr(default = false)]
    sequence_number: bool,
}

impl CiscoComponents {
    fn check(&self) -> Result<(), (&'static str, String)> {
        match self.parts() == Cisco::default() && !self.second_fractions {
            true => Err(("enable_all", "or another argument must be true".to_owned())),
            false => Ok(()),
        }
    }

    fn parts(&self) -> Cisco {
        Cisco {
            message_counter: self.enable_all || self.message_counter,
            sequence_number: self.enable_all || self.sequence_number,
            hostname: self.enable_all || self.hostname,
        }
    }
}

impl ListenerBlock {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if !has_port(&self.address) {
            let reason = format!("{:?} is not host:port, as in \"0.0.0.0:514\"", self.address);
            return Err(("address", reason));
        }
        let (format, is_raw) = (self.syslog_format, self.syslog_format == Format::Raw);
        let not_5424 = format != Format::Rfc5424;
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
                self.rfc3164_cisco_components.is_some() && format != Format::Rfc3164,
            ),
        ];
        if let Some((argument, _)) = without_effect.into_iter().find(|(_, is_given)| *is_given) {
            return Err((argument, "has no effect with this syslog_format".to_owned()));
        }
        Ok(())
    }

    fn warnings(&self) -> Vec<(&'static str, String)> {
        let Some(tls) = &self.tls_config else {
            return Vec::new();
        };
        if self.protocol == Protocol::Udp {
            let why = "has no effect: protocol is \"udp\", over which nothing is encrypted";
            return vec![("tls_config", why.to_owned())];
        }
        let unused = tls.unused_by_servers();
        let said = |argument| format!("has {argument}, which has no effect on a server");
        unused
            .map(|argument| ("tls_config", said(argument)))
            .collect()
    }

    fn place(&self) -> Address {
        match self.protocol {
            Protocol::Tcp => Address::Tcp(self.address.clone()),
            Protocol::Udp => Address::Udp(self.address.clone()),
        }
    }

    fn encryption(&self) -> Result<Encryption, String> {
        let tls = self.tls_config.as_ref().map(TlsConfig::server).transpose();
        tls.map(Encryption::from)
            .map_err(|error| format!("listener {}: {error}", self.address))
    }

    fn framing(&self) -> Framing {
        let ends_with_zero = self
            .raw_format_options
            .is_some_and(|options| options.use_null_terminator_delimiter);
        Framing {
            end: if ends_with_zero { 0 } else { b'\n' },
            is_raw: self.syslog_format == Format::Raw,
            is_datagram: self.protocol == Protocol::Udp,
            message_bytes_max: positive(self.max_message_length, 8192),
        }
    }

    fn idle_timeout(&self) -> Duration {
        match self.idle_timeout.is_zero() {
            true => Duration::from_secs(120),
            false => self.idle_timeout,
        }
    }
}

/// A number, or as in Alloy what stands for it where it is zero.
fn positive(number: usize, default: usize) -> usize {
    if number == 0 { default } else { number }
}

/// It exports nothing.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// Listeners.
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

/// What all connections of a listener have in common.
struct Work {
    block: ListenerBlock,
    rules: Rules,
    way: Way,
    counts: Counts,
    component: Arc<str>,
    failures: Failures,
}

/// What became of messages, under Alloy's names.
#[derive(Clone)]
struct Counts {
    entries: Counter,
    errors: Counter,
    empty: Counter,
}

impl Counts {
    fn new(ctx: &ComponentContext) -> Self {
        let metric = |name, help| counter(ctx, name, help);
        Self {
            entries: metric("loki_source_syslog_entries", "Messages that were taken"),
            errors: metric(
                "loki_source_syslog_parsing_errors",
                "Messages that are in no known form, and were taken as text",
            ),
            empty: metric(
                "loki_source_syslog_empty_messages",
                "Messages without a text",
            ),
        }
    }
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        // Certificates are tried here, so that a bad one changes nothing.
        for block in &arguments.listeners {
            block.encryption()?;
            if block.tls_config.is_some() && block.protocol == Protocol::Udp {
                let (component, address) = (ctx.id(), &block.address);
                tracing::warn!(%component, address, "datagrams are not encrypted: tls_config has no effect");
            }
        }
        Ok(Self { arguments, ctx })
    }

    fn exports(&self) -> Exports {
        Exports {}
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

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let outlet = Outlet::new(&self.ctx, &self.arguments.forward_to);
        let counts = Counts::new(&self.ctx);
        let places = self.arguments.listeners.iter().map(ListenerBlock::place);
        let places: Vec<Address> = places.collect();
        let open = |place| self.ctx.services().listeners().open(place);
        let sockets = try_join_all(places.iter().map(open)).await?;
        let mut listeners = Vec::new();
        for (block, socket) in self.arguments.listeners.iter().zip(sockets) {
            let work = Work {
                block: block.clone(),
                rules: self.arguments.relabel_rules.clone(),
                way: Way {
                    encryption: block.encryption()?,
                    memory: self.ctx.services().memory().clone(),
                    outlet: outlet.clone(),
                },
                counts: counts.clone(),
                component: self.ctx.id().clone(),
                failures: Failures::default(),
            };
            listeners.push(Arc::new(work).listen(socket, stop.clone()));
        }
        // Without a listener it has nothing to do.
        match listeners.is_empty() {
            true => stop.cancelled().await,
            false => drop(join_all(listeners).await),
        }
        Ok(())
    }
}

impl Work {
    async fn listen(self: Arc<Self>, socket: Listener, stop: CancellationToken) {
        match self.block.protocol {
            Protocol::Tcp => senders::serve(self, socket, stop).await,
            Protocol::Udp => {
                let datagrams = Datagrams {
                    reader: Reader::new(self.clone()),
                    hosts: Hosts::default(),
                };
                senders::receive(&*self, datagrams, &socket, &stop).await;
            }
        }
    }
}

impl senders::Service for Work {
    type Reader = Connection;

    fn way(&self) -> &Way {
        &self.way
    }

    async fn connection(self: &Arc<Self>, [peer, _]: [Option<SocketAddr>; 2]) -> Connection {
        let peer = match peer {
            Some(address) if !self.rules.is_empty() => hosts::peer(address.ip()).await,
            _ => Peer::default(),
        };
        Connection {
            frames: Frames::new(self.block.framing()),
            reader: Reader::new(self.clone()),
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

/// Messages of one connection.
struct Connection {
    frames: Frames,
    reader: Reader,
    peer: Peer,
}

impl senders::Reader for Connection {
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

/// Messages as datagrams.
struct Datagrams {
    reader: Reader,
    hosts: Hosts,
}

impl senders::Datagrams for Datagrams {
    fn bytes_max(&self) -> usize {
        // One more tells that a message is too long.
        self.reader.block().framing().message_bytes_max + 1
    }

    fn waiting_max(&self) -> usize {
        positive(self.reader.block().udp_queue_size, 10)
    }

    async fn read(&mut self, bytes: &[u8], from: SocketAddr) {
        let hosts_max = positive(self.reader.block().udp_host_cache_size, 128);
        let peer = match self.reader.needs_peer() {
            true => self.hosts.of(from.ip(), hosts_max).await,
            false => Arc::new(Peer::default()),
        };
        let framing = self.reader.block().framing();
        let taken = bytes.len().min(framing.message_bytes_max);
        if taken < bytes.len() {
            self.reader.cut_off(taken);
        }
        let mut frames = Frames::new(framing);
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
    fn what_has_no_effect_is_refused_by_name() {
        let check = |text: &str| {
            let text = format!("forward_to = []\nlistener {{\n{text}\n}}");
            common::testing::decode::<Arguments>(&text)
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
