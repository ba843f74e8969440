//! Scrape targets that record which node scraped them.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{Path, State},
    http::{HeaderMap, header::AUTHORIZATION},
    routing::get,
};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Several targets on one port, each with its own path.
pub(crate) struct MockTargets {
    pub(crate) address: SocketAddr,
    targets: Shared,
}

type Shared = Arc<Mutex<Vec<MockTarget>>>;

#[derive(Clone, Default)]
struct MockTarget {
    /// The bearer token of each scrape, which identifies the node.
    scrapers: Vec<String>,
    scrape_times: Vec<Instant>,
    extra_series: u64,
    has_removed_passing: bool,
}

impl MockTargets {
    pub(crate) async fn start(count: usize) -> Self {
        let targets = Arc::new(Mutex::new(vec![MockTarget::default(); count]));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = Router::new()
            .route("/{number}", get(respond))
            .with_state(targets.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self { address, targets }
    }

    /// The targets as the items of a configuration list.
    pub(crate) fn list(&self) -> String {
        let address = self.address;
        let target = |number| {
            format!(
                "\t\t{{\"__address__\" = \"{address}\", \"__metrics_path__\" = \"/{number}\", \
                 \"number\" = \"{number}\"}},\n"
            )
        };
        (0..self.targets.lock().len()).map(target).collect()
    }

    /// The nodes that scraped each target since the last reset, in order.
    pub(crate) fn scrapers(&self) -> Vec<Vec<String>> {
        let targets = self.targets.lock();
        targets
            .iter()
            .map(|target| target.scrapers.clone())
            .collect()
    }

    pub(crate) fn reset_scrapers(&self) {
        for target in self.targets.lock().iter_mut() {
            target.scrapers.clear();
        }
    }

    /// The duration of each run of `count` consecutive scrapes of a target.
    pub(crate) fn spans_of_scrapes(&self, count: usize) -> Vec<Duration> {
        let targets = self.targets.lock();
        let runs = targets
            .iter()
            .flat_map(|target| target.scrape_times.windows(count));
        runs.map(|times| times[count - 1] - times[0]).collect()
    }

    /// Keeps only the time of each target's latest scrape.
    pub(crate) fn forget_older_scrapes(&self) {
        for target in self.targets.lock().iter_mut() {
            target.scrape_times = target.scrape_times.pop().into_iter().collect();
        }
    }

    /// Adds series to one target.
    pub(crate) fn grow(&self, number: usize, series: u64) {
        self.targets.lock()[number].extra_series = series;
    }

    /// Removes the series `passing` from all targets.
    pub(crate) fn end_passing(&self) {
        for target in self.targets.lock().iter_mut() {
            target.has_removed_passing = true;
        }
    }
}

async fn respond(
    State(targets): State<Shared>,
    Path(number): Path<usize>,
    headers: HeaderMap,
) -> String {
    let target = &mut targets.lock()[number];
    let scraper = headers[AUTHORIZATION].to_str().unwrap();
    target.scrapers.push(scraper.to_owned());
    target.scrape_times.push(Instant::now());

    let count = target.scrapers.len();
    let mut text = format!("# TYPE answered counter\nanswered_total {count}\n");
    if !target.has_removed_passing {
        text.push_str("passing 1\n");
    }
    for number in 0..target.extra_series {
        text.push_str(&format!("more{{number=\"{number}\"}} 1\n"));
    }
    text
}
