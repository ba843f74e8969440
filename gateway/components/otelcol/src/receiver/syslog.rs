//! Takes messages of syslog over TCP, TLS and UDP.
//!
//! Syslog knows no acknowledgement. Messages are on disk before more is read from a connection, so that a sender has to
//! wait where they cannot be taken; datagrams for which there is no room are lost and counted.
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

use std::sync::Arc;

use common::senders;
use engine::{
    graph::{self, ComponentContext},
    net::{Address, tls::Encryption},
};
use futures::future::join;
use stanza::{Pipeline, syslog::Framing};
use syntax::{ByteSize, Object, Value};
use tokio_util::sync::CancellationToken;

use super::{
    super::{DebugMetrics, Output, ServerTlsBlock},
    lines::{Listener, Settings},
    operators::{Multiline, RetryOnFailure, Text, Trimming, pipeline},
    tcplog::{check_address, check_log_size, encryption},
};

/// How messages are written, and where to listen.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Whether messages without a priority are taken as they are. Others are a failure, of which `on_error` says what
    /// becomes.
    #[attr(default = false)]
    allow_skip_pri_header: bool,
    /// Whether messages come with their length in front. They are told apart by themselves, whatever is said here.
    #[attr(default = false)]
    enable_octet_counting: bool,
    /// The time zone of times that do not say theirs.
    #[attr(default = "UTC")]
    location: String,
    /// Bytes that a message may have which comes with its length in front.
    #[attr(default = 0, unused = "longer ones are read, too, up to max_log_size")]
    max_octets: usize,
    /// What ends a message without a length: `"LF"` or `"NUL"`. Without it both do.
    #[attr]
    non_transparent_framing_trailer: Option<Trailer>,
    /// What becomes of a message that cannot be read: `"send"`, `"send_quiet"`, `"drop"` or `"drop_quiet"`.
    #[attr(default = OnError::Send)]
    on_error: OnError,
    /// How messages are written. One in the form of the other standard is read as what it is.
    #[attr(default = Protocol::Rfc5424)]
    protocol: Protocol,
    /// What the Collector does with entries that components downstream do not take.
    #[block(unused = "senders over TCP wait until their messages are taken")]
    retry_on_failure: Option<RetryOnFailure>,
    /// Messages over connections.
    #[block]
    tcp: Option<Tcp>,
    /// Messages as datagrams.
    #[block]
    udp: Option<Udp>,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
    /// Where the records go.
    #[block]
    output: Output,
}

/// How messages are written.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// As RFC 3164 says.
    #[keyword("rfc3164")]
    Rfc3164,
    /// As RFC 5424 says.
    #[keyword("rfc5424")]
    Rfc5424,
}

/// What ends a message.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trailer {
    /// A line feed.
    #[keyword("LF")]
    LineFeed,
    /// A zero byte.
    #[keyword("NUL")]
    Zero,
}

/// What becomes of a message that cannot be read.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    /// It is handed on as it is, and that is logged.
    #[keyword("send")]
    Send,
    /// It is handed on as it is.
    #[keyword("send_quiet")]
    SendQuiet,
    /// It is dropped, and that is logged.
    #[keyword("drop")]
    Drop,
    /// It is dropped.
    #[keyword("drop_quiet")]
    DropQuiet,
}

/// Messages over connections.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Tcp {
    /// `host:port` to listen on.
    #[attr]
    listen_address: String,
    /// Bytes that an entry may have, from `"64KiB"` on. What is longer is cut off.
    #[attr(default = "1MiB")]
    max_log_size: ByteSize,
    #[squash]
    lines: Lines,
    /// How connections are encrypted; without this block they are not.
    #[block]
    tls: Option<ServerTlsBlock>,
}

/// Messages as datagrams.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Udp {
    /// `host:port` to listen on.
    #[attr]
    listen_address: String,
    #[squash]
    lines: Lines,
    /// How many datagrams are read at the same time.
    #[block(name = "async", unused = "datagrams are read as fast as they come")]
    readers: Option<Async>,
}

/// How the Collector reads datagrams.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Async {
    /// Datagrams that wait.
    #[attr(default = 100)]
    max_queue_length: i64,
    /// How many are processed at the same time.
    #[attr(default = 1)]
    processors: i64,
    /// How many are read at the same time.
    #[attr(default = 1)]
    readers: i64,
}

/// How messages are told apart.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Lines {
    /// Whether records say over which addresses they came, in attributes that begin with `net.`.
    #[attr(default = false)]
    add_attributes: bool,
    /// The encoding of messages by its name at IANA.
    #[attr(default)]
    encoding: String,
    /// Whether what comes at once is one message.
    #[attr(default = false)]
    one_log_per_packet: bool,
    #[squash]
    trimming: Trimming,
    /// Where a message ends, if its form does not tell.
    #[block]
    multiline: Option<Multiline>,
}

impl Tcp {
    fn check(&self) -> Result<(), (&'static str, String)> {
        check_address(&self.listen_address).map_err(|why| ("listen_address", why))?;
        check_log_size(self.max_log_size).map_err(|why| ("max_log_size", why))?;
        self.lines.check()
    }
}

