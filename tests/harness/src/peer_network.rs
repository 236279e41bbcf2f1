//! The network between the brokers of a cluster: TCP proxies that can block the traffic from one broker to another, in
//! one direction or both. As in a real partition, connections stay open, and blocked data arrives late once the link
//! works again.

use std::collections::HashSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, RwLock};

use anyhow::Result;
use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;

/// The direction from one broker to another, by their numbers.
pub type PeerLink = (usize, usize);

/// The proxies between the brokers, which run until this is dropped.
pub struct PeerNetwork {
    shared: Arc<Shared>,
    runtime: Option<Runtime>,
}

struct Shared {
    cut: watch::Sender<HashSet<PeerLink>>,
    /// Process ids of the brokers, by their numbers; 0 before the first start.
    processes: RwLock<Vec<Arc<AtomicU32>>>,
}

impl PeerNetwork {
    pub fn new() -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let shared = Arc::new(Shared { cut: watch::Sender::default(), processes: RwLock::default() });
        Ok(Self { shared, runtime: Some(runtime) })
    }

    /// Adds a broker with this address and process id. Returns the port where the other brokers reach it.
    pub fn join(&self, broker_address: SocketAddr, process: Arc<AtomicU32>) -> Result<u16> {
        let runtime = self.runtime.as_ref().expect("set until dropped");
        let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
        let port = listener.local_addr()?.port();
        let number = {
            let mut processes = self.shared.processes.write().expect("no panic under the lock");
            processes.push(process);
            processes.len() - 1
        };
        runtime.spawn(accept(listener, broker_address, number, self.shared.clone()));
        Ok(port)
    }

    /// Blocks these links and opens all others.
    pub fn cut(&self, links: impl IntoIterator<Item = PeerLink>) {
        self.shared.cut.send_replace(links.into_iter().collect());
    }
}

impl Drop for PeerNetwork {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

async fn accept(listener: TcpListener, broker_address: SocketAddr, to: usize, shared: Arc<Shared>) {
    let Ok(port) = listener.local_addr().map(|address| address.port()) else { return };
    loop {
        let Ok((client, address)) = listener.accept().await else { continue };
        let shared = shared.clone();
        tokio::spawn(async move {
            let Some(from) = shared.connecting_broker(address.port(), port) else { return };
            let Ok(server) = TcpStream::connect(broker_address).await else { return };
            let _ = (client.set_nodelay(true), server.set_nodelay(true));
            let (client_reads, client_writes) = client.into_split();
            let (server_reads, server_writes) = server.into_split();
            // When either side closes, both are closed as soon as the link allows.
            tokio::select! {
                () = pump(client_reads, server_writes, (from, to), &shared) => {}
                () = pump(server_reads, client_writes, (to, from), &shared) => {}
            }
        });
    }
}

async fn pump(
    mut from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    link: PeerLink,
    shared: &Shared,
) {
    let mut buffer = vec![0; 64 << 10];
    let mut cut = shared.cut.subscribe();
    loop {
        let read = from.read(&mut buffer).await;
        if cut.wait_for(|cut| !cut.contains(&link)).await.is_err() {
            return;
        }
        match read {
            Ok(size @ 1..) if to.write_all(&buffer[..size]).await.is_ok() => {}
            _ => return,
        }
    }
}

impl Shared {
    /// The number of the broker whose process has a connection from this port to that one.
    fn connecting_broker(&self, client: u16, server: u16) -> Option<usize> {
        let socket = format!("socket:[{}]", inode_of(client, server)?);
        let processes = self.processes.read().expect("no panic under the lock");
        processes.iter().position(|process| has_open(process.load(Ordering::Relaxed), &socket))
    }
}

/// The inode of the client's socket of an open connection on 127.0.0.1, as in sock_diag(7). Reading `/proc/net/tcp` instead
/// takes so long with thousands of closed connections that brokers give up, and open even more.
fn inode_of(client: u16, server: u16) -> Option<u32> {
    const SOCK_DIAG_BY_FAMILY: u16 = 20;
    const TCP_ESTABLISHED: u8 = 1;
    let loopback = [&Ipv4Addr::LOCALHOST.octets()[..], &[0; 12]].concat();
    let request = [
        // nlmsghdr: length, type, flags, sequence number and sender.
        &72_u32.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &[0; 8],
        // inet_diag_req_v2: protocol, all states, ports, addresses, any interface, no cookie.
        &[libc::AF_INET as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &[0xff; 4],
        &client.to_be_bytes(),
        &server.to_be_bytes(),
        &loopback,
        &loopback,
        &[0; 4],
        &[0xff; 8],
    ];
    let kernel = socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG));
    let kernel = kernel.expect("the kernel has sock_diag");
    let mut response = [0; 512];
    rustix::io::write(&kernel, &request.concat()).and_then(|_| rustix::io::read(&kernel, &mut response)).ok()?;
    // inet_diag_msg follows the header, with the state at byte 1 and the inode at byte 68.
    let (header, message) = response.split_at(16);
    let is_open = header[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes() && message[1] == TCP_ESTABLISHED;
    message[68..].first_chunk().filter(|_| is_open).map(|inode| u32::from_ne_bytes(*inode))
}

fn has_open(process: u32, socket: &str) -> bool {
    let Ok(files) = std::fs::read_dir(format!("/proc/{process}/fd")) else { return false };
    files.flatten().any(|file| std::fs::read_link(file.path()).is_ok_and(|target| target.as_os_str() == socket))
}
