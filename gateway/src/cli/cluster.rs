//! The `--cluster.*` flags, named as in Alloy, and the `corten cluster` command.

use std::{path::PathBuf, time::Duration};

use clap::{ArgAction, Args, Subcommand, builder::BoolishValueParser};

use super::duration;
use crate::net::ListenAddress;

/// Clustering flags.
#[derive(Clone, Debug, Args)]
pub struct ClusterOptions {
    /// Join a cluster and distribute the work of clustered components across its members
    #[arg(
        long = "cluster.enabled",
        default_value_t = false,
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true,
        value_parser = BoolishValueParser::new(),
        action = ArgAction::Set,
        value_name = "BOOL"
    )]
    pub enabled: bool,

    /// Unique name of this node. Default: the hostname
    #[arg(long = "cluster.node-name", value_name = "NAME")]
    pub node_name: Option<String>,

    /// Name of the cluster. Nodes with a different cluster name are ignored
    #[arg(long = "cluster.name", default_value = "", value_name = "NAME")]
    pub name: String,

    /// Availability zone of this node. While all members have one, each target is scraped by a node
    /// in its own zone, if there is one. Empty means no zone
    #[arg(long = "cluster.zone", value_name = "ZONE", value_parser = zone)]
    pub zone: Option<String>,

    /// UDP listen address for gossip. Default: all interfaces, on the port of
    /// --server.http.listen-addr
    #[arg(long = "cluster.listen-addr", value_name = "ADDRESS", value_parser = address)]
    pub gossip_listen: Option<String>,

    /// TCP listen address for data that peers forward to this node. Default: the gossip address,
    /// with the port increased by one
    #[arg(long = "cluster.peer-listen-addr", value_name = "ADDRESS", value_parser = address)]
    pub peer_listen: Option<String>,

    /// Gossip address to advertise to peers: a host name or IP address with an optional port.
    /// Default: the address in --cluster.listen-addr if it has one, otherwise the first address of
    /// --cluster.advertise-interfaces
    #[arg(long = "cluster.advertise-address", value_name = "ADDRESS")]
    pub advertise: Option<String>,

    /// Network interfaces from which to pick the advertised address. Use all for every interface
    #[arg(
        long = "cluster.advertise-interfaces",
        default_value = "eth0,en0",
        value_delimiter = ',',
        value_name = "NAMES"
    )]
    pub interfaces: Vec<String>,

    /// Addresses of members to join: host, host:port, dns+host:port, dnssrv+name, dnssrvnoa+name,
    /// or file+path for a file with one address per line
    #[arg(
        long = "cluster.join-addresses",
        value_delimiter = ',',
        value_name = "ADDRESSES"
    )]
    pub join: Vec<String>,

    /// Maximum number of discovered members to contact per join attempt. 0 means all
    #[arg(
        long = "cluster.max-join-peers",
        default_value_t = 5,
        value_name = "NUMBER"
    )]
    pub join_peers_max: usize,

    /// How often to rediscover and rejoin members, which heals a partitioned cluster
    #[arg(
        long = "cluster.rejoin-interval",
        default_value = "60s",
        value_name = "DURATION",
        value_parser = duration
    )]
    pub rejoin_interval: Duration,

    /// Minimum number of members before targets are distributed and scraped. 0 does not wait. OTLP
    /// is accepted regardless
    #[arg(
        long = "cluster.wait-for-size",
        default_value_t = 0,
        value_name = "NUMBER"
    )]
    pub wait_size: usize,

    /// How long to wait for --cluster.wait-for-size members. 0s waits indefinitely
    #[arg(
        long = "cluster.wait-timeout",
        default_value = "0s",
        value_name = "DURATION",
        value_parser = duration
    )]
    pub wait_timeout: Duration,

    /// How long members measure their load before heavy targets and streams are moved off an
    /// overloaded member. 0s disables rebalancing
    #[arg(
        long = "cluster.balance-interval",
        default_value = "60s",
        value_name = "DURATION",
        value_parser = duration
    )]
    pub balance_interval: Duration,

    /// How long series that moved to this node, and new log lines, wait for the backlog of a member
    /// that has crashed, has stopped or makes no progress, and how long a node in a minority refuses
    /// pushed metrics. 0s disables both. Default: 30s for an absent member without a backlog while the
    /// backend works, 5m for a minority without evidence that the others are gone, and 2m otherwise
    #[arg(long = "cluster.order-timeout", value_name = "DURATION", value_parser = duration)]
    pub order_timeout: Option<Duration>,

    /// Factor for the timeouts that detect stalled disks, peers and processes. For tests on busy
    /// hosts
    #[arg(
        long = "cluster.timeout-scale",
        default_value = "1",
        value_name = "FACTOR",
        hide = true
    )]
    pub timeout_scale: std::num::NonZeroU8,

    /// How long a shutdown may take to hand the data that remains after the drain to other members.
    /// With 0s, that data stays in the WAL until the next start. Default:
    /// $CORTEN_CLUSTER_HANDOFF_TIMEOUT, or as long as a shutdown of 30s allows, or 0s with
    /// --storage.drain-timeout=0s
    #[arg(
        long = "cluster.handoff-timeout",
        env = "CORTEN_CLUSTER_HANDOFF_TIMEOUT",
        value_name = "DURATION",
        value_parser = duration
    )]
    pub handoff_timeout: Option<Duration>,

    /// The Kubernetes StatefulSet of this node, whose name must be that of its pod. If the API server
    /// shows that the pod only restarts, a shutdown hands off no logs, traces or profiles. Default:
    /// $CORTEN_CLUSTER_STATEFULSET
    #[arg(
        long = "cluster.statefulset",
        env = "CORTEN_CLUSTER_STATEFULSET",
        value_name = "NAMESPACE/NAME",
        value_parser = stateful_set
    )]
    pub stateful_set: Option<(String, String)>,

    /// File with the cluster keys, one per line. The first key encrypts gossip, and all keys can
    /// decrypt it. The file is reloaded when it changes. Generate a key with `corten cluster key`
    #[arg(
        long = "cluster.key-file",
        value_name = "FILE",
        conflicts_with = "insecure"
    )]
    pub key_file: Option<PathBuf>,

    /// Run without a cluster key. Any host that can reach the gossip port can then join and be
    /// assigned targets
    #[arg(long = "cluster.insecure-gossip")]
    pub insecure: bool,
}

