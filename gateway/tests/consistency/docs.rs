//! Checks the manual: links and anchors resolve, example configurations are valid, and each alert has a runbook.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};
use test_support::{capture, corten};

/// Exporters that an example may refer to without defining them: the component ID and its body.
const IMPLIED_EXPORTERS: [(&str, &str); 8] = [
    ("loki.write.default", ENDPOINT),
    ("otelcol.exporter.otlp.default", GRPC_CLIENT),
    ("otelcol.exporter.otlp.tempo", GRPC_CLIENT),
    ("otelcol.exporter.otlphttp.loki", HTTP_CLIENT),
    ("otelcol.exporter.otlphttp.mimir", HTTP_CLIENT),
    ("otelcol.exporter.prometheus.mimir", "forward_to = []"),
    ("prometheus.remote_write.mimir", ENDPOINT),
    ("pyroscope.write.default", ENDPOINT),
];
const ENDPOINT: &str = "endpoint {\nurl = \"http://backend\"\n}";
const GRPC_CLIENT: &str = "client {\nendpoint = \"backend:4317\"\n}";
const HTTP_CLIENT: &str = "client {\nendpoint = \"http://backend\"\n}";

/// The parts of a Markdown page that the tests check.
#[derive(Debug, Default)]
struct MarkdownPage {
    anchors: BTreeSet<String>,
    links: Vec<String>,
    /// Each `alloy` code block, with its line number.
    configs: Vec<(usize, String)>,
}

impl MarkdownPage {
    fn parse(source: &str) -> Self {
        let mut page = Self::default();
        let mut text = String::new();
        let mut config_line = None;
        for (event, range) in Parser::new_ext(source, Options::ENABLE_TABLES).into_offset_iter() {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.into_string());
                }
                Event::Start(Tag::Heading { .. }) => text.clear(),
                Event::End(TagEnd::Heading(_)) => page.add_anchor(&text),
                Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language)))
                    if &*language == "alloy" =>
                {
                    text.clear();
                    config_line = Some(source[..range.start].matches('\n').count() + 1);
                }
                Event::End(TagEnd::CodeBlock) => {
                    page.configs
                        .extend(config_line.take().map(|line| (line, text.clone())));
                }
                Event::Text(part) | Event::Code(part) => text.push_str(&part),
                _ => {}
            }
        }
        page
    }

    /// Derives a heading's anchor as GitHub does, with a numeric suffix for repeated headings.
    fn add_anchor(&mut self, heading: &str) {
        let slug = heading
            .to_lowercase()
            .replace(' ', "-")
            .replace(|ch: char| !ch.is_alphanumeric() && !"-_".contains(ch), "");
        let mut anchor = slug.clone();
        let mut repeats = 0;
        while !self.anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
}

fn root() -> PathBuf {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.join("..").canonicalize().unwrap()
}

fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|it| it == extension) {
            found.push(path);
        }
    }
    found
}

/// The README and all pages under `docs`, by absolute path.
fn manual() -> BTreeMap<PathBuf, MarkdownPage> {
    let mut paths = files(&root().join("docs"), "md");
    paths.push(root().join("README.md"));
    let pages = paths.into_iter().map(|path| {
        let page = MarkdownPage::parse(&fs::read_to_string(&path).unwrap());
        (path, page)
    });
    pages.collect()
}

/// Resolves a relative link on the page `from` to a file, and checks its anchor.
fn resolve(
    manual: &BTreeMap<PathBuf, MarkdownPage>,
    from: &Path,
    link: &str,
) -> Result<PathBuf, String> {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if path.is_empty() {
        from.to_owned()
    } else {
        let target = from.parent().unwrap().join(path).canonicalize();
        target.map_err(|error| format!("{}: {link}: {error}", from.display()))?
    };
    let has_anchor = |page: &MarkdownPage| page.anchors.contains(anchor);
    if anchor.is_empty() || manual.get(&target).is_some_and(has_anchor) {
        Ok(target)
    } else {
        Err(format!("{}: {link}: no such heading", from.display()))
    }
}

fn validate(path: &Path) -> Result<(), String> {
    let arguments = ["validate", "--stability.level=experimental"];
    let (status, text) = capture(corten().args(arguments).arg(path));
    if status.success() { Ok(()) } else { Err(text) }
}

