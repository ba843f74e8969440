//! Gathers evidence that unreachable members are gone, and not behind a partition.

use std::{collections::BTreeSet, io::ErrorKind, net::SocketAddr, sync::Arc, time::Duration};

use futures::future::join_all;
use parking_lot::Mutex;
use ring::Member;
use serde::{Deserialize, Serialize};
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

use super::roster::Roster;

/// The delay between probes of a peer port, and their timeout.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Where a member was last seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemberAddress {
    gossip: SocketAddr,
    pub(super) peer: Option<SocketAddr>,
    /// Whether the join addresses have listed it. They may name only some of the members.
    was_listed: bool,
}

#[derive(Debug, Default)]
pub(super) struct AbsenceEvidence {
    /// The join addresses, or `None` if a lookup has failed, as it may in a partition.
    pub(super) listed: Option<BTreeSet<SocketAddr>>,
    /// The peer ports that refused the last probe.
    pub(super) closed_ports: BTreeSet<SocketAddr>,
}

impl AbsenceEvidence {
    /// The address of a live member, which was last seen at `known`.
    pub(super) fn locate(&self, member: &Member, known: Option<MemberAddress>) -> MemberAddress {
        let was_listed = known.is_some_and(|it| it.was_listed && it.gossip == member.gossip);
        MemberAddress {
            gossip: member.gossip,
            peer: member.peer,
            was_listed: was_listed || self.lists(member.gossip) == Some(true),
        }
    }

    pub(super) fn is_gone(&self, address: MemberAddress) -> bool {
        let is_closed = |peer| self.closed_ports.contains(&peer);
        address.peer.is_some_and(is_closed)
            || address.was_listed && self.lists(address.gossip) == Some(false)
    }

    fn lists(&self, address: SocketAddr) -> Option<bool> {
        self.listed.as_ref().map(|listed| listed.contains(&address))
    }
}

/// Probes the peer ports of the unreachable members whenever this node is in a minority.
pub(super) async fn probe_peer_ports(roster: Arc<Mutex<Roster>>) {
    loop {
        let ports = roster.lock().ports_to_probe();
        let closed = closed_ports(ports).await;
        roster.lock().record_closed_ports(closed);
        sleep(PROBE_INTERVAL).await;
    }
}

async fn closed_ports(ports: Vec<SocketAddr>) -> BTreeSet<SocketAddr> {
    let probes = ports.into_iter().map(|port| async move {
        let result = timeout(PROBE_INTERVAL, TcpStream::connect(port)).await;
        let error = result.ok()?.err()?;
        (error.kind() == ErrorKind::ConnectionRefused).then_some(port)
    });
    join_all(probes).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn only_a_port_that_refuses_connections_is_closed() {
        let [open, closed] = [(); 2].map(|()| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
            socket
        });
        let ports = vec![open.local_addr().unwrap(), closed.local_addr().unwrap()];
        let _listener = open.listen(1).unwrap();
        let expected = BTreeSet::from([ports[1]]);
        assert_eq!(closed_ports(ports).await, expected);
    }

    #[test]
    fn member_is_gone_if_its_port_is_closed_or_it_is_no_longer_listed() {
        let [gossip, peer] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        for (was_listed, listed, closed_ports, expected) in [
            (true, Some(vec![gossip]), vec![], false),
            (true, Some(vec![gossip]), vec![peer], true),
            (true, Some(vec![]), vec![], true),
            (true, None, vec![], false),
            (false, Some(vec![]), vec![], false),
        ] {
            let evidence = AbsenceEvidence {
                listed: listed.map(BTreeSet::from_iter),
                closed_ports: BTreeSet::from_iter(closed_ports),
            };
            let address = MemberAddress {
                gossip,
                peer: Some(peer),
                was_listed,
            };
            assert_eq!(evidence.is_gone(address), expected, "{evidence:?}");
        }
    }
}
