//! Membership and authentication over real UDP sockets.

#![cfg(test)]

use std::{
    net::{Ipv6Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
    time::Duration,
};

use ring::{
    Cluster, EncryptedUdp, Encryptor, Error, Key, KeyChecksum, KeyRing, Options, RingKey, State,
    View,
};
use tokio::net::UdpSocket;

/// Upper bound for convergence.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns each port once. The ports are below the ephemeral range, so the kernel does not assign
/// one to another socket before the test binds it.
async fn free_address() -> SocketAddr {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let first = 20_000 + u16::try_from(std::process::id() % 300).unwrap() * 32;
    for _ in 0..100 {
        let port = first + NEXT.fetch_add(1, Ordering::Relaxed);
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        if UdpSocket::bind(address).await.is_ok() {
            return address;
        }
    }
    panic!("no free UDP port from {first} on");
}

fn member_options(name: &str, listen: SocketAddr, join: &[SocketAddr]) -> Options {
    Options {
        cluster: "test".to_owned(),
        name: name.to_owned(),
        listen,
        advertise: None,
        join: join.to_vec(),
        peer: None,
        certificate: None,
        version: "1".to_owned(),
        features: ring::Feature::ALL.into(),
    }
}

async fn wait_for_view(
    cluster: &Cluster,
    description: &str,
    condition: impl Fn(&View) -> bool,
) -> Arc<View> {
    let mut views = cluster.views();
    let view = tokio::time::timeout(WAIT_TIMEOUT, views.wait_for(|view| condition(view))).await;
    let view = view.unwrap_or_else(|_| panic!("not within {WAIT_TIMEOUT:?}: {description}"));
    view.unwrap().clone()
}

fn member_names(view: &View) -> Vec<&str> {
    view.members().map(|member| &*member.name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn members_join_agree_on_owners_and_leave() {
    let keys = KeyRing::from_key(&Key::generate());
    let transports = [EncryptedUdp::new(keys.clone()), EncryptedUdp::new(keys)];
    let one = free_address().await;
    let two = free_address().await;
    let (a, b) = tokio::join!(
        Cluster::join(member_options("a", one, &[two]), &transports[0]),
        Cluster::join(member_options("b", two, &[one]), &transports[1]),
    );
    let a = a.unwrap();
    let b = b.unwrap();
    wait_for_view(&a, "a sees b", |view| member_names(view) == ["a", "b"]).await;
    a.set_state(State::Active).await;
    b.set_state(State::Active).await;
    let both = |view: &View| view.active().count() == 2;
    let seen = (
        wait_for_view(&a, "both active", both).await,
        wait_for_view(&b, "both active", both).await,
    );
    assert_eq!(seen.0.ring(), seen.1.ring());
    assert_eq!(seen.0.ring().members(), ["a", "b"]);
    b.leave().await;
    let alone = wait_for_view(&a, "b has left", |view| view.active().count() == 1).await;
    assert!(alone.missing().is_empty());
    // No datagram was dropped.
    let counts = transports[0].counts();
    assert!(counts.received_bytes > 0 && counts.sent_bytes > 0);
    assert_eq!((counts.unauthenticated, counts.malformed), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_name_is_refused() {
    let transport = EncryptedUdp::new(KeyRing::from_key(&Key::generate()));
    let one = free_address().await;
    let two = free_address().await;
    let _a = Cluster::join(member_options("a", one, &[]), &transport)
        .await
        .unwrap();
    let refused = Cluster::join(member_options("a", two, &[one]), &transport).await;
    let name = "a".to_owned();
    assert_eq!(
        refused.unwrap_err(),
        Error::DuplicateName { name, other: one }
    );
    let long = "x".repeat(ring::NAME_BYTES_MAX + 1);
    let refused = Cluster::join(member_options(&long, two, &[one]), &transport).await;
    assert_eq!(refused.unwrap_err(), Error::LongName(long.len()));
    let taken = Cluster::join(member_options("b", one, &[]), &transport).await;
    assert!(matches!(taken, Err(Error::Listen(reason)) if reason.contains(&one.to_string())));
}

#[tokio::test(flavor = "multi_thread")]
async fn member_with_another_key_cannot_join() {
    let ours = EncryptedUdp::new(KeyRing::from_key(&Key::generate()));
    let theirs = EncryptedUdp::new(KeyRing::from_key(&Key::generate()));
    let one = free_address().await;
    let two = free_address().await;
    let (a, b) = tokio::join!(
        Cluster::join(member_options("a", one, &[two]), &ours),
        Cluster::join(member_options("b", two, &[one]), &theirs),
    );
    let a = a.unwrap();
    let b = b.unwrap();
    assert_eq!(member_names(&a.views().borrow()), ["a"]);
    assert_eq!(member_names(&b.views().borrow()), ["b"]);
    assert!(
        ours.counts().unauthenticated > 0,
        "no datagram was rejected"
    );
    assert!(
        theirs.counts().unauthenticated > 0,
        "no datagram was rejected"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_and_replayed_datagrams_are_dropped() {
    let keys = KeyRing::from_key(&Key::generate());
    let transport = EncryptedUdp::new(keys.clone());
    let address = free_address().await;
    let a = Cluster::join(member_options("a", address, &[]), &transport)
        .await
        .unwrap();

    let sender = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let sealed = Encryptor::new()
        .seal(&keys, now.unwrap(), b"not gossip at all")
        .unwrap();
    let old = Encryptor::new()
        .seal(&keys, Duration::from_secs(1), b"old")
        .unwrap();
    let hostile: Vec<Vec<u8>> = vec![
        vec![],
        vec![0; 65_507],
        vec![1; 55],
        // An unencrypted, maximally large message.
        [&[0x37, 0x13, 0, 0][..], &[0xff; 60_000]].concat(),
        sealed[0].clone(),
        sealed[0].clone(),
        old[0].clone(),
    ];
    let dropped = || {
        let counts = transport.counts();
        [
            counts.unauthenticated,
            counts.malformed,
            counts.replayed,
            counts.clock,
        ]
    };

    for datagram in &hostile {
        sender.send_to(datagram, address).await.unwrap();
    }
    let all_dropped = async {
        while dropped() != [4, 1, 1, 1] {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let all_dropped = tokio::time::timeout(WAIT_TIMEOUT, all_dropped).await;
    assert!(all_dropped.is_ok(), "{:?}", dropped());
    assert_eq!(member_names(&a.views().borrow()), ["a"]);

    // Only the authentic datagram with a skewed clock gets a response: two empty messages.
    let mut buffer = [0; 64];
    for _ in 0..2 {
        let received = tokio::time::timeout(WAIT_TIMEOUT, sender.recv(&mut buffer)).await;
        assert_eq!(received.unwrap().unwrap(), 55);
    }
    let response = sender.try_recv(&mut buffer);
    assert_eq!(response.unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[tokio::test(flavor = "multi_thread")]
async fn member_of_another_cluster_is_counted_and_ignored() {
    let transport = EncryptedUdp::new(KeyRing::from_key(&Key::generate()));
    let one = free_address().await;
    let two = free_address().await;
    let foreign = Options {
        cluster: "other".to_owned(),
        ..member_options("b", two, &[one])
    };
    let (a, b) = tokio::join!(
        Cluster::join(member_options("a", one, &[]), &transport),
        Cluster::join(foreign, &transport),
    );
    for cluster in [a.unwrap(), b.unwrap()] {
        assert_eq!(cluster.views().borrow().members().count(), 1);
        assert!(cluster.health().foreign > 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn state_larger_than_a_datagram_is_replicated() {
    let transport = EncryptedUdp::new(KeyRing::from_key(&Key::generate()));
    let one = free_address().await;
    let two = free_address().await;
    let a = Cluster::join(member_options("a", one, &[]), &transport)
        .await
        .unwrap();
    for component in 0..200_u8 {
        let claim = KeyChecksum::from_keys([RingKey::from_identity(&[component])]);
        a.set_claim(&component.to_string(), Some(claim)).await;
    }
    a.set_claim("0", None).await;
    let b = Cluster::join(member_options("b", two, &[one]), &transport)
        .await
        .unwrap();
    wait_for_view(&b, "all claims", |view| {
        view.member("a").is_some_and(|a| a.claims.len() == 199)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_gossip_over_ipv6() {
    let transport = EncryptedUdp::new(KeyRing::from_key(&Key::generate()));
    let ipv6 = |address: SocketAddr| SocketAddr::from((Ipv6Addr::LOCALHOST, address.port()));
    let one = ipv6(free_address().await);
    let two = ipv6(free_address().await);
    let (a, b) = tokio::join!(
        Cluster::join(member_options("a", one, &[]), &transport),
        Cluster::join(member_options("b", two, &[one]), &transport),
    );
    let a = a.unwrap();
    let _b = b.unwrap();
    let view = wait_for_view(&a, "a sees b", |view| member_names(view) == ["a", "b"]).await;
    assert_eq!(view.member("b").unwrap().gossip, two);
}

#[tokio::test(flavor = "multi_thread")]
async fn member_with_a_skewed_clock_is_reported_and_can_connect() {
    let keys = KeyRing::from_key(&Key::generate());
    let transport = EncryptedUdp::new(keys.clone());
    let address = free_address().await;
    let _member = Cluster::join(member_options("a", address, &[]), &transport)
        .await
        .unwrap();

    let now = || std::time::UNIX_EPOCH.elapsed().unwrap();
    let skewed = || now() + Duration::from_secs(3600);
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let mut encryptor = Encryptor::new();
    let mut send = async |clock, message: &[u8]| {
        let datagrams = encryptor.seal(&keys, clock, message).unwrap();
        socket.send_to(&datagrams[0], address).await.unwrap();
    };

    send(skewed(), b"first").await;
    let mut decryptor = ring::Decryptor::default();
    for is_accepted in [false, true] {
        let mut buffer = [0; 100];
        let length = tokio::time::timeout(WAIT_TIMEOUT, socket.recv(&mut buffer))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(
            decryptor.open(&keys, skewed(), &buffer[..length]).is_ok(),
            is_accepted
        );
    }
    assert!((3570..=3600).contains(&transport.clock_skews()[0].1));

    send(now(), b"").await;
    send(skewed(), b"not gossip, but past the clock check").await;
    let decoded = async {
        while transport.counts().malformed == 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, decoded).await.unwrap();
    assert_eq!(transport.counts().clock, 1);
}
