//! Collects dnsmasq metrics, named as in `dnsmasq_exporter`. Cache statistics come from CHAOS TXT
//! records under `bind`, and leases from the leases file.

use std::{fs, io::ErrorKind, net::SocketAddr, path::PathBuf, time::Duration};

use hickory_resolver::proto::{
    op::{Message, Query},
    rr::{DNSClass, Name, RData, RecordType},
};
use protos::prometheus::exposition::Exposition;
use tokio::{
    net::{UdpSocket, lookup_host},
    time::timeout,
};

use crate::{log_once::LogOnce, page::ExpositionWriter};

/// Timeout for all queries together, shorter than the default scrape timeout.
const LIMIT: Duration = Duration::from_secs(8);

/// Time before a query is resent, because UDP packets can be lost.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum size of a UDP packet.
const MAX_RESPONSE_BYTES: usize = 1 << 16;

/// Record names and their HELP texts.
const STATISTICS: [(&str, &str); 6] = [
    ("cachesize", "Capacity of the DNS cache."),
    ("insertions", "Number of cache insertions."),
    (
        "evictions",
        "Number of cache entries evicted before they expired.",
    ),
    ("misses", "Number of queries forwarded upstream."),
    ("hits", "Number of queries served from the cache."),
    ("auth", "Number of queries for authoritative zones."),
];

/// The dnsmasq collector.
#[derive(Debug)]
pub struct DnsmasqCollector {
    address: String,
    leases: PathBuf,
    shows_leases: bool,
    error_log: LogOnce,
}

impl DnsmasqCollector {
    /// Creates a collector for the server at `host:port` and its leases file.
    pub fn new(address: String, leases: PathBuf, shows_leases: bool) -> Self {
        Self {
            address,
            leases,
            shows_leases,
            error_log: LogOnce::default(),
        }
    }

    /// Writes the metrics. Statistics and leases fail independently.
    pub async fn collect(&self, exposition: &mut Exposition) {
        let mut page = ExpositionWriter::new(exposition);
        let statistics = timeout(LIMIT, self.statistics(&mut page)).await;
        let statistics =
            statistics.unwrap_or_else(|_| Err(format!("no response within {LIMIT:?}")));
        let is_up = f64::from(u8::from(statistics.is_ok()));
        page.gauge(
            "dnsmasq_up",
            "Whether the server responded to the statistics queries.",
            &[],
            is_up,
        );
        let leases = self.leases(&mut page);
        for (part, result) in [("statistics", statistics), ("leases", leases)] {
            let error = result.err();
            if self.error_log.should_log(part, error.as_deref()) {
                let address = &self.address;
                let error = error.unwrap_or_default();
                tracing::warn!("failed to collect {part} from dnsmasq at {address}: {error}");
            }
        }
    }

    async fn statistics(&self, page: &mut ExpositionWriter<'_>) -> Result<(), String> {
        let socket = self.connect_any().await?;
        for (name, help) in STATISTICS {
            let texts = query_txt(&socket, name).await?;
            if let Some(value) = texts.first().and_then(|text| text.parse().ok()) {
                page.gauge(&format!("dnsmasq_{name}"), help, &[], value);
            }
        }

        // Each string has a server and two counts: "8.8.8.8#53 10 0".
        for text in query_txt(&socket, "servers").await? {
            let [server, queries, failed] = text.split_whitespace().collect::<Vec<_>>()[..] else {
                continue;
            };
            for (name, help, value) in [
                (
                    "queries",
                    "Number of queries forwarded to the upstream server.",
                    queries,
                ),
                (
                    "queries_failed",
                    "Number of failed queries to the upstream server.",
                    failed,
                ),
            ] {
                if let Ok(value) = value.parse() {
                    let name = format!("dnsmasq_servers_{name}");
                    page.gauge(&name, help, &[("server", server)], value);
                }
            }
        }
        Ok(())
    }

