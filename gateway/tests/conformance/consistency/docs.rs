//! Checks the manual: its links, its examples, and that each alert has a runbook.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};
use test_support::{capture, corten, free_address, program};

/// The examples on this page are test files, which `configuration/testing.rs` runs.
const TEST_FILES_PAGE: &str = "docs/process/test-a-configuration.md";

/// Exporters that a page's later examples may use without defining them: the ID and the body.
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
    source: String,
    anchors: BTreeSet<String>,
    links: Vec<String>,
    /// Each `alloy` code block, with its line number.
    configs: Vec<(usize, String)>,
    /// The `sh` code blocks, concatenated.
    commands: String,
}

impl MarkdownPage {
    fn parse(source: &str) -> Self {
        let mut page = Self {
            source: source.to_owned(),
            ..Self::default()
        };
        let mut text = String::new();
        let mut code_language = String::new();

        for (event, range) in Parser::new_ext(source, Options::ENABLE_TABLES).into_offset_iter() {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.into_string());
                }
                Event::Start(Tag::Heading { .. }) => text.clear(),
                Event::End(TagEnd::Heading(_)) => page.add_anchor(&text),
                Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))) => {
                    text.clear();
                    code_language = language.into_string();
                }
                Event::End(TagEnd::CodeBlock) => {
                    let line = source[..range.start].matches('\n').count() + 1;
                    match std::mem::take(&mut code_language).as_str() {
                        "alloy" => page.configs.push((line, text.clone())),
                        "sh" => page.commands.push_str(&text),
                        _ => {}
                    }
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

fn list_files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(list_files(&path, extension));
        } else if path.extension().is_some_and(|it| it == extension) {
            found.push(path);
        }
    }
    found
}

/// The README, the changelog and all pages under `docs`, by absolute path.
fn read_manual() -> BTreeMap<PathBuf, MarkdownPage> {
    let mut paths = list_files(&root().join("docs"), "md");
    paths.extend(["README.md", "CHANGELOG.md"].map(|name| root().join(name)));
    let pages = paths.into_iter().map(|path| {
        let page = MarkdownPage::parse(&fs::read_to_string(&path).unwrap());
        (path, page)
    });
    pages.collect()
}

/// The README and the pages for users, without the reference.
fn load_user_guides() -> BTreeMap<PathBuf, MarkdownPage> {
    let excluded = ["docs/reference", "docs/contributing"].map(|path| root().join(path));
    let mut pages = read_manual();
    pages.retain(|path, _| !excluded.iter().any(|prefix| path.starts_with(prefix)));
    pages
}

fn is_generated(page: &MarkdownPage) -> bool {
    page.source.ends_with(corten::reference::MARK)
}

/// Finds abbreviated and full commit hashes. Span IDs and trace IDs have other lengths, and the
/// groups of a UUID are joined by hyphens.
fn find_commit_hashes(text: &str) -> Vec<&str> {
    text.split(|ch: char| !ch.is_ascii_alphanumeric() && ch != '-')
        .filter(|word| matches!(word.len(), 7..=12 | 40))
        .filter(|word| {
            word.bytes()
                .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        })
        .filter(|word| word.contains(char::is_numeric) && word.contains(char::is_alphabetic))
        .collect()
}

/// Resolves a relative link on the page `from` to a file, and checks its anchor.
fn resolve_link(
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
    let mut manual = read_manual();
    for path in list_files(&root().join(".github"), "md") {
        let page = MarkdownPage::parse(&fs::read_to_string(&path).unwrap());
        manual.insert(path, page);
    }

    let mut errors = Vec::new();
    for (path, page) in &manual {
        let relative = page.links.iter().filter(|link| !link.contains("://"));
        errors.extend(relative.filter_map(|link| resolve_link(&manual, path, link).err()));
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
        resolve_link(&manual, &path, link).unwrap();
    }
    for link in ["#e", "#d-2", "absent.md", "Cargo.toml#d"] {
        resolve_link(&manual, &path, link).unwrap_err();
    }
}

