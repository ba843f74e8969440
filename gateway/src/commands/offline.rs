//! `corten wal list|check|export|repair|adopt`: operations on the WAL of a stopped gateway.

use std::{
    fmt::Write as _,
    io::{self, BufWriter, IsTerminal, Write},
    path::Path,
    process::ExitCode,
    time::SystemTime,
};

use engine::stateful::read_remainders;
use serde_json::{Value, json};
use wal::{
    Corruption, Counts,
    offline::{self, Adopted, Check, Contents, ExportedRecord, OfflineError, Repaired},
};

use super::{CommandError, fail, handoff, progress, write_out};
use crate::{
    batch::{QueueKey, Signal},
    cli::{AdoptOptions, ExportOptions, OutputFormat, WalLocation},
    delivery::{self, exporter_type},
    registry::REGISTRY,
};

/// Exit code for corruption. Code 1 means that the WAL could not be inspected, and 2 is a usage
/// error.
const EXIT_CORRUPT: u8 = 3;

/// Prints the contents of a WAL.
pub(super) fn list(options: &WalLocation) -> ExitCode {
    let contents = match offline::list(&options.storage) {
        Ok(contents) => contents,
        Err(error) => return report_open_error(&options.storage, error),
    };
    print_report(
        options.output,
        || contents_text(&contents),
        || contents_json(&contents),
        true,
    )
}

/// Checks a WAL for corruption.
pub(super) fn check(options: &WalLocation) -> ExitCode {
    let check = match progress::during("checking", || offline::check(&options.storage)) {
        Ok(check) => check,
        Err(error) => return fail(error),
    };
    let sound = check.is_sound();
    print_report(
        options.output,
        || check_text(&check),
        || check_json(&check),
        sound,
    )
}

/// Prints the pending records.
pub(super) fn export(options: &ExportOptions) -> ExitCode {
    let present = match offline::list(&options.storage) {
        Ok(contents) => contents.queues.into_iter().map(|queue| queue.stats),
        Err(error) => return report_open_error(&options.storage, error),
    };

    let is_wanted = |name: &String| options.queues.is_empty() || options.queues.contains(name);
    let wanted: Vec<_> = present.filter(|queue| is_wanted(&queue.name)).collect();
    // On a terminal, the printed records already show the progress.
    let bar = (!io::stdout().is_terminal())
        .then(|| progress::bar("exporting", wanted.iter().map(|queue| queue.records).sum()));
    let mut queues = options.queues.clone();
    if queues.is_empty() {
        queues.extend(wanted.into_iter().map(|queue| queue.name));
    }

    let mut out = BufWriter::new(io::stdout().lock());
    let mut damage = Vec::new();
    for queue in queues {
        let exported = offline::export(&options.storage, &queue, |exported| {
            bar.iter().for_each(|bar| bar.inc(1));
            writeln!(out, "{}", record_json(&queue, &exported))
        });
        match exported {
            Ok(exported) => damage.extend(exported.damage),
            Err(error) => {
                drop(bar);
                return report_open_error(&options.storage, error);
            }
        }
    }
    drop(bar);

    if let Err(error) = out.flush() {
        return fail(format!("cannot write to standard output: {error}"));
    }
    if damage.is_empty() {
        return ExitCode::SUCCESS;
    }
    fail(corruption_text("unreadable", &damage).trim_end());
    ExitCode::from(EXIT_CORRUPT)
}

/// Repairs a WAL.
pub(super) fn repair(options: &WalLocation) -> ExitCode {
    let repaired = match progress::during("repairing", || offline::repair(&options.storage)) {
        Ok(repaired) => repaired,
        Err(error) => return fail(error),
    };
    let whole = repaired.lost == 0;
    print_report(
        options.output,
        || repaired_text(&repaired),
        || repaired_json(&repaired),
        whole,
    )
}

/// Adopts the pending data of another WAL.
pub(super) fn adopt(options: &AdoptOptions) -> ExitCode {
    let adopted = match &options.server {
        Some(server) => handoff::adopt(&options.from, server, &options.connection),
        None => adopt_offline(options).map_err(CommandError::from),
    };
    let adopted = match adopted {
        Ok(adopted) => adopted,
        Err(error) => return fail(error),
    };
    let whole = adopted.repaired.lost == 0 && adopted.damage.is_empty();
    print_report(
        options.log.output,
        || adopted_text(&adopted),
        || adopted_json(&adopted),
        whole,
    )
}

fn adopt_offline(options: &AdoptOptions) -> Result<Adopted, OfflineError> {
    let bar = progress::bar("adopting", 1);
    // Backends reject samples and old lines that arrive after newer ones.
    let is_ordered = |queue: &str| {
        QueueKey::parse(queue).is_some_and(|(destination, key)| {
            exporter_type(destination).is_some()
                && matches!(key.signal, Signal::Logs | Signal::Metrics)
        })
    };
    offline::adopt_in_order(
        &options.log.storage,
        &options.from,
        &is_ordered,
        &|source, target| {
            delivery::prepare_adoption(source, target)?;
            read_remainders(source, &REGISTRY)
        },
        &|done, all| {
            bar.set_length(all);
            bar.set_position(done);
        },
    )
}

