//! The names of the queues in the WAL. They are stored, and sent to other nodes, so they never change.

use super::{Signal, Tenant};

/// What a queue holds, parsed from its name.
///
/// | Kind | Stored name |
/// |---|---|
/// | Data, first queue | `OWNER/SIGNAL/TENANT` |
/// | Data, second queue | `second-queue/OWNER/SIGNAL/TENANT` |
/// | Data, inherited | `inherited-queue/ID/OWNER/SIGNAL/TENANT`, with 16 hexadecimal digits |
/// | Data, parked | `parked-queue/LEVEL/OWNER/SIGNAL/TENANT` |
/// | Data, waiting | Like a parked queue, with 2³² plus the epoch as its level |
/// | Dead letters | `dead-letters/@TENANT/DESTINATION`, or `dead-letters/DESTINATION` |
/// | Capped dead letters | `dead-letters/@TENANT[capped]/DESTINATION` |
/// | Journal | `journal/COMPONENT:TENANT` |
/// | Revisions | `revisions:KEY` |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueKind<'a> {
    /// Data for a destination, or the input of a stateful component. [`exporter_type`] tells them
    /// apart.
    Data {
        /// The name of the destination, or the ID of the component.
        owner: &'a str,
        /// The signal.
        signal: Signal,
        /// The tenant's name, which is not validated.
        tenant: &'a str,
        /// Which of the queues of that signal and tenant it is.
        location: QueueLocation,
    },
    /// Data that a backend has rejected permanently.
    DeadLetters {
        /// The name of the destination.
        destination: &'a str,
        /// The tenant's name. If it is empty, the queue can hold letters of any tenant.
        tenant: &'a str,
        /// Whether only the newest letters are kept.
        is_capped: bool,
    },
    /// The state that a stateful component has saved for a tenant.
    Journal {
        /// The ID of the component.
        component: &'a str,
        /// The tenant's name.
        tenant: &'a str,
    },
    /// The configuration texts that are stored for a component.
    Revisions {
        /// The ID of the component, which a suffix may follow.
        key: &'a str,
    },
    /// A name that this version does not write.
    Unknown,
}

impl<'a> QueueKind<'a> {
    /// Parses the name of a queue. It does not allocate, so it can filter the names of all queues.
    pub fn parse(name: &'a str) -> Self {
        let kind = if let Some(rest) = name.strip_prefix(DEAD_LETTERS) {
            Self::parse_dead_letters(rest)
        } else if let Some(rest) = name.strip_prefix(JOURNAL) {
            // No component ID contains a colon.
            rest.split_once(':')
                .map(|(component, tenant)| Self::Journal { component, tenant })
        } else if let Some(key) = name.strip_prefix(REVISIONS) {
            Some(Self::Revisions { key })
        } else {
            Self::parse_data(name)
        };
        kind.unwrap_or(Self::Unknown)
    }

    fn parse_data(name: &'a str) -> Option<Self> {
        let (location, rest) = QueueLocation::split(name);
        let (rest, tenant) = rest.rsplit_once('/')?;
        let (owner, signal) = rest.rsplit_once('/')?;
        Some(Self::Data {
            owner,
            signal: signal.parse().ok()?,
            tenant,
            location,
        })
    }

    fn parse_dead_letters(rest: &'a str) -> Option<Self> {
        let (tenant, destination) = match rest.strip_prefix('@') {
            Some(rest) => rest.split_once('/')?,
            None => ("", rest),
        };
        let capped_tenant = tenant.strip_suffix(CAPPED);
        Some(Self::DeadLetters {
            destination,
            tenant: capped_tenant.unwrap_or(tenant),
            is_capped: capped_tenant.is_some(),
        })
    }

    /// The owner and key of a data queue with a valid tenant.
    pub fn owner_and_key(self) -> Option<(&'a str, QueueKey)> {
        let Self::Data {
            owner,
            signal,
            tenant,
            ..
        } = self
        else {
            return None;
        };
        let tenant = Tenant::new(tenant).ok()?;
        Some((owner, QueueKey { signal, tenant }))
    }

    /// The destination or stateful component whose data or dead letters the queue holds.
    pub fn owner(self) -> Option<&'a str> {
        self.dead_letter_destination()
            .or_else(|| Some(self.owner_and_key()?.0))
    }

    /// The location of a data queue. Any other queue has no counterparts, and counts as first.
    pub fn location(self) -> QueueLocation {
        match self {
            Self::Data { location, .. } => location,
            _ => QueueLocation::First,
        }
    }

    /// Whether the queue holds dead letters, with or without a cap.
    pub fn is_dead_letters(self) -> bool {
        matches!(self, Self::DeadLetters { .. })
    }

    /// The destination of a queue of dead letters.
    pub fn dead_letter_destination(self) -> Option<&'a str> {
        match self {
            Self::DeadLetters { destination, .. } => Some(destination),
            _ => None,
        }
    }

    /// The tenant's name, if the queue is a journal of the component with this ID.
    pub fn journal_tenant(self, id: &str) -> Option<&'a str> {
        match self {
            Self::Journal { component, tenant } if component == id => Some(tenant),
            _ => None,
        }
    }
}

