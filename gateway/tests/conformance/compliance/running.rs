//! Health, metrics and reloads of running components whose remote services do not respond.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use corten::graph::{HealthState, LabelRequirement};
use test_support::wait_until;
use tokio::runtime::Handle;

use crate::compliance::{
    SECRET,
    example::ReferenceExample,
    generated::is_secret,
    node::{TestNode, check_each_example, check_every_nth_example, count_sockets, require},
    sandbox,
};

/// Consecutive reloads. A leak in each reload shows up as an increase of at least this much.
const RELOADS: usize = 6;

/// The rounds of reloads that must all show such an increase.
const LEAK_ROUNDS: usize = 3;

/// The pages that list metric names.
const PAGES: [&str; 2] = [
    include_str!("../../../../docs/reference/topics/upstream-metrics.md"),
    include_str!("../../../../docs/reference/topics/metrics.md"),
];

/// Starts the example. Returns false if it cannot load because it fetches its exports from a remote
/// service.
async fn start_example(node: &TestNode, example: &ReferenceExample) -> Result<bool, String> {
    match node.load(example).await {
        Ok(_) => Ok(true),
        Err(error) if error.contains(SECRET) => {
            Err(format!("the load error contains a secret: {error}"))
        }
        Err(_) if example.definition.fetches() => Ok(false),
        Err(error) => Err(error),
    }
}

#[test]
#[ignore = "long"]
fn each_component_reports_health_and_own_metrics() {
    sandbox::run(async |directory| {
        let mut labels_by_name = BTreeMap::new();
        check_each_example(directory, async |node, example| {
            let before = node.metrics();
            if !start_example(node, example).await? {
                return Ok(());
            }
            let health = async || node.engine.detail(&example.id).await.unwrap().view.health;
            let is_known = async || health().await.state != HealthState::Unknown;
            require(wait_until(is_known).await, || {
                "its health is unknown".into()
            })?;
            let health = health().await;
            let is_sound =
                health.state != HealthState::Exited && !health.message.contains("panicked");
            require(is_sound, || format!("{health:?}"))?;
            check_listeners(node).await?;
            // A block without a label is a singleton, so its metrics need no component label.
            let page = node.metrics();
            let before = if example.definition.label == LabelRequirement::None {
                &page
            } else {
                &before
            };
            check_metrics(before, &page, &mut labels_by_name)
        })
        .await
    });
}

#[test]
#[ignore = "long"]
fn each_source_publishes_a_state() {
    sandbox::run(async |directory| {
        let mut sources = 0;
        let faults = check_each_example(directory, async |node, example| {
            if !example.definition.is_source() || !start_example(node, example).await? {
                return Ok(());
            }
            sources += 1;
            let has_state = async || {
                let view = node.engine.detail(&example.id).await.unwrap().view;
                // The error of a source that cannot run at all is its health.
                !view.states.all().is_empty() || view.health.state == HealthState::Unhealthy
            };
            require(wait_until(has_state).await, || {
                "it publishes no state; see ComponentContext::states".into()
            })
        })
        .await;
        assert!(sources > 100, "{sources}");
        faults
    });
}

/// A reload can check only the listen addresses that a component declares.
async fn check_listeners(node: &TestNode) -> Result<(), String> {
    let declared = node.engine.listen_addresses().await;
    let open = node.services.listeners().addresses();
    require(
        open.iter().all(|address| declared.contains(address)),
        || format!("it listens on {open:?}, but listen_addresses returns {declared:?}"),
    )
}

