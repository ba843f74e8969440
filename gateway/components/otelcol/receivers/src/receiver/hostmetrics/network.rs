//! The `network` scraper.

use engine::relabel::PatternError;

use super::{
    ReadSubsystem,
    filter::FilterArguments,
    procfs::{Columns, HostFiles, ReadError},
};
use crate::polling::scrape::ScrapedResource;

/// TCP states by the kernel's number. Linux does not use 0, and has no `DELETE` state.
const TCP_STATES: [&str; 12] = [
    "DELETE",
    "ESTABLISHED",
    "SYN_SENT",
    "SYN_RECV",
    "FIN_WAIT_1",
    "FIN_WAIT_2",
    "TIME_WAIT",
    "CLOSE",
    "CLOSE_WAIT",
    "LAST_ACK",
    "LISTEN",
    "CLOSING",
];

pub(super) fn interface_reader(filter: &FilterArguments) -> Result<ReadSubsystem, PatternError> {
    let filter = filter.compile()?;
    Ok(Box::new(move |files, scrape| {
        let resource = scrape.resource(&[]);
        for (name, counters) in files
            .read("net/dev")?
            .lines()
            .filter_map(|line| line.rsplit_once(':'))
        {
            let name = name.trim();
            let row = Columns::new(counters);
            if filter.keeps(name) {
                resource.record_group("netdev", &[("device", name)], |key| row.field(key));
            }
        }
        if resource.is_enabled("system.network.connections") {
            record_connections(files, resource)?;
        }
        for name in ["count", "max"] {
            let metric = format!("system.network.conntrack.{name}");
            if resource.is_enabled(&metric) {
                let text = files.read(&format!("sys/net/netfilter/nf_conntrack_{name}"))?;
                resource.record(&metric, Columns::new(&text).float(0), &[]);
            }
        }
        Ok(())
    }))
}

fn record_connections(files: &HostFiles, resource: &mut ScrapedResource) -> Result<(), ReadError> {
    let mut counts = [0_u64; TCP_STATES.len()];
    // IPv6 can be disabled.
    for table in [
        files.read("net/tcp")?,
        files.read("net/tcp6").unwrap_or_default(),
    ] {
        for state in table
            .lines()
            .filter_map(|line| line.split_whitespace().nth(3))
        {
            if let Ok(state) = usize::from_str_radix(state, 16)
                && let Some(count) = counts.get_mut(state)
            {
                *count += 1;
            }
        }
    }
    for (state, count) in TCP_STATES.into_iter().zip(counts) {
        resource.record(
            "system.network.connections",
            count,
            &[("protocol", "tcp"), ("state", state)],
        );
    }
    Ok(())
}
