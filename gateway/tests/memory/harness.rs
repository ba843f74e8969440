//! Runs a gateway under a memory cap while it receives larger and larger inputs.

use std::{path::Path, time::Duration};

use axum::{Router, body::Body};
use bytes::Bytes;
use futures::{StreamExt, future::join_all};
use test_support::{Gateway, TIMEOUT, free_address};
use tokio::{
    net::TcpListener,
    time::{sleep, timeout},
};

use crate::{pipelines::EXPORTERS, transport::Transport};

/// The budget of the short form, which is a quarter of the default.
const SHORT_BUDGET_MIB: u64 = 64;

/// The environment variable that selects the long form, and sets its budget.
const BUDGET_VARIABLE: &str = "CORTEN_MEMORY_BUDGET_MIB";

/// The tenants that send each input concurrently.
const TENANTS: [&str; 3] = ["a", "b", "c"];

/// Each input has this many times the elements of the previous one.
const STEP: usize = 4;

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Ends a test that hangs.
const TIME_LIMIT: Duration = TIMEOUT.saturating_mul(10);

/// Sends `input(1)`, which must be accepted, then larger inputs until they are refused, and finally
/// `input(count_max)`. The receiver of `pipeline` listens on `PORT`.
pub(crate) async fn assert_bounded(
    pipeline: &str,
    transport: Transport<'_>,
    count_max: usize,
    input: impl Fn(usize) -> Vec<u8>,
) {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let pipeline = pipeline.replace("PORT", &address.port().to_string());
    let gateway = start_gateway(directory.path(), &pipeline, &[]).await;
    let address = address.to_string();
    let tenants = match transport {
        Transport::File(_) | Transport::Kafka(_) => &TENANTS[..1],
        _ => &TENANTS[..],
    };

    let send = async |count| {
        let body = Bytes::from(input(count));
        let sends = tenants
            .iter()
            .map(|tenant| transport.send(&gateway, &address, tenant, body.clone()));
        join_all(sends).await.into_iter().min().unwrap()
    };

    let mut count = 1;
    let mut refusal = None;
    let load = async {
        assert_eq!(send(1).await, Ok(()), "{}", gateway.log());
        gateway
            .until("/metrics", "\ncorten_queue_items{")
            .await
            .unwrap();
        while count < count_max {
            count = match refusal {
                // Small inputs prove nothing here, and each takes a poll or many connections.
                None if transport.is_slow() => (STEP * count).max(count_max / STEP).min(count_max),
                None => (STEP * count).min(count_max),
                Some(_) => count_max,
            };
            let refused = send(count).await.err();
            refusal = refusal.take().or(refused.map(|error| (count, error)));
            while !is_drained(&gateway).await {
                sleep(POLL_INTERVAL).await;
            }
        }
    };

    let is_bounded = || peak_mib(&gateway) <= 2 * budget_mib();
    let cap = async {
        while is_bounded() {
            sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        ended = timeout(TIME_LIMIT, load) => ended.unwrap(),
        () = cap => {}
    }

    let summary = format!(
        "{} MiB at {count} elements; first refusal: {refusal:?}",
        peak_mib(&gateway)
    );
    println!(
        "{}: {summary}",
        std::thread::current().name().unwrap_or_default()
    );
    assert!(is_bounded(), "{summary}");
    assert!(!gateway.log().contains("panicked"), "{}", gateway.log());
}

pub(crate) fn is_long_form() -> bool {
    std::env::var(BUDGET_VARIABLE).is_ok()
}

pub(crate) fn budget_mib() -> u64 {
    std::env::var(BUDGET_VARIABLE).map_or(SHORT_BUDGET_MIB, |mib| mib.parse().unwrap())
}

pub(crate) async fn start_gateway(
    directory: &Path,
    pipeline: &str,
    variables: &[(&str, &str)],
) -> Gateway {
    let state_budget = format!("--memory.state-budget={}MiB", budget_mib() / 2);
    let limit = format!("--memory.limit={}MiB", 2 * budget_mib());
    start_with_flags(directory, pipeline, variables, &[&limit, &state_budget]).await
}

pub(crate) async fn start_with_flags(
    directory: &Path,
    pipeline: &str,
    variables: &[(&str, &str)],
    more_flags: &[&str],
) -> Gateway {
    let budget_mib = budget_mib();
    let config = format!("{pipeline}\n{EXPORTERS}")
        // The same proportion as between the defaults.
        .replace("BODY_LIMIT", &format!("{}MiB", budget_mib * 20 / 256))
        .replace("BACKEND", &start_backend().await);
    let budget = format!("--memory.budget={budget_mib}MiB");
    let mut flags = vec![&*budget, "--stability.level=experimental"];
    // The same body is sent many times, and each copy must use memory.
    flags.push("--storage.deduplication-window=0s");
    flags.extend_from_slice(more_flags);
    let mut environment = vec![("TOKIO_WORKER_THREADS", "2")];
    environment.extend_from_slice(variables);
    if !is_long_form() {
        // The gateway purges freed memory from a thread, so its peak depends on the scheduler.
        // Purging at once tests only the charging, and gives the same result on a busy host.
        environment.push(("MIMALLOC_PURGE_DELAY", "0"));
    }
    Gateway::start_in(directory, &config, &flags, &environment)
        .await
        .unwrap()
}

/// Starts a backend that accepts any request, and returns its URL.
async fn start_backend() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let routes = Router::new().fallback(|body: Body| async {
        let mut frames = body.into_data_stream();
        while let Some(Ok(_)) = frames.next().await {}
    });
    tokio::spawn(async { axum::serve(listener, routes).await });
    url
}

async fn is_drained(gateway: &Gateway) -> bool {
    let (_, page) = gateway.get("/metrics").await.unwrap();
    let mut queues = page
        .lines()
        .filter(|line| line.starts_with("corten_queue_items{"));
    queues.all(|line| line.rsplit_once(' ').unwrap().1.parse() == Ok(0.0))
}

/// The peak resident memory without the pages of the executable, which the kernel can reclaim and
/// which are much larger in an unoptimised build.
pub(crate) fn peak_mib(gateway: &Gateway) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", gateway.process.id())).unwrap();
    let kibibytes = |name| {
        let value = status.lines().find_map(|line| line.strip_prefix(name));
        let value = value.unwrap_or_else(|| panic!("the gateway exited: {}", gateway.log()));
        value.trim_end_matches("kB").trim().parse::<u64>().unwrap()
    };
    kibibytes("VmHWM:").saturating_sub(kibibytes("RssFile:")) / 1024
}
