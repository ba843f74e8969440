//! The resolver for all DNS queries that do not go through the system's address lookup.

use std::net::IpAddr;

use futures::future::join_all;
use hickory_resolver::{
    Hosts, TokioResolver,
    config::{ResolveHosts, ResolverConfig, ResolverOpts},
    net::{NetError, runtime::TokioRuntimeProvider},
    proto::{
        op::Query,
        rr::{Name, RData, Record, RecordType},
    },
    system_conf::read_system_conf,
};

use crate::boxed;

/// A resolver without a cache that queries the name servers in the configured order, as glibc and
/// Go do. It applies the search list, and distinguishes a nonexistent name from a failed lookup.
pub struct DnsResolver {
    /// One client for each name server. A client with several would race them or, in order, never
    /// get past a server that times out or returns SERVFAIL.
    servers: Vec<TokioResolver>,
    /// How often the list of servers is tried.
    attempts: usize,
    search: Vec<Name>,
    /// `ndots`: a name with at least this many dots is tried as is before the search list.
    dots: usize,
}

impl DnsResolver {
    /// Uses the system's current DNS configuration.
    ///
    /// # Errors
    /// If that configuration cannot be read.
    pub fn of_system() -> Result<Self, NetError> {
        let (config, options) = read_system_conf()?;
        Self::new(config, options)
    }

    /// Uses the given DNS configuration.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn new(config: ResolverConfig, mut options: ResolverOpts) -> Result<Self, NetError> {
        let attempts = options.attempts.max(1);
        options.attempts = 0;
        options.cache_size = 0;
        options.use_hosts_file = ResolveHosts::Never;
        // Without EDNS, a response above 512 bytes needs a second query over TCP.
        options.edns0 = true;
        options.recursion_desired = true;
        // Some servers do not preserve the case of a query.
        options.case_randomization = false;

        let mut servers = Vec::new();
        for server in config.name_servers() {
            let config = ResolverConfig::from_parts(None, Vec::new(), vec![server.clone()]);
            let builder =
                TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
            servers.push(builder.with_options(options.clone()).build()?);
        }

        let mut search = config.search().to_vec();
        if search.is_empty() {
            search.extend(config.domain().cloned());
        }
        Ok(Self {
            servers,
            attempts,
            search,
            dots: options.ndots,
        })
    }

    /// Returns the records of the first candidate name that exists, or none if no candidate exists.
    ///
    /// # Errors
    /// If a query fails and no other candidate exists, so that the result is unknown.
    #[boxed]
    pub async fn records(&self, name: &str, kind: RecordType) -> Result<Vec<RData>, NetError> {
        let mut last_error = None;
        for name in self.candidate_names(Name::from_str_relaxed(name)?) {
            match self.query(&name, kind).await {
                Ok(Some(answers)) => {
                    return Ok(answers.into_iter().map(|answer| answer.data).collect());
                }
                Ok(None) => {}
                Err(error) => last_error = Some(error),
            }
        }
        last_error.map_or(Ok(Vec::new()), Err)
    }

    /// Returns the records of the first candidate name that has any of these types.
    ///
    /// # Errors
    /// If no candidate has such a record.
    #[boxed]
    pub async fn find(&self, name: &str, kinds: &[RecordType]) -> Result<Vec<Record>, NetError> {
        let mut last_error = None;
        for name in self.candidate_names(Name::from_str_relaxed(name)?) {
            let mut queries = Vec::new();
            for kind in kinds {
                queries.push(self.query(&name, *kind));
            }

            let mut records = Vec::new();
            for result in join_all(queries).await {
                match result {
                    Ok(answers) => records.extend(answers.unwrap_or_default()),
                    Err(error) => last_error = Some(error),
                }
            }
            records.retain(|record| kinds.contains(&record.record_type()));
            if !records.is_empty() {
                return Ok(records);
            }
        }
        Err(last_error.unwrap_or_else(|| format!("no {kinds:?} records found for {name}").into()))
    }

    /// Returns the answers for a fully qualified name, or `None` if the name does not exist. The
    /// first server that knows either decides.
    async fn query(&self, name: &Name, kind: RecordType) -> Result<Option<Vec<Record>>, NetError> {
        let mut last_error = NetError::NoConnections;
        for _ in 0..self.attempts {
            for server in &self.servers {
                match server.lookup(name.clone(), kind).await {
                    Ok(lookup) => return Ok(Some(lookup.answers().to_vec())),
                    Err(error) if error.is_nx_domain() => return Ok(None),
                    // The name exists, but has no record of this type.
                    Err(error) if error.is_no_records_found() => return Ok(Some(Vec::new())),
                    Err(error) => last_error = error,
                }
            }
        }
        Err(last_error)
    }

    /// Returns the candidates for a name, in the order in which resolvers try them.
    fn candidate_names(&self, name: Name) -> Vec<Name> {
        if name.is_fqdn() {
            return vec![name];
        }

        let dots = usize::from(name.num_labels()).saturating_sub(1);
        let completed = self.search.iter().filter_map(|domain| {
            // Skip candidates that exceed the length limit.
            let mut name = name.clone().append_domain(domain).ok()?;
            name.set_fqdn(true);
            Some(name)
        });
        let mut names: Vec<Name> = completed.collect();

        let mut absolute = name.clone();
        absolute.set_fqdn(true);
        let index = if dots >= self.dots { 0 } else { names.len() };
        names.insert(index, absolute);
        names
    }
}

/// Returns the hosts and ports in a name's SRV records.
///
/// # Errors
/// If the lookup fails or there are no records.
#[boxed]
pub async fn services(name: &str) -> Result<Vec<(String, u16)>, NetError> {
    let resolver = DnsResolver::of_system()?;
    let records = resolver.find(name, &[RecordType::SRV]).await?;
    let service = |record: &Record| match &record.data {
        RData::SRV(service) => Some((service.target.to_ascii(), service.port)),
        _ => None,
    };
    Ok(records.iter().filter_map(service).collect())
}

/// Returns the names of an address from `/etc/hosts` or reverse DNS, if it has any. As in Alloy,
/// names with a domain end with a dot.
#[boxed]
pub async fn names_of(address: IpAddr) -> Vec<String> {
    let records = reverse_records(address).await.unwrap_or_else(|error| {
        // Not a warning, because every sender can cause a lookup, and its data is accepted anyway.
        tracing::debug!(%address, "reverse DNS lookup failed: {error}");
        Vec::new()
    });

    let name = |record: &Record| match &record.data {
        RData::PTR(name) => {
            let name = name.to_ascii();
            let short = name.strip_suffix('.').filter(|short| !short.contains('.'));
            Some(short.map_or_else(|| name.clone(), str::to_owned))
        }
        _ => None,
    };
    records.iter().filter_map(name).collect()
}

async fn reverse_records(address: IpAddr) -> Result<Vec<Record>, NetError> {
    let name = Name::from(address);
    // The hosts file is optional.
    let hosts = Hosts::from_system().unwrap_or_default();
    if let Some(lookup) = hosts.lookup_static_host(&Query::query(name.clone(), RecordType::PTR)) {
        return Ok(lookup.answers().to_vec());
    }

    let resolver = DnsResolver::of_system()?;
    let answers = resolver.query(&name, RecordType::PTR).await?;
    Ok(answers.unwrap_or_default())
}

#[cfg(test)]
mod tests;
