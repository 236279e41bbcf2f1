//! The bytes that brokers send to each other, as the kernel counts them: with TLS, but without the headers of TCP and IP.

use std::collections::HashMap;
use std::process::Command;

use anyhow::Result;
use lockgate_harness::command::stdout_of;
use regex::Regex;

/// The received bytes of each end of the connections between some processes, by its own port and that of the other end.
pub(super) struct PeerTraffic(HashMap<(u16, u16), u64>);

impl PeerTraffic {
    pub(super) fn between(processes: &[u32]) -> Result<Self> {
        let options = ["--tcp", "--info", "--processes", "--numeric", "--oneline", "state", "established"];
        let sockets = stdout_of(Command::new("ss").args(options))?;
        let pattern = Regex::new(r":(\d+) +\S+:(\d+) +users:.*?pid=(\d+).* bytes_received:(\d+)")?;

        let mut owners = HashMap::new();
        let mut received = HashMap::new();
        for socket in pattern.captures_iter(&sockets) {
            let ports = (socket[1].parse()?, socket[2].parse()?);
            let process: u32 = socket[3].parse()?;
            if processes.contains(&process) {
                owners.insert(ports, process);
                received.insert(ports, socket[4].parse()?);
            }
        }

        received
            .retain(|&(own, other), _| owners.get(&(other, own)).is_some_and(|peer| *peer != owners[&(own, other)]));
        Ok(Self(received))
    }

    /// Leaves out the connections that were closed meanwhile. Brokers keep theirs open.
    pub(super) fn bytes_since(&self, earlier: &Self) -> u64 {
        self.0.iter().map(|(ports, bytes)| bytes.saturating_sub(earlier.0.get(ports).copied().unwrap_or(0))).sum()
    }
}