fn print_report(
    output: OutputFormat,
    text: impl FnOnce() -> String,
    json: impl FnOnce() -> Value,
    sound: bool,
) -> ExitCode {
    let text = match output {
        OutputFormat::Text => text(),
        OutputFormat::Json => format!("{}\n", json()),
    };
    match write_out(&text) {
        Err(reason) => fail(reason),
        Ok(()) if sound => ExitCode::SUCCESS,
        Ok(()) => ExitCode::from(EXIT_CORRUPT),
    }
}

/// Reports that the WAL could not be opened, with a repair hint if it is corrupt.
fn report_open_error(storage: &Path, error: OfflineError) -> ExitCode {
    let is_corrupt = matches!(error, OfflineError::Damaged { .. });
    let code = fail(&error);
    if is_corrupt {
        let path = storage.display();
        fail(format!(
            "to repair it, run `corten wal repair --storage.path={path}`"
        ));
        return ExitCode::from(EXIT_CORRUPT);
    }
    code
}

// === Text output ===

fn contents_text(contents: &Contents) -> String {
    let closed = if contents.closed {
        "closed cleanly"
    } else {
        "not closed cleanly (the process was killed, or ran on another host)"
    };
    let mut text = format!(
        "format {}, {closed}, {} on disk\n",
        contents.format,
        format_size(contents.disk_bytes)
    );

    let rows = contents.queues.iter().map(|queue| {
        let stats = &queue.stats;
        let dropped: u64 = stats.dropped.values().sum();
        [
            stats.name.clone(),
            stats.records.to_string(),
            stats.items.to_string(),
            format_size(stats.bytes),
            stats.oldest.map_or_else(|| "-".to_owned(), format_rfc3339),
            stats.delivered.to_string(),
            dropped.to_string(),
        ]
    });
    let head = [
        "queue",
        "records",
        "items",
        "bytes",
        "oldest",
        "delivered",
        "dropped",
    ];
    text.push_str(&format_table(head, rows.collect()));

    if contents.request_keys > 0 {
        let _ = writeln!(
            text,
            "{} request keys are stored for deduplication",
            contents.request_keys
        );
    }
    for directory in &contents.quarantined {
        let _ = writeln!(
            text,
            "corrupt files are quarantined in {}",
            directory.display()
        );
    }
    text
}

fn check_text(check: &Check) -> String {
    let mut text = check
        .contents
        .as_ref()
        .map(contents_text)
        .unwrap_or_default();
    for torn in &check.torn {
        let _ = writeln!(
            text,
            "torn write from a crash, with no acknowledged data: {torn}"
        );
    }
    text.push_str(&corruption_text("corrupt", &check.damage));
    let _ = writeln!(text, "intact: {}", format_counts(&check.whole));

    if check.is_sound() {
        text.push_str("all acknowledged data is intact\n");
        return text;
    }
    if check.lost.records > 0 {
        let _ = writeln!(text, "lost: {}", format_counts(&check.lost));
    }
    if check.missing > 0 {
        let _ = writeln!(text, "missing from the end: {} records", check.missing);
    }
    if check.contents.is_none() {
        text.push_str("the WAL cannot be opened until it is repaired; run `corten wal repair`\n");
    }
    text
}

fn repaired_text(repaired: &Repaired) -> String {
    let mut text = corruption_text("corrupt", &repaired.recovery.damage);
    let _ = writeln!(
        text,
        "recovered: {}\nalready delivered: {} records\npermanently lost: {} records",
        format_counts(&repaired.salvaged),
        repaired.settled,
        repaired.lost
    );
    for directory in &repaired.quarantined {
        let _ = writeln!(
            text,
            "corrupt files are quarantined in {}",
            directory.display()
        );
    }
    text
}

fn adopted_text(adopted: &Adopted) -> String {
    let mut text = if adopted.repaired.recovery.is_damaged() {
        repaired_text(&adopted.repaired)
    } else {
        String::new()
    };
    text.push_str(&corruption_text("unreadable", &adopted.damage));
    let _ = writeln!(text, "adopted: {}", format_counts(&adopted.taken));
    text
}

fn corruption_text(heading: &str, found: &[Corruption]) -> String {
    found.iter().fold(String::new(), |mut text, corruption| {
        let _ = writeln!(text, "{heading}: {corruption}");
        text
    })
}

fn format_counts(counts: &Counts) -> String {
    format!(
        "{} records, {} items, {}",
        counts.records,
        counts.items,
        format_size(counts.bytes)
    )
}

