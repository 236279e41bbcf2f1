//! A TCP proxy that cuts all connections from time to time without notice, like a bad network. It resets the first new connection
//! after every other cut, like a broker that refuses it.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use anyhow::Result;

/// Factors of the period between two cuts. They vary because clients retry at regular times, which could coincide with
/// the cuts.
const IRREGULAR: [f64; 4] = [1.0, 1.7, 0.7, 2.3];
/// Factor of the period after each cut. On a busy machine a login takes longer than the first periods, and a client
/// would otherwise never get through.
const GROWTH: f64 = 1.1;

/// A proxy that runs until it is dropped.
pub struct Proxy {
    port: u16,
    shared: Arc<Shared>,
}

struct Shared {
    stopped: AtomicBool,
    cutting: AtomicBool,
    refuses_next: AtomicBool,
    refuses_every_other: AtomicBool,
    resets: AtomicUsize,
    cuts: AtomicUsize,
    open: Mutex<Vec<TcpStream>>,
}

impl Proxy {
    /// Listens on `port`. While enabled, it cuts all connections about every `period`, which grows with each cut.
    pub fn start(port: u16, target: SocketAddr, mut period: Duration) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
        listener.set_nonblocking(true)?;
        let shared = Arc::new(Shared {
            stopped: AtomicBool::new(false),
            cutting: AtomicBool::new(false),
            refuses_next: AtomicBool::new(false),
            refuses_every_other: AtomicBool::new(false),
            resets: AtomicUsize::new(0),
            cuts: AtomicUsize::new(0),
            open: Mutex::new(Vec::new()),
        });

        let accepting = shared.clone();
        thread::spawn(move || accept(&listener, target, &accepting));

        let cutting = shared.clone();
        thread::spawn(move || {
            let mut refuses = false;
            for factor in IRREGULAR.iter().cycle() {
                if cutting.stopped.load(Ordering::Relaxed) {
                    break;
                }
                thread::sleep(period.mul_f64(*factor));
                if cutting.cutting.load(Ordering::Relaxed) {
                    refuses = !refuses;
                    cutting.refuses_next.store(refuses, Ordering::Relaxed);
                    cutting.cut();
                    period = period.mul_f64(GROWTH);
                }
            }
        });
        Ok(Self { port, shared })
    }

    pub fn bootstrap(&self) -> String {
        format!("localhost:{}", self.port)
    }

    pub fn set_cutting(&self, on: bool) {
        self.shared.cutting.store(on, Ordering::Relaxed);
    }

    /// Resets every other new connection from now on, whether or not it cuts any.
    pub fn refuse_every_other_connection(&self) {
        self.shared.refuses_every_other.store(true, Ordering::Relaxed);
    }

    /// New connections that were reset so far.
    pub fn resets(&self) -> usize {
        self.shared.resets.load(Ordering::Relaxed)
    }

    /// Connections cut so far.
    pub fn cuts(&self) -> usize {
        self.shared.cuts.load(Ordering::Relaxed)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Ordering::Relaxed);
        self.shared.cut();
    }
}

impl Shared {
    fn cut(&self) {
        let open = std::mem::take(&mut *self.open.lock().expect("no panic under the lock"));
        // Each connection has two streams.
        self.cuts.fetch_add(open.len() / 2, Ordering::Relaxed);
        for stream in open {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }
}

/// A proxy that delays the server's first response. It runs until the program ends.
pub fn delaying_proxy(target: SocketAddr, delay: Duration) -> Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::sleep(delay);
            let Ok(server) = TcpStream::connect(target) else { continue };
            let (Ok(client_writer), Ok(server_writer)) = (client.try_clone(), server.try_clone()) else { continue };
            thread::spawn(move || pump(client, server_writer));
            thread::spawn(move || pump(server, client_writer));
        }
    });
    Ok(address)
}

fn accept(listener: &TcpListener, target: SocketAddr, shared: &Arc<Shared>) {
    while !shared.stopped.load(Ordering::Relaxed) {
        let Ok((client, _)) = listener.accept() else {
            thread::sleep(Duration::from_millis(2));
            continue;
        };
        let _ = client.set_nonblocking(false);
        if shared.refuses_next.swap(false, Ordering::Relaxed) {
            shared.resets.fetch_add(1, Ordering::Relaxed);
            thread::spawn(move || reset(client));
            continue;
        }
        if shared.refuses_every_other.load(Ordering::Relaxed) {
            shared.refuses_next.store(true, Ordering::Relaxed);
        }

        let Ok(server) = TcpStream::connect(target) else { continue };
        let _ = (client.set_nodelay(true), server.set_nodelay(true));
        let (Ok(client_writer), Ok(server_writer)) = (client.try_clone(), server.try_clone()) else { continue };
        if let (Ok(a), Ok(b)) = (client.try_clone(), server.try_clone()) {
            shared.open.lock().expect("no panic under the lock").extend([a, b]);
        }
        thread::spawn(move || pump(client, server_writer));
        thread::spawn(move || pump(server, client_writer));
    }
}

/// Waits for the client's first bytes. The kernel resets a connection that is closed with unread bytes.
fn reset(client: TcpStream) {
    let _ = client.peek(&mut [0]);
}

/// Copies until one side is closed.
pub(crate) fn pump(mut from: TcpStream, mut to: TcpStream) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(size @ 1..) = from.read(&mut buffer) {
        if to.write_all(&buffer[..size]).is_err() {
            break;
        }
    }
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}