fn with_implied_exporters(config: &str) -> String {
    let mut complete = config.to_owned();
    for (id, body) in IMPLIED_EXPORTERS {
        let (name, label) = id.rsplit_once('.').unwrap();
        let header = format!("{name} \"{label}\"");
        if config.contains(&format!("{id}.")) && !config.contains(&header) {
            complete.push_str(&format!("\n{header} {{\n{body}\n}}\n"));
        }
    }
    complete
}

#[test]
fn links_and_anchors_resolve() {
    let manual = manual();
    let mut errors = Vec::new();
    for (path, page) in &manual {
        let relative = page.links.iter().filter(|link| !link.contains("://"));
        errors.extend(relative.filter_map(|link| resolve(&manual, path, link).err()));
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn missing_files_and_headings_are_detected() {
    let path = root().join("README.md");
    let page =
        MarkdownPage::parse("# `a.b`: C\n# D\n# D\n```sh\n# E\n[x](y)\n```\n[two\nlines](z)\n");
    assert_eq!(page.links, ["z"]);
    let manual = BTreeMap::from([(path.clone(), page)]);
    for link in ["#ab-c", "#d", "README.md#d-1", "Cargo.toml"] {
        resolve(&manual, &path, link).unwrap();
    }
    for link in ["#e", "#d-2", "absent.md", "Cargo.toml#d"] {
        resolve(&manual, &path, link).unwrap_err();
    }
}

#[test]
fn index_lists_every_guide() {
    let manual = manual();
    let (docs, index) = (root().join("docs"), root().join("docs/README.md"));
    let links = manual[&index].links.iter();
    let listed: BTreeSet<_> = links
        .filter_map(|link| resolve(&manual, &index, link).ok())
        .collect();
    let unlisted: Vec<_> = manual
        .keys()
        .filter(|path| path.starts_with(&docs) && !path.starts_with(docs.join("reference")))
        .filter(|path| **path != index && !listed.contains(*path))
        .collect();
    assert!(unlisted.is_empty(), "docs/README.md lacks {unlisted:?}");
}

#[test]
fn configurations_in_guides_are_valid() {
    // The modules page imports this directory.
    let directory = tempfile::tempdir().unwrap();
    let library = root().join("examples/modules/lib");
    std::os::unix::fs::symlink(library, directory.path().join("lib")).unwrap();
    let file = directory.path().join("config.alloy");
    // The compliance tests run the reference's examples, and `testing.rs` runs the test files on this page.
    let excluded = ["docs/reference", "docs/process/test-a-configuration.md"];
    let excluded = excluded.map(|path| root().join(path));

    let (mut checked, mut errors) = (0, Vec::new());
    for (path, page) in manual() {
        if excluded.iter().any(|prefix| path.starts_with(prefix)) {
            continue;
        }
        for (line, config) in page.configs {
            fs::write(&file, with_implied_exporters(&config)).unwrap();
            checked += 1;
            if let Err(error) = validate(&file) {
                errors.push(format!("{}:{line}: {error}", path.display()));
            }
        }
    }
    assert!(checked >= 50, "found only {checked} configurations");
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn example_configurations_are_valid() {
    let examples = files(&root().join("examples"), "alloy");
    assert!(!examples.is_empty());
    for path in examples {
        validate(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}

#[test]
fn every_alert_links_to_its_runbook() {
    let alerts = fs::read_to_string(root().join("examples/mixin/alerts.yaml")).unwrap();
    let alerts: serde_json::Value = serde_saphyr::from_str(&alerts).unwrap();
    let groups = alerts["groups"].as_array().unwrap().iter();
    let rules: Vec<_> = groups
        .flat_map(|group| group["rules"].as_array().unwrap())
        .collect();
    assert!(!rules.is_empty());
    let manual = manual();
    for rule in rules {
        let anchor = rule["alert"].as_str().unwrap().to_lowercase();
        let link = format!("docs/troubleshoot/runbooks.md#{anchor}");
        assert_eq!(rule["annotations"]["runbook_url"], link);
        resolve(&manual, &root().join("README.md"), &link).unwrap();
    }
}
