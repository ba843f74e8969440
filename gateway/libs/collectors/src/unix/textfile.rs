//! Metrics that others have written into files, `*.prom`: of backups, of jobs, of whatever has no server.

use std::{
    collections::HashMap,
    fs,
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use protos::prometheus::{
    LabelSet, MetricKind, NAME,
    exposition::{Entry, Format, Options, Parser},
};

use super::{Fault, Unix};
use crate::page::Page;

pub(super) fn textfile(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    let mut faults = Vec::new();
    for folder in folders(&unix.options.textfile_directories) {
        let files = match files(&folder) {
            Ok(files) => files,
            Err(error) => {
                faults.push(format!("{}: {error}", folder.display()));
                continue;
            }
        };
        for file in files {
            let name = file.to_string_lossy();
            match show(page, &file) {
                Ok(changed) => {
                    let changed = changed.duration_since(UNIX_EPOCH).unwrap_or_default();
                    let help = "When a file was written, in seconds since 1970.";
                    let labels = [("file", &*name)];
                    page.gauge(
                        "node_textfile_mtime_seconds",
                        help,
                        &labels,
                        changed.as_secs_f64(),
                    );
                }
                Err(why) => faults.push(format!("{name}: {why}")),
            }
        }
    }
    let failed = f64::from(u8::from(!faults.is_empty()));
    page.gauge(
        "node_textfile_scrape_error",
        "Whether a file could not be read.",
        &[],
        failed,
    );
    unix.say(
        "textfile",
        (!faults.is_empty()).then(|| Fault::Failed(faults.join("; "))),
    );
    // The other files are shown: the node exporter calls that a success, too.
    Ok(())
}

/// The folders that a list of paths names, whose last part may have stars.
fn folders(patterns: &[String]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for pattern in patterns.iter().filter(|pattern| !pattern.is_empty()) {
        let path = Path::new(pattern);
        let (parent, name) = (
            path.parent(),
            path.file_name().unwrap_or_default().to_string_lossy(),
        );
        let matching = name.split_once('*').map(|(before, after)| {
            let entries = parent.and_then(|parent| fs::read_dir(parent).ok());
            let entries = entries.into_iter().flatten().flatten();
            let is = |entry: &fs::DirEntry| {
                let name = entry.file_name().to_string_lossy().into_owned();
                name.len() >= before.len() + after.len()
                    && name.starts_with(before)
                    && name.ends_with(after)
            };
            entries
                .filter(is)
                .map(|entry| entry.path())
                .collect::<Vec<_>>()
        });
        match matching {
            Some(folders) if !folders.is_empty() => found.extend(folders),
            _ => found.push(path.to_owned()),
        }
    }
    found.sort();
    found
}

fn files(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder)?.flatten().map(|entry| entry.path());
    let mut files: Vec<_> = entries
        .filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "prom")
        })
        .collect();
    files.sort();
    Ok(files)
}

/// Shows a file, all of it or nothing, and says when it was written.
fn show(page: &mut Page, file: &Path) -> Result<SystemTime, String> {
    let text = fs::read(file).map_err(|error| error.to_string())?;
    let changed = fs::metadata(file).and_then(|about| about.modified());
    let changed = changed.map_err(|error| error.to_string())?;
    let mut parser = Parser::new(Format::Text, Options::default());
    parser.feed(&text);
    parser.finish();
    let mut families: HashMap<String, (MetricKind, String)> = HashMap::new();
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
                    return Err(
                        "it has timestamps, which would be those of another machine".to_owned()
                    );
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
    for (labels, value) in samples {
        let name = labels.get(NAME);
        let base = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| {
            let base = name.strip_suffix(suffix)?;
            let is_of = |(kind, _): &(MetricKind, String)| {
                matches!(kind, MetricKind::Histogram | MetricKind::Summary)
            };
            families.get(base).is_some_and(is_of).then_some(base)
        });
        let family = base.unwrap_or(name);
        let (kind, help) = families.get(family).cloned().unwrap_or_default();
        let help = match help.is_empty() {
            true => format!("Metric read from {}", file.display()),
            false => help,
        };
        let others: Vec<_> = labels.iter().filter(|(name, _)| *name != NAME).collect();
        page.part(family, &name[family.len()..], &help, kind, &others, value);
    }
    Ok(changed)
}