impl Udp {
    fn check(&self) -> Result<(), (&'static str, String)> {
        check_address(&self.listen_address).map_err(|why| ("listen_address", why))?;
        self.lines.check()
    }
}

impl Lines {
    fn check(&self) -> Result<(), (&'static str, String)> {
        let text = Text::new(&self.encoding).map(drop);
        text.map_err(|why| ("encoding", why))
    }
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.tcp.is_none() && self.udp.is_none() {
            let why = "or udp must be configured";
            return Err(("tcp", why.to_owned()));
        }
        let operators = self.operators().map(drop);
        operators.map_err(|why| ("protocol", format!("cannot be used: {why}")))
    }

    /// What reads messages.
    fn operators(&self) -> Result<Pipeline, String> {
        let text = |text: &str| Value::from(text);
        let mut operator = Object::default();
        let protocol = match self.protocol {
            Protocol::Rfc3164 => "rfc3164",
            Protocol::Rfc5424 => "rfc5424",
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
            ("location", text(&self.location)),
            ("on_error", text(on_error)),
            ("allow_skip_pri_header", self.allow_skip_pri_header.into()),
            ("enable_octet_counting", self.enable_octet_counting.into()),
        ] {
            operator.insert(name, value);
        }
        if let Some(trailer) = self.non_transparent_framing_trailer {
            let trailer = if trailer == Trailer::Zero {
                "NUL"
            } else {
                "LF"
            };
            operator.insert("non_transparent_framing_trailer", text(trailer));
        }
        pipeline(&[operator]).map_err(|(_, why)| why)
    }

    fn settings(
        &self,
        lines: &Lines,
        bytes_max: usize,
        is_datagram: bool,
    ) -> Result<Settings, String> {
        let is_text = lines.multiline.is_some() || lines.one_log_per_packet;
        let framing = Framing {
            end: match self.non_transparent_framing_trailer {
                Some(Trailer::Zero) => 0,
                _ => b'\n',
            },
            is_raw: false,
            is_datagram,
            message_bytes_max: bytes_max,
        };
        Ok(Settings {
            split: lines.trimming.split(lines.multiline.as_ref(), bytes_max)?,
            text: Text::new(&lines.encoding)?,
            is_whole: lines.one_log_per_packet,
            framing: (!is_text).then_some(framing),
            operators: self.operators()?,
            adds_attributes: lines.add_attributes,
        })
    }
}

/// It exports nothing.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// Listeners.
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        // Certificates are tried here, so that a bad one changes nothing.
        let tls = arguments.tcp.as_ref().and_then(|tcp| tcp.tls.as_ref());
        encryption(tls)?;
        Ok(Self { arguments, ctx })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let (arguments, ctx) = (&self.arguments, &self.ctx);
        let open = async |address| ctx.services().listeners().open(&address).await;
        let tcp = match &arguments.tcp {
            None => None,
            Some(tcp) => {
                let bytes_max = usize::try_from(tcp.max_log_size.bytes()).unwrap_or(usize::MAX);
                let settings = arguments.settings(&tcp.lines, bytes_max, false)?;
                let encryption = encryption(tcp.tls.as_ref())?;
                let listener =
                    Listener::new(ctx, &arguments.output, encryption, settings, "IP.TCP");
                let socket = open(Address::Tcp(tcp.listen_address.clone())).await?;
                Some((Arc::new(listener), socket))
            }
        };
        let udp = match &arguments.udp {
            None => None,
            Some(udp) => {
                let settings = arguments.settings(&udp.lines, usize::MAX, true)?;
                let encryption = Encryption::from(None);
                let listener =
                    Listener::new(ctx, &arguments.output, encryption, settings, "IP.UDP");
                let socket = open(Address::Udp(udp.listen_address.clone())).await?;
                Some((Arc::new(listener), socket))
            }
        };
        let connections = async {
            if let Some((listener, socket)) = tcp {
                senders::serve(listener, socket, stop.clone()).await;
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
    use common::testing::decode;

    use super::*;

    #[test]
    fn long_messages_are_whole() {
        let text = "max_octets = 5\nudp {\nlisten_address = \":514\"\n}\noutput { }";
        let arguments = decode::<Arguments>(text).unwrap();
        let lines = &arguments.udp.as_ref().unwrap().lines;
        let settings = arguments.settings(lines, 1 << 20, false).unwrap();
        assert_eq!(settings.framing.unwrap().message_bytes_max, 1 << 20);
    }

    #[test]
    fn what_cannot_be_used_is_refused_by_name() {
        let check = |text: &str| decode::<Arguments>(&format!("{text}\noutput {{ }}"));
        let tcp = "tcp {\nlisten_address = \":514\"\n}";
        let arguments = check(tcp).unwrap();
        assert_eq!(
            (arguments.protocol, arguments.on_error),
            (Protocol::Rfc5424, OnError::Send)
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
