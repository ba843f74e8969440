//! Tests against name servers on loopback.

use std::{
    net::Ipv4Addr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use hickory_resolver::{
    config::{ConnectionConfig, NameServerConfig},
    proto::{
        op::{Message, OpCode, ResponseCode},
        rr::rdata::A,
    },
};
use tokio::{net::UdpSocket, time::sleep};

use super::*;

const ADDRESS: RData = RData::A(A(Ipv4Addr::new(10, 0, 0, 1)));

/// The only name that has an address.
const HOST: &str = "web.corp.test.";

/// Long enough that a server which responds does not time out on a busy host.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

struct MockNameServer {
    config: NameServerConfig,
    queries: Arc<AtomicUsize>,
}

impl MockNameServer {
    /// Starts a server that responds with `code` after `delay`, and stops with the test's runtime.
    async fn start(code: ResponseCode, delay: Duration) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let mut connection = ConnectionConfig::udp();
        connection.port = socket.local_addr().unwrap().port();
        let queries = Arc::new(AtomicUsize::new(0));
        let counter = queries.clone();

        tokio::spawn(async move {
            let mut buffer = [0; 512];
            loop {
                let (length, client) = socket.recv_from(&mut buffer).await.unwrap();
                counter.fetch_add(1, Ordering::Relaxed);
                let request = Message::from_vec(&buffer[..length]).unwrap();
                let query = request.queries[0].clone();
                let name = query.name().clone();

                let mut response = Message::response(request.metadata.id, OpCode::Query);
                response.metadata.response_code = code;
                let is_known = name.to_ascii() == HOST && query.query_type() == RecordType::A;
                if code == ResponseCode::NoError && is_known {
                    response.add_answer(Record::from_rdata(name, 1, ADDRESS));
                }
                response.add_query(query);
                sleep(delay).await;
                let response = response.to_vec().unwrap();
                socket.send_to(&response, client).await.unwrap();
            }
        });

        Self {
            config: NameServerConfig::new(Ipv4Addr::LOCALHOST.into(), true, vec![connection]),
            queries,
        }
    }

    fn queries(&self) -> usize {
        self.queries.load(Ordering::Relaxed)
    }
}

fn resolver_for(servers: &[&MockNameServer]) -> DnsResolver {
    let search = ["other.test.", "corp.test."].map(|name| Name::from_ascii(name).unwrap());
    let servers = servers.iter().map(|server| server.config.clone());
    let config = ResolverConfig::from_parts(None, search.to_vec(), servers.collect());
    let mut options = ResolverOpts::default();
    options.timeout = QUERY_TIMEOUT;
    DnsResolver::new(config, options).unwrap()
}

#[tokio::test]
async fn faster_fallback_server_gets_no_query() {
    let first = MockNameServer::start(ResponseCode::NoError, Duration::from_millis(20)).await;
    let fallback = MockNameServer::start(ResponseCode::NXDomain, Duration::ZERO).await;

    // A random order would be chosen for each new resolver.
    for _ in 0..10 {
        let resolver = resolver_for(&[&first, &fallback]);
        let records = resolver.records(HOST, RecordType::A).await;
        assert_eq!(records.unwrap(), [ADDRESS]);
    }
    assert_eq!(fallback.queries(), 0);
}

#[tokio::test]
async fn nonexistent_name_is_not_sent_to_the_fallback_server() {
    let first = MockNameServer::start(ResponseCode::NXDomain, Duration::ZERO).await;
    let fallback = MockNameServer::start(ResponseCode::NoError, Duration::ZERO).await;

    let resolver = resolver_for(&[&first, &fallback]);
    let records = resolver.records(HOST, RecordType::A).await;
    assert!(records.unwrap().is_empty());
    assert_eq!(fallback.queries(), 0);
}

#[tokio::test]
async fn fallback_server_replaces_one_that_fails_or_is_silent() {
    let fallback = MockNameServer::start(ResponseCode::NoError, Duration::ZERO).await;
    for (code, delay) in [
        (ResponseCode::ServFail, Duration::ZERO),
        (ResponseCode::Refused, Duration::ZERO),
        (ResponseCode::NXDomain, 100 * QUERY_TIMEOUT),
    ] {
        let first = MockNameServer::start(code, delay).await;
        let resolver = resolver_for(&[&first, &fallback]);
        let records = resolver.records(HOST, RecordType::A).await;
        assert_eq!(records.unwrap(), [ADDRESS], "{code}");
        assert!(first.queries() > 0, "{code}");
    }
}

#[tokio::test]
async fn find_skips_candidates_without_the_record_type() {
    let server = MockNameServer::start(ResponseCode::NoError, Duration::ZERO).await;
    let resolver = resolver_for(&[&server]);

    let records = resolver.find("web", &[RecordType::A, RecordType::AAAA]);
    let records = records.await.unwrap();
    assert_eq!(records.len(), 1);
    assert_eq!(records[0].name.to_ascii(), HOST);
    assert_eq!(records[0].data, ADDRESS);

    let error = resolver.find("web", &[RecordType::SRV]).await.unwrap_err();
    assert_eq!(error.to_string(), "no [SRV] records found for web");
}
