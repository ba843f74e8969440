//! Compares Corten's interfaces with those of the last release, in `compatibility/baseline`.
//!
//! At a release, run these tests with `CORTEN_RECORD_BASELINE=1` to add the new names. Recording
//! never accepts a break. Edit a baseline by hand only for a break that has an upgrade step in
//! `CHANGELOG.md`, or for a compatible change that is spelled differently, such as a wider type.

mod surface;

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::CommandFactory;
use corten::{
    cli::Cli,
    graph::{LabelRequirement, Stability},
    registry::TABLE,
};
use serde_json::Value;
use syntax::{FieldKind, Schema};
use test_support::{Gateway, eventually};

use self::surface::PublicSurface;

/// Relative to the package's directory, in which Cargo runs tests.
const ROOT: &str = "..";
const BASELINE: &str = "tests/conformance/consistency/compatibility/baseline";

/// The prefixes of the metrics that Corten exposes about itself.
const METRIC_PREFIXES: [&str; 14] = [
    "alloy_",
    "cluster_minimum_",
    "cluster_node_",
    "cluster_ready_",
    "cluster_transport_",
    "corten_",
    "faro_",
    "loki_",
    "mimir_",
    "otelcol_",
    "process_",
    "prometheus_",
    "pyroscope_",
    "remotecfg_",
];

#[test]
fn components_keep_their_arguments_and_exports() {
    let mut surface = PublicSurface::default();
    for definition in TABLE.iter() {
        let name = definition.name;
        list_fields(&mut surface, name, &[(definition.arguments)()]);
        for field in &(definition.exports)().fields {
            surface.offer(name, format!("exports {}:{}", field.name, field.type_name));
        }

        if matches!(definition.label, LabelRequirement::Required) {
            surface.demand(name, "label");
        }
        if definition.stability != Stability::GenerallyAvailable {
            surface.demand(name, "--stability.level");
        }
        if definition.stability == Stability::Experimental {
            surface.demand(name, "--stability.level=experimental");
        }
    }
    surface.check("arguments");
}

