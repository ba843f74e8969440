//! Reads Filebeat's registry.
//!
//! Since 7.9, `registry/filebeat` holds a checkpoint `NUMBER.json` and the later operations in
//! `log.json`. Before, all states were one array: in `data.json` since 7.0, and in the file
//! `registry` until then. Version 1 has an object instead of the array.

use std::{collections::HashMap, io, path::Path};

use serde_json::{Deserializer, Value};

use super::{FileIdentity, LegacyPositions, rotated::FileKey};

pub(super) fn read_registry(
    path: &Path,
    input_id: &str,
    positions: &mut LegacyPositions,
) -> io::Result<()> {
    let nested = path.join("filebeat");
    let path = if nested.is_dir() {
        nested.as_path()
    } else {
        path
    };
    let states = if path.is_file() {
        read_array(path, positions)?
    } else if path.join("log.json").try_exists()? {
        replay_operations(path, positions)?
    } else if path.join("data.json").try_exists()? {
        read_array(&path.join("data.json"), positions)?
    } else {
        warn_empty(path);
        Vec::new()
    };

    for (key, state) in &states {
        match key.strip_prefix("filestream::") {
            // Filebeat marks the state of a removed file this way.
            _ if state["ttl"] == 0 => None,
            Some(key) => add_filestream_state(key, state, input_id, positions),
            None if input_id.is_empty() => add_log_state(state, positions),
            None => None,
        };
    }
    Ok(())
}

fn warn_empty(path: &Path) {
    tracing::warn!(path = %path.display(), "found no offsets in Filebeat's registry");
}

/// Returns states with their keys.
fn read_array(path: &Path, positions: &mut LegacyPositions) -> io::Result<Vec<(String, Value)>> {
    let content = positions.read_file(path)?;
    if content.is_empty() {
        warn_empty(path);
        return Ok(Vec::new());
    }
    let mut states = match serde_json::from_slice(&content) {
        Ok(Value::Array(states)) => states,
        Ok(Value::Object(states)) => states.into_values().collect(),
        _ => {
            return Err(io::Error::other(format!(
                "{} is corrupt; restore it, or delete it to read the files from the beginning",
                path.display()
            )));
        }
    };
    // Before 7.9, states have no key, and an upgrade can leave an outdated one for the same file.
    states.sort_by_cached_key(|state| state["timestamp"].as_str()?.parse::<jiff::Timestamp>().ok());
    let keyed = states.into_iter().map(|state| {
        let file = || format!("{} {}", state["FileStateOS"], state["meta"]["stream"]);
        (
            state["_key"].as_str().map_or_else(file, str::to_owned),
            state,
        )
    });
    Ok(keyed.collect::<HashMap<_, _>>().into_iter().collect())
}

/// Applies the operations to the latest checkpoint, up to the first that is incomplete.
fn replay_operations(
    directory: &Path,
    positions: &mut LegacyPositions,
) -> io::Result<Vec<(String, Value)>> {
    let mut checkpoint: Option<u64> = None;
    for entry in directory.read_dir()? {
        let name = entry?.file_name();
        let number = name
            .to_str()
            .and_then(|name| name.strip_suffix(".json")?.parse().ok());
        checkpoint = checkpoint.max(number);
    }

    let mut states: HashMap<String, Value> = HashMap::new();
    if let Some(number) = checkpoint {
        states.extend(read_array(
            &directory.join(format!("{number}.json")),
            positions,
        )?);
    }

    let log = positions.read_file(&directory.join("log.json"))?;
    let mut values = Deserializer::from_slice(&log).into_iter::<Value>();
    while let (Some(Ok(operation)), Some(Ok(data))) = (values.next(), values.next()) {
        match (operation["op"].as_str(), data["k"].as_str()) {
            _ if operation["id"].as_u64() <= checkpoint => continue,
            (Some("set"), Some(key)) => states.insert(key.to_owned(), data["v"].clone()),
            (Some("remove"), Some(key)) => states.remove(key),
            _ => break,
        };
    }
    Ok(states.into_iter().collect())
}

/// Adds the state of a `log` or `container` input. Returns `None` for other states.
fn add_log_state(state: &Value, positions: &mut LegacyPositions) -> Option<()> {
    let path = state["source"].as_str()?.to_owned();
    let offset = state["offset"].as_u64()?;
    if state["identifier_name"] == "path" {
        positions.insert(FileIdentity::Path(path), offset);
        return Some(());
    }
    let file = &state["FileStateOS"];
    let inode = file["inode"].as_u64()?;
    let device = file["device"].as_u64()?;
    positions.insert(FileIdentity::InodeOnDevice(inode, device), offset);
    positions.add_followed(&path, FileKey::Inode(inode), offset);
    positions.insert(FileIdentity::InodeAtPath(inode, path), offset);
    Some(())
}

/// Adds a state whose key is `INPUT_ID::METHOD::IDENTITY`. Returns `None` if it does not apply.
fn add_filestream_state(
    key: &str,
    state: &Value,
    input_id: &str,
    positions: &mut LegacyPositions,
) -> Option<()> {
    let method = state["meta"]["identifier_name"].as_str()?;
    let (id, identity) = key.split_once(&format!("::{method}::"))?;
    if !input_id.is_empty() && id != input_id {
        return None;
    }

    let path = state["meta"]["source"].as_str()?.to_owned();
    let offset = state["cursor"]["offset"].as_u64().unwrap_or_default();
    // A container's stream may follow the identity.
    let mut parts = identity.split('-');
    let identity = match method {
        "fingerprint" => {
            let hash = parts.next()?.to_owned();
            positions.add_followed(&path, FileKey::Fingerprint(hash.clone()), offset);
            FileIdentity::Fingerprint(hash)
        }
        "path" => FileIdentity::Path(path),
        _ => {
            let inode = parts.next()?.parse().ok()?;
            positions.add_followed(&path, FileKey::Inode(inode), offset);
            positions.insert(FileIdentity::InodeAtPath(inode, path), offset);
            FileIdentity::InodeOnDevice(inode, parts.next()?.parse().ok()?)
        }
    };
    positions.insert(identity, offset);
    Some(())
}
