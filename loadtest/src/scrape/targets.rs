//! Mock scrape targets on one port, one per path.

use std::{
    convert::Infallible,
    fmt::Write,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use parking_lot::Mutex;
use tokio::{net::TcpListener, time::Instant};

use super::gaps::{ScrapeEvent, ScrapeGaps};
use crate::{Error, error::ErrorContext};

/// Series per metric family, so that TYPE and HELP lines are realistically frequent.
const FAMILY: usize = 10;

/// A set of running targets.
pub(crate) struct MockTargets {
    address: SocketAddr,
    series: usize,
    /// The scrapes of each target, in order.
    scrapes: Box<[Mutex<Vec<ScrapeEvent>>]>,
    /// The number of samples served.
    served: AtomicU64,
    stopped: AtomicBool,
}

impl MockTargets {
    pub(crate) async fn start(
        address: SocketAddr,
        count: usize,
        series: usize,
    ) -> Result<Arc<Self>, Error> {
        let listener = TcpListener::bind(address)
            .await
            .context(|| format!("listen on {address}"))?;
        let targets = Arc::new(Self {
            address,
            series,
            scrapes: (0..count).map(|_| Mutex::default()).collect(),
            served: AtomicU64::new(0),
            stopped: AtomicBool::new(false),
        });
        tokio::spawn(accept_connections(listener, Arc::clone(&targets)));
        Ok(targets)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(super) fn served(&self) -> u64 {
        self.served.load(Ordering::Relaxed)
    }

    /// Stops serving samples.
    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// Returns the scrape gaps since `since`, given the expected `interval`.
    pub(crate) fn measure_gaps(&self, interval: Duration, since: Instant) -> ScrapeGaps {
        let scrapes: Vec<_> = self
            .scrapes
            .iter()
            .map(|scrapes| scrapes.lock().clone())
            .collect();
        ScrapeGaps::new(
            scrapes.iter().map(Vec::as_slice),
            interval,
            since,
            Instant::now(),
        )
    }

    /// Returns each target's path and `instance` label.
    pub(crate) fn paths(&self) -> impl Iterator<Item = (String, String)> {
        (0..self.scrapes.len()).map(|number| (format!("/{number}"), format!("target-{number}")))
    }

    fn respond(&self, request: &Request<Incoming>, by: IpAddr) -> Response<Full<Bytes>> {
        let number = request.uri().path().strip_prefix('/');
        let number = number.and_then(|number| number.parse::<usize>().ok());
        let scrapes = number.and_then(|number| self.scrapes.get(number));
        let is_open = !self.stopped.load(Ordering::Relaxed);
        let Some(scrapes) = scrapes.filter(|_| is_open) else {
            let mut response = Response::new(Full::default());
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            return response;
        };
        let at = Instant::now();
        scrapes.lock().push(ScrapeEvent { at, by });
        let round = self.served.fetch_add(self.series as u64, Ordering::Relaxed);
        let mut response = Response::new(Full::from(render_page(self.series, round)));
        let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
        response.headers_mut().insert(header::CONTENT_TYPE, kind);
        response
    }
}

/// Returns an exposition of `series` series, whose values grow with `round`.
fn render_page(series: usize, round: u64) -> String {
    let mut text = String::with_capacity(series * 110);
    for number in 0..series {
        let family = number / FAMILY;
        let member = number % FAMILY;
        // Writing to a String cannot fail.
        if member == 0 {
            let _ = writeln!(
                text,
                "# HELP load_requests_{family}_total Requests of kind {family}."
            );
            let _ = writeln!(text, "# TYPE load_requests_{family}_total counter");
        }
        let value = round + number as u64;
        let _ = writeln!(
            text,
            "load_requests_{family}_total{{code=\"200\",handler=\"/api/v1/handler/{member}\",\
             method=\"GET\",zone=\"eu-west-1\"}} {value}"
        );
    }
    text
}

async fn accept_connections(listener: TcpListener, targets: Arc<MockTargets>) {
    loop {
        // An accept error concerns only that connection.
        let Ok((stream, from)) = listener.accept().await else {
            continue;
        };
        let targets = Arc::clone(&targets);
        let service = service_fn(move |request| {
            let response = targets.respond(&request, from.ip());
            async move { Ok::<_, Infallible>(response) }
        });
        tokio::spawn(async move {
            let server = auto::Builder::new(TokioExecutor::new());
            // Connection errors are the client's concern.
            drop(server.serve_connection(TokioIo::new(stream), service).await);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exposition_has_the_requested_series_count() {
        let text = render_page(25, 7);
        let samples: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(samples.len(), 25);
        assert!(samples[24].starts_with("load_requests_2_total{") && samples[24].ends_with(" 31"));
        assert_eq!(text.lines().count(), 25 + 2 * 3);
    }
}
