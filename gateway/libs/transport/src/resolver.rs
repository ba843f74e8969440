//! DNS queries that the system's address lookup does not support.

use std::net::IpAddr;

use hickory_resolver::{
    TokioResolver,
    config::{ResolveHosts, ResolverConfig, ResolverOpts},
    net::{NetError, runtime::TokioRuntimeProvider},
    proto::rr::{Name, RData, RecordType},
    system_conf::read_system_conf,
};

use crate::boxed;

/// A resolver that applies the search list, and distinguishes a nonexistent name from a failed
/// lookup.
pub struct DnsResolver {
    resolver: TokioResolver,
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
        options.cache_size = 0;
        options.use_hosts_file = ResolveHosts::Never;
        // Without EDNS, a response above 512 bytes needs a second query over TCP.
        options.edns0 = true;

        let search = config.search().to_vec();
        let dots = options.ndots;
        let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        Ok(Self {
            resolver: builder.with_options(options).build()?,
            search,
            dots,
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
            match self.resolver.lookup(name, kind).await {
                Ok(lookup) => {
                    let answers = lookup.answers().iter();
                    return Ok(answers.map(|answer| answer.data.clone()).collect());
                }
                Err(error) if error.is_nx_domain() => {}
                // The name exists, but has no record of this type.
                Err(error) if error.is_no_records_found() => return Ok(Vec::new()),
                Err(error) => last_error = Some(error),
            }
        }
        last_error.map_or(Ok(Vec::new()), Err)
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

/// Returns a resolver with the system's configuration and no cache.
///
/// # Errors
/// If that configuration cannot be read.
pub fn resolver() -> Result<TokioResolver, NetError> {
    let mut builder = TokioResolver::builder(TokioRuntimeProvider::default())?;
    let options = builder.options_mut();
    options.cache_size = 0;
    options.use_hosts_file = ResolveHosts::Never;
    builder.build()
}

/// Returns the hosts and ports in a name's SRV records.
///
/// # Errors
/// If the lookup fails or there are no records.
#[boxed]
pub async fn services(name: &str) -> Result<Vec<(String, u16)>, NetError> {
    let answer = resolver()?.lookup(name, RecordType::SRV).await?;
    let record = |data: &RData| match data {
        RData::SRV(record) => Some((record.target.to_ascii(), record.port)),
        _ => None,
    };
    Ok(answer
        .answers()
        .iter()
        .filter_map(|answer| record(&answer.data))
        .collect())
}

/// Returns the names of an address from `/etc/hosts` or reverse DNS, if it has any. As in Alloy,
/// names with a domain end with a dot.
#[boxed]
pub async fn names_of(address: IpAddr) -> Vec<String> {
    let Ok(resolver) =
        TokioResolver::builder(TokioRuntimeProvider::default()).and_then(|builder| builder.build())
    else {
        return Vec::new();
    };
    let Ok(answer) = resolver.reverse_lookup(address).await else {
        return Vec::new();
    };

    let name = |data: &RData| match data {
        RData::PTR(name) => {
            let name = name.to_ascii();
            let short = name.strip_suffix('.').filter(|short| !short.contains('.'));
            Some(short.map_or_else(|| name.clone(), str::to_owned))
        }
        _ => None,
    };
    let answers = answer.answers().iter();
    answers.filter_map(|answer| name(&answer.data)).collect()
}
