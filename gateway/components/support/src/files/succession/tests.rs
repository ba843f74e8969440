use std::{collections::BTreeMap, path::Path};

use engine::{batch::MemoryBudget, graph::ComponentContext, telemetry::LogHandle};

use super::*;
use crate::files::FilePositions;

fn start_process(directory: &Path) -> Services {
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    services.open(wal::Wal::open(wal::Options::new(directory)).unwrap());
    services
}

/// Loads configurations in turn. Each lists the IDs of its nodes, in which `@` stands for the type
/// `loki.source.file`. `ID=N` is a source that reads one file up to offset N. Returns the offset at
/// which the last source starts.
async fn last_start(configurations: &[&str], restarts: bool) -> u64 {
    let directory = tempfile::tempdir().unwrap();
    let mut services = start_process(directory.path());
    let key = TailerKey {
        path: "app.log".to_owned(),
        rank: 0,
    };
    let mut running: BTreeMap<String, FilePositions> = BTreeMap::new();
    let mut start = 0;

    for configuration in configurations {
        if restarts {
            running.clear();
            services.wal().commit(Vec::new()).await.unwrap();
            services.wal().clone().close();
            services = start_process(directory.path());
        }
        let text = configuration.replace('@', LOKI_PREFIX);
        let nodes = text.split_whitespace();
        let ids = nodes
            .clone()
            .map(|node| node.split('=').next().unwrap().into());
        services
            .configured()
            .replace(&Arc::default(), ids.collect());
        let _remote = services.remote_graph().hold();
        running.retain(|_, positions| !positions.lease().unwrap().is_removed());

        for (id, offset) in nodes.filter_map(|node| node.split_once('=')) {
            running.remove(id);
            let ctx = ComponentContext::alone(id, services.clone());
            let positions = FilePositions::open(&ctx, id).await.unwrap();
            positions.first_run(1).unwrap();
            if let Predecessor::Stopped(store) = positions.find_predecessor(&key) {
                positions.copy_position(&store, &key).unwrap();
            }
            let position = positions
                .lease()
                .unwrap()
                .positions()
                .for_key(key.number())
                .unwrap();
            start = FilePositions::at(&position).map_or(0, |saved| saved.offset);
            position.set([1, 1, offset.parse().unwrap(), 0, 0]);
            running.insert(id.to_owned(), positions);
        }
    }
    start
}

#[tokio::test]
async fn only_a_successor_copies_positions() {
    let cases: [(&[&str], u64); 13] = [
        (&["@a=1", "@b=2"], 1),
        (&["@a=1", "", "m.x m.x/@a=2"], 1),
        (&["@a=1", "@b=2", "@a=3"], 2),
        // The restored source stops while it still has its old position.
        (&["@a=1", "@b=2", "@a=1", "@c=3"], 2),
        (&["@a=1", "@b=2", "@c=3", "@a=4"], 3),
        (&["@a=1 @b=5", "@b=6 @c=2"], 1),
        (&["@a=1 @b=5", "@c=6 @d=6"], 1),
        (&["@a=1 @b=2", "@b=5", "@c=6"], 5),
        (&["@a=1", "otelcol.receiver.filelog.a=2"], 0),
        (&["@a=1", "@a @b=2"], 0),
        (&["@a=1", "@b=2", "@b=3 @c=4"], 0),
        (&["@a=1 @b=5", "@a=2"], 1),
        (&["@a=1 @b=2", "@b=5", "@a=6"], 1),
    ];
    for (configurations, expected) in cases {
        for restarts in [false, true] {
            let start = last_start(configurations, restarts).await;
            assert_eq!(start, expected, "{configurations:?}, restarts: {restarts}");
        }
    }
}

#[tokio::test]
async fn module_that_has_not_loaded_is_not_removed() {
    for (configurations, expected) in [
        (["remotecfg/@a=1", "@b=2"], 0),
        (["remotecfg/@a=1", "remotecfg/@b=2"], 1),
        (["foreach.x/1/@a=1", "foreach.x @b=2"], 0),
        (["foreach.x/1/@a=1", "foreach.x foreach.x/2/@a=2"], 1),
    ] {
        assert_eq!(
            last_start(&configurations, true).await,
            expected,
            "{configurations:?}"
        );
    }
}

#[tokio::test]
async fn replacements_inherit_the_last_search_and_old_sources_are_evicted() {
    let directory = tempfile::tempdir().unwrap();
    let services = start_process(directory.path());
    let ids = ["a", "b", "c"].map(|label| format!("{LOKI_PREFIX}{label}"));
    let mut searches = Vec::new();
    for id in &ids {
        services
            .configured()
            .replace(&Arc::default(), [Arc::from(id.as_str())].into());
        let ctx = ComponentContext::alone(id, services.clone());
        searches.push(FilePositions::open(&ctx, id).await.unwrap().last_search());
    }
    assert_eq!(searches, [searches[0]; 3]);

    services
        .shared_state::<Mutex<FileSources>>()
        .lock()
        .evict_removed(1);
    let stored = stored_components(&services).unwrap();
    assert_eq!(ids.map(|id| stored.contains(&id)), [false, true, true]);
}
