//! The progress events of a running operation.

use serde::Serialize;

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Event {
    /// The host's name, or `None` for the fleet as a whole.
    pub host: Option<String>,
    #[serde(flatten)]
    pub step: Step,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum Step {
    Connecting,
    Checking,
    /// `total` is 0 while it is unknown.
    Uploading {
        bytes: u64,
        total: u64,
    },
    /// Another host cannot connect to this one.
    WaitingUntilConnected {
        reason: String,
    },
    Installing,
    Configuring,
    /// Shards move to other brokers.
    Draining,
    Starting,
    Restarting,
    /// The broker is not ready yet, for the reason that it or the cluster gives.
    WaitingUntilReady {
        reason: String,
    },
    WaitingUntilBalanced {
        reason: String,
    },
    Stopping,
    Done,
    Failed {
        message: String,
    },
}

/// Receives events. Calls must return quickly.
pub trait Progress: Send + Sync {
    fn report(&self, event: Event);
}

/// Ignores all events.
impl Progress for () {
    fn report(&self, _: Event) {}
}
