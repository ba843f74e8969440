//! Describes parked data for the overview, the queues page and `corten status`.

use std::fmt::Write as _;

use crate::{
    ledger::{LedgerAccount, ParkedData},
    telemetry::redact,
};

/// Names an account's parked data, its origin, its error and the command that deletes it.
pub fn describe_parked(account: &LedgerAccount, parked: &ParkedData) -> String {
    let LedgerAccount {
        component,
        signal,
        tenant,
        ..
    } = account;
    let noun = if parked.items == 1 { "item" } else { "items" };
    let mut text = format!("parked {} {noun} of {signal}", parked.items);
    if !tenant.is_empty() {
        let _ = write!(text, " from tenant {tenant}");
    }
    if let Some(failure) = &parked.failure {
        if let Some(origin) = &failure.origin {
            let _ = write!(text, ", including {}", redact::text(origin));
        }
        let _ = write!(text, ": {}", redact::text(&failure.message));
    }

    format!(
        "{text}. Parked data is retried; to delete it, run \
         `corten queue drop {} --signal={signal} --tenant={} --parked --yes`",
        shell_word(component),
        shell_word(tenant)
    )
}

/// Quotes an argument if necessary. Clients choose the names of tenants, and operators paste the
/// command into a shell.
fn shell_word(argument: &str) -> String {
    let is_plain =
        |character: char| character.is_ascii_alphanumeric() || "._-/".contains(character);
    if !argument.is_empty() && argument.chars().all(is_plain) {
        argument.to_owned()
    } else {
        format!("'{}'", argument.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, time::SystemTime};

    use super::*;
    use crate::{batch::Signal, ledger::RetryableFailure};

    #[test]
    fn description_has_the_origin_the_error_and_the_command() {
        let account = LedgerAccount {
            component: "loki.write.a".to_owned(),
            signal: Signal::Logs,
            tenant: "team-a".to_owned(),
            accepted: 9,
            delivered: 2,
            refused: BTreeMap::new(),
            dropped: BTreeMap::new(),
            dead_lettered: BTreeMap::new(),
            backlog: None,
        };
        let failure = Some(RetryableFailure {
            message: "HTTP 500".to_owned(),
            since: None,
            again: SystemTime::now(),
            origin: Some("{job=\"shop\"}".to_owned()),
        });
        assert_eq!(
            describe_parked(&account, &ParkedData { items: 7, failure }),
            "parked 7 items of logs from tenant team-a, including {job=\"shop\"}: HTTP 500. Parked \
             data is retried; to delete it, run `corten queue drop loki.write.a --signal=logs \
             --tenant=team-a --parked --yes`"
        );
    }

    #[test]
    fn arguments_are_quoted_for_the_shell() {
        assert_eq!(shell_word(""), "''");
        assert_eq!(shell_word("a.b#c"), "'a.b#c'");
        assert_eq!(shell_word("o'brien(*)"), r"'o'\''brien(*)'");
    }
}
