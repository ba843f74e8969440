//! Reads the documents and values that the Collector's `--config` and `--set` refer to.

use std::{
    collections::BTreeMap,
    env,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use ::convert::Format;
use syntax::{MODULE_BYTES_MAX, SourceFile};

use super::{CommandError, sources::read_file};

pub(super) fn require_format(format: Option<Format>) -> Result<(), CommandError> {
    if format == Some(Format::Otelcol) {
        return Ok(());
    }
    Err("--config and --set require the otelcol format; pass other files without a flag".into())
}

/// Returns a document for each `--config`, followed by one for each `--set`.
pub(super) fn read_documents(
    locations: &[PathBuf],
    overrides: &[String],
) -> Result<Vec<SourceFile>, CommandError> {
    let documents = locations.iter().map(|location| read_document(location));
    documents
        .chain(overrides.iter().map(|setting| parse_override(setting)))
        .collect()
}

/// Whether a location can be read twice, unlike a pipe.
pub(super) fn is_rereadable(location: &Path) -> bool {
    match split_scheme(location) {
        Some(("env" | "yaml", _)) => true,
        Some(("file", path)) => Path::new(path).is_file(),
        _ => location.is_file(),
    }
}

/// Whether reading a location may consume its content. A missing file is no pipe.
pub(super) fn is_pipe(location: &Path) -> bool {
    let path = match split_scheme(location) {
        Some(("file", path)) => Path::new(path),
        _ => location,
    };
    path.exists() && !path.is_file() && !path.is_dir()
}

/// Returns the environment of this process.
pub(super) fn read_environment() -> BTreeMap<String, String> {
    let variables = env::vars_os();
    variables
        .map(|(name, value)| {
            (
                name.to_string_lossy().into(),
                value.to_string_lossy().into(),
            )
        })
        .collect()
}

fn split_scheme(location: &Path) -> Option<(&str, &str)> {
    location.to_str()?.split_once(':')
}

fn read_document(location: &Path) -> Result<SourceFile, CommandError> {
    match split_scheme(location) {
        Some(("file", path)) => read_file(Path::new(path)),
        Some(("yaml", text)) => Ok(SourceFile::new("--config=yaml", text)),
        Some(("env", name)) => {
            let text = env::var(name).map_err(|_| {
                format!("cannot read --config=env:{name}: the variable is not set or not UTF-8")
            })?;
            Ok(SourceFile::new(format!("env:{name}"), text))
        }
        Some((scheme, rest)) if rest.starts_with("//") => Err(format!(
            "--config does not support {scheme} URLs: expected a path, file:, env: or yaml:"
        )
        .into()),
        _ => read_file(location),
    }
}

fn parse_override(setting: &str) -> Result<SourceFile, CommandError> {
    let (key, value) = setting
        .split_once('=')
        .ok_or("invalid --set: expected KEY=VALUE")?;
    let text = format!("{}: {}", key.trim().replace('.', "::"), value.trim());
    Ok(SourceFile::new(format!("--set={key}"), text))
}

/// Reads the value of `${file:PATH}`.
pub(super) fn read_value_file(path: &str) -> io::Result<String> {
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take(MODULE_BYTES_MAX as u64 + 1);
    file.read_to_end(&mut bytes)?;
    if bytes.len() > MODULE_BYTES_MAX {
        return Err(io::Error::other(format!(
            "the file exceeds {MODULE_BYTES_MAX} bytes"
        )));
    }
    Ok(engine::text::decode(&bytes)?.into_owned())
}
