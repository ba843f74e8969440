//! Takes log lines over TCP.
//!
//! Such a sender hears no answer. Lines are on disk before more is read from a connection, so that it has to wait where
//! they cannot be taken; what is under way when either side goes away is lost.
//!
//! ```alloy
//! otelcol.receiver.tcplog "default" {
//!     listen_address = "0.0.0.0:5170"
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
    net::{Address, listener::has_port, tls::Encryption},
};
use syntax::ByteSize;
use tokio_util::sync::CancellationToken;

use super::{
    super::{DebugMetrics, Output, ServerTlsBlock},
    lines::{Listener, Settings},
    operators::{Multiline, RetryOnFailure, Text, Trimming, pipeline},
};

/// Bytes that an entry may have at least.
const LOG_SIZE_MIN: u64 = 64 << 10;

/// Where to listen, and what is an entry.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// `host:port` to listen on.
    #[attr]
    listen_address: String,
    /// Whether records say over which addresses they came, in attributes that begin with `net.`.
    #[attr(default = false)]
    add_attributes: bool,
    /// The encoding of lines by its name at IANA; `"nop"` makes bytes of each line.
    #[attr(default)]
    encoding: String,
    /// Bytes above which an entry is cut in two, from `"64KiB"` on.
    #[attr(default = "1MiB")]
    max_log_size: ByteSize,
    /// Whether what comes at once is one entry, and lines are not told apart.
    #[attr(default = false)]
    one_log_per_packet: bool,
    /// Where an entry ends that is not a line.
    #[block]
    multiline: Option<Multiline>,
    /// What the Collector does with entries that components downstream do not take.
    #[block(unused = "senders wait until their lines are taken")]
    retry_on_failure: Option<RetryOnFailure>,
    /// How connections are encrypted; without this block they are not.
    #[block]
    tls: Option<ServerTlsBlock>,
    /// Metrics of the component.
    #[block]
    debug_metrics: Option<DebugMetrics>,
    /// Where the records go.
    #[block]
    output: Output,
}

/// What is wrong with the size of entries.
pub(super) fn check_log_size(size: ByteSize) -> Result<(), String> {
    match size.bytes() < LOG_SIZE_MIN {
        true => Err(format!(
            "must be equal to or greater than {LOG_SIZE_MIN} bytes"
        )),
        false => Ok(()),
    }
}

/// What is wrong with an address to listen on.
pub(super) fn check_address(address: &str) -> Result<(), String> {
    match has_port(address) {
        true => Ok(()),
        false => Err(format!(
            "is {address:?}, and not host:port as in \"0.0.0.0:514\""
        )),
    }
}

/// How connections are encrypted.
pub(super) fn encryption(tls: Option<&ServerTlsBlock>) -> Result<Encryption, String> {
    let tls = tls.map(|tls| tls.speaking(&[])).transpose()?;
    Ok(tls.into())
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        check_address(&self.listen_address).map_err(|why| ("listen_address", why))?;
        check_log_size(self.max_log_size).map_err(|why| ("max_log_size", why))?;
        let text = Text::new(&self.encoding).map(drop);
        text.map_err(|why| ("encoding", why))
    }

    fn settings(&self) -> Result<Settings, String> {
        let bytes_max = usize::try_from(self.max_log_size.bytes()).unwrap_or(usize::MAX);
        Ok(Settings {
            split: Trimming::default().split(self.multiline.as_ref(), bytes_max)?,
            text: Text::new(&self.encoding)?,
            is_whole: self.one_log_per_packet,
            framing: None,
            operators: pipeline(&[]).map_err(|(_, why)| why)?,
            adds_attributes: self.add_attributes,
        })
    }
}

/// It exports nothing.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// A listener.
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        // Certificates are tried here, so that a bad one changes nothing.
        encryption(arguments.tls.as_ref())?;
        arguments.settings()?;
        Ok(Self { arguments, ctx })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let (arguments, ctx) = (&self.arguments, &self.ctx);
        let address = Address::Tcp(arguments.listen_address.clone());
        let (settings, encryption) = (arguments.settings()?, encryption(arguments.tls.as_ref())?);
        let listener = Listener::new(ctx, &arguments.output, encryption, settings, "IP.TCP");
        let socket = ctx.services().listeners().open(&address).await?;
        senders::serve(Arc::new(listener), socket, stop).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use common::testing::decode;

    use super::*;

    #[test]
    fn what_cannot_be_used_is_refused_by_name() {
        let check = |text: &str| decode::<Arguments>(&format!("{text}\noutput {{ }}"));
        let arguments = check("listen_address = \":54526\"").unwrap();
        assert_eq!(arguments.max_log_size.bytes(), 1 << 20);
        for (text, words) in [
            ("listen_address = \"localhost\"", "host:port"),
            (
                "listen_address = \":1\"\nmax_log_size = \"1KiB\"",
                "max_log_size",
            ),
            (
                "listen_address = \":1\"\nencoding = \"webdings\"",
                "encoding",
            ),
        ] {
            let error = check(text).unwrap_err();
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
