//! Options of the commands that connect to a running gateway.

use std::time::Duration;

use clap::Args;

/// Selects the node to connect to.
#[derive(Debug, Args)]
pub struct NodeOptions {
    /// URL of the node's admin server. Without a scheme, it uses TLS if a TLS option is set
    #[arg(
        long = "server",
        env = "CORTEN_CLI_SERVER",
        hide_env_values = true,
        default_value = "127.0.0.1:12345",
        value_name = "URL"
    )]
    pub server: String,

    #[command(flatten)]
    pub connection: super::ConnectionOptions,
}

/// `corten status` and `corten cluster status`
#[derive(Debug, Args)]
pub struct StatusOptions {
    #[command(flatten)]
    pub node: NodeOptions,

    /// Print the admin server's JSON response
    #[arg(long)]
    pub json: bool,
}

/// `corten status`
#[derive(Debug, Args)]
pub struct GatewayStatusOptions {
    #[command(flatten)]
    pub status: StatusOptions,

    /// Add up all members of the cluster instead of showing one node
    #[arg(long)]
    pub cluster: bool,
}

/// `corten top`
#[derive(Debug, Args)]
pub struct TopOptions {
    #[command(flatten)]
    pub node: NodeOptions,

    /// How often to refresh the display
    #[arg(long, default_value = "2s", value_name = "DURATION", value_parser = interval)]
    pub interval: Duration,

    /// Add up all members of the cluster instead of showing one node
    #[arg(long)]
    pub cluster: bool,
}

/// `corten tap`
#[derive(Debug, Args)]
pub struct TapOptions {
    /// Component ID, such as loki.process.default. Live debugging must be enabled in the
    /// configuration
    pub component: String,

    #[command(flatten)]
    pub node: NodeOptions,

    /// Print only the items that match a Prometheus or Loki selector, such as 'up{job="shop"}'
    #[arg(long, value_name = "SELECTOR")]
    pub selector: Option<String>,

    /// Print only the items that contain this text, in any case
    #[arg(long, value_name = "TEXT")]
    pub text: Option<String>,

    /// Print only the batches of this tenant
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,

    /// Fraction of batches to print, from 0 to 1
    #[arg(long, default_value_t = 1.0, value_name = "FRACTION")]
    pub sample: f64,

    /// Exit after this many batches
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,

    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
}

fn interval(text: &str) -> Result<Duration, String> {
    match syntax::parse_duration(text)? {
        Duration::ZERO => Err("must be greater than 0s".to_owned()),
        interval => Ok(interval),
    }
}
