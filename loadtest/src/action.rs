//! Scheduled actions on a system under test.

use std::{fmt, str::FromStr, time::Duration};

use crate::{
    Error,
    backend::{BackendFault, Counts},
    client::OtlpProtocol,
    units,
};

/// An action on the system under test or one of its backends.
#[derive(Clone, Debug, PartialEq)]
pub enum ScenarioAction {
    /// Kills it with SIGKILL and restarts it.
    Kill,
    /// Kills another cluster node with SIGKILL and restarts it.
    KillPeer,
    /// Adds a new node to the cluster.
    Join,
    /// Stops it with SIGTERM and restarts it.
    Restart,
    /// Suspends it with SIGSTOP for this long.
    Pause(Duration),
    /// Changes the behaviour of the backend for this protocol.
    Fault(OtlpProtocol, BackendFault),
}

/// Counts of the actions that were carried out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ActionCounts {
    /// Kills of any node.
    pub kills: u64,
    /// Nodes that joined.
    pub joins: u64,
    /// Clean shutdowns followed by a restart.
    pub restarts: u64,
    /// Suspensions.
    pub pauses: u64,
}

impl ScenarioAction {
    /// Whether the action had an observable effect. If it had none, a passing test proves nothing.
    pub fn happened(&self, done: &ActionCounts, counts: &Counts) -> bool {
        let count = match self {
            Self::Kill | Self::KillPeer => done.kills,
            Self::Join => done.joins,
            Self::Restart => done.restarts,
            Self::Pause(_) => done.pauses,
            Self::Fault(_, fault) => match fault {
                BackendFault::Healthy => return true,
                BackendFault::Down | BackendFault::Reset => counts.connections_reset,
                BackendFault::RefuseConnections => counts.connections_refused,
                BackendFault::Hang => counts.hung,
                BackendFault::Slow(_) => counts.slowed,
                BackendFault::Refuse(_) | BackendFault::RateLimit(_) => counts.refused,
                BackendFault::LoseResponse | BackendFault::ResetMidResponse => {
                    counts.responses_lost
                }
                BackendFault::PartialSuccess { .. } => counts.partial,
            },
        };
        count > 0
    }
}

impl fmt::Display for ScenarioAction {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill => out.write_str("kill"),
            Self::KillPeer => out.write_str("kill of another node"),
            Self::Join => out.write_str("join of a new node"),
            Self::Restart => out.write_str("restart"),
            Self::Pause(time) => write!(out, "pause for {time:?}"),
            Self::Fault(protocol, fault) => write!(out, "the {protocol} backend {fault}"),
        }
    }
}

/// An action and its scheduled time.
#[derive(Clone, Debug, PartialEq)]
pub struct ScheduledAction {
    /// The time since the start.
    pub at: Duration,
    /// The action.
    pub act: ScenarioAction,
}

impl FromStr for ScheduledAction {
    type Err = Error;

    /// Parses `5s=kill`, `5s=restart`, `5s=pause:2s` or `5s=http=down`. The last form has a
    /// backend's protocol and a [`BackendFault`].
    fn from_str(text: &str) -> Result<Self, Error> {
        let unknown = || {
            Error::new(format!(
                "unknown act {text:?}, expected a time and kill, restart, pause:<time> or a \
                 backend's protocol and fault, as in 5s=kill or 10s=http=503:2s"
            ))
        };
        let (at, act) = text.split_once('=').ok_or_else(unknown)?;
        let act = match act.split_once('=') {
            Some((protocol, fault)) => ScenarioAction::Fault(protocol.parse()?, fault.parse()?),
            None => match act.split_once(':') {
                Some(("pause", time)) => ScenarioAction::Pause(units::duration(time)?),
                None if act == "kill" => ScenarioAction::Kill,
                None if act == "restart" => ScenarioAction::Restart,
                _ => return Err(unknown()),
            },
        };
        Ok(Self {
            at: units::duration(at)?,
            act,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_acts() {
        let down = ScenarioAction::Fault(OtlpProtocol::Http, BackendFault::Down);
        let cases = [
            ("5s=kill", Some((5, ScenarioAction::Kill))),
            ("1m=restart", Some((60, ScenarioAction::Restart))),
            (
                "2s=pause:3s",
                Some((2, ScenarioAction::Pause(Duration::from_secs(3)))),
            ),
            ("7s=http=down", Some((7, down))),
            ("7s=smtp=down", None),
            ("7s=http=sideways", None),
            ("kill", None),
            ("5s=kill:2s", None),
        ];
        for (text, expected) in cases {
            let expected = expected.map(|(at, act)| ScheduledAction {
                at: Duration::from_secs(at),
                act,
            });
            assert_eq!(text.parse().ok(), expected, "{text}");
        }
    }

    #[test]
    fn an_act_without_effect_did_not_happen() {
        let act = ScenarioAction::Fault(OtlpProtocol::Grpc, "503".parse().unwrap());
        let nothing = Counts::default();
        assert!(!act.happened(&ActionCounts::default(), &nothing));
        assert!(act.happened(
            &ActionCounts::default(),
            &Counts {
                refused: 1,
                ..nothing
            }
        ));
        assert!(!ScenarioAction::Kill.happened(
            &ActionCounts {
                restarts: 1,
                ..ActionCounts::default()
            },
            &nothing
        ));
    }
}
