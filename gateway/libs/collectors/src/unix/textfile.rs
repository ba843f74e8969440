//! Exposes metrics from `*.prom` files, which batch jobs and other programs without a server write.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    fs,
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use protos::prometheus::{
    LabelSet, MetricKind, NAME,
    exposition::{Entry, Format, Options, Parser},
};

use super::{CollectError, UnixCollector};
use crate::{
    glob,
    page::{ExpositionWriter, number_label},
};

pub(super) fn collect_textfile(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let mut errors = Vec::new();
    let mut seen = HashSet::new();
    for directory in expand_directories(&unix.options.textfile_directories) {
        let files = match list_files(&directory) {
            Ok(files) => files,
            Err(error) => {
                errors.push(format!("{}: {error}", directory.display()));
                continue;
            }
        };
        for file in files {
            let name = file.to_string_lossy();
            match write_file(page, &file, &mut seen) {
                Ok(changed) => {
                    let changed = changed.duration_since(UNIX_EPOCH).unwrap_or_default();
                    let help = "Unix time at which the file was last modified.";
                    let labels = [("file", &*name)];
                    page.gauge(
                        "node_textfile_mtime_seconds",
                        help,
                        &labels,
                        changed.as_secs() as f64,
                    );
                }
                Err(error) => errors.push(format!("{name}: {error}")),
            }
        }
    }

    let failed = f64::from(u8::from(!errors.is_empty()));
    page.gauge(
        "node_textfile_scrape_error",
        "Whether any file or directory failed to be read.",
        &[],
        failed,
    );
    // The collector itself succeeds, which would clear an error under its own name.
    unix.log_error(
        "textfile input",
        (!errors.is_empty()).then(|| CollectError::Failed(errors.join("; "))),
    );
    // The other files were exposed, which `node_exporter` also counts as success.
    Ok(())
}

/// Expands glob patterns. A pattern without matches is kept as a literal path, so that reading it reports an error.
fn expand_directories(patterns: &[String]) -> BTreeSet<PathBuf> {
    let mut directories = BTreeSet::new();
    for pattern in patterns.iter().filter(|pattern| !pattern.is_empty()) {
        let matches = glob::expand(pattern);
        if matches.is_empty() {
            directories.insert(pattern.into());
        }
        directories.extend(matches);
    }
    directories
}

fn list_files(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(directory)?.flatten().map(|entry| entry.path());
    let mut files: Vec<_> = entries
        .filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "prom")
        })
        .collect();
    files.sort();
    Ok(files)
}

/// `node_exporter` is more lenient than a scrape: lines may be indented, and types have any case.
fn normalize_lines(text: &[u8]) -> Vec<u8> {
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    let mut normalized = Vec::with_capacity(text.len());
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        let content = line.trim_ascii();
        let comment = content.strip_prefix(b"#").map(<[u8]>::trim_ascii_start);
        if comment.is_some_and(is_incomplete_type) {
            normalized.push(b'\n');
            continue;
        }
        if comment.is_some() {
            normalized.extend(b"# ");
        }
        normalized.extend(comment.unwrap_or(content));

        if comment.is_some_and(|comment| comment.starts_with(b"TYPE"))
            && let Some(kind) = normalized.rsplit_mut(u8::is_ascii_whitespace).next()
        {
            kind.make_ascii_lowercase();
        }
        if line.ends_with(b"\n") {
            normalized.push(b'\n');
        }
    }
    normalized
}

fn is_incomplete_type(comment: &[u8]) -> bool {
    let words = comment
        .split(u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty());
    comment.starts_with(b"TYPE") && words.count() < 3
}

/// The type and help text of each family.
type FamilyMetadata = HashMap<String, (MetricKind, String)>;

/// Returns the name and type of the histogram or summary that a sample belongs to.
fn find_distribution<'a>(
    name: &'a str,
    families: &FamilyMetadata,
) -> Option<(&'a str, MetricKind)> {
    ["_bucket", "_sum", "_count", ""].iter().find_map(|suffix| {
        let family = name.strip_suffix(suffix)?;
        let (kind, _) = families.get(family)?;
        matches!(kind, MetricKind::Histogram | MetricKind::Summary).then_some((family, *kind))
    })
}

/// Formats the bounds of histograms and summaries as `node_exporter` does, and appends a sum, a
/// count and a `+Inf` bucket. The file's own samples take precedence, because they come first.
fn complete_distributions(samples: &mut Vec<(LabelSet, f64)>, families: &FamilyMetadata) {
    let mut implied = Vec::new();
    for (labels, value) in samples.iter_mut() {
        let name = labels.get(NAME).to_owned();
        let Some((family, kind)) = find_distribution(&name, families) else {
            continue;
        };
        let bound = if kind == MetricKind::Histogram {
            "le"
        } else {
            "quantile"
        };
        if let Ok(number) = labels.get(bound).parse() {
            labels.set(bound, &number_label(number));
        }

        let mut sibling = labels.clone();
        sibling.remove(bound);
        for suffix in ["_sum", "_count"] {
            sibling.set(NAME, &format!("{family}{suffix}"));
            implied.push((sibling.clone(), 0.0));
        }
        if kind == MetricKind::Histogram && &name[family.len()..] == "_count" {
            sibling.set(NAME, &format!("{family}_bucket"));
            sibling.set(bound, "+Inf");
            implied.push((sibling, *value));
        }
    }
    samples.append(&mut implied);
}