/// Checks that new metrics have help text, are documented, identify their component and have
/// consistent labels.
fn check_metrics(
    before: &str,
    page: &str,
    labels_by_name: &mut BTreeMap<String, Vec<String>>,
) -> Result<(), String> {
    let known: HashSet<&str> = before.lines().collect();
    let mut is_new = false;
    let mut rows = HashSet::new();
    for line in page.lines() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            let (name, text) = help.split_once(' ').unwrap_or((help, ""));
            is_new = !known.contains(line);
            require(text.len() > 1, || format!("{name} has no description"))?;
            let is_listed = PAGES
                .iter()
                .any(|page| page.contains(&format!("| `{name}")));
            require(is_listed, || {
                format!("docs/reference/topics/metrics.md lacks {name}: {text}")
            })?;
        }

        let Some((row, _)) = line.rsplit_once(' ').filter(|_| !line.starts_with('#')) else {
            continue;
        };
        require(rows.insert(row), || format!("{row} is exposed twice"))?;
        let (name, labels) = row.split_once('{').unwrap_or((row, ""));
        let labels = labels.split("\",").filter_map(|pair| pair.split_once('='));
        let labels: Vec<String> = labels.map(|(name, _)| name.to_owned()).collect();

        // Listeners belong to the node and outlive reloads, so their address identifies them.
        let is_owned = labels.iter().any(|name| {
            name.starts_with("component") || name == "controller_id" || name == "listener"
        });
        require(!is_new || is_owned, || {
            format!("{row} has no component label")
        })?;
        let expected = labels_by_name
            .entry(name.to_owned())
            .or_insert(labels.clone());
        require(*expected == labels, || {
            format!("{row} has the labels {expected:?} elsewhere")
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "long"]
fn reload_replaces_only_changed_components_without_leaks() {
    sandbox::run(async |directory| check_every_nth_example(directory, 6, check_reload).await);
}

async fn check_reload(node: &TestNode, example: &ReferenceExample) -> Result<(), String> {
    if !start_example(node, example).await? {
        return Ok(());
    }
    let same = node.load(example).await?;
    let is_untouched = same.replaced.is_empty()
        && same.updated.is_empty()
        && same.started.is_empty()
        && same.stopped.is_empty();
    require(is_untouched, || {
        format!("a reload with the same arguments changed the graph: {same:?}")
    })?;

    let port = node.engine.port(&example.id).await.unwrap();
    let Some(other) = load_replacement(node, example).await else {
        let has_none = (example.definition.arguments)().fields.is_empty();
        return require(has_none, || "no change of arguments replaces it".into());
    };
    let is_same = Arc::ptr_eq(&port, &node.engine.port(&example.id).await.unwrap());
    require(is_same, || "replacing it also replaced its port".into())?;

    let held = || {
        let tasks = Handle::current().metrics().num_alive_tasks();
        let page = node.metrics();
        let rows = page.lines().filter(|row| !row.contains("_bucket{"));
        [
            ("tasks", tasks),
            ("sockets", count_sockets()),
            ("metric series", rows.count()),
        ]
    };
    // Some resources are created only once and at any time, such as the counter for a first
    // failure. A leak shows in every round.
    node.load(example).await?;
    for round in 1..=LEAK_ROUNDS {
        let before = held();
        for next in [&other, example].into_iter().cycle().take(RELOADS) {
            node.load(next).await?;
        }
        let is_stable = |(before, now): (&(_, usize), (_, usize))| now.1 < before.1 + RELOADS;
        if wait_until(async || before.iter().zip(held()).all(is_stable)).await {
            break;
        }
        require(round < LEAK_ROUNDS, || {
            let held = held();
            format!("after {RELOADS} more reloads it holds {held:?}, up from {before:?}")
        })?;
    }
    check_metrics(&node.metrics(), &node.metrics(), &mut BTreeMap::new())?;

    // Its ledger counts remain, and its queued data is delivered before it is removed.
    drop(port);
    let nothing = ReferenceExample {
        text: String::new(),
        ..example.clone()
    };
    node.load(&nothing).await?;
    let own = format!("component_id=\"{}\"", example.id);
    let is_gone = async || {
        !node.metrics().contains(&own)
            || !node.engine.leaving().await.is_empty() && has_queued(node)
    };
    // Published exports can contain its port, and hold it until the engine has processed them.
    let is_gone = tokio::select! {
        is_gone = wait_until(is_gone) => is_gone,
        () = node.engine.follow() => false,
    };
    require(is_gone, || "its metrics remain after it was removed".into())
}

fn has_queued(node: &TestNode) -> bool {
    node.services
        .wal()
        .queues()
        .iter()
        .any(|queue| queue.items > 0)
}

/// Runs the example with one argument changed, so that its component is replaced or updated.
async fn load_replacement(node: &TestNode, example: &ReferenceExample) -> Option<ReferenceExample> {
    // Try a value of each type, a sample, a module, and the keywords in the arguments'
    // descriptions.
    let fields = &(example.definition.arguments)().fields;
    let offered = fields.iter().flat_map(|field| {
        let named = field.doc.split('`').skip(1).step_by(2);
        named.chain(field.keywords.iter().copied())
    });
    let texts = ["x", "false", "x 1", "declare \"x\" { }"]
        .into_iter()
        .chain(offered);
    for other in texts.flat_map(|text| example.with(|_| true, text)) {
        let loaded = node.load(&other).await;
        if loaded.is_ok_and(|loaded| {
            loaded
                .replaced
                .iter()
                .chain(&loaded.updated)
                .any(|id| **id == example.id)
        }) {
            return Some(other);
        }
    }
    None
}

#[test]
#[ignore = "long"]
fn running_components_expose_no_secrets() {
    sandbox::run(async |directory| {
        let mut tried = 0;
        let faults = check_each_example(directory, async |node, example| {
            // If an argument accepts a string or a secret, a plain string is not treated as secret.
            let planted = example.with(
                |field| is_secret(field) && !field.type_name.contains(" or "),
                SECRET,
            );
            for example in [example.clone()].into_iter().chain(planted) {
                tried += 1;
                let exposed = match node.load(&example).await {
                    Ok(_) => format!(
                        "{:?} {}",
                        node.engine.detail(&example.id).await.map(|detail| {
                            let bodies = [detail.arguments, detail.exports, detail.debug_info];
                            let json = syntax::status::statements_to_json(&bodies.concat());
                            (detail.view, detail.healths, json)
                        }),
                        node.metrics()
                    ),
                    Err(error) => error,
                };
                let leak = exposed.lines().find(|line| line.contains(SECRET));
                require(leak.is_none(), || {
                    format!("{} exposes {leak:?}", example.text)
                })?;
            }
            Ok(())
        })
        .await;

        assert!(tried > 280, "{tried}");
        faults
    });
}

#[test]
#[ignore = "long"]
fn every_component_reloads_without_leaks() {
    sandbox::run(async |directory| check_each_example(directory, check_reload).await);
}
