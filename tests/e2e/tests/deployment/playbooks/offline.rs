//! Machines without a package repository, values with special characters, and an incomplete inventory.

use anyhow::{Result, ensure};
use lockgate_harness::lab_cluster::LabCluster;
use lockgate_harness::program::installed;
use lockgate_harness::{packages, step};
use serde_json::json;

use super::reaches;

const VALUE: &str = "größe 🔑\n\"a\\nb\" $HOME `c` 100%\\";

#[test]
#[ignore = "minutes: make lab"]
fn site_works_from_local_files_and_keeps_running_brokers_in() -> Result<()> {
    let Some(cluster) = LabCluster::boot(&["b1", "b2", "watch"])? else { return Ok(()) };
    let lab = &cluster.lab;
    let [b1, b2, watch] = ["b1", "b2", "watch"].map(|name| cluster.lab.machine(name));

    step("take the package sources away");
    // The files that apt would download for the monitoring machine.
    let wanted = "prometheus prometheus-alertmanager prometheus-node-exporter";
    let names = watch
        .run(&format!("apt-get install --simulate --no-install-recommends {wanted} | awk '/^Inst/ {{print $2}}'"))?;
    let files = std::fs::read_dir(installed("lab/base/var/cache/apt/archives")?)?.flatten();
    let files = files
        .filter(|file| names.lines().any(|name| file.file_name().to_string_lossy().starts_with(&format!("{name}_"))));
    let files: Vec<_> = files.map(|file| file.path()).chain([installed("lab/repository/pool/grafana.deb")?]).collect();
    for machine in [b1, b2, watch] {
        machine.run(
            "rm -rf /etc/apt/sources.list.d/* /var/lib/apt/lists/* /var/cache/apt/archives/*.deb; touch -d 2020-01-01 /var/lib/apt/lists
            echo 'deb file:/missing ./' >/etc/apt/sources.list",
        )?;
    }

    step("install from local files");
    let vars = json!({
        "broker_package": packages::deb(cluster.folder.path(), None)?,
        "broker_cluster_url": cluster.url(),
        "broker_environment": {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "ODD": VALUE},
        "broker_metrics_token": "token",
        "broker_ready_timeout": 60,
        "monitoring_grafana": true,
        "monitoring_grafana_repository": "http://127.0.0.1:1",
        "files": files,
        "packages_files": "{{ files if inventory_hostname == 'watch' else files | select('search', 'node-exporter') | list }}",
    });
    // Grafana's own package creates this group, but the stand-in does not.
    watch.run("groupadd --system grafana")?;
    lab.inventory(&["b1", "b2"], &["watch"], &vars)?;
    lab.play("site", &[])?;
    watch.run("systemctl is-active grafana-server")?;

    step("run again without the files");
    let again = lab.play("site", &["-e", "{\"packages_files\": [], \"broker_package\": \"\"}"])?;
    ensure!(again.changes == 0, "{}", again.text);
    let environment = b1.run("cat /proc/$(systemctl show --value --property MainPID lockgate)/environ")?;
    ensure!(environment.split('\0').any(|variable| variable == format!("ODD={VALUE}")), "{environment:?}");

    lab.inventory(&["b1"], &[], &vars)?;
    let refusal = lab.refused("site", &[])?;
    ensure!(refusal.contains(&format!("The broker at {} is running in this cluster", b2.address)), "{refusal}");
    ensure!(reaches(b2, b1, super::BROKERS), "the firewall shuts the broker out");
    b2.run("systemctl stop lockgate")?;
    lab.play("site", &[]).map(drop)
}