/// Exposes all of a file's samples, or none on error. Returns its modification time.
fn write_file(
    page: &mut ExpositionWriter,
    file: &Path,
    seen: &mut HashSet<Vec<u8>>,
) -> Result<SystemTime, String> {
    let text = fs::read(file).map_err(|error| error.to_string())?;
    let changed = fs::metadata(file).and_then(|about| about.modified());
    let changed = changed.map_err(|error| error.to_string())?;
    let mut parser = Parser::new(Format::Text, Options::default());
    parser.feed(&normalize_lines(&text));
    parser.finish();
    let mut families = FamilyMetadata::new();
    let mut samples = Vec::new();
    let mut labels = LabelSet::new();
    while let Some(entry) = parser.next().map_err(|error| error.to_string())? {
        match entry {
            Entry::Kind { family, kind } => {
                families.entry(family.plain().into_owned()).or_default().0 = kind;
            }
            Entry::Help { family, help } => {
                families.entry(family.plain().into_owned()).or_default().1 =
                    help.plain().into_owned();
            }
            Entry::Sample(sample) => {
                if sample.timestamp.is_some() {
                    return Err("samples with timestamps are not supported".to_owned());
                }
                sample
                    .series
                    .labels(&mut labels)
                    .map_err(|problem| problem.to_string())?;
                samples.push((labels.clone(), sample.value));
            }
            Entry::Unit { .. } | Entry::Histogram(_) => {}
        }
    }
    complete_distributions(&mut samples, &families);

    // The first occurrence of a series wins, as in node_exporter.
    samples.retain_mut(|(labels, _)| {
        let mut key = Vec::new();
        labels.encode(&mut key).is_err() || seen.insert(key)
    });
    for (labels, value) in samples {
        let name = labels.get(NAME);
        let family = find_distribution(name, &families).map_or(name, |(family, _)| family);
        let (kind, help) = families.get(family).cloned().unwrap_or_default();
        let help = if help.is_empty() {
            format!("Metric read from {}", file.display())
        } else {
            help
        };
        let others: Vec<_> = labels.iter().filter(|(name, _)| *name != NAME).collect();
        page.part(family, &name[family.len()..], &help, kind, &others, value);
    }
    Ok(changed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::{
        UnixOptions,
        testing::{assert_lines, collect_with, create_tree},
    };

    #[test]
    fn reads_all_matching_directories_and_drops_duplicate_series() {
        let root = create_tree(&[
            ("app1/metrics/a.prom", "first 1\nboth{a=\"1\",b=\"2\"} 1\n"),
            ("app2/metrics/a.prom", "second 2\nboth{b=\"2\",a=\"1\"} 2\n"),
        ]);
        let options = UnixOptions {
            textfile_directories: vec![format!("{}/app[0-9]/metrics", root.path().display())],
            ..UnixOptions::default()
        };
        let text = collect_with(collect_textfile, options);
        assert_lines(
            &text,
            &[
                "first 1",
                "second 2",
                r#"both{a="1",b="2"} 1"#,
                "node_textfile_scrape_error 0",
            ],
        );
        assert_eq!(text.matches("\nboth{").count(), 1, "{text}");
    }

    #[test]
    fn completes_histograms_and_summaries() {
        let root = create_tree(&[
            (
                "a.prom",
                "# TYPE h histogram\nh_bucket{le=\"1.0\"} 1\nh_count 4\n",
            ),
            (
                "b.prom",
                "# TYPE s summary\ns{quantile=\"0.5\"} 1\n# TYPE bare\nbare 2\n",
            ),
        ]);
        let options = UnixOptions {
            textfile_directories: vec![root.path().display().to_string()],
            ..UnixOptions::default()
        };
        let text = collect_with(collect_textfile, options);
        assert_lines(
            &text,
            &[
                r#"h_bucket{le="1"} 1"#,
                r#"h_bucket{le="+Inf"} 4"#,
                "h_sum 0",
                "s_count 0",
                "bare 2",
            ],
        );
        assert_eq!(text.matches("h_count").count(), 1, "{text}");
    }

    #[test]
    fn reads_files_as_scripts_write_them() {
        let root = create_tree(&[(
            "a.prom",
            "\u{feff}#TYPE Backup GAUGE \r\n\r\n  Backup 1\r\n",
        )]);
        let options = UnixOptions {
            textfile_directories: vec![root.path().display().to_string()],
            ..UnixOptions::default()
        };
        assert_lines(
            &collect_with(collect_textfile, options),
            &["Backup 1", "node_textfile_scrape_error 0"],
        );
    }
}
