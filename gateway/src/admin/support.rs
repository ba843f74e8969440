//! The support bundle: a zip file with the node's components, health and metrics, without secrets.
//! As in Alloy, metrics are sampled twice so that rates can be computed.

use std::{
    fmt::Write as _,
    io::{Cursor, Write},
    sync::Arc,
    time::Duration,
};

use axum::{
    extract::{Query, State},
    http::{
        StatusCode,
        header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    },
    response::{IntoResponse, Response},
};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::sync::Mutex;
use zip::{ZipWriter, write::SimpleFileOptions};

use super::{components, redact};
use crate::{
    app::App,
    delivery::{DeadLetterSelection, DeadLetters},
};

/// The directory inside the zip file.
const DIRECTORY: &str = "corten-support-bundle";

/// The default and maximum time between the two metric samples, in seconds.
const DURATION: u64 = 5;
const DURATION_MAX: u64 = 60;

/// Allows one bundle at a time, because each inspects every component.
static TURN: Mutex<()> = Mutex::const_new(());

#[derive(Deserialize)]
pub(super) struct SupportBundleParameters {
    /// Time between the two metric samples, in seconds.
    duration: Option<String>,
}

pub(super) async fn bundle(
    State(app): State<Arc<App>>,
    Query(parameters): Query<SupportBundleParameters>,
) -> Response {
    let duration = match parameters.duration.as_deref() {
        None => Some(DURATION),
        Some(seconds) => seconds
            .parse()
            .ok()
            .filter(|seconds| (1..=DURATION_MAX).contains(seconds)),
    };
    let Some(duration) = duration.map(Duration::from_secs) else {
        let reason = "duration must be a number of seconds from 1 to 60\n";
        return (StatusCode::BAD_REQUEST, reason).into_response();
    };

    let _turn = TURN.lock().await;
    let metrics = || app.services().metrics().encode().unwrap_or_default();
    let start = metrics();
    tokio::time::sleep(duration).await;
    let files = [
        ("metadata.yaml", build_metadata()),
        ("flags.txt", format_flags()),
        (
            "components.json",
            pretty_json(&components::describe_all(&app).await),
        ),
        (
            "cluster.json",
            pretty_json(&json!(app.services().cluster().status())),
        ),
        ("dead-letters.json", pretty_json(&dead_letters(&app).await)),
        ("metrics-sample-start.txt", start),
        ("metrics-sample-end.txt", metrics()),
    ];

    match zip_files(&files) {
        Ok(archive) => {
            let content_type = (CONTENT_TYPE, "application/zip".to_owned());
            let name = format!("attachment; filename=\"{DIRECTORY}.zip\"");
            ([content_type, (CONTENT_DISPOSITION, name)], archive).into_response()
        }
        Err(error) => {
            let reason = format!("failed to create the support bundle: {error}\n");
            (StatusCode::INTERNAL_SERVER_ERROR, reason).into_response()
        }
    }
}

/// Returns build information in Alloy's format.
fn build_metadata() -> String {
    let version = env!("CARGO_PKG_VERSION");
    let system = std::env::consts::OS;
    let architecture = std::env::consts::ARCH;
    format!("build_version: {version}\nos: {system}\narchitecture: {architecture}\n")
}

/// Hides the settings in an argument, which may be credentials. `previous` is the argument before it.
pub(crate) fn hide_inline_settings(previous: &str, argument: &str) -> String {
    let mut prefixes = ["--set=", "--config=yaml:", "yaml:"].into_iter();
    match prefixes.find(|prefix| argument.starts_with(prefix)) {
        Some(prefix) => format!("{prefix}(secret)"),
        None if previous == "--set" => "(secret)".to_owned(),
        None => argument.to_owned(),
    }
}

/// Returns the command-line arguments.
fn format_flags() -> String {
    std::env::args().zip(std::env::args().skip(1)).fold(
        String::new(),
        |mut text, (previous, flag)| {
            let flag = hide_inline_settings(&previous, &flag);
            let _ = writeln!(text, "{}", redact::text(&flag));
            text
        },
    )
}

/// Lists the newest dead letters without their payloads.
async fn dead_letters(app: &App) -> Json {
    let letters = DeadLetters::new(app.services().wal().clone());
    let listed = letters
        .list(&DeadLetterSelection::default())
        .await
        .unwrap_or_default();
    let mut entries = Vec::new();
    for destination in listed {
        let letters = destination.letters.iter();
        entries.extend(letters.map(|letter| letter.to_json(&destination.component, false)));
    }
    let mut all = Json::Array(entries);
    redact::json(&mut all);
    all
}

fn pretty_json(value: &Json) -> String {
    format!("{value:#}\n")
}

fn zip_files(files: &[(&str, String)]) -> zip::result::ZipResult<Vec<u8>> {
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, text) in files {
        writer.start_file(format!("{DIRECTORY}/{name}"), SimpleFileOptions::default())?;
        writer.write_all(text.as_bytes())?;
    }
    Ok(writer.finish()?.into_inner())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn archive_contains_all_files() {
        let files = [("a.txt", "first".repeat(100)), ("b.json", "{}".to_owned())];
        let packed = zip_files(&files).unwrap();
        let mut archive = zip::ZipArchive::new(Cursor::new(packed)).unwrap();
        for (name, expected) in files {
            let mut text = String::new();
            let mut file = archive.by_name(&format!("{DIRECTORY}/{name}")).unwrap();
            file.read_to_string(&mut text).unwrap();
            assert_eq!(text, expected);
        }
    }
}
