//! Checks the dependencies between the modules of the gateway and the engine.

use std::{collections::BTreeSet, fs, path::Path};

/// Each module, with the modules that it may depend on.
const LAYERS: &[(&str, &[&str])] = &[
    ("batch", &[]),
    ("discovery", &["relabel", "telemetry", "text"]),
    ("error", &[]),
    ("panic", &[]),
    ("relabel", &[]),
    ("source_map", &["graph"]),
    ("states", &[]),
    ("task", &[]),
    ("telemetry", &[]),
    ("text", &[]),
    ("trace_tracker", &["batch", "ledger"]),
    ("net", &["batch", "states", "telemetry"]),
    ("cluster", &["batch", "net", "panic", "telemetry"]),
    ("ledger", &["batch", "telemetry"]),
    ("storage", &["telemetry"]),
    ("tenancy", &["batch", "cluster", "telemetry"]),
    (
        "services",
        &[
            "batch",
            "cluster",
            "ledger",
            "net",
            "storage",
            "telemetry",
            "tenancy",
            "text",
            "trace_tracker",
        ],
    ),
    (
        "graph",
        &[
            "batch",
            "cluster",
            "discovery",
            "net",
            "panic",
            "services",
            "states",
            "telemetry",
            "tenancy",
            "trace_tracker",
        ],
    ),
    (
        "delivery",
        &[
            "batch",
            "cluster",
            "graph",
            "ledger",
            "net",
            "services",
            "telemetry",
            "tenancy",
            "trace_tracker",
        ],
    ),
    (
        "ingest",
        &[
            "batch",
            "cluster",
            "delivery",
            "graph",
            "ledger",
            "net",
            "services",
            "telemetry",
            "tenancy",
        ],
    ),
    (
        "stateful",
        &[
            "batch", "cluster", "delivery", "graph", "ingest", "ledger", "services",
        ],
    ),
    ("alloy", &["graph", "registry"]),
    ("registry", &["alloy", "batch", "graph"]),
    ("test_mode", &["batch", "graph", "registry"]),
    ("batch_items", &["batch"]),
    ("selector", &["relabel"]),
    ("label_sets", &["batch", "batch_items", "graph", "selector"]),
    ("usage", &["batch", "graph"]),
    ("query_check", &["graph", "relabel"]),
    (
        "app",
        &[
            "alloy",
            "batch",
            "cluster",
            "delivery",
            "graph",
            "label_sets",
            "ledger",
            "net",
            "query_check",
            "registry",
            "services",
            "source_map",
            "telemetry",
            "test_mode",
            "usage",
        ],
    ),
    (
        "admin",
        &[
            "app",
            "batch",
            "batch_items",
            "cluster",
            "delivery",
            "discovery",
            "graph",
            "label_sets",
            "ledger",
            "lsp",
            "net",
            "reference",
            "relabel",
            "selector",
            "services",
            "telemetry",
            "tenancy",
            "trace_tracker",
            "usage",
        ],
    ),
    ("cli", &["batch", "graph", "net", "telemetry"]),
    ("reference", &["alloy", "cli", "graph", "registry"]),
    ("lsp", &["app", "graph", "reference", "registry"]),
    (
        "commands",
        &[
            "admin",
            "alloy",
            "app",
            "batch",
            "cli",
            "cluster",
            "delivery",
            "graph",
            "ingest",
            "lsp",
            "net",
            "query_check",
            "reference",
            "registry",
            "services",
            "source_map",
            "telemetry",
            "test_mode",
        ],
    ),
];