/// Identifies a queue within a destination. Each combination of signal and tenant has its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct QueueKey {
    /// The signal.
    pub signal: Signal,
    /// The tenant.
    pub tenant: Tenant,
}

/// One of the queues of a signal and tenant. Usually only the first exists. The second lets
/// fresh data bypass a backlog in the first, and the roles swap for the next backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum QueueLocation {
    /// The queue that always exists.
    First,
    /// The additional queue.
    Second,
    /// A queue that was handed off or moved here, with the ID of its source queue.
    Inherited(u64),
    /// A queue for series that moved to this node in this ownership epoch, and wait for their
    /// previous owners.
    Waiting(u64),
    /// A queue for data that keeps failing, with its level, counted from 1.
    Parked(u64),
}

impl QueueLocation {
    /// The queue for this node's data that has yet to be written to a shared log. It is an inherited
    /// queue, so a node without such a log delivers it before newer data.
    pub const OUTBOX: Self = Self::Inherited(u64::MAX);

    /// Splits a queue's name into its location and the rest.
    fn split(name: &str) -> (Self, &str) {
        let inherited = || {
            let (origin, rest) = name.strip_prefix(INHERITED)?.split_once('/')?;
            Some((Self::Inherited(u64::from_str_radix(origin, 16).ok()?), rest))
        };
        let parked = || {
            let (level, rest) = name.strip_prefix(PARKED)?.split_once('/')?;
            Some((Self::from_stored_level(level.parse().ok()?), rest))
        };
        let second = name.strip_prefix(SECOND).map(|rest| (Self::Second, rest));
        second
            .or_else(inherited)
            .or_else(parked)
            .unwrap_or((Self::First, name))
    }

    /// Whether another node has handed off the queue.
    pub fn is_inherited(self) -> bool {
        matches!(self, Self::Inherited(_))
    }

    /// Whether the queue is this node's [outbox](Self::OUTBOX), or one that was handed off to it.
    pub fn is_outbox(self) -> bool {
        matches!(self, Self::Inherited(origin) if origin >= OUTBOX_ORIGINS)
    }

    /// The location of this queue's data after a handoff. An outbox stays one, because its data would
    /// otherwise overtake the older data in the shared log.
    pub(crate) fn after_handoff(self, origin: u64) -> Self {
        Self::Inherited(origin | if self.is_outbox() { OUTBOX_ORIGINS } else { 0 })
    }

    /// Whether the queue holds series that wait for their previous owners.
    pub fn is_waiting(self) -> bool {
        matches!(self, Self::Waiting(_))
    }

    /// Whether the queue holds data that keeps failing.
    pub fn is_parked(self) -> bool {
        matches!(self, Self::Parked(_))
    }

    /// Whether other data passes the queue's data.
    pub fn is_bypassed(self) -> bool {
        self.is_waiting() || self.is_parked()
    }

    /// Of two queues with samples of one series, the deeper one has the older samples.
    pub fn depth(self) -> u64 {
        match self {
            Self::Parked(level) => (u64::MAX - WAITING_LEVELS).saturating_add(level),
            _ => self.stored_level(),
        }
    }

    /// The number that identifies a bypassed queue in its name and in a shared log, or 0 for any
    /// other queue.
    pub fn stored_level(self) -> u64 {
        match self {
            Self::Parked(level) => level,
            Self::Waiting(epoch) => WAITING_LEVELS.saturating_add(epoch),
            Self::First | Self::Second | Self::Inherited(_) => 0,
        }
    }

    /// The bypassed queue with this [stored level](Self::stored_level).
    pub fn from_stored_level(level: u64) -> Self {
        level
            .checked_sub(WAITING_LEVELS)
            .map_or(Self::Parked(level), Self::Waiting)
    }

    /// Returns the queue with which this one swaps roles, or itself if there is none.
    #[must_use]
    pub fn other(self) -> Self {
        match self {
            Self::First => Self::Second,
            Self::Second => Self::First,
            Self::Inherited(_) | Self::Waiting(_) | Self::Parked(_) => self,
        }
    }
}

