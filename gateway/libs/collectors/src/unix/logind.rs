//! Counts user sessions, which systemd-logind reports over D-Bus.

use std::collections::BTreeMap;

use zbus::OwnedObjectPath;

use super::{CollectError, UnixCollector, block_on, dbus::BusClient};
use crate::{files::count, page::ExpositionWriter};

const SERVICE: &str = "org.freedesktop.login1";
const MANAGER_PATH: &str = "/org/freedesktop/login1";
const MANAGER: &str = "org.freedesktop.login1.Manager";
const SESSION: &str = "org.freedesktop.login1.Session";

const TYPES: [&str; 7] = [
    "other",
    "unspecified",
    "tty",
    "x11",
    "wayland",
    "mir",
    "web",
];
const CLASSES: [&str; 5] = ["other", "user", "greeter", "lock-screen", "background"];

/// Session counts of a seat, by remote flag, type and class.
type Sessions = BTreeMap<(bool, &'static str, &'static str), u64>;

/// An entry of `ListSessions`: ID, user ID, user name, seat and object path.
type ListedSession = (String, u32, String, String, OwnedObjectPath);

pub(super) fn collect_logind(
    _: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    let seats = block_on(async { count_sessions(&BusClient::system(SERVICE).await?).await })?;
    write_sessions(page, &seats);
    Ok(())
}

async fn count_sessions(bus: &BusClient) -> Result<BTreeMap<String, Sessions>, CollectError> {
    let listed: Vec<(String, OwnedObjectPath)> =
        bus.call(MANAGER_PATH, MANAGER, "ListSeats").await?;
    // Remote sessions have an empty seat name.
    let names = listed
        .into_iter()
        .map(|(name, _)| name)
        .chain([String::new()]);
    let mut seats: BTreeMap<_, _> = names.map(|name| (name, Sessions::new())).collect();
    let listed: Vec<ListedSession> = bus.call(MANAGER_PATH, MANAGER, "ListSessions").await?;
    for (_, _, _, seat, path) in listed {
        let path = path.as_str();
        // A session that ended after it was listed has no properties.
        if let Some(sessions) = seats.get_mut(&seat)
            && let Some(remote) = bus.property(path, SESSION, "Remote").await?
            && let Some(kind) = bus.property::<String>(path, SESSION, "Type").await?
            && let Some(class) = bus.property::<String>(path, SESSION, "Class").await?
        {
            let key = (remote, or_other(&TYPES, &kind), or_other(&CLASSES, &class));
            *sessions.entry(key).or_default() += 1;
        }
    }
    Ok(seats)
}

fn or_other(known: &[&'static str], value: &str) -> &'static str {
    known
        .iter()
        .copied()
        .find(|name| *name == value)
        .unwrap_or("other")
}

fn write_sessions(page: &mut ExpositionWriter, seats: &BTreeMap<String, Sessions>) {
    for (seat, sessions) in seats {
        for (is_remote, remote) in [(true, "true"), (false, "false")] {
            for (kind, class) in TYPES
                .into_iter()
                .flat_map(|kind| CLASSES.map(|class| (kind, class)))
            {
                let total = sessions.get(&(is_remote, kind, class)).copied();
                let labels = [
                    ("seat", &**seat),
                    ("remote", remote),
                    ("type", kind),
                    ("class", class),
                ];
                let help = "Number of user sessions.";
                page.gauge(
                    "node_logind_sessions",
                    help,
                    &labels,
                    count(total.unwrap_or_default()),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unix::{
        dbus::testing::{mock, path},
        testing::{assert_lines, render_page},
    };

    #[tokio::test]
    async fn counts_sessions_and_skips_ended_ones() {
        let bus = mock(
            |method, reply| match method {
                "ListSeats" => reply.build(&vec![("seat0", path("/seat0"))]),
                _ => reply.build(&vec![
                    ("1", 1_u32, "ann", "seat0", path("/local")),
                    ("2", 2, "bob", "", path("/ended")),
                    ("3", 2, "bob", "", path("/remote")),
                ]),
            },
            |property| match property {
                ("/local", "Session", "Remote") => Some(false.into()),
                ("/local", "Session", "Type") => Some("wayland".into()),
                ("/local", "Session", "Class") => Some("user".into()),
                ("/remote", "Session", "Remote") => Some(true.into()),
                ("/remote", "Session", "Type") => Some("tty".into()),
                ("/remote", "Session", "Class") => Some("manager".into()),
                _ => None,
            },
        );

        let seats = count_sessions(&bus.await).await.unwrap();
        let text = render_page(|page| write_sessions(page, &seats));

        assert_lines(
            &text,
            &[
                r#"node_logind_sessions{seat="seat0",remote="false",type="wayland",class="user"} 1"#,
                r#"node_logind_sessions{seat="seat0",remote="true",type="tty",class="other"} 0"#,
            ],
        );
        assert_eq!(seats[""], Sessions::from([((true, "tty", "other"), 1)]));
        assert_eq!(text.matches("node_logind_sessions{").count(), 140);
    }
}