#[test]
fn index_lists_every_guide() {
    let manual = read_manual();
    let docs = root().join("docs");
    let index = root().join("docs/README.md");
    let links = manual[&index].links.iter();
    let listed: BTreeSet<_> = links
        .filter_map(|link| resolve_link(&manual, &index, link).ok())
        .collect();
    let unlisted: Vec<_> = manual
        .iter()
        .filter(|(path, page)| path.starts_with(&docs) && !is_generated(page))
        .map(|(path, _)| path)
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

    // The compliance tests run the examples in doc comments.
    let mut pages = read_manual();
    pages.retain(|path, page| !is_generated(page) && !path.ends_with(TEST_FILES_PAGE));
    for path in list_files(&root().join("gateway/reference"), "md") {
        let page = MarkdownPage::parse(&fs::read_to_string(&path).unwrap());
        pages.insert(path, page);
    }

    let mut checked = 0;
    let mut errors = Vec::new();
    for (path, page) in pages {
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
fn first_example_of_each_guide_is_valid_as_it_stands() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config.alloy");
    let mut pages = load_user_guides();
    pages.retain(|path, page| !page.configs.is_empty() && !path.ends_with(TEST_FILES_PAGE));
    assert!(
        pages.len() >= 25,
        "only {} pages have examples",
        pages.len()
    );

    let mut errors = Vec::new();
    for (path, page) in pages {
        let (line, config) = &page.configs[0];
        fs::write(&file, config).unwrap();

        // A reader passes a stability level only if the page names it.
        let flag = [
            "--stability.level=experimental",
            "--stability.level=public-preview",
        ]
        .into_iter()
        .find(|flag| page.source.contains(flag));
        let (status, output) = capture(corten().arg("validate").args(flag).arg(&file));
        if !status.success() {
            errors.push(format!("{}:{line}: {output}", path.display()));
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn quickstart_delivers_its_record_after_a_crash() {
    // Only the addresses differ from the page, because the default ports may be in use.
    let mut source = fs::read_to_string(root().join("docs/get-started/quickstart.md"))
        .unwrap()
        .replace("127.0.0.1:", "HOST:")
        .replace(
            "corten run gateway.alloy",
            "corten run gateway.alloy --server.http.listen-addr=HOST:12345",
        )
        .replace(
            "corten queue list",
            "corten queue list --server=http://HOST:12345",
        );
    for port in [4318, 5318, 12345, 12346] {
        source = source.replace(&format!("HOST:{port}"), &free_address().to_string());
    }

    let page = MarkdownPage::parse(&source);
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("gateway.alloy"), &page.configs[0].1).unwrap();
    fs::write(directory.path().join("backend.alloy"), &page.configs[1].1).unwrap();

    let binaries = Path::new(program()).parent().unwrap();
    let search_path = format!("{}:{}", binaries.display(), env::var("PATH").unwrap());
    let script = format!("trap 'jobs -rp | xargs -r kill -9' EXIT\n{}", page.commands);
    let (status, output) = capture(
        Command::new("timeout")
            .args(["180", "bash", "-ec", &script])
            .env("PATH", search_path)
            .env("no_proxy", "*")
            .current_dir(directory.path()),
    );

    assert!(status.success(), "{output}");
    assert_eq!(
        output.matches("otelcol.exporter.otlphttp.backend").count(),
        2,
        "{output}"
    );
    assert!(output.contains("order 17 paid"), "{output}");
}

#[test]
fn commit_hashes_appear_only_in_benchmarks_and_the_table_of_formats() {
    assert_eq!(
        find_commit_hashes("since `12ab34c`, 1767312000 defaced"),
        ["12ab34c"]
    );

    for (path, page) in read_manual() {
        if is_generated(&page) || path.ends_with("docs/benchmarks.md") {
            continue;
        }

        for section in page.source.split("\n## ") {
            let has_formats = path.ends_with("upgrade.md") && section.starts_with("Formats\n");
            let hashes: Vec<_> = section
                .lines()
                .filter(|line| !(has_formats && line.starts_with('|')))
                .flat_map(find_commit_hashes)
                .collect();
            assert!(hashes.is_empty(), "{} has {hashes:?}", path.display());
        }
    }
}

#[test]
fn example_configurations_are_valid() {
    let examples = list_files(&root().join("examples"), "alloy");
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
    let manual = read_manual();
    for rule in rules {
        let anchor = rule["alert"].as_str().unwrap().to_lowercase();
        let link = format!("docs/troubleshoot/runbooks.md#{anchor}");
        assert_eq!(rule["annotations"]["runbook_url"], link);
        resolve_link(&manual, &root().join("README.md"), &link).unwrap();
    }
}
