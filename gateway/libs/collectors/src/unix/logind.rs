//! Sessions of users, as systemd-logind tells them over D-Bus.

use std::{collections::BTreeMap, env, io};

use tokio::net::UnixStream;

use super::{
    Fault, Unix,
    dbus::{self, Bus, Value},
    wait_for,
};
use crate::{dial::Stream, files::count, page::Page};

const SERVICE: &str = "org.freedesktop.login1";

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

/// How many sessions a seat has, by whether they are remote, their type and their class.
type Sessions = BTreeMap<(bool, &'static str, &'static str), u64>;

pub(super) fn logind(_: &Unix, page: &mut Page) -> Result<(), Fault> {
    let socket = dbus::system_socket(env::var("DBUS_SYSTEM_BUS_ADDRESS").ok().as_deref());
    let socket =
        socket.ok_or_else(|| Fault::failed("DBUS_SYSTEM_BUS_ADDRESS has no path of a socket"))?;
    let seats = wait_for(async {
        let asked = async { ask(Box::new(UnixStream::connect(&socket).await?)).await };
        asked
            .await
            .map_err(|error| Fault::at(socket.display(), &error))
    })?;
    show(page, &seats);
    Ok(())
}

async fn ask(stream: Stream) -> io::Result<BTreeMap<String, Sessions>> {
    let mut bus = Bus::open(stream).await?;
    // Remote sessions have no seat.
    let mut seats = BTreeMap::from([(String::new(), Sessions::new())]);
    for seat in list(&mut bus, "ListSeats").await?.list() {
        if let [name, _] = seat.list() {
            seats.insert(name.text().to_owned(), Sessions::new());
        }
    }
    for session in list(&mut bus, "ListSessions").await?.list() {
        // One that has ended meanwhile has no properties.
        if let [_, _, _, seat, path] = session.list()
            && let Some(sessions) = seats.get_mut(seat.text())
            && let Some(remote) = property(&mut bus, path.text(), "Remote").await?
            && let Some(kind) = property(&mut bus, path.text(), "Type").await?
            && let Some(class) = property(&mut bus, path.text(), "Class").await?
        {
            let key = (
                remote == Value::Number(1),
                known(&TYPES, &kind),
                known(&CLASSES, &class),
            );
            *sessions.entry(key).or_default() += 1;
        }
    }
    Ok(seats)
}

async fn list(bus: &mut Bus, method: &str) -> io::Result<Value> {
    let (path, interface) = ("/org/freedesktop/login1", "org.freedesktop.login1.Manager");
    let result = bus.call(SERVICE, path, interface, method, &[]).await?;
    result.map_err(|error| io::Error::other(format!("{method} of logind: {error}")))
}

async fn property(bus: &mut Bus, session: &str, name: &str) -> io::Result<Option<Value>> {
    let arguments = ["org.freedesktop.login1.Session", name];
    let result = bus.call(
        SERVICE,
        session,
        "org.freedesktop.DBus.Properties",
        "Get",
        &arguments,
    );
    Ok(result.await?.ok())
}

fn known(names: &[&'static str], value: &Value) -> &'static str {
    names
        .iter()
        .copied()
        .find(|name| *name == value.text())
        .unwrap_or("other")
}

fn show(page: &mut Page, seats: &BTreeMap<String, Sessions>) {
    for (seat, sessions) in seats {
        for (is_remote, remote) in [(true, "true"), (false, "false")] {
            for (kind, class) in TYPES
                .into_iter()
                .flat_map(|kind| CLASSES.map(|class| (kind, class)))
            {
                let found = sessions
                    .get(&(is_remote, kind, class))
                    .copied()
                    .unwrap_or_default();
                let labels = [
                    ("seat", &**seat),
                    ("remote", remote),
                    ("type", kind),
                    ("class", class),
                ];
                page.gauge(
                    "node_logind_sessions",
                    "Sessions of users.",
                    &labels,
                    count(found),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;
    use crate::unix::{
        dbus::testing::{reply, string, structs},
        testing::{assert_lines, written},
    };

    #[tokio::test]
    async fn sessions_are_counted_and_one_that_ends_is_passed_by() {
        let text = |text| string(b"\x01s\0", text);
        let sessions = structs(&[
            &["1", "#", "ann", "seat0", "/s/1"],
            &["2", "#", "bob", "", "/s/2"],
            &["3", "#", "bob", "", "/s/3"],
        ]);
        let answers = [
            b"OK 1234\r\n".to_vec(),
            reply(1, "s", &string(&[], ":1.7")),
            reply(99, "s", &string(&[], "to somebody else")),
            reply(2, "a(so)", &structs(&[&["seat0", "/seat0"]])),
            reply(3, "a(susso)", &sessions),
            reply(4, "v", b"\x01b\0\0\0\0\0\0"),
            reply(5, "v", &text("wayland")),
            reply(6, "v", &text("user")),
            reply(7, "", &[]),
            reply(8, "v", b"\x01b\0\0\x01\0\0\0"),
            reply(9, "v", &text("tty")),
            reply(10, "v", &text("manager")),
        ];
        let (client, mut bus) = duplex(1 << 16);
        bus.write_all(&answers.concat()).await.unwrap();
        let seats = ask(Box::new(client)).await.unwrap();
        let text = written(|page| show(page, &seats));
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