/// Formats a table in which each column is as wide as its widest cell.
pub(super) fn format_table<const N: usize>(head: [&str; N], rows: Vec<[String; N]>) -> String {
    let mut text = String::new();
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.max().unwrap_or(0).max(head[column].len())
    };
    let widths: [usize; N] = std::array::from_fn(width);
    for row in [head.map(ToOwned::to_owned)].iter().chain(&rows) {
        let cells = row.iter().zip(widths);
        let line = cells.fold(String::new(), |mut line, (cell, width)| {
            let _ = write!(line, "{cell:width$}  ");
            line
        });
        let _ = writeln!(text, "{}", line.trim_end());
    }
    text
}

/// Formats a byte count with a binary unit.
fn format_size(bytes: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut amount = bytes as f64;
    let mut unit = 0;
    while amount >= 1024.0 && unit + 1 < units.len() {
        amount /= 1024.0;
        unit += 1;
    }
    match unit {
        0 => format!("{bytes} B"),
        _ => format!("{amount:.1} {}", units[unit]),
    }
}

fn format_rfc3339(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(time).to_string()
}

// === JSON output ===

fn contents_json(contents: &Contents) -> Value {
    let queues = contents.queues.iter().map(|queue| {
        let stats = &queue.stats;
        json!({
            "name": stats.name,
            "cursor": queue.cursor,
            "records": stats.records,
            "items": stats.items,
            "bytes": stats.bytes,
            "oldest": stats.oldest.map(format_rfc3339),
            "accepted": stats.accepted,
            "delivered": stats.delivered,
            "dropped": stats.dropped,
        })
    });

    let streams = contents.streams.iter().map(|stream| {
        json!({
            "number": stream.id,
            "queues": stream.queues,
            "last": stream.last,
            "total": counts_json(&stream.total),
            "pending": counts_json(&stream.owed),
        })
    });
    let counters = contents.tallies.iter();
    let counters: serde_json::Map<String, Value> = counters
        .map(|(name, count)| (name.clone(), (*count).into()))
        .collect();

    json!({
        "format": contents.format,
        "closed": contents.closed,
        "diskBytes": contents.disk_bytes,
        "queues": queues.collect::<Vec<_>>(),
        "streams": streams.collect::<Vec<_>>(),
        "counters": counters,
        "requestsRemembered": contents.request_keys,
        "quarantined": contents.quarantined,
    })
}

fn check_json(check: &Check) -> Value {
    json!({
        "sound": check.is_sound(),
        "damage": check.damage.iter().map(corruption_json).collect::<Vec<_>>(),
        "torn": check.torn.iter().map(corruption_json).collect::<Vec<_>>(),
        "whole": counts_json(&check.whole),
        "lost": counts_json(&check.lost),
        "missing": check.missing,
        "contents": check.contents.as_ref().map(contents_json),
    })
}

fn repaired_json(repaired: &Repaired) -> Value {
    let damage = repaired.recovery.damage.iter();
    json!({
        "damage": damage.map(corruption_json).collect::<Vec<_>>(),
        "putBack": counts_json(&repaired.salvaged),
        "deliveredBefore": repaired.settled,
        "lost": repaired.lost,
        "quarantined": repaired.quarantined,
    })
}

fn adopted_json(adopted: &Adopted) -> Value {
    json!({
        "takenOver": counts_json(&adopted.taken),
        "repaired": repaired_json(&adopted.repaired),
        "damage": adopted.damage.iter().map(corruption_json).collect::<Vec<_>>(),
    })
}

fn corruption_json(damage: &Corruption) -> Value {
    let sequences = damage
        .sequences
        .map(|(first, last)| json!({ "first": first, "last": last }));
    json!({
        "file": damage.file,
        "offset": damage.offset,
        "message": damage.what,
        "sequences": sequences,
        "records": damage.records,
        "items": damage.items,
    })
}

fn counts_json(counts: &Counts) -> Value {
    json!({ "records": counts.records, "items": counts.items, "bytes": counts.bytes })
}

fn record_json(queue: &str, exported: &ExportedRecord) -> Value {
    let mut json = delivery::describe(&exported.record);
    json["queue"] = queue.into();
    json["sequence"] = exported.sequence.into();
    if let Some((component, key)) = QueueKey::parse(queue) {
        json["component"] = component.into();
        json["signal"] = key.signal.as_str().into();
        json["tenant"] = key.tenant.as_str().into();
    }
    json
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_use_binary_units() {
        for (bytes, expected) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1.0 KiB"),
            (3 << 19, "1.5 MiB"),
            (u64::MAX, "16777216.0 TiB"),
        ] {
            assert_eq!(format_size(bytes), expected);
        }
    }

    #[test]
    fn table_columns_are_aligned() {
        let rows = vec![["long name".to_owned(), "1".to_owned()]];
        assert_eq!(
            format_table(["a", "b"], rows),
            "a          b\nlong name  1\n"
        );
        assert_eq!(format_table(["a", "b"], Vec::new()), "a  b\n");
    }
}