/// The stored level of a waiting queue is its epoch plus this.
const WAITING_LEVELS: u64 = 1 << 32;

/// The bits that are set in the ID of every outbox.
const OUTBOX_ORIGINS: u64 = u64::MAX << 32;

/// The name prefix of second queues. No component ID starts with it.
const SECOND: &str = "second-queue/";

/// The name prefix of inherited queues. No component ID starts with it.
const INHERITED: &str = "inherited-queue/";

/// The name prefix of parked and waiting queues. No component ID starts with it.
const PARKED: &str = "parked-queue/";

impl QueueKey {
    /// Returns the name of a component's queue. Signals and tenants cannot contain a slash.
    pub fn queue_name(&self, component: &str, location: QueueLocation) -> String {
        let prefix = match location {
            QueueLocation::First => String::new(),
            QueueLocation::Second => SECOND.to_owned(),
            QueueLocation::Inherited(origin) => format!("{INHERITED}{origin:016x}/"),
            QueueLocation::Waiting(_) | QueueLocation::Parked(_) => {
                format!("{PARKED}{}/", location.stored_level())
            }
        };
        let signal = self.signal.as_str();
        [
            prefix.as_str(),
            component,
            "/",
            signal,
            "/",
            self.tenant.as_str(),
        ]
        .concat()
    }

    /// The [owner and key](QueueKind::owner_and_key) of the data queue with this name, in any location.
    pub fn parse(name: &str) -> Option<(&str, Self)> {
        QueueKind::parse(name).owner_and_key()
    }
}

/// The component ID in a destination's name, without the endpoint.
pub fn component_of(destination: &str) -> &str {
    destination
        .split_once('#')
        .map_or(destination, |(component, _)| component)
}

/// Whether a queue is for logs that wait in a tail sampler.
pub(crate) fn is_sampler_logs(queue: &str) -> bool {
    let QueueKind::Data { owner, signal, .. } = QueueKind::parse(queue) else {
        return false;
    };
    let name = owner.rsplit('/').next().unwrap_or_default();
    signal == Signal::Logs && name.starts_with("otelcol.processor.tail_sampling.")
}

/// Whether 0.3.0 would misread a queue. It takes a tail sampler's log queue, even an empty one, for
/// a span queue, and the sampler then fails. It delivers an outbox ahead of the backlog in Kafka.
pub fn needs_newest_wal_format(queue: &str) -> bool {
    is_sampler_logs(queue) || QueueKind::parse(queue).location().is_outbox()
}

/// Precedes the number in the name of a destination's queues that were set aside.
const SET_ASIDE: &str = "~previous-";

/// The name that selects only this destination. A component's ID also selects all its endpoints.
pub fn exact_name(destination: &str) -> String {
    let separator = if destination.contains('#') { "" } else { "#" };
    format!("{destination}{separator}")
}

/// A name for the queues that a destination had under another account.
pub fn set_aside_name(destination: &str, number: usize) -> String {
    format!("{}{SET_ASIDE}{number}", exact_name(destination))
}

/// The destination whose queues were set aside under this name, if it is such a name.
pub fn set_aside_from(name: &str) -> Option<&str> {
    let (destination, number) = name.rsplit_once(SET_ASIDE)?;
    number.parse::<usize>().ok()?;
    Some(destination.strip_suffix('#').unwrap_or(destination))
}

/// The component types whose queues hold requests for a backend. Records can move between
/// destinations that match the same entry.
const EXPORTER_TYPES: [&str; 4] = [
    "loki.write.",
    "otelcol.exporter.",
    "prometheus.remote_write.",
    "pyroscope.write.",
];

/// The type of exporter that a destination's name belongs to. It also works for a component that is
/// no longer configured, and is `None` for the queue of a stateful processor.
pub fn exporter_type(destination: &str) -> Option<&'static str> {
    let name = component_of(destination).rsplit('/').next()?;
    EXPORTER_TYPES
        .into_iter()
        .find(|prefix| name.starts_with(prefix))
}

/// The name prefix of dead-letter queues.
const DEAD_LETTERS: &str = "dead-letters/";

/// Returns the name of the queue for a tenant's data that a component's backend rejected permanently.
/// No component ID starts with `@`.
pub fn dead_letters_name(component: &str, tenant: &str) -> String {
    match tenant {
        "" => format!("{DEAD_LETTERS}{component}"),
        _ => format!("{DEAD_LETTERS}@{tenant}/{component}"),
    }
}

/// Follows the tenant in the name of a queue of capped letters. It is not valid in a tenant's name.
const CAPPED: &str = "[capped]";

