//! The clients that load the cluster, as one process that writes its history to a file.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};

use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::admin_login;
use lockgate_harness::program::{installed, workspace};
use lockgate_harness::until;

/// Killed when dropped.
pub(super) struct Load {
    client: Child,
    history: PathBuf,
    timeout: Duration,
}

impl Load {
    /// `timeout`: for each operation after the end of all faults.
    pub(super) fn start(cluster: &Cluster, folder: &Path, timeout: Duration) -> Result<Self> {
        let broker = cluster.brokers.first().context("a cluster without brokers")?;
        let login = admin_login(broker)?;
        let history = folder.join("history");
        let client = Command::new(installed("venv/bin/python")?)
            .arg(workspace().join("tests/clients/python/faults_client.py"))
            .env("LG_BOOTSTRAP", cluster.bootstrap())
            .env("LG_CA", broker.ca_path())
            .env("LG_USER", login.user)
            .env("LG_PASSWORD", login.password)
            .env("LG_TIMEOUT", timeout.as_secs().to_string())
            .stdin(Stdio::piped())
            .stdout(File::create(&history)?)
            .stderr(File::create(folder.join("client.log"))?)
            .spawn()?;
        Ok(Self { client, history, timeout })
    }

    /// Waits for the first committed transaction, so that on a busy machine the faults are not over before the load begins.
    pub(super) fn wait_until_running(&self) -> Result<()> {
        until(self.timeout, "a transaction is committed", || {
            std::fs::read_to_string(&self.history).ok()?.contains(r#""event": "committed""#).then_some(())
        })
    }

    /// Lets all clients complete, and returns the path of the history. If a client does not end, the history has no end
    /// either.
    pub(super) fn finish(mut self) -> Result<PathBuf> {
        drop(self.client.stdin.take());
        // The clients stop, and then read the topics.
        let _ = until(self.timeout * 3 + Duration::from_secs(10), "the clients end", || {
            self.client.try_wait().ok().flatten()
        });
        Ok(self.history.clone())
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.client.kill();
        let _ = self.client.wait();
    }
}
