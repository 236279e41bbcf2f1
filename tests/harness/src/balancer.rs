//! A TCP load balancer as clouds have them: it forwards each connection to one of several machines that accept it.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::Result;

use crate::proxy::pump;

const TIMEOUT: Duration = Duration::from_secs(1);

/// A load balancer, which stops accepting connections when it is dropped.
pub struct Balancer {
    address: SocketAddr,
    ended: Arc<AtomicBool>,
}

impl Balancer {
    pub fn start(host: Ipv4Addr, port: u16, machines: &[Ipv4Addr]) -> Result<Self> {
        let address = SocketAddr::from((host, port));
        let listener = TcpListener::bind(address)?;
        let ended = Arc::new(AtomicBool::new(false));
        let is_dropped = ended.clone();
        let machines = machines.to_vec();
        thread::spawn(move || {
            for (turn, client) in listener.incoming().flatten().enumerate() {
                if is_dropped.load(Ordering::Relaxed) {
                    break;
                }
                let mut machines = machines.clone();
                let first = turn % machines.len();
                machines.rotate_left(first);
                thread::spawn(move || forward(client, port, &machines));
            }
        });
        Ok(Self { address, ended })
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::Relaxed);
        // Wakes the accepting thread, so that it sees the flag.
        let _ = TcpStream::connect_timeout(&self.address, TIMEOUT);
    }
}

fn forward(client: TcpStream, port: u16, machines: &[Ipv4Addr]) {
    let reach = |machine: &Ipv4Addr| TcpStream::connect_timeout(&SocketAddr::from((*machine, port)), TIMEOUT).ok();
    let Some(server) = machines.iter().find_map(reach) else { return };
    let (Ok(client_reader), Ok(server_reader)) = (client.try_clone(), server.try_clone()) else { return };
    thread::spawn(move || pump(client_reader, server));
    pump(server_reader, client);
}
