//! Receives StatsD and DogStatsD lines, and aggregates them into OTLP metrics with delta temporality.
//!
//! The protocol has no acknowledgements. The current interval is in memory: it is forwarded at a
//! shutdown or reload, and lost in a crash. Invalid lines are counted with the reason `unparsed`.
//!
//! ```alloy
//! otelcol.receiver.statsd "default" {
//!     endpoint = "0.0.0.0:8125"
//!
//!     output {
//!         metrics = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod aggregator;
mod distribution;
mod listener;

use std::{sync::Arc, time::Duration};

use engine::{
    graph::{self, ComponentContext, ComponentError, TenantRole},
    net::ListenAddress,
};
use otelcol_shared::OutputBlock;
use support::ArgumentError;
use tokio_util::sync::CancellationToken;

use self::{distribution::DistributionMapping, listener::StatsdListener};
use super::{operators::DefaultScope, tcplog::check_address};

/// Arguments of `otelcol.receiver.statsd`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// `host:port` to listen on.
    #[attr(default = "localhost:8125")]
    endpoint: String,
    /// `"udp"` or `"tcp"`.
    #[attr(default = "udp")]
    transport: StatsdTransport,
    /// How often the aggregated metrics are forwarded.
    #[attr(default = "1m")]
    aggregation_interval: Duration,
    /// How a counter's increments are rounded: `"int"` truncates them, `"stochastic_int"` rounds them
    /// at random, and `"float"` keeps the fraction.
    #[attr(default = "int")]
    counter_type: CounterRounding,
    /// Whether to aggregate by the client's IP address, instead of its address and port.
    #[attr(default = false)]
    enable_ip_only_aggregation: bool,
    /// Whether to add the StatsD type as the attribute `metric_type`.
    #[attr(default = false)]
    enable_metric_type: bool,
    /// Whether to accept tags without a value.
    #[attr(default = false)]
    enable_simple_tags: bool,
    /// Whether to aggregate the lines of all clients together.
    #[attr(default = false)]
    ignore_host: bool,
    /// Whether counters become monotonic sums.
    #[attr(default = false)]
    is_monotonic_counter: bool,
    #[squash]
    scope: DefaultScope,
    /// Selects the metric type of timers or histograms. Without any block, each value becomes a gauge
    /// point. Otherwise, a type that has no block is dropped.
    #[block]
    timer_histogram_mapping: Vec<DistributionMapping>,
    /// Where to send the metrics.
    #[block]
    output: OutputBlock,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum StatsdTransport {
    Udp,
    Tcp,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum CounterRounding {
    Int,
    Float,
    #[keyword("stochastic_int")]
    StochasticInt,
}

impl Arguments {
    fn address(&self) -> ListenAddress {
        match self.transport {
            StatsdTransport::Udp => ListenAddress::Udp(self.endpoint.clone()),
            StatsdTransport::Tcp => ListenAddress::Tcp(self.endpoint.clone()),
        }
    }

    fn check(&self) -> Result<(), ArgumentError> {
        if self.aggregation_interval.is_zero() {
            return Err(ArgumentError::new(
                "aggregation_interval",
                "must be greater than zero",
            ));
        }
        check_address(&self.endpoint).map_err(|error| ArgumentError::new("endpoint", error))
    }
}

/// The `otelcol.receiver.statsd` component.
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = graph::NoExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        Ok(Self { arguments, ctx })
    }

    fn tenant_role(_arguments: &Arguments) -> TenantRole {
        TenantRole::AssignsDefault
    }

    fn listen_addresses(&self) -> Vec<ListenAddress> {
        vec![self.arguments.address()]
    }

    fn exports(&self) -> graph::NoExports {
        graph::NoExports
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let address = self.arguments.address();
        let listener = Arc::new(StatsdListener::new(&self.arguments, &self.ctx)?);
        let socket = self.ctx.listen(&address).await?;

        let closed = CancellationToken::new();
        let receive = async {
            listener.receive(socket, stop).await;
            closed.cancel();
        };
        tokio::join!(
            receive,
            listener.flush_until(&closed, self.arguments.aggregation_interval)
        );
        Ok(())
    }
}
