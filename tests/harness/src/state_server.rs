//! An in-memory store of Terraform's state, for terraform's `http` backend.
//!
//! On a local disk terraform writes the whole state after every resource, which for thousands of them takes longer than
//! the measured operations. Real states of that size are not on a local disk.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};

use anyhow::Result;

use crate::http::{Request, reply};

/// Serves one state until the process ends.
pub struct StateServer {
    address: SocketAddr,
}

impl StateServer {
    pub fn start() -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        std::thread::spawn(move || {
            let mut state = None;
            for stream in listener.incoming().flatten() {
                if let Err(error) = answer(stream, &mut state) {
                    eprintln!("the state server could not answer terraform: {error:#}");
                }
            }
        });
        Ok(Self { address })
    }

    /// The terraform block that keeps the state here.
    pub fn backend(&self) -> String {
        format!("terraform {{\n  backend \"http\" {{\n    address = \"http://{}/\"\n  }}\n}}\n", self.address)
    }
}

/// GET reads the state, POST replaces it.
fn answer(stream: TcpStream, state: &mut Option<Vec<u8>>) -> Result<()> {
    let Request { method, body, .. } = Request::read(&stream)?;
    if method == "POST" {
        *state = Some(body);
    }
    match (method.as_str(), state) {
        ("GET", None) => reply(&stream, "404 Not Found", &[]),
        ("GET", Some(state)) => reply(&stream, "200 OK", state),
        _ => reply(&stream, "200 OK", &[]),
    }
}