    /// Connects to the first of the server's addresses that responds.
    async fn connect_any(&self) -> Result<UdpSocket, String> {
        let failed = |error: std::io::Error| format!("query failed: {error}");
        let mut addresses: Vec<_> = lookup_host(&self.address).await.map_err(failed)?.collect();
        addresses.sort_by_key(SocketAddr::is_ipv6);
        let mut last_error = "the host name has no address".to_owned();
        for address in addresses {
            let local: SocketAddr = if address.is_ipv4() {
                ([0; 4], 0).into()
            } else {
                ([0_u16; 8], 0).into()
            };
            let socket = UdpSocket::bind(local).await.map_err(failed)?;
            socket.connect(address).await.map_err(failed)?;
            match query_txt(&socket, "cachesize").await {
                Ok(_) => return Ok(socket),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    fn leases(&self, page: &mut ExpositionWriter) -> Result<(), String> {
        let text = match fs::read_to_string(&self.leases) {
            Ok(text) => text,
            // The file does not exist if DHCP is disabled.
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            Err(error) => return Err(format!("cannot read {}: {error}", self.leases.display())),
        };

        let mut count = 0.0;
        for line in text.lines() {
            let [expiry, mac, ip, name, client] = line.split_whitespace().collect::<Vec<_>>()[..]
            else {
                continue;
            };
            let Ok(expiry) = expiry.parse() else {
                continue;
            };
            count += 1.0;
            if self.shows_leases {
                let labels = [
                    ("mac_addr", mac),
                    ("ip_addr", ip),
                    ("computer_name", name),
                    ("client_id", client),
                ];
                let help = "Unix time at which the lease expires.";
                page.gauge("dnsmasq_lease_expiry", help, &labels, expiry);
            }
        }

        page.gauge("dnsmasq_leases", "Number of DHCP leases.", &[], count);
        Ok(())
    }
}

/// Queries the TXT record of a name under `bind`.
async fn query_txt(socket: &UdpSocket, name: &str) -> Result<Vec<String>, String> {
    let failed = |error: &dyn std::fmt::Display| format!("failed to query {name}: {error}");
    let full = Name::from_ascii(format!("{name}.bind.")).map_err(|error| failed(&error))?;
    let mut query = Query::query(full, RecordType::TXT);
    query.set_query_class(DNSClass::CH);

    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    message.add_query(query);
    let question = message.to_vec().map_err(|error| failed(&error))?;

    let mut buffer = vec![0; MAX_RESPONSE_BYTES];

    loop {
        socket
            .send(&question)
            .await
            .map_err(|error| failed(&error))?;
        let Ok(received) = timeout(QUERY_TIMEOUT, socket.recv(&mut buffer)).await else {
            continue;
        };
        let length = received.map_err(|error| failed(&error))?;
        let response = Message::from_vec(&buffer[..length]).map_err(|error| failed(&error))?;
        // Ignore late responses to earlier queries.
        if response.metadata.id != message.metadata.id {
            continue;
        }
        let texts = response
            .answers
            .iter()
            .filter_map(|record| match &record.data {
                RData::TXT(texts) => Some(texts.txt_data.iter()),
                _ => None,
            });
        let texts = texts
            .flatten()
            .map(|text| String::from_utf8_lossy(text).into_owned());
        return Ok(texts.collect());
    }
}

#[cfg(test)]
mod tests {
    use hickory_resolver::proto::rr::{Record, rdata::TXT};

    use super::*;

    /// Responds like dnsmasq 2.90.
    async fn serve_statistics(socket: UdpSocket) {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            let question = Message::from_vec(&buffer[..length]).unwrap();
            let query = question.queries[0].clone();
            let texts = match &*query.name().to_ascii() {
                "cachesize.bind." => vec!["150"],
                "servers.bind." => vec!["127.0.0.1#53 10 2", "10.0.0.1#53 3 0"],
                _ => vec!["7"],
            };
            let texts = TXT::new(texts.into_iter().map(str::to_owned).collect());
            let record = Record::from_rdata(query.name().clone(), 0, RData::TXT(texts));
            let mut response = Message::response(question.metadata.id, question.metadata.op_code);
            response.add_query(query);
            response.add_answer(record);
            let response = response.to_vec().unwrap();
            socket.send_to(&response, client).await.unwrap();
        }
    }

    #[tokio::test]
    async fn metrics_match_dnsmasq_exporter() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap().to_string();
        let server = tokio::spawn(serve_statistics(socket));
        let directory = tempfile::tempdir().unwrap();
        let leases = directory.path().join("leases");
        fs::write(&leases, "1700 00:01 10.0.0.2 host ff:00\nduid 00\n").unwrap();
        let mut page = Exposition::new();
        DnsmasqCollector::new(address, leases, true)
            .collect(&mut page)
            .await;
        let text = page.finish();
        for line in [
            "dnsmasq_up 1",
            "dnsmasq_cachesize 150",
            "dnsmasq_hits 7",
            "dnsmasq_servers_queries_failed{server=\"127.0.0.1#53\"} 2",
            "dnsmasq_servers_queries{server=\"10.0.0.1#53\"} 3",
            "dnsmasq_leases 1",
            "dnsmasq_lease_expiry{mac_addr=\"00:01\",ip_addr=\"10.0.0.2\",computer_name=\"host\",client_id=\"ff:00\"} 1700",
        ] {
            assert!(
                text.contains(&format!("{line}\n")),
                "{line} is missing in {text}"
            );
        }
        server.abort();
    }
}