/// `corten cluster`
#[derive(Debug, Args)]
pub struct ClusterCommandOptions {
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: ClusterCommand,
}

/// Subcommands of `corten cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Generate a key for --cluster.key-file
    Key,
    /// Show the cluster from one node's point of view. Exits 1 if the cluster has a problem
    Status(super::StatusOptions),
    /// Stop a node's components and hand its undelivered data to the other members. Exits 0 if the
    /// node's storage directory can be deleted, and 1 otherwise. It is safe to run again
    Decommission(DecommissionOptions),
    /// Remove all unreachable members, so that the remaining nodes have quorum. Use it only if those
    /// members are not running: otherwise both sides write the same aggregates
    Forget(super::watch::NodeOptions),
}

/// `corten cluster decommission`
#[derive(Debug, Args)]
pub struct DecommissionOptions {
    #[command(flatten)]
    pub node: super::watch::NodeOptions,

    /// Maximum duration of the handoff, which starts after the node has drained its queues
    #[arg(long, default_value = "10m", value_name = "DURATION", value_parser = duration)]
    pub timeout: Duration,

    /// For a preStop hook. If the node has --cluster.statefulset and its pod only restarts, leave its
    /// logs, traces and profiles on its volume and exit 0. Default: $CORTEN_CLI_UNLESS_RESTARTING
    #[arg(long, env = "CORTEN_CLI_UNLESS_RESTARTING")]
    pub unless_restarting: bool,
}

/// Splits `NAMESPACE/NAME`.
fn stateful_set(text: &str) -> Result<(String, String), String> {
    let is_name = |name: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
        !name.is_empty() && name.bytes().all(is_allowed)
    };
    match text.split_once('/') {
        Some((namespace, name)) if is_name(namespace) && is_name(name) => {
            Ok((namespace.to_owned(), name.to_owned()))
        }
        _ => Err("expected NAMESPACE/NAME, such as telemetry/corten".to_owned()),
    }
}

fn zone(text: &str) -> Result<String, String> {
    const BYTES_MAX: usize = 253;
    if text.len() > BYTES_MAX || text.contains(char::is_control) || text != text.trim() {
        return Err(format!(
            "a zone must have at most {BYTES_MAX} bytes, no control characters and no \
             surrounding whitespace"
        ));
    }
    Ok(text.to_owned())
}

/// Parses `host:port`. An empty host means all interfaces.
fn address(text: &str) -> Result<String, String> {
    ListenAddress::new("tcp", text).map_err(|error| error.to_string())?;
    Ok(text.to_owned())
}
