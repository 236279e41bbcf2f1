//! Monitoring machines, as their user-data sets them up.

use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use lockgate_harness::cloud::Receiver;
use lockgate_harness::lab::Machine;
use lockgate_harness::program::workspace;
use lockgate_harness::until;
use serde_json::Value;

use super::TIMEOUT;
use super::machines::CloudMachines;

pub(super) struct Monitoring<'a> {
    place: &'a CloudMachines,
    machine: &'a Machine,
}

impl<'a> Monitoring<'a> {
    /// Sets up a machine with a stock image. It reaches the package repository only after its first attempt, as in a
    /// network that is still being created.
    pub(super) fn on_stock_image(place: &'a CloudMachines, user_data: &str) -> Result<Self> {
        let machine = place.lab.machine("watch");
        // The stand-in answers one request on each connection. The mount replaces the disk for metrics.
        machine.run(
            "rm -rf /etc/apt/sources.list /etc/apt/sources.list.d/* /var/lib/apt/lists/* /var/cache/apt/archives/*.deb; \
             echo 'Acquire::http::Pipeline-Depth 0;' >/etc/apt/apt.conf.d/99lab; \
             mkdir /var/lib/prometheus; mount -t tmpfs none /var/lib/prometheus",
        )?;
        place.begin(machine, user_data)?;
        let monitoring = Self { place, machine };
        monitoring.soon("the machine reports what it needs", || {
            machine.run("journalctl --unit lockgate-install | grep 'needs access to package repositories'").ok()
        })?;
        machine.run(&format!("echo '{}' >/etc/apt/sources.list", place.cloud.package_source()))?;
        Ok(monitoring)
    }

    /// A machine with the content of the monitoring image and a mounted disk.
    pub(super) fn on_monitoring_image(place: &'a CloudMachines, user_data: &str) -> Result<Self> {
        let machine = place.lab.machine("image");
        machine.send(&place.package, "/root/lockgate.deb")?;
        machine.run(
            "dpkg --install /root/lockgate.deb; \
             apt-get install --yes --quiet --no-install-recommends prometheus prometheus-alertmanager prometheus-node-exporter; \
             systemctl stop prometheus; mount -t tmpfs none /var/lib/prometheus; \
             echo 'ARGS=\"--web.listen-address=127.0.0.1:9095 --cluster.listen-address=\"' >/etc/default/prometheus-alertmanager",
        )?;
        let rules = workspace().join("ansible/roles/monitoring/files/lockgate.rules.yml");
        machine.send(&rules, "/etc/prometheus/lockgate.rules.yml")?;
        place.begin(machine, user_data)?;
        Ok(Self { place, machine })
    }

    /// Waits until Prometheus scrapes exactly this many brokers.
    pub(super) fn scrapes(&self, count: usize) -> Result<()> {
        let has_count = |query| self.query(query).is_ok_and(|series| series.len() == count);
        self.soon(&format!("{count} brokers are scraped"), || {
            (has_count(r#"up{job="lockgate"} == 1"#) && has_count(r#"up{job="lockgate"}"#)).then_some(())
        })
    }

    /// Checks that brokers report their machines' figures from their sandbox, and that only this machine has a node exporter.
    pub(super) fn has_figures_of_machines(&self, count: usize) -> Result<()> {
        for query in ["lockgate_machine_memory_available_bytes > 0", "lockgate_machine_root_free_bytes > 0"] {
            let series = self.query(query)?;
            ensure!(series.len() == count, "{query}: {series:?}");
        }
        self.soon("the machine's own node exporter is scraped", || {
            let exporters = self.query(r#"up{job="node"}"#).ok()?;
            (exporters.len() == 1 && exporters[0]["value"][1] == "1").then_some(())
        })
    }

    /// Terraform's machine gets each dashboard through the jump host, and Grafana is told about them and Prometheus.
    pub(super) fn shows_dashboards(&self) -> Result<()> {
        let jump = self.place.lab.machine("jump").address;
        self.place.ops(&format!(
            "ssh -i /root/ssh_key -o StrictHostKeyChecking=no -f -N -L 3000:{}:3000 jump@{jump} >/dev/null 2>&1",
            self.machine.address
        ))?;
        let role = workspace().join("ansible/roles/monitoring/files");
        let mut count = 0;
        for entry in fs::read_dir(role.join("dashboards"))? {
            let entry = entry?;
            let request = format!("curl -sf 127.0.0.1:3000/{}", entry.file_name().display());
            let served = self.soon("the dashboards are served", || self.place.lab.machine("ops").run(&request).ok())?;
            ensure!(served == fs::read_to_string(entry.path())?, "{request} returns another dashboard");
            count += 1;
        }
        ensure!(count > 0, "there are no dashboards");
        for kind in ["datasources", "dashboards"] {
            let provisioned = self.machine.run(&format!("cat /etc/grafana/provisioning/{kind}/lockgate.yml"))?;
            ensure!(provisioned == fs::read_to_string(role.join(format!("grafana/{kind}.yml")))?, "{provisioned}");
        }
        Ok(())
    }

    /// Checks that no alert has fired since the machine's start, and that none is about to.
    pub(super) fn has_been_silent(&self) -> Result<()> {
        let mut pending = Vec::new();
        let calm = self.soon("no alert is pending", || {
            pending = self.query("ALERTS").ok()?;
            pending.is_empty().then_some(())
        });
        calm.with_context(|| format!("{pending:?}"))?;
        let fired = self.query(r#"count_over_time(ALERTS{alertstate="firing"}[1d])"#)?;
        ensure!(fired.is_empty(), "alerts of a healthy cluster: {fired:?}");
        Ok(())
    }

    /// Waits until the receiver has accepted this alert.
    pub(super) fn notifies(&self, receiver: Receiver, alert: &str) -> Result<()> {
        self.soon(&format!("{alert} arrives at {receiver:?}"), || {
            self.place.cloud.has_alert(self.machine.address, receiver, alert).then_some(())
        })
    }

    fn query(&self, query: &str) -> Result<Vec<Value>> {
        let request = format!("curl -sf --data-urlencode 'query={query}' 127.0.0.1:9090/api/v1/query");
        let answer: Value = serde_json::from_str(&self.machine.run(&request)?)?;
        answer["data"]["result"].as_array().cloned().with_context(|| format!("{query}: {answer}"))
    }

    fn soon<T>(&self, what: &str, mut probe: impl FnMut() -> Option<T>) -> Result<T> {
        // Only these units are shown, because the test's own logins would fill the journal.
        let journal = "journalctl --no-pager --lines 60 --unit 'lockgate*' --unit 'prometheus*' --unit 'receiver*' --unit 'grafana*'";
        let what = format!("{what} ({})", self.machine.name);
        until(TIMEOUT, &what, || probe().or_else(pause)).with_context(|| self.machine.run(journal).unwrap_or_default())
    }
}

/// Pauses between two probes, because each is a login, which costs more than what it waits for.
fn pause<T>() -> Option<T> {
    thread::sleep(Duration::from_secs(5));
    None
}
