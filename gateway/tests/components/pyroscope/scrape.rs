//! `pyroscope.scrape` against mock Go pprof endpoints.

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

use axum::{
    Router,
    extract::{Path, RawQuery, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::get,
};
use test_support::{
    ReceiverGateway, free_port,
    pyroscope::{PprofProfile, Pyroscope, ReceivedProfile, ResponseMode},
};

/// A target whose allocations grow by ten with each scrape.
async fn start_target() -> String {
    let scrapes = Arc::new(AtomicI64::new(0));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let router = Router::new()
        .route("/debug/pprof/{kind}", get(serve_profile))
        .with_state(scrapes);
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

async fn serve_profile(
    State(scrapes): State<Arc<AtomicI64>>,
    Path(kind): Path<String>,
    RawQuery(query): RawQuery,
) -> Response {
    let profile = match kind.as_str() {
        "allocs" => {
            let scrape = scrapes.fetch_add(1, Ordering::Relaxed) + 1;
            PprofProfile::allocations(scrape, 1000 + 10 * scrape, 5000 + 100 * scrape)
        }
        "profile" => {
            assert_eq!(query.as_deref(), Some("seconds=1"));
            PprofProfile::allocations(1, 7, 8)
        }
        "goroutine" => return (StatusCode::OK, "goroutine profile: total 7\n").into_response(),
        _ => return StatusCode::NOT_FOUND.into_response(),
    };
    profile.packed().into_response()
}

fn config(target: &str, pyroscope: &str) -> String {
    format!(
        "pyroscope.scrape \"all\" {{
            targets = [{{\"__address__\" = \"{target}\", \"service_name\" = \"shop\"}}]
            forward_to = [pyroscope.write.out.receiver]
            scrape_interval = \"2s\"
            profiling_config {{
                profile.block {{ enabled = false }}
            }}
        }}
        pyroscope.write \"out\" {{
            endpoint {{
                url = \"http://{pyroscope}\"
                min_backoff_period = \"50ms\"
                max_backoff_period = \"200ms\"
            }}
        }}"
    )
}

#[tokio::test]
async fn scrapes_each_profile_type_and_sends_deltas_once() {
    let directory = tempfile::tempdir().unwrap();
    let (pyroscope, address) = Pyroscope::start().await;
    let target = start_target().await;
    pyroscope.set(ResponseMode::Down);
    let gateway =
        ReceiverGateway::start(directory.path(), &config(&target, &address), free_port()).await;
    pyroscope
        .until(|pyroscope| pyroscope.answered(503) > 4)
        .await;
    pyroscope.set(ResponseMode::Well);
    let of = |name: &str, delta: &str| {
        format!(
            "{delta}__name__={name},instance={target},otel.scope.name=corten/pyroscope.scrape,\
             otel.scope.version={},service_name=shop",
            env!("CARGO_PKG_VERSION")
        )
    };
    let memory = of("memory", "__delta__=false,");
    let cpu = of("process_cpu", "");
    pyroscope
        .until(|pyroscope| pyroscope.times(&memory).len() >= 3)
        .await;
    for arrived in pyroscope.stream("", &memory) {
        let ReceivedProfile::Pushed(profile) = arrived else {
            panic!()
        };
        assert_eq!(
            profile.values(),
            [10, 100],
            "the delta since the previous scrape"
        );
    }
    let times = pyroscope.times(&memory);
    let expected: Vec<i64> = (2..).take(times.len()).collect();
    assert_eq!(
        times, expected,
        "all scrapes but the first, including those during the outage"
    );
    let Some(ReceivedProfile::Pushed(profile)) = pyroscope.stream("", &cpu).pop() else {
        panic!("{:?}", pyroscope.names())
    };
    assert_eq!(profile.values(), [7, 8]);
    assert_eq!(pyroscope.names().len(), 2, "{:?}", pyroscope.names());

    let page = gateway
        .page("/api/v0/web/components/pyroscope.scrape.all")
        .await;
    for words in [
        "server returned HTTP status 404",
        "the profile is truncated",
        "up",
    ] {
        assert!(page.contains(words), "{words}: {page}");
    }
    assert!(
        gateway
            .wait_for_text(
                "/metrics",
                "pyroscope_scrape_targets{component_id=\"pyroscope.scrape.all\",component_path=\"/\"} 4"
            )
            .await
    );
}
