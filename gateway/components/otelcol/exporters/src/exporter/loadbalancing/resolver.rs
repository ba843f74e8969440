//! Backend discovery.

use std::{collections::BTreeSet, net::Ipv6Addr, time::Duration};

use engine::{discovery::join_host_port, graph::ComponentError};
use kubernetes::ClusterService;
use support::ArgumentError;
use tokio::{
    net::lookup_host,
    time::{sleep, timeout},
};

/// How to discover the backends. If several are set, `kubernetes` takes precedence, then `dns`,
/// then `static`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct ResolverBlock {
    /// A fixed list of backends.
    #[block(name = "static")]
    list: Option<StaticResolver>,
    /// Resolves backends from a DNS name.
    #[block]
    dns: Option<DnsResolver>,
    /// Watches a Service in the Kubernetes cluster that Corten runs in.
    #[block]
    kubernetes: Option<KubernetesResolver>,
    /// Not supported. Use `dns` with Cloud Map's DNS name instead.
    #[block]
    aws_cloud_map: Option<AwsCloudMap>,
}

/// A fixed list of backends.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct StaticResolver {
    /// Backends as `host:port`. The port defaults to 4317.
    #[attr]
    hostnames: Vec<String>,
}

/// Uses the IP addresses of a DNS name as backends.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct DnsResolver {
    /// The DNS name to resolve.
    #[attr]
    hostname: String,
    /// How often to resolve the name.
    #[attr(default = "5s")]
    interval: Duration,
    /// The backends' port.
    #[attr(default = "4317")]
    port: String,
    /// Timeout of a DNS lookup.
    #[attr(default = "1s")]
    timeout: Duration,
}

/// Uses the pods behind a Kubernetes Service as backends. Corten's service account needs permission
/// to list and watch `endpointslices`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct KubernetesResolver {
    /// The Service, as `name` or `name.namespace`.
    #[attr]
    service: String,
    /// The backends' ports. Each combination of address and port is a separate backend.
    #[attr(default = vec![4317])]
    ports: Vec<u16>,
    /// Whether to use pod host names instead of IP addresses. Requires a StatefulSet with a
    /// headless Service.
    #[attr(default = false)]
    return_hostnames: bool,
    /// Timeout for resolving the Service.
    #[attr(default = "1m", unused = "the Service is watched continuously")]
    timeout: Duration,
}

/// Discovers backends from AWS Cloud Map. Not supported.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct AwsCloudMap {
    /// Not supported.
    #[attr]
    namespace: String,
    /// Not supported.
    #[attr]
    service_name: String,
    /// Not supported.
    #[attr]
    health_status: Option<String>,
    /// Not supported.
    #[attr]
    interval: Option<Duration>,
    /// Not supported.
    #[attr]
    owner_account: Option<String>,
    /// Not supported.
    #[attr]
    port: Option<u16>,
    /// Not supported.
    #[attr]
    timeout: Option<Duration>,
}

/// The default backend port.
const PORT: u16 = 4317;

impl ResolverBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        match self {
            Self {
                list: None,
                dns: None,
                kubernetes: None,
                ..
            } => Err(ArgumentError::new(
                "static",
                "must be set unless dns or kubernetes is set: no resolver is configured",
            )),
            _ => Ok(()),
        }
    }

    /// Returns the backends if the resolver is static.
    pub(super) fn listed(&self) -> Option<BTreeSet<String>> {
        match self {
            Self {
                list: Some(list),
                dns: None,
                kubernetes: None,
                ..
            } => Some(list.hostnames.iter().cloned().collect()),
            _ => None,
        }
    }

    /// Calls `found` with the backends, or an error, now and on every change. Names have the same
    /// form as in the Collector, so that the rings agree.
    ///
    /// # Errors
    /// Fails if discovery stops permanently.
    pub(super) async fn follow(
        &self,
        mut found: impl FnMut(Result<BTreeSet<String>, ComponentError>) + Send,
    ) -> Result<(), ComponentError> {
        if let Some(kubernetes) = &self.kubernetes {
            let service = ClusterService::new(&kubernetes.service);
            let with_ports = |hosts: BTreeSet<String>| kubernetes.backends(&hosts);
            let mut found = |hosts: Result<_, ComponentError>| found(hosts.map(with_ports));
            return service
                .follow(kubernetes.return_hostnames, &mut found)
                .await;
        }
        let Some(dns) = &self.dns else {
            found(Ok(self.listed().unwrap_or_default()));
            return std::future::pending().await;
        };
        loop {
            found(dns.look_up().await);
            sleep(dns.interval).await;
        }
    }
}

impl StaticResolver {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.hostnames.is_empty() {
            Err(ArgumentError::new(
                "hostnames",
                "must name at least one backend",
            ))
        } else {
            Ok(())
        }
    }
}

impl DnsResolver {
    fn check(&self) -> Result<(), ArgumentError> {
        let refuse = |argument, why: &str| Err(ArgumentError::new(argument, why));
        if self.hostname.is_empty() {
            return refuse("hostname", "must not be empty");
        }
        if self.port.parse::<u16>().is_err() {
            return refuse("port", "must be a number up to 65535");
        }
        if self.interval.is_zero() {
            return refuse("interval", "must be greater than 0");
        }
        Ok(())
    }

    async fn look_up(&self) -> Result<BTreeSet<String>, ComponentError> {
        let failed =
            |error: ComponentError| error.context(format!("failed to resolve {}", self.hostname));
        let lookup = timeout(self.timeout, lookup_host((&*self.hostname, 0)));
        let addresses = match lookup.await {
            Ok(addresses) => addresses.map_err(|error| failed(error.into()))?,
            Err(_) => return Err(failed(format!("timed out after {:?}", self.timeout).into())),
        };
        let port = &self.port;
        Ok(addresses
            .map(|address| join_host_port(&address.ip().to_string(), port))
            .collect())
    }
}

impl KubernetesResolver {
    fn backends(&self, hosts: &BTreeSet<String>) -> BTreeSet<String> {
        let of_host = |host: &String| match &self.ports[..] {
            [] => vec![host.clone()],
            ports => {
                let backend = |port: &u16| join_host_port(host, port);
                ports.iter().map(backend).collect()
            }
        };
        hosts.iter().flat_map(of_host).collect()
    }
}

impl AwsCloudMap {
    fn check(&self) -> Result<(), ArgumentError> {
        let why =
            "of aws_cloud_map is not supported; use dns with the service's Cloud Map DNS name";
        Err(ArgumentError::new("namespace", why))
    }
}

/// Returns a backend's `host:port`, adding the default port.
pub(super) fn with_default_port(backend: &str) -> String {
    let host = backend.trim_matches(['[', ']']);
    if host.contains(':') && host.parse::<Ipv6Addr>().is_err() {
        backend.to_owned()
    } else {
        join_host_port(host, PORT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backends_without_a_port_get_the_default() {
        for (backend, expected) in [
            ("a", "a:4317"),
            ("a:1", "a:1"),
            ("::1", "[::1]:4317"),
            ("[::1]", "[::1]:4317"),
            ("[::1]:1", "[::1]:1"),
        ] {
            assert_eq!(with_default_port(backend), expected);
        }
    }
}
