//! Keeps other users of the host from using the client certificate through a tunnel's port.

use std::io;

use tokio::net::TcpStream;

const SOCKET_TABLE: &str = "/proc/self/net/tcp";

/// The state of an open connection in the table. A closed socket is listed as owned by root.
const ESTABLISHED: &str = "01";

/// Fails unless both ends of a loopback connection belong to the same user.
pub(super) async fn require_same_user(client: &TcpStream) -> io::Result<()> {
    let own_address = client.local_addr()?;
    let peer_address = client.peer_addr()?;
    let table = tokio::fs::read_to_string(SOCKET_TABLE)
        .await
        .map_err(|error| io::Error::other(format!("failed to read {SOCKET_TABLE}: {error}")))?;

    if own_address.ip() == peer_address.ip()
        && has_one_owner(&table, own_address.port(), peer_address.port())
    {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "refused another user's connection to {own_address}"
    )))
}

fn has_one_owner(table: &str, own_port: u16, peer_port: u16) -> bool {
    let owner = find_owner(table, own_port, peer_port);
    owner.is_some() && owner == find_owner(table, peer_port, own_port)
}

fn find_owner(table: &str, local_port: u16, remote_port: u16) -> Option<&str> {
    let host = u32::from_ne_bytes([127, 0, 0, 1]);
    let socket =
        format!(" {host:08X}:{local_port:04X} {host:08X}:{remote_port:04X} {ESTABLISHED} ");
    let (_, columns) = table.split_once(&socket)?;

    // The queue sizes, the timer and the retransmissions precede the user ID.
    columns.split_whitespace().nth(3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_open_socket_of_the_same_user_is_admitted() {
        for (state, user, is_admitted) in [("01", 0, true), ("01", 1000, false), ("05", 0, false)] {
            let table = format!(
                "0: 0100007F:0001 0100007F:0002 01 00000000:00000000 00:00000000 00000000 0 0 7\n\
                 1: 0100007F:0002 0100007F:0001 {state} 00000000:00000000 00:00000000 00000000 {user} 0 8"
            );
            assert_eq!(has_one_owner(&table, 1, 2), is_admitted, "{table}");
        }
    }
}