/// Lists the fields of the last of the nested `schemas`.
fn list_fields(surface: &mut PublicSurface, path: &str, schemas: &[&'static Schema]) {
    surface.offer(path, "block");
    for field in &schemas.last().unwrap().fields {
        if field.required {
            surface.demand(path, &field.name);
        }
        let FieldKind::Block {
            schema, repeated, ..
        } = field.kind
        else {
            surface.offer(path, format!("{}:{}", field.name, field.type_name));
            for keyword in field.keywords {
                surface.offer(path, format!("{}={keyword}", field.name));
            }
            continue;
        };

        let path = format!("{path} > {}", field.name);
        if repeated {
            surface.offer(&path, "repeated");
        }
        if !schemas.iter().any(|outer| std::ptr::eq(*outer, schema())) {
            list_fields(surface, &path, &[schemas, &[schema()]].concat());
        }
    }
}

#[test]
fn commands_keep_their_flags() {
    let mut surface = PublicSurface::default();
    list_flags(&mut surface, "corten", &Cli::command());
    surface.check("flags");
}

fn list_flags(surface: &mut PublicSurface, path: &str, command: &clap::Command) {
    surface.offer(path, "command");
    for argument in command.get_arguments() {
        let long_names = argument
            .get_long()
            .into_iter()
            .chain(argument.get_all_aliases().unwrap_or_default());
        let mut names: Vec<_> = long_names.map(|name| format!("--{name}")).collect();
        names.extend(
            argument
                .get_short()
                .map(|character| format!("-{character}")),
        );
        let position = command
            .get_positionals()
            .position(|other| other == argument);
        names.extend(position.map(|position| format!("argument {position}")));

        if argument.is_required_set() {
            surface.demand(path, &names[0]);
        }
        for name in names {
            for value in argument.get_possible_values() {
                for spelling in value.get_name_and_aliases() {
                    surface.offer(path, format!("{name}={spelling}"));
                }
            }
            surface.offer(path, name);
        }
    }

    for subcommand in command.get_subcommands() {
        for name in subcommand.get_all_aliases().chain([subcommand.get_name()]) {
            list_flags(surface, &format!("{path} {name}"), subcommand);
        }
    }
}

#[test]
fn routes_stay_in_the_source() {
    let mut surface = PublicSurface::default();
    let admin = Path::new(ROOT).join("gateway/src/admin");
    let mut sources = read_sources(&Path::new(ROOT).join("gateway/src"));
    sources.retain(|(path, _)| path.with_extension("").starts_with(&admin));
    for (_, source) in sources {
        for call in source.split(".route(").skip(1) {
            let first_argument = call.split(',').next().unwrap();
            if let Some(route) = first_argument.split('"').nth(1) {
                surface.offer(route, "admin");
            }
        }
    }

    for (path, source) in read_sources(&Path::new(ROOT).join("gateway/components")) {
        let path = path.strip_prefix(ROOT).unwrap().to_str().unwrap();
        let is_server = [
            "otelcol/receivers/src/receiver",
            "loki/src/source",
            "receive_http",
            "faro/receiver",
        ]
        .iter()
        .any(|part| path.contains(part));
        // The strings in Faro's translation and in polling receivers are JSON pointers or the
        // routes of other servers.
        let has_other_paths = [
            "aws",
            "docker",
            "faro/",
            "hostmetrics",
            "httpcheck",
            "k8s",
            "kubelet",
            "profiling",
            "receiver_creator",
        ]
        .iter()
        .any(|name| path.contains(&format!("receiver/{name}")));
        if is_server && !has_other_paths {
            for route in list_words(&source).filter(|word| is_route(word)) {
                surface.offer(route, "receiver");
            }
        }
    }
    surface.check("routes");
}

fn is_route(word: &str) -> bool {
    let is_file = ["/etc/", "/proc/", "/run/", "/sys/", "/var/"]
        .iter()
        .any(|directory| word.starts_with(directory));
    word.starts_with('/') && !is_file
}

/// Most metrics exist only while their component runs, so their names are read from the source.
#[tokio::test]
async fn metrics_keep_their_names() {
    let mut surface = PublicSurface::default();
    for directory in ["components", "engine", "kafka_log", "src"] {
        for (_, source) in read_sources(&Path::new(ROOT).join("gateway").join(directory)) {
            for word in list_words(&source) {
                let has_prefix = METRIC_PREFIXES
                    .iter()
                    .any(|prefix| word.starts_with(prefix));
                if has_prefix && word.split('_').count() > 2 {
                    surface.offer(word, "metric");
                }
            }
        }
    }

    let directory = tempfile::tempdir().unwrap();
    let gateway = Gateway::start(directory.path(), "loki.echo \"a\" { }", &[])
        .await
        .unwrap();
    let scrape = async || gateway.get("/metrics").await.unwrap().1;
    // A background task registers this metric, possibly after the node is ready.
    eventually(async || scrape().await.contains("corten_wal_writer_cpu_seconds")).await;
    for line in scrape()
        .await
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE "))
    {
        let (name, _) = line.split_once(' ').unwrap();
        surface.offer(name, "metric");
        surface.offer(name.trim_end_matches("_total"), "metric");
    }
    surface.check("metrics");
}

/// Reads the Rust files in a directory, without their tests.
fn read_sources(directory: &Path) -> Vec<(PathBuf, String)> {
    let mut sources = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.file_stem().is_some_and(|stem| stem == "tests") {
            continue;
        }
        if path.is_dir() {
            sources.extend(read_sources(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(&path).unwrap();
            sources.push((path, source.split("mod tests {").next().unwrap().to_owned()));
        }
    }
    sources
}

/// The string literals that consist of one name or path.
fn list_words(source: &str) -> impl Iterator<Item = &str> {
    let is_word = |text: &&str| {
        text.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_-./".contains(&byte))
    };
    source
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .flat_map(|line| line.split('"').skip(1))
        .filter(is_word)
}

#[test]
fn chart_keeps_its_values() {
    let schema = fs::read(format!(
        "{ROOT}/examples/kubernetes/corten/values.schema.json"
    ))
    .unwrap();
    let mut surface = PublicSurface::default();
    list_values(
        &mut surface,
        "values",
        &serde_json::from_slice(&schema).unwrap(),
    );
    surface.check("chart");
}

fn list_values(surface: &mut PublicSurface, path: &str, schema: &Value) {
    for (keyword, value) in schema.as_object().unwrap() {
        let alternatives = value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice);
        match keyword.as_str() {
            "$schema" | "description" => {}
            "items" => list_values(surface, &format!("{path}[]"), value),
            "properties" => {
                for (name, property) in value.as_object().unwrap() {
                    list_values(surface, &format!("{path}.{name}"), property);
                }
            }
            "type" | "enum" => {
                surface.demand(path, keyword);
                for alternative in alternatives {
                    surface.offer(path, alternative);
                }
            }
            _ => surface.demand(path, format!("{keyword}={value}")),
        }
    }
}
