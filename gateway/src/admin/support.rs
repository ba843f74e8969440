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
use zip::{ZipWriter, result::ZipResult, write::SimpleFileOptions};

use super::{components, redact};
use crate::{
    app::App,
    delivery::{DeadLetterSelection, DeadLetters},
    telemetry::build_info,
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
    match build_archive(&app, duration).await {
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

/// Compresses each file before it collects the next one.
async fn build_archive(app: &App, duration: Duration) -> ZipResult<Vec<u8>> {
    let metrics = || app.services().metrics().encode().unwrap_or_default();
    let mut archive = Box::new(ZipWriter::new(Cursor::new(Vec::new())));
    let second_sample = tokio::time::sleep(duration);
    add_file(&mut archive, "metrics-sample-start.txt", &metrics())?;
    second_sample.await;
    add_file(&mut archive, "metrics-sample-end.txt", &metrics())?;

    add_file(&mut archive, "metadata.yaml", &build_metadata())?;
    add_file(&mut archive, "flags.txt", &format_flags())?;
    let cluster = json!(app.services().cluster().status());
    add_file(&mut archive, "cluster.json", &pretty_json(&cluster))?;
    let letters = dead_letters(app).await;
    add_file(&mut archive, "dead-letters.json", &pretty_json(&letters))?;
    add_file(&mut archive, "components.json", "")?;
    components::write_all(app, &mut archive).await?;
    Ok(archive.finish()?.into_inner())
}

/// Returns build information in Alloy's format.
fn build_metadata() -> String {
    let version = build_info::full_version();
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
    for (_, value) in entries.iter_mut().filter_map(Json::as_object_mut).flatten() {
        if let Json::String(text) = value {
            *text = redact::document(text).into_owned();
        }
    }
    Json::Array(entries)
}

fn pretty_json(value: &Json) -> String {
    format!("{value:#}\n")
}

/// Starts a file with `text`. Later writes to the archive append to it.
fn add_file(archive: &mut ZipWriter<Cursor<Vec<u8>>>, name: &str, text: &str) -> ZipResult<()> {
    archive.start_file(format!("{DIRECTORY}/{name}"), SimpleFileOptions::default())?;
    Ok(archive.write_all(text.as_bytes())?)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn archive_contains_all_files() {
        let files = [("a.txt", "first".repeat(100)), ("b.json", "{}".to_owned())];
        let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
        for (name, text) in &files {
            add_file(&mut writer, name, text).unwrap();
        }
        let mut archive = zip::ZipArchive::new(writer.finish().unwrap()).unwrap();
        for (name, expected) in files {
            let mut text = String::new();
            let mut file = archive.by_name(&format!("{DIRECTORY}/{name}")).unwrap();
            file.read_to_string(&mut text).unwrap();
            assert_eq!(text, expected);
        }
    }
}
