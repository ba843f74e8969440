//! The clients of well-behaved and of misbehaving tenants.

use std::{net::SocketAddr, ops::Range, sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::{io::AsyncWriteExt, net::TcpStream, sync::watch, task::JoinSet, time::sleep};

use super::gateway::{DELEGATE, NOISY, PASSWORD, QUIET, WAIT_LIMIT};
use crate::{
    BodyEncoding, Error, Signal,
    client::{ClientTarget, OtlpClient, OtlpProtocol, PreparedBody, SendOutcome},
    error::ErrorContext,
    generate::{RequestGenerator, RequestProfile},
    load::{LoadConfig, LoadCounters, Sent, now},
    oracle::NumberStream,
    test_bed::TestBed,
};

/// Log records in the request of an application, and in that of a collector.
pub(crate) const SMALL_REQUEST: usize = 10;
pub(crate) const LARGE_REQUEST: usize = 512;

/// Requests in flight for one tenant, and for all of [`ManyTenants`].
const IN_FLIGHT: usize = 4;
const MANY_IN_FLIGHT: usize = 16;

/// Clients with an outdated password. Each sends one request per second.
const OUTDATED_CLIENTS: usize = 50;

/// The slow uploads together declare the whole default memory budget. Each sends 4 KiB/s.
const UPLOADS: usize = 16;
const UPLOAD_BYTES: usize = 16 << 20;
const UPLOAD_CHUNK: [u8; 1024] = [0; 1024];
const UPLOAD_INTERVAL: Duration = Duration::from_millis(250);

/// Creates a generator of requests with this many log records.
pub(crate) fn log_requests(items: usize, seed: u64) -> Arc<RequestGenerator> {
    Arc::new(RequestGenerator::new(RequestProfile {
        seed,
        ..RequestProfile::new(Signal::Logs, items)
    }))
}

/// Clients that are counted and stopped together.
#[derive(Default)]
pub(crate) struct ClientGroup {
    counters: Arc<LoadCounters>,
    stop: watch::Sender<bool>,
    tasks: JoinSet<Result<(), Error>>,
}

impl ClientGroup {
    /// Starts the quiet tenants, each at `rate` items per second, over both protocols.
    pub(crate) fn start_quiet(
        &mut self,
        test_bed: &TestBed,
        requests: &Arc<RequestGenerator>,
        rate: f64,
    ) {
        let protocols = [OtlpProtocol::Grpc, OtlpProtocol::Http].into_iter().cycle();
        for (tenant, protocol) in QUIET.into_iter().zip(protocols) {
            self.start(
                test_bed,
                requests,
                paced_load(
                    authenticated_target(test_bed, protocol, tenant, PASSWORD),
                    rate,
                ),
            );
        }
    }

    /// Starts the noisy tenant, which keeps its rate when it is refused.
    pub(crate) fn start_noisy(
        &mut self,
        test_bed: &TestBed,
        requests: &Arc<RequestGenerator>,
        rate: f64,
    ) {
        let mut load = paced_load(
            authenticated_target(test_bed, OtlpProtocol::Grpc, NOISY, PASSWORD),
            rate,
        );
        load.retry.give_up = Duration::ZERO;
        self.start(test_bed, requests, load);
    }

    /// Starts clients of the noisy tenant that have an outdated password.
    pub(crate) fn start_wrong_password(
        &mut self,
        test_bed: &TestBed,
        requests: &Arc<RequestGenerator>,
    ) {
        let rate = (OUTDATED_CLIENTS * requests.profile().items) as f64;
        let mut load = paced_load(
            authenticated_target(test_bed, OtlpProtocol::Http, NOISY, "outdated"),
            rate,
        );
        load.in_flight = OUTDATED_CLIENTS;
        self.start(test_bed, requests, load);
    }

    /// Starts uploads of the noisy tenant that would take an hour.
    pub(crate) fn start_slow_uploads(&mut self, test_bed: &TestBed) {
        for _ in 0..UPLOADS {
            self.tasks
                .spawn(upload_slowly(test_bed.wiring().http, self.stop.subscribe()));
        }
    }

    fn start(&mut self, test_bed: &TestBed, requests: &Arc<RequestGenerator>, load: LoadConfig) {
        let requests = requests.clone();
        let oracle = test_bed.oracle().clone();
        let counters = self.counters.clone();
        let stop = self.stop.subscribe();
        self.tasks
            .spawn(async move { load.run(&requests, &oracle, &counters, &stop).await });
    }

    /// Stops the clients and waits for their last responses. Clients that are started afterwards add
    /// to the same counters.
    pub(crate) async fn stop(&mut self) -> Result<(), Error> {
        self.stop.send_replace(true);
        while let Some(ended) = self.tasks.join_next().await {
            ended.context(|| "join a client".into())??;
        }
        self.stop.send_replace(false);
        Ok(())
    }

    pub(crate) fn sent(&self) -> Sent {
        self.counters.sent()
    }

    /// The attempts of stopped clients that were not acknowledged, for any reason.
    pub(crate) fn failed_attempts(&self) -> u64 {
        self.sent().attempts - self.counters.latency().count()
    }

    pub(super) fn p99(&self) -> Duration {
        self.counters.latency().quantile(0.99)
    }
}

/// Tenants that take turns on the connection of an edge node.
pub(crate) struct ManyTenants {
    target: ClientTarget,
    streams: Vec<(String, NumberStream)>,
}

impl ManyTenants {
    pub(crate) fn new(test_bed: &TestBed, count: usize) -> Self {
        let streams = (0..count).map(|number| {
            let tenant = format!("team-{number:05}");
            let stream = test_bed.oracle().open_stream(Signal::Logs, Some(&tenant));
            (tenant, stream)
        });
        Self {
            target: authenticated_target(test_bed, OtlpProtocol::Grpc, DELEGATE, PASSWORD),
            streams: streams.collect(),
        }
    }

    /// Sends one request for each turn. Fails if any is not acknowledged.
    pub(crate) async fn send(
        &self,
        requests: &RequestGenerator,
        turns: Range<usize>,
    ) -> Result<(), Error> {
        let client = &OtlpClient::new(self.target.clone());
        let items = requests.profile().items as u64;
        let send = |turn: usize| async move {
            let (tenant, stream) = &self.streams[turn % self.streams.len()];
            let first = stream.claim(items);
            let sending = stream.sending();
            let body = requests.request(first, now());
            let request = PreparedBody::new(Signal::Logs, BodyEncoding::Identity, body)?;
            let outcome = client.send_as(tenant, &request).await;
            if outcome != (SendOutcome::Acked { rejected: 0 }) {
                return Err(Error::new(format!("send as {tenant}: {outcome:?}")));
            }
            stream.acknowledged(sending, first, items);
            Ok(())
        };
        stream::iter(turns)
            .map(Ok)
            .try_for_each_concurrent(MANY_IN_FLIGHT, send)
            .await
    }
}

fn paced_load(target: ClientTarget, rate: f64) -> LoadConfig {
    LoadConfig {
        in_flight: IN_FLIGHT,
        pace: Some(rate),
        ..LoadConfig::new(target)
    }
}

fn authenticated_target(
    test_bed: &TestBed,
    protocol: OtlpProtocol,
    user: &str,
    password: &str,
) -> ClientTarget {
    let address = match protocol {
        OtlpProtocol::Grpc => test_bed.wiring().grpc,
        OtlpProtocol::Http => test_bed.wiring().http,
    };
    ClientTarget {
        authorization: Some(basic_auth(user, password)),
        timeout: WAIT_LIMIT,
        ..ClientTarget::new(protocol, address.to_string()).as_tenant(Some(user))
    }
}

fn basic_auth(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

/// Fails if the gateway closes the connection, because the fault is then no longer present.
async fn upload_slowly(address: SocketAddr, stop: watch::Receiver<bool>) -> Result<(), Error> {
    let operation = || format!("upload slowly to {address}");
    let head = format!(
        "POST /v1/logs HTTP/1.1\r\nHost: {address}\r\nAuthorization: {}\r\n\
         Content-Type: application/x-protobuf\r\nContent-Length: {UPLOAD_BYTES}\r\n\r\n",
        basic_auth(NOISY, PASSWORD)
    );
    let mut connection = TcpStream::connect(address).await.context(operation)?;
    connection
        .write_all(head.as_bytes())
        .await
        .context(operation)?;
    while !*stop.borrow() {
        connection
            .write_all(&UPLOAD_CHUNK)
            .await
            .context(operation)?;
        sleep(UPLOAD_INTERVAL).await;
    }
    Ok(())
}
