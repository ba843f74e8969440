//! `corten wal dead-letters`: manages permanently rejected data in the WAL of a stopped gateway.

use std::process::ExitCode;

use super::{fail, write_out};
use crate::{
    cli::{DeadLetterFilter, DeadLettersCommand},
    delivery::{DeadLetter, DeadLetterScan, DeadLetterSelection, DeadLetters},
};

/// Lists, exports, replays or removes dead letters.
pub(super) fn dead_letters(command: &DeadLettersCommand) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return fail(format!("cannot start the async runtime: {error}")),
    };
    match runtime.block_on(run_command(command)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => fail(reason),
    }
}

async fn run_command(command: &DeadLettersCommand) -> Result<(), super::CommandError> {
    let (DeadLettersCommand::List(options)
    | DeadLettersCommand::Export(options)
    | DeadLettersCommand::Replay {
        filter: options, ..
    }
    | DeadLettersCommand::Remove(options)) = command;
    let selection = DeadLetterSelection {
        component: options.component.clone(),
        signal: options.signal,
        tenant: options.tenant.clone(),
        ids: options.ids.iter().cloned().collect(),
        ..DeadLetterSelection::default()
    };

    let changes = matches!(
        command,
        DeadLettersCommand::Replay { .. } | DeadLettersCommand::Remove(_)
    );
    if changes && selection == DeadLetterSelection::default() && !options.all {
        return Err(
            "select dead letters with --component, --signal, --tenant or --id, or pass --all"
                .into(),
        );
    }

    let wal = open_wal(options)?;
    let letters = DeadLetters::new(wal.clone());
    let written = match command {
        DeadLettersCommand::List(_) => print_letters(letters.scan(&selection), format_line).await,
        DeadLettersCommand::Export(_) => print_letters(letters.scan(&selection), format_json).await,
        DeadLettersCommand::Replay { yes, .. } => {
            let _spinner = super::progress::spinner("replaying");
            let moved = letters.confirmed(*yes).replay(&selection).await?;
            let letters = moved.letters;
            let items = moved.items;
            write_out(&format!(
                "{letters} dead letters with {items} items were requeued\n"
            ))
        }
        DeadLettersCommand::Remove(_) => {
            let moved = letters.remove(&selection).await?;
            let letters = moved.letters;
            let items = moved.items;
            write_out(&format!(
                "{letters} dead letters with {items} items were removed\n"
            ))
        }
    };

    wal.close();
    written
}

/// Opens an existing WAL.
fn open_wal(options: &DeadLetterFilter) -> Result<wal::Wal, String> {
    let path = &options.storage;
    if !path.join("store").is_dir() {
        let path = path.display();
        return Err(format!("no WAL found in {path}; set --storage.path"));
    }
    wal::Wal::open(wal::Options::new(path)).map_err(|error| match error {
        wal::OpenError::Locked { .. } => format!(
            "the WAL in {} is in use by a running gateway; use `corten dead-letters` instead",
            path.display()
        ),
        error => error.to_string(),
    })
}

async fn print_letters(
    mut scan: DeadLetterScan,
    format_letter: fn(&str, &DeadLetter) -> String,
) -> Result<(), super::CommandError> {
    while let Some((destination, letter)) = scan.next_letter().await? {
        write_out(&format!("{}\n", format_letter(&destination, &letter)))?;
    }
    Ok(())
}

/// Formats a dead letter as one tab-separated line.
fn format_line(component: &str, letter: &DeadLetter) -> String {
    let id = letter.id();
    let key = &letter.key;
    let refused_at = humantime::format_rfc3339_millis(letter.refused_at);
    let DeadLetter {
        items,
        reason,
        message,
        ..
    } = letter;
    let message = match letter.request_items {
        Some(all) => format!("{}: {message}", ui::describe_partly_stored(*items, all)),
        None => message.clone(),
    };
    let signal = key.signal.as_str();
    let tenant = &key.tenant;
    format!(
        "{id}\t{refused_at}\t{component}\t{signal}\t{tenant}\t{items} items\t{reason}\t{message}"
    )
}

fn format_json(component: &str, letter: &DeadLetter) -> String {
    letter.to_json(component, true).to_string()
}
