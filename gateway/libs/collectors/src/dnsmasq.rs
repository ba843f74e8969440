//! What dnsmasq tells of its cache, as `dnsmasq_exporter` shows it: texts of the class CHAOS below `bind`, and the
//! leases that it has written down.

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

use crate::{page::Page, said::Said};

/// How long all answers may take together: less than a scrape usually has.
const LIMIT: Duration = Duration::from_secs(8);

/// How long one answer may take before it is asked for again: datagrams get lost.
const PATIENCE: Duration = Duration::from_secs(2);

/// The largest datagram.
const ANSWER_BYTES: usize = 1 << 16;

/// What is asked for, and what it means.
const STATISTICS: [(&str, &str); 6] = [
    ("cachesize", "Names that the cache can hold."),
    ("insertions", "Names that came into the cache."),
    (
        "evictions",
        "Names that had to make room for others before they expired.",
    ),
    ("misses", "Questions that were passed on."),
    ("hits", "Questions that were answered from the cache."),
    ("auth", "Questions for zones that the server has itself."),
];

/// Looks at a server.
#[derive(Debug)]
pub struct Dnsmasq {
    place: String,
    leases: PathBuf,
    shows_leases: bool,
    said: Said,
}

impl Dnsmasq {
    /// For the server at a host and port, with the file in which it keeps its leases.
    pub fn new(place: String, leases: PathBuf, shows_leases: bool) -> Self {
        Self {
            place,
            leases,
            shows_leases,
            said: Said::default(),
        }
    }

    /// Writes what there is to be seen now. What cannot be is missing by itself.
    pub async fn collect(&self, exposition: &mut Exposition) {
        let mut page = Page::new(exposition);
        let asked = timeout(LIMIT, self.statistics(&mut page)).await;
        let asked = asked.unwrap_or_else(|_| Err(format!("no answer within {LIMIT:?}")));
        let is_up = f64::from(u8::from(asked.is_ok()));
        page.gauge("dnsmasq_up", "Whether the server answers.", &[], is_up);
        let leases = self.leases(&mut page);
        for (part, result) in [("statistics", asked), ("leases", leases)] {
            let why = result.err();
            if self.said.is_news(part, why.as_deref()) {
                let (place, why) = (&self.place, why.unwrap_or_default());
                tracing::warn!("{part} of dnsmasq at {place} are missing: {why}");
            }
        }
    }

    async fn statistics(&self, page: &mut Page<'_>) -> Result<(), String> {
        let socket = self.reach().await?;
        for (name, help) in STATISTICS {
            let texts = ask(&socket, name).await?;
            if let Some(value) = texts.first().and_then(|text| text.parse().ok()) {
                page.gauge(&format!("dnsmasq_{name}"), help, &[], value);
            }
        }
        // Each is a server with two numbers: "8.8.8.8#53 10 0".
        for text in ask(&socket, "servers").await? {
            let [server, queries, failed] = text.split_whitespace().collect::<Vec<_>>()[..] else {
                continue;
            };
            for (name, help, value) in [
                (
                    "queries",
                    "Questions that were passed on to a server.",
                    queries,
                ),
                (
                    "queries_failed",
                    "Questions that a server did not answer.",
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

    /// A socket at which the server answers: its name may have several addresses.
    async fn reach(&self) -> Result<UdpSocket, String> {
        let failed = |error: std::io::Error| format!("cannot ask it: {error}");
        let mut addresses: Vec<_> = lookup_host(&self.place).await.map_err(failed)?.collect();
        addresses.sort_by_key(SocketAddr::is_ipv6);
        let mut last = "its name has no address".to_owned();
        for address in addresses {
            let own: SocketAddr = match address.is_ipv4() {
                true => ([0; 4], 0).into(),
                false => ([0_u16; 8], 0).into(),
            };
            let socket = UdpSocket::bind(own).await.map_err(failed)?;
            socket.connect(address).await.map_err(failed)?;
            match ask(&socket, "cachesize").await {
                Ok(_) => return Ok(socket),
                Err(why) => last = why,
            }
        }
        Err(last)
    }

    fn leases(&self, page: &mut Page) -> Result<(), String> {
        let text = match fs::read_to_string(&self.leases) {
            Ok(text) => text,
            // A server that gives no leases has no file.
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
                let help = "When a lease ends, in seconds since 1970.";
                page.gauge("dnsmasq_lease_expiry", help, &labels, expiry);
            }
        }
        page.gauge("dnsmasq_leases", "Leases that are given.", &[], count);
        Ok(())
    }
}

/// The texts that a server has for a name below `bind`.
async fn ask(socket: &UdpSocket, name: &str) -> Result<Vec<String>, String> {
    let failed = |error: &dyn std::fmt::Display| format!("cannot ask for {name}: {error}");
    let full = Name::from_ascii(format!("{name}.bind.")).map_err(|error| failed(&error))?;
    let mut query = Query::query(full, RecordType::TXT);
    query.set_query_class(DNSClass::CH);
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    message.add_query(query);
    let question = message.to_vec().map_err(|error| failed(&error))?;
    let mut buffer = vec![0; ANSWER_BYTES];
    loop {
        socket
            .send(&question)
            .await
            .map_err(|error| failed(&error))?;
        let Ok(received) = timeout(PATIENCE, socket.recv(&mut buffer)).await else {
            continue;
        };
        let length = received.map_err(|error| failed(&error))?;
        let answer = Message::from_vec(&buffer[..length]).map_err(|error| failed(&error))?;
        // An answer that came late is one to another question.
        if answer.metadata.id != message.metadata.id {
            continue;
        }
        let texts = answer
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

    /// Answers as dnsmasq 2.90 does.
    async fn serve(socket: UdpSocket) {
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
            let mut answer = Message::response(question.metadata.id, question.metadata.op_code);
            answer.add_query(query);
            answer.add_answer(record);
            let answer = answer.to_vec().unwrap();
            socket.send_to(&answer, client).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_server_is_shown_as_dnsmasq_exporter_shows_it() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let place = socket.local_addr().unwrap().to_string();
        let server = tokio::spawn(serve(socket));
        let folder = tempfile::tempdir().unwrap();
        let leases = folder.path().join("leases");
        fs::write(&leases, "1700 00:01 10.0.0.2 host ff:00\nduid 00\n").unwrap();
        let mut page = Exposition::new();
        Dnsmasq::new(place, leases, true).collect(&mut page).await;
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