#[test]
fn modules_depend_only_on_lower_layers() {
    let crates = ["src", "engine/src"].map(|root| Path::new(env!("CARGO_MANIFEST_DIR")).join(root));
    let mut violations = Vec::new();
    for (module, allowed) in LAYERS {
        let mut text = String::new();
        for root in &crates {
            let file = root.join(format!("{module}.rs"));
            if file.exists() {
                text.push_str(&fs::read_to_string(&file).unwrap());
            }
            read_sources(&root.join(module), &mut text);
        }
        assert!(!text.is_empty(), "{module} does not exist");
        for used in find_used_modules(&text) {
            // `boxed` is an attribute macro, and every layer returns errors and starts tasks.
            let is_shared = used == "boxed" || used == "error" || used == "task";
            if !is_shared && used != *module && !allowed.contains(&used.as_str()) {
                violations.push(format!("{module} uses {used}"));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn foundations_depend_on_no_other_gateway_crate() {
    let gateway_crates = include_str!("../../../../Cargo.toml")
        .lines()
        .filter_map(|line| Some(line.split_once(" = { path = \"gateway/")?.0));
    let manifests = [
        include_str!("../../../libs/gocompat/Cargo.toml"),
        include_str!("../../../libs/transport/Cargo.toml"),
    ];
    let dependencies: BTreeSet<_> = manifests
        .iter()
        .flat_map(|manifest| manifest.lines())
        .filter_map(|line| line.split(['.', ' ']).next())
        .collect();

    for name in gateway_crates {
        assert!(
            !dependencies.contains(name),
            "gocompat or transport depends on {name}"
        );
    }
}

#[test]
fn every_module_has_its_layer() {
    let libraries = [
        include_str!("../../../src/lib.rs"),
        include_str!("../../../engine/src/lib.rs"),
    ];
    let modules = libraries
        .iter()
        .flat_map(|library| library.lines())
        .filter_map(|line| line.strip_prefix("pub mod ")?.strip_suffix(';'));
    for module in modules {
        assert!(
            LAYERS.iter().any(|(name, _)| *name == module),
            "{module} has no layer"
        );
    }
}

fn read_sources(directory: &Path, text: &mut String) {
    let Ok(entries) = fs::read_dir(directory) else {
        return;
    };
    for entry in entries {
        let path = entry.expect("the sources can be listed").path();
        if path.file_stem().is_some_and(|stem| stem == "tests") {
            continue;
        }
        if path.is_dir() {
            read_sources(&path, text);
        } else if path.extension().is_some_and(|end| end == "rs") {
            text.push_str(&fs::read_to_string(&path).expect("the sources can be read"));
        }
    }
}

/// The first path segment after each `crate::`, including inside braces.
fn find_used_modules(text: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for rest in text.split("crate::").skip(1) {
        if let Some(group) = rest.strip_prefix('{') {
            let mut depth = 0;
            let mut word = String::new();
            let mut first = true;
            for character in group.chars() {
                match character {
                    '{' => depth += 1,
                    '}' if depth == 0 => break,
                    '}' => depth -= 1,
                    ',' if depth == 0 => first = true,
                    _ if depth > 0 => continue,
                    _ => {}
                }
                if first && (character.is_alphanumeric() || character == '_') {
                    word.push(character);
                } else if !word.is_empty() {
                    names.insert(std::mem::take(&mut word));
                    first = false;
                }
            }
            if !word.is_empty() {
                names.insert(word);
            }
        } else {
            let end = rest
                .find(|c: char| !c.is_alphanumeric() && c != '_')
                .unwrap_or(rest.len());
            names.insert(rest[..end].to_owned());
        }
    }

    names.remove("");
    names
}

#[test]
fn log_level_applies_to_every_crate_that_logs() {
    let gateway = Path::new(env!("CARGO_MANIFEST_DIR"));
    let filter = fs::read_to_string(gateway.join("engine/src/telemetry/logs.rs")).unwrap();
    for parent in [
        ".",
        "components",
        "components/otelcol",
        "components/prometheus",
        "libs",
    ] {
        for entry in fs::read_dir(gateway.join(parent)).unwrap() {
            let entry = entry.unwrap();
            let manifest = fs::read_to_string(entry.path().join("Cargo.toml")).unwrap_or_default();
            if manifest.contains("\ntracing") {
                let name = manifest
                    .lines()
                    .find_map(|line| line.strip_prefix("name = "));
                let name = name.unwrap().replace('-', "_");
                assert!(filter.contains(&name), "add {name} to OWN in logs.rs");
            }
        }
    }
}
