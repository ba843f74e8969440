//! Checks that `docs/reference` is up to date, and that the metrics page lists all metrics.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use corten::{reference, registry::TABLE};
use syntax::{FieldKind, Schema, SourceFile};

#[test]
fn reference_is_up_to_date() {
    let directory = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference"));
    let files = fs::read_dir(directory).expect("docs/reference is missing: run `make docs`");
    let found: BTreeMap<String, String> = files
        .map(|file| file.unwrap().path())
        // Topic pages are written by hand.
        .filter(|path| !path.ends_with("topics"))
        .map(|path| {
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            (name, fs::read_to_string(&path).unwrap())
        })
        .collect();

    for (name, page) in reference::pages() {
        let there = found.get(&name);
        assert!(
            there.is_some(),
            "docs/reference/{name} is missing: run `make docs`"
        );
        assert!(
            there == Some(&page),
            "docs/reference/{name} is stale: run `make docs`"
        );
    }

    let pages = reference::pages();
    for name in found.keys() {
        let known = pages.iter().any(|(page, _)| page == name);
        assert!(
            known,
            "docs/reference/{name} has no component: run `make docs`"
        );
    }
}

#[test]
fn every_page_has_summary_usage_and_arguments() {
    for definition in TABLE.iter() {
        let name = definition.name;
        let page = reference::component(definition);
        let mut lines = page.lines();
        assert_eq!(lines.next(), Some(format!("# {name}").as_str()));
        let summary = reference::summary(definition);
        assert!(
            summary.ends_with('.') && summary.len() > 20,
            "{name}: {summary:?}"
        );

        let usage = page
            .split("## Usage\n\n```alloy\n")
            .nth(1)
            .unwrap()
            .split("```")
            .next()
            .unwrap();
        let (file, diagnostics) = syntax::parse(&SourceFile::new(name, usage));
        assert!(diagnostics.is_empty(), "{}", diagnostics.render());
        assert_eq!(syntax::print(&file), usage, "{name}");

        for field in &(definition.arguments)().fields {
            assert!(
                !field.doc.is_empty(),
                "{name}: {} has no description",
                field.name
            );
            assert!(
                page.contains(&format!("`{}`", field.name)),
                "{name}: {}",
                field.name
            );
        }

        let count_cells = |row: &str| row.replace("\\|", "").matches('|').count();
        for (previous, row) in page.lines().zip(page.lines().skip(1)) {
            if previous.starts_with('|') && row.starts_with('|') {
                assert_eq!(count_cells(row), count_cells(previous), "{name}: {row}");
            }
        }
    }
}

#[test]
fn every_details_file_is_part_of_its_page() {
    let pages: BTreeMap<_, _> = reference::pages().into_iter().collect();
    for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/reference")).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().into_string().unwrap();
        let details = fs::read_to_string(entry.path()).unwrap();

        assert!(
            pages.get(&name).is_some_and(|page| page.contains(&details)),
            "gateway/reference/{name} is not named after a component"
        );
    }
}

/// `corten validate --report` prints these summaries.
#[test]
fn exporters_with_documented_differences_have_a_summary() {
    let mut pages = reference::pages();
    pages.retain(|(_, page)| page.contains("## Differences from upstream"));
    assert!(pages.len() > 10, "found only {} pages", pages.len());

    for (name, _) in pages {
        assert!(
            corten::alloy::known_difference(name.trim_end_matches(".md")).is_some(),
            "{name} needs an entry in gateway/src/alloy/differences.rs"
        );
    }
}

/// File arguments whose file may be absent, because Corten writes it or it is left over from
/// another collector.
const OPTIONAL: &[&str] = &[
    "loki.source.docker > legacy_positions_file",
    "loki.source.file > legacy_positions_file",
    "prometheus.scrape > scrape_failure_log_file",
];

/// `corten validate` uses this attribute to report a missing file as a warning.
#[test]
fn file_arguments_are_marked() {
    for definition in TABLE.iter() {
        check_files(definition.name, (definition.arguments)(), 0);
    }
}

fn check_files(path: &str, schema: &Schema, depth: usize) {
    // A block may contain itself.
    if depth > 8 {
        return;
    }
    for field in &schema.fields {
        let name = format!("{path} > {}", field.name);
        if let FieldKind::Block { schema, .. } = field.kind {
            check_files(&name, schema(), depth + 1);
        } else {
            let is_file = field.name.ends_with("_file") || field.name == "filename";
            let is_file = is_file && field.type_name == "string" && !OPTIONAL.contains(&&*name);
            assert!(!is_file || field.names_file, "{name} needs #[attr(file)]");
        }
    }
}

/// The words in `text` that have this prefix.
fn find_words(text: &str, prefix: &str) -> BTreeSet<String> {
    let words =
        text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    let words = words.filter(|word| word.starts_with(prefix));
    words.map(str::to_owned).collect()
}

/// Collects the single-word string literals under a directory, excluding tests and metric
/// aliases.
fn collect_literals(directory: &Path, found: &mut BTreeSet<String>) {
    for path in fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        if ["tests", "tests.rs", "alias_table.rs"]
            .iter()
            .any(|name| path.ends_with(name))
        {
            continue;
        }
        if path.is_dir() {
            collect_literals(&path, found);
        } else if path.extension().is_some_and(|kind| kind == "rs") {
            let source = fs::read_to_string(path).unwrap();
            let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
            let is_word = |text: &&str| {
                text.bytes()
                    .all(|character| character.is_ascii_alphanumeric() || character == b'_')
            };
            found.extend(source.split('"').filter(is_word).map(str::to_owned));
        }
    }
}

/// The compliance test checks that all component metrics are listed.
#[test]
fn monitoring_page_and_mixin_match_the_metrics() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |path: &str| fs::read_to_string(root.join("..").join(path)).unwrap();
    let mut named = BTreeSet::new();
    for directory in ["src", "engine/src", "kafka_log/src", "components"] {
        collect_literals(&root.join(directory), &mut named);
    }

    let page = read("docs/reference/topics/metrics.md");
    let (_, tables) = page.split_once("## Node metrics").unwrap();
    let rows = tables
        .lines()
        .filter_map(|row| row.strip_prefix("| `")?.split('`').next());
    // The page has the exposed names. Counters are registered without their `_total` suffix.
    let listed: BTreeSet<String> = rows
        .map(|name| match name.strip_suffix("_total") {
            Some(family) if named.contains(family) => family.to_owned(),
            _ => name.to_owned(),
        })
        .collect();
    let gone: Vec<_> = listed.difference(&named).collect();
    assert!(
        gone.is_empty(),
        "docs/reference/topics/metrics.md lists unknown metrics: {gone:?}"
    );

    let own = named.iter().filter(|name| name.starts_with("corten_"));
    let missing: Vec<_> = own.filter(|name| !listed.contains(*name)).collect();
    assert!(
        missing.is_empty(),
        "docs/reference/topics/metrics.md lacks {missing:?}"
    );

    for file in [
        "alerts.yaml",
        "dashboards/delivery.json",
        "dashboards/nodes.json",
    ] {
        for name in find_words(&read(&format!("examples/mixin/{file}")), "corten_") {
            let family = name.trim_end_matches("_total").trim_end_matches("_bucket");
            assert!(
                listed.contains(family),
                "{file} uses the unknown metric {name}"
            );
        }
    }
}