/// Like [`dead_letters_name`], for the letters of which only the newest are kept.
pub fn capped_letters_name(component: &str, tenant: &str) -> String {
    format!("{DEAD_LETTERS}@{tenant}{CAPPED}/{component}")
}

/// The name prefix of the queues that hold the texts of revisions.
const REVISIONS: &str = "revisions:";

/// Returns the name of the queue with the texts of a component's revisions.
pub(crate) fn revisions_name(component: &str) -> String {
    format!("{REVISIONS}{component}")
}

/// The name prefix of journals.
const JOURNAL: &str = "journal/";

impl QueueKey {
    /// Returns the name of the queue in which a component records its decisions about one of its
    /// own queues.
    pub fn journal_name(&self, component: &str) -> String {
        format!("{JOURNAL}{component}:{}", self.tenant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_names_round_trip() {
        for tenant in ["", "team-a"] {
            let key = QueueKey {
                signal: Signal::Logs,
                tenant: Tenant::new(tenant).unwrap(),
            };
            let component = "module.x/otelcol.exporter.otlp.y";
            let name = key.queue_name(component, QueueLocation::First);
            let second = key.queue_name(component, QueueLocation::First.other());
            assert_ne!(name, second);
            for name in [name, second] {
                let parsed = QueueKey::parse(&name).unwrap();
                assert_eq!(parsed, (component, key.clone()));
            }
        }
        assert!(QueueKey::parse("nothing").is_none());
    }

    const OWNER: &str = "module.x/otelcol.exporter.otlp.y";

    fn metrics_key(tenant: &str) -> QueueKey {
        QueueKey {
            signal: Signal::Metrics,
            tenant: Tenant::new(tenant).unwrap(),
        }
    }

    #[test]
    fn data_queues_keep_their_stored_names() {
        for (location, prefix) in [
            (QueueLocation::First, ""),
            (QueueLocation::Second, "second-queue/"),
            (
                QueueLocation::Inherited(0xab),
                "inherited-queue/00000000000000ab/",
            ),
            (QueueLocation::OUTBOX, "inherited-queue/ffffffffffffffff/"),
            (QueueLocation::Parked(2), "parked-queue/2/"),
            (QueueLocation::Waiting(7), "parked-queue/4294967303/"),
        ] {
            for tenant in ["", "a"] {
                let name = format!("{prefix}{OWNER}/metrics/{tenant}");
                assert_eq!(metrics_key(tenant).queue_name(OWNER, location), name);

                let kind = QueueKind::parse(&name);
                assert_eq!(kind.location(), location);
                assert_eq!(kind.owner(), Some(OWNER));
                assert_eq!(kind.owner_and_key(), Some((OWNER, metrics_key(tenant))));
                assert!(!kind.is_dead_letters());
            }
        }
    }

    #[test]
    fn other_queues_keep_their_stored_names() {
        let id = "m.x/a.b";
        let letters = |tenant, is_capped| QueueKind::DeadLetters {
            destination: id,
            tenant,
            is_capped,
        };
        let journal = |tenant| QueueKind::Journal {
            component: id,
            tenant,
        };
        for (name, stored, kind) in [
            (
                dead_letters_name(id, ""),
                "dead-letters/m.x/a.b",
                letters("", false),
            ),
            (
                dead_letters_name(id, "logs"),
                "dead-letters/@logs/m.x/a.b",
                letters("logs", false),
            ),
            (
                capped_letters_name(id, ""),
                "dead-letters/@[capped]/m.x/a.b",
                letters("", true),
            ),
            (
                capped_letters_name(id, "a"),
                "dead-letters/@a[capped]/m.x/a.b",
                letters("a", true),
            ),
            (
                metrics_key("").journal_name(id),
                "journal/m.x/a.b:",
                journal(""),
            ),
            (
                metrics_key("a").journal_name(id),
                "journal/m.x/a.b:a",
                journal("a"),
            ),
            (
                revisions_name(id),
                "revisions:m.x/a.b",
                QueueKind::Revisions { key: id },
            ),
        ] {
            assert_eq!(name, stored);
            assert_eq!(QueueKind::parse(stored), kind);
            assert_eq!(kind.location(), QueueLocation::First);
            assert_eq!(QueueKey::parse(stored), None);
        }
        assert!(Tenant::new(CAPPED).is_err());
        assert_eq!(journal("a").journal_tenant(id), Some("a"));
        assert_eq!(journal("a").journal_tenant("m.x/a"), None);
    }

    #[test]
    fn malformed_names_are_unknown() {
        for name in ["", "a.b", "a.b/events/t", "dead-letters/@t", "journal/a.b"] {
            assert_eq!(QueueKind::parse(name), QueueKind::Unknown, "{name}");
        }
    }
}
