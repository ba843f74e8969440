//! Tests against a DNS server on loopback.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use engine::{batch::MemoryBudget, services::Services, telemetry::LogHandle};
use hickory_resolver::{
    config::{ConnectionConfig, NameServerConfig, ResolverConfig, ResolverOpts},
    proto::{
        op::{Message, OpCode, ResponseCode},
        rr::{
            Name, Record,
            rdata::{A, AAAA, CNAME, MX, NS, SRV},
        },
    },
};
use tokio::net::UdpSocket;

use super::*;

/// The server's response for each name. Other names get NXDOMAIN.
type Zone = Arc<Mutex<BTreeMap<String, Result<Vec<RData>, ResponseCode>>>>;

/// Starts a DNS server that stops with the test's runtime.
async fn serve_zone(zone: Zone) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        loop {
            let (length, client) = socket.recv_from(&mut buffer).await.unwrap();
            let request = Message::from_vec(&buffer[..length]).unwrap();
            let query = request.queries[0].clone();
            let mut response = Message::response(request.metadata.id, OpCode::Query);
            response.add_query(query.clone());
            match zone.lock().get(&query.name().to_string()) {
                Some(Ok(records)) => {
                    for data in records {
                        let name = query.name().clone();
                        response.add_answer(Record::from_rdata(name, 1, data.clone()));
                    }
                }
                Some(Err(code)) => response.metadata.response_code = *code,
                None => response.metadata.response_code = ResponseCode::NXDomain,
            }
            socket
                .send_to(&response.to_vec().unwrap(), client)
                .await
                .unwrap();
        }
    });
    address
}

/// A resolver that queries only `server`, without retries and with one search domain.
fn resolver_of(server: SocketAddr) -> DnsResolver {
    let mut connection = ConnectionConfig::udp();
    connection.port = server.port();
    let server = NameServerConfig::new(server.ip(), true, vec![connection]);
    let search = vec![Name::from_ascii("test.").unwrap()];
    let config = ResolverConfig::from_parts(None, search, vec![server]);
    let mut options = ResolverOpts::default();
    options.attempts = 0;
    options.ndots = 1;
    DnsResolver::new(config, options).unwrap()
}

#[tokio::test]
async fn failed_lookup_keeps_previous_targets() {
    let address = |last| RData::A(A(Ipv4Addr::new(10, 0, 0, last)));
    let zone: Zone = Arc::default();
    let set = |name: &str, result| {
        zone.lock().insert(name.to_owned(), result);
    };
    set("a.test.", Ok(vec![address(1), address(2)]));
    set("b.test.", Ok(vec![address(3)]));
    let resolver = resolver_of(serve_zone(zone.clone()).await);

    let arguments = Arguments {
        names: ["a.test.", "b.test.", "gone.test."]
            .map(str::to_owned)
            .to_vec(),
        port: 80,
        refresh_interval: Duration::from_secs(30),
        kind: "a".to_owned(),
    };
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    let ctx = ComponentContext::alone("discovery.dns.x", services);
    let component = <Component as graph::Component>::build(arguments, ctx).unwrap();
    let metrics = &component.search.metrics;
    let addresses = || -> Vec<String> {
        let targets = component.finder.exports().targets;
        let address_of = |target: &Target| target.get("__address__").unwrap_or_default().to_owned();
        targets.iter().map(address_of).collect()
    };

    component
        .search
        .refresh_with(&resolver, &component.finder)
        .await;
    assert_eq!(addresses(), ["10.0.0.1:80", "10.0.0.2:80", "10.0.0.3:80"]);
    assert_eq!(metrics.failures.get(), 0);

    // One name fails, the other changes.
    set("a.test.", Err(ResponseCode::ServFail));
    set("b.test.", Ok(vec![address(4)]));
    component
        .search
        .refresh_with(&resolver, &component.finder)
        .await;
    assert_eq!(addresses(), ["10.0.0.1:80", "10.0.0.2:80", "10.0.0.4:80"]);
    assert_eq!((metrics.failures.get(), metrics.lookups.get()), (1, 6));

    // A name that no longer exists has no targets.
    zone.lock().remove("a.test.");
    component
        .search
        .refresh_with(&resolver, &component.finder)
        .await;
    assert_eq!(addresses(), ["10.0.0.4:80"]);
}

#[tokio::test]
async fn search_list_failure_is_not_treated_as_nxdomain() {
    let zone: Zone = Arc::default();
    let resolver = resolver_of(serve_zone(zone.clone()).await);
    let address = |last| RData::A(A(Ipv4Addr::new(10, 0, 0, last)));
    let resolved = |last| Ok(vec![address(last)]);
    let failure = Err(ResponseCode::ServFail);
    // The responses for `web.test.` and `web.`, and the expected result for `web`.
    for (completed, whole, expected) in [
        (Some(resolved(1)), Some(resolved(2)), Some(vec![address(1)])),
        (None, Some(resolved(2)), Some(vec![address(2)])),
        (
            Some(failure.clone()),
            Some(resolved(2)),
            Some(vec![address(2)]),
        ),
        (Some(failure.clone()), None, None),
        (None, Some(failure), None),
        (Some(Ok(Vec::new())), Some(resolved(2)), Some(Vec::new())),
        (None, None, Some(Vec::new())),
    ] {
        {
            let mut zone = zone.lock();
            zone.clear();
            let entries = [("web.test.", completed), ("web.", whole)];
            let entries = entries.into_iter();
            zone.extend(entries.filter_map(|(name, result)| Some((name.to_owned(), result?))));
        }
        let found = resolver.records("web", RecordType::A).await;
        assert_eq!(found.ok(), expected, "{:?}", zone.lock());
    }
}

#[test]
fn each_record_type_has_its_labels() {
    let name = || Name::from_ascii("host.example.com.").unwrap();
    let meta = |label: &'static str, address: &'static str| {
        let mut labels = vec![("__meta_dns_name", "n"), ("__address__", address)];
        if !label.is_empty() {
            labels.push((label, "host.example.com."));
        }
        Target::new(labels)
    };
    let srv = Target::new([
        ("__meta_dns_name", "n"),
        ("__address__", "host.example.com:9100"),
        ("__meta_dns_srv_record_target", "host.example.com."),
        ("__meta_dns_srv_record_port", "9100"),
    ]);

    let table = [
        (
            RData::A(A(Ipv4Addr::new(10, 0, 0, 1))),
            Some(meta("", "10.0.0.1:80")),
        ),
        (
            RData::AAAA(AAAA(Ipv6Addr::LOCALHOST)),
            Some(meta("", "[::1]:80")),
        ),
        (RData::SRV(SRV::new(1, 2, 9100, name())), Some(srv)),
        (
            RData::MX(MX::new(1, name())),
            Some(meta("__meta_dns_mx_record_target", "host.example.com:80")),
        ),
        (
            RData::NS(NS(name())),
            Some(meta("__meta_dns_ns_record_target", "host.example.com:80")),
        ),
        (RData::CNAME(CNAME(name())), None),
    ];

    for (data, expected) in table {
        assert_eq!(record_target("n", &data, 80), expected, "{data:?}");
    }
}

#[test]
fn internationalised_host_stays_in_punycode() {
    let host = Name::from_ascii("xn--bcher-kva.example.").unwrap();
    let expected = Target::new([
        ("__meta_dns_name", "n"),
        ("__address__", "xn--bcher-kva.example:80"),
        ("__meta_dns_ns_record_target", "xn--bcher-kva.example."),
    ]);

    assert_eq!(record_target("n", &RData::NS(NS(host)), 80), Some(expected));
}
