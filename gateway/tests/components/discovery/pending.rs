//! Discovery without a result differs from discovery that has found nothing.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use test_support::eventually;

use crate::discovery::graph::{MockServer, TestGraph, json, status, updates};

const CONFIG: &str = r#"
discovery.http "first" {
    url              = "URL"
    refresh_interval = "20ms"
}
declare "filter" {
    argument "targets" { }
    discovery.relabel "inner" { targets = argument.targets.value }
    export "output" { value = discovery.relabel.inner.output }
}
filter "all" { targets = array.concat(discovery.http.first.targets, [{a = "b"}]) }
test.sink "pending" { targets = filter.all.output }
test.sink "independent" { targets = [] }
"#;

#[tokio::test]
async fn pending_discovery_passes_through_concat_relabeling_and_modules() {
    let is_up = Arc::new(AtomicBool::new(false));
    let responds = is_up.clone();
    let server = MockServer::start(move |_| {
        if responds.load(Ordering::Relaxed) {
            json("[]")
        } else {
            status(503)
        }
    })
    .await;
    let config = CONFIG.replace("URL", &server.url);
    let graph = TestGraph::run(&config).await;
    eventually(async || server.requests().len() > 1).await;
    graph.load(&config).await;
    assert_eq!(updates("pending"), [(1, true)]);

    is_up.store(true, Ordering::Relaxed);
    eventually(async || updates("pending") == [(1, true), (1, false)]).await;

    // New arguments may select other targets, so an edited component is pending, as a renamed one is.
    for (old, new) in [("20ms", "30ms"), ("first", "second")] {
        let earlier = updates("pending").len();
        is_up.store(false, Ordering::Relaxed);
        graph.load(&config.replace(old, new)).await;
        assert_eq!(updates("pending")[earlier..], [(1, true)]);
        is_up.store(true, Ordering::Relaxed);
        eventually(async || updates("pending")[earlier..] == [(1, true), (1, false)]).await;
    }
    assert_eq!(updates("independent"), [(0, false)]);
}

#[tokio::test]
async fn failed_reload_applies_no_update() {
    let empty = "discovery.relabel \"a\" { targets = [] }\n\
        test.sink \"atomic\" { targets = discovery.relabel.a.output }\n";
    let changed = empty.replace("[]", "[{a = \"b\"}]");
    let graph = TestGraph::run(empty).await;

    graph
        .fail_to_load(&format!("{changed}discovery.http \"invalid\" {{ }}"))
        .await;
    graph.load(empty).await;
    assert_eq!(updates("atomic"), [(0, false)]);

    graph.load(&changed).await;
    assert_eq!(updates("atomic"), [(0, false), (1, false)]);
}
