//! Components that run while nobody answers them: what they show, and what reloads do to them.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use corten::graph::{HealthState, Label};
use loadtest::testkit::holds;
use tokio::runtime::Handle;

use crate::{
    SECRET,
    example::Example,
    generated::is_secret,
    node::{Node, each, require, sockets},
    sandbox,
};

/// Reloads in a row. What each of them leaves behind shows as so many more than there were.
const RELOADS: usize = 6;

/// Where metrics are listed, by their names and by older ones.
const PAGES: [&str; 2] = [
    include_str!("../../../docs/operate/monitoring.md"),
    include_str!("../../../docs/operate/renamed.md"),
];

/// Whether the example runs. One that fetches its exports from elsewhere cannot, and its load is refused.
async fn start(node: &Node, example: &Example) -> Result<bool, String> {
    match node.load(example).await {
        Ok(_) => Ok(true),
        Err(why) if why.contains(SECRET) => Err(format!("the load shows a secret: {why}")),
        Err(_) if example.definition.fetches() => Ok(false),
        Err(why) => Err(why),
    }
}

#[test]
fn each_says_how_it_is_and_has_metrics_of_its_own() {
    sandbox::run(async |folder| {
        let mut labels_by_name = BTreeMap::new();
        each(folder, async |node, example| {
            let before = node.metrics();
            if !start(node, example).await? {
                return Ok(());
            }
            let health = async || node.engine.detail(&example.id).await.unwrap().view.health;
            let is_known = async || health().await.state != HealthState::Unknown;
            require(holds(is_known).await, || "its health is unknown".into())?;
            let health = health().await;
            let is_sound =
                health.state != HealthState::Exited && !health.message.contains("panicked");
            require(is_sound, || format!("{health:?}"))?;
            // Of a block without a label there is one in the process.
            let page = node.metrics();
            let before = if example.definition.label == Label::None {
                &page
            } else {
                &before
            };
            check_metrics(before, &page, &mut labels_by_name)
        })
        .await
    });
}

/// Metrics that were not there before are described, say whose they are, and have the labels that they have elsewhere.
fn check_metrics(
    before: &str,
    page: &str,
    labels_by_name: &mut BTreeMap<String, Vec<String>>,
) -> Result<(), String> {
    let known: HashSet<&str> = before.lines().collect();
    let (mut is_new, mut rows) = (false, HashSet::new());
    for line in page.lines() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            let (name, text) = help.split_once(' ').unwrap_or((help, ""));
            is_new = !known.contains(line);
            require(text.len() > 1, || format!("{name} has no description"))?;
            let is_listed = PAGES
                .iter()
                .any(|page| page.contains(&format!("| `{name}")));
            require(is_listed, || {
                format!("docs/operate/monitoring.md lacks {name}: {text}")
            })?;
        }
        let Some((row, _)) = line.rsplit_once(' ').filter(|_| !line.starts_with('#')) else {
            continue;
        };
        require(rows.insert(row), || format!("{row} is shown twice"))?;
        let (name, labels) = row.split_once('{').unwrap_or((row, ""));
        let labels = labels.split("\",").filter_map(|pair| pair.split_once('='));
        let labels: Vec<String> = labels.map(|(name, _)| name.to_owned()).collect();
        let is_owned = labels
            .iter()
            .any(|name| name.starts_with("component") || name == "controller_id");
        require(!is_new || is_owned, || format!("{row} names no component"))?;
        let usual = labels_by_name
            .entry(name.to_owned())
            .or_insert(labels.clone());
        require(*usual == labels, || {
            format!("{row} has {usual:?} elsewhere")
        })?;
    }
    Ok(())
}

#[test]
fn a_reload_touches_what_changed_and_leaves_nothing_behind() {
    sandbox::run(async |folder| each(folder, reload).await);
}

async fn reload(node: &Node, example: &Example) -> Result<(), String> {
    if !start(node, example).await? {
        return Ok(());
    }
    let same = node.load(example).await?;
    let is_untouched =
        same.replaced.is_empty() && same.started.is_empty() && same.stopped.is_empty();
    require(is_untouched, || format!("the same arguments: {same:?}"))?;

    let port = node.engine.port(&example.id).await.unwrap();
    let Some(other) = replacement(node, example).await else {
        let has_none = (example.definition.arguments)().fields.is_empty();
        return require(has_none, || "no other arguments replace it".into());
    };
    let is_same = Arc::ptr_eq(&port, &node.engine.port(&example.id).await.unwrap());
    require(is_same, || {
        "who hands on to it has to be replaced, too".into()
    })?;

    let held = || {
        let tasks = Handle::current().metrics().num_alive_tasks();
        let page = node.metrics();
        let rows = page.lines().filter(|row| !row.contains("_bucket{"));
        [
            ("tasks", tasks),
            ("sockets", sockets()),
            ("rows of metrics", rows.count()),
        ]
    };
    // Some things appear once, such as the count of a first failure.
    node.load(example).await?;
    let before = held();
    for next in [&other, example].into_iter().cycle().take(RELOADS) {
        node.load(next).await?;
    }
    let is_kept = |(before, now): (&(_, usize), (_, usize))| now.1 < before.1 + RELOADS;
    let stays = holds(async || before.iter().zip(held()).all(is_kept)).await;
    require(stays, || {
        format!("{RELOADS} reloads made {:?} of {before:?}", held())
    })?;
    check_metrics(&node.metrics(), &node.metrics(), &mut BTreeMap::new())?;

    // Its account stays in the ledger, and what it has queued is delivered first.
    drop(port);
    let nothing = Example {
        text: String::new(),
        ..example.clone()
    };
    node.load(&nothing).await?;
    let own = format!("component_id=\"{}\"", example.id);
    let is_gone = async || {
        !node.metrics().contains(&own)
            || !node.engine.leaving().await.is_empty() && has_queued(node)
    };
    require(holds(is_gone).await, || {
        "its metrics stay when it is gone".into()
    })
}

fn has_queued(node: &Node) -> bool {
    node.services
        .log()
        .queues()
        .iter()
        .any(|queue| queue.items > 0)
}

/// Runs the example with one argument changed, so that its component is replaced.
async fn replacement(node: &Node, example: &Example) -> Option<Example> {
    // Something of each type; a sample and a module; and the words that the descriptions of arguments offer.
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
        if loaded.is_ok_and(|loaded| loaded.replaced.iter().any(|id| **id == example.id)) {
            return Some(other);
        }
    }
    None
}

#[test]
fn no_secret_is_shown_by_one_that_runs() {
    sandbox::run(async |folder| {
        let mut tried = 0;
        let faults = each(folder, async |node, example| {
            // A plain text is no secret where an argument may be either.
            let planted = example.with(
                |field| is_secret(field) && !field.type_name.contains(" or "),
                SECRET,
            );
            for example in [example.clone()].into_iter().chain(planted) {
                tried += 1;
                let shown = match node.load(&example).await {
                    Ok(_) => format!(
                        "{:?} {}",
                        node.engine.detail(&example.id).await,
                        node.metrics()
                    ),
                    Err(why) => why,
                };
                let leak = shown.lines().find(|line| line.contains(SECRET));
                require(leak.is_none(), || {
                    format!(
                        "{}
shows {leak:?}",
                        example.text
                    )
                })?;
            }
            Ok(())
        })
        .await;
        assert!(tried > 280, "{tried}");
        faults
    });
}
