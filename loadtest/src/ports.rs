//! Allocates free loopback ports.

use std::{
    fs::{File, OpenOptions},
    io,
    net::{Ipv4Addr, Shutdown, SocketAddr, UdpSocket},
    ops::{Deref, Range},
};

use parking_lot::Mutex;
use rand::Rng;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket};

use crate::Error;

/// The ports to use, below Linux's ephemeral range. Within that range, a client that keeps
/// reconnecting to a stopped backend can get the backend's port as its source port and connect to
/// itself.
const RANGE: Range<u16> = 15_000..32_000;

/// The number of ports that a process reserves at a time.
const BLOCK: u16 = 100;

/// Ports that this process has reserved and not yet handed out.
static RESERVED: Mutex<Option<PortBlock>> = Mutex::new(None);

/// Returns `count` unused loopback addresses, reserved for the lifetime of this process. Binding
/// briefly would not be enough: a process that is killed and restarted must find its port still
/// free.
pub fn free(count: usize) -> Result<Vec<SocketAddr>, Error> {
    let mut reserved = RESERVED.lock();
    let mut addresses = Vec::new();
    while addresses.len() < count {
        match reserved.as_mut().and_then(|block| block.ports.next()) {
            Some(port) if is_free(port) => addresses.push((Ipv4Addr::LOCALHOST, port).into()),
            Some(_) => {}
            None => *reserved = Some(PortBlock::reserve()?),
        }
    }
    Ok(addresses)
}

fn is_free(port: u16) -> bool {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    try_bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}

/// Binds without listening. A child forked by another thread holds a copy of the socket until it
/// calls exec, and a listening copy would block the port until then.
fn try_bind(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// The listener of a server that stops and later binds its address again. Closing a socket does not
/// stop it listening while a child forked by another thread holds a copy, but a shutdown does.
pub struct RestartableListener(TcpListener);

impl RestartableListener {
    /// Listens on an address, which must come from [`free`] if it is to be bound again.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        TcpListener::bind(address).await.map(Self)
    }
}

impl Deref for RestartableListener {
    type Target = TcpListener;

    fn deref(&self) -> &TcpListener {
        &self.0
    }
}

impl Drop for RestartableListener {
    fn drop(&mut self) {
        // This fails only if the socket no longer listens.
        drop(SockRef::from(&self.0).shutdown(Shutdown::Both));
    }
}

struct PortBlock {
    ports: Range<u16>,
}

impl PortBlock {
    fn reserve() -> Result<Self, Error> {
        let count = (RANGE.end - RANGE.start) / BLOCK;
        // Start at a random block, because children of an earlier process may still be exiting.
        let first = rand::rng().random_range(0..count);
        for number in (first..count).chain(0..first) {
            let path = std::env::temp_dir().join(format!("corten-ports-{number}"));
            let Ok(file) = open_lock_file(&path) else {
                continue;
            };
            if file.try_lock().is_ok() {
                // Hold the lock until the process exits.
                std::mem::forget(file);
                let start = RANGE.start + number * BLOCK;
                return Ok(Self {
                    ports: start..start + BLOCK,
                });
            }
        }
        Err(Error::new(format!(
            "no free ports in {RANGE:?} on 127.0.0.1: each of the {count} files corten-ports-* in {} is locked \
             by another process, or cannot be opened",
            std::env::temp_dir().display()
        )))
    }
}

/// Another user's file can be read and locked, but not opened for writing.
fn open_lock_file(path: &std::path::Path) -> io::Result<File> {
    File::open(path).or_else(|_| {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false).open(path)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_unique() {
        let find = || (0..8).flat_map(|_| free(40).unwrap()).collect::<Vec<_>>();
        let threads: Vec<_> = (0..4).map(|_| std::thread::spawn(find)).collect();
        let mut ports: Vec<_> = threads
            .into_iter()
            .flat_map(|t| t.join().unwrap())
            .collect();
        assert!(ports.iter().all(|port| RANGE.contains(&port.port())));
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 4 * 8 * 40);
    }

    #[test]
    fn open_probe_does_not_block_listening() {
        let address = free(1).unwrap()[0];
        let _copy = try_bind(address).unwrap();
        let _listener = std::net::TcpListener::bind(address).unwrap();
        assert!(!is_free(address.port()));
    }

    #[tokio::test]
    async fn copy_of_a_dropped_listener_neither_accepts_nor_blocks_the_port() {
        let address = free(1).unwrap()[0];
        let listener = RestartableListener::bind(address).await.unwrap();
        let _copy = SockRef::from(&*listener).try_clone().unwrap();
        drop(listener);
        let refusal = std::net::TcpStream::connect(address).unwrap_err();
        assert_eq!(refusal.kind(), io::ErrorKind::ConnectionRefused);
        RestartableListener::bind(address).await.unwrap();
    }

    #[test]
    fn a_port_in_use_is_not_free() {
        let taken = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert!(!is_free(taken.local_addr().unwrap().port()));
    }
}
