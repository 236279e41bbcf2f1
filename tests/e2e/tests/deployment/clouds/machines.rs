//! The lab's machines as a cloud starts them: brokers, the jump host, and the machine that runs Terraform.

use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::broker::binary;
use lockgate_harness::cloud::Cloud;
use lockgate_harness::lab::{Lab, Machine};
use lockgate_harness::{packages, until};

use super::BROKERS;
use super::user_data::UserData;

/// The machines of a lab with the services of one cloud.
pub(super) struct CloudMachines {
    pub lab: Lab,
    pub cloud: Cloud,
    pub url: String,
    /// Environment variables with which Terraform's machine accesses the bucket.
    login: String,
    /// Environment variables with which brokers access the bucket. Without them they request credentials from the cloud.
    broker_login: String,
    pub package: PathBuf,
    folder: tempfile::TempDir,
}

impl CloudMachines {
    pub(super) fn new(lab: Lab, url: String, login: String, broker_login: String) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let package = packages::deb(folder.path(), None)?;
        Ok(Self { lab, cloud: Cloud::start(std::fs::read(&package)?)?, url, login, broker_login, package, folder })
    }

    /// Runs cloud-init on a machine, as at its first boot in the cloud.
    pub(super) fn begin(&self, machine: &Machine, user_data: &str) -> Result<()> {
        machine.run(&format!("systemctl set-environment {} {}", self.cloud.variables(), self.broker_login))?;
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), user_data)?;
        let seed = "/var/lib/cloud/seed/nocloud";
        machine.run(&format!("mkdir -p {seed}; echo 'instance-id: {}' >{seed}/meta-data", machine.name))?;
        machine.send(file.path(), &format!("{seed}/user-data"))?;
        // The machine already has its network and SSH keys, which cloud-init must not change.
        let kept = [
            "datasource_list: [NoCloud]",
            "network: {config: disabled}",
            "disable_root: false",
            "ssh_deletekeys: false",
            "locale: false",
        ];
        machine.run(&format!("printf '%s\\n' '{}' >/etc/cloud/cloud.cfg.d/99-lab.cfg", kept.join("' '")))?;
        let begun =
            machine.run("cloud-init init && cloud-init modules --mode config && cloud-init modules --mode final");
        begun.map(drop).with_context(|| machine.run("grep -A15 WARNING /var/log/cloud-init.log").unwrap_or_default())
    }

    /// A machine with a stock image, which installs the broker itself.
    fn make_broker(&self, machine: &Machine, user_data: &str) -> Result<()> {
        // Clients and Terraform have to use the load balancer. Only brokers know each other's addresses.
        machine.run(&format!(
            "nft add table inet cloud; nft 'add chain inet cloud input {{ type filter hook input priority 0; }}'; \
             nft add rule inet cloud input ip saddr {} drop",
            self.lab.machine("ops").address
        ))?;
        self.begin(machine, user_data)
    }

    /// One apply creates machines, cluster and topic.
    pub(super) fn apply(&self, user_data: &UserData) -> Result<()> {
        let ops = self.lab.machine("ops");
        let path = std::env::var_os("PATH").context("no PATH")?;
        let terraform = std::env::split_paths(&path).map(|folder| folder.join("terraform")).find(|file| file.is_file());
        ops.send(&terraform.context("terraform is missing")?, "/usr/bin/terraform")?;
        ops.send(&binary("terraform-provider-lockgate")?, "/root/terraform-provider-lockgate")?;
        ops.send(&binary("lockgate")?, "/usr/bin/lockgate")?;
        let overrides = "provider_installation {\\n dev_overrides {\\n \"lockgate/lockgate\" = \"/root\"\\n }\\n}\\n";
        ops.run(&format!("printf '{overrides}' >/root/.terraformrc"))?;

        let write = |name: &str, text: &str| {
            let file = self.folder.path().join(name);
            std::fs::write(&file, text)?;
            ops.send(&file, &format!("/root/{name}"))
        };
        write("user-data", &user_data.broker)?;
        write(
            "main.tf",
            &format!(
                r#"
                terraform {{
                  required_providers {{
                    lockgate = {{ source = "lockgate/lockgate" }}
                  }}
                }}
                resource "terraform_data" "broker" {{
                  for_each = toset({BROKERS:?})
                  provisioner "local-exec" {{
                    command = "curl --silent --fail --upload-file user-data {machines}/${{each.key}}"
                  }}
                }}
                resource "terraform_data" "cluster_url" {{
                  input      = "{url}"
                  depends_on = [terraform_data.broker]
                }}
                provider "lockgate" {{
                  cluster = terraform_data.cluster_url.output
                }}
                resource "lockgate_topic" "orders" {{
                  name       = "orders"
                  partitions = 12
                }}
                "#,
                machines = self.cloud.machines(),
                url = self.url,
            ),
        )?;

        thread::scope(|scope| {
            let applied = scope.spawn(|| self.ops("terraform apply -auto-approve"));
            for _ in BROKERS {
                let wanted = until(Duration::from_secs(120), "Terraform plans a machine", || self.cloud.wanted());
                let (name, user_data) = wanted?;
                self.make_broker(self.lab.machine(&name), &user_data)?;
            }
            applied.join().map_err(|_| anyhow::anyhow!("it panicked"))?.map(drop)
        })
    }

    /// Starts the jump host, and returns the host key that it publishes.
    pub(super) fn make_jump_host(&self, user_data: &str) -> Result<String> {
        self.begin(self.lab.machine("jump"), user_data)?;
        until(Duration::from_secs(60), "the jump host publishes its key", || self.cloud.host_key())
    }

    /// Terraform's machine reaches brokers through the jump host, and nothing else.
    pub(super) fn pass_jump_host(&self, variables: &str) -> Result<()> {
        let jump = self.lab.machine("jump").address;
        let broker = self.lab.machine("b1").address;
        self.lab.machine("ops").send(&self.lab.key(), "/root/ssh_key")?;
        let listed = self.ops(&format!(
            "{variables} LOCKGATE_SSH_PRIVATE_KEY_FILE=/root/ssh_key lockgate --ssh jump@{jump} topic describe orders"
        ))?;
        ensure!(listed.contains("orders"), "{listed}");
        let ssh = format!("timeout 10 ssh -i /root/ssh_key -o StrictHostKeyChecking=no -o BatchMode=yes jump@{jump}");
        for forbidden in ["true".to_owned(), format!("-W {broker}:22")] {
            ensure!(self.ops(&format!("{ssh} {forbidden} </dev/null")).is_err(), "the jump host allows {forbidden}");
        }
        Ok(())
    }

    /// Runs a command on Terraform's machine.
    pub(super) fn ops(&self, command: &str) -> Result<String> {
        let variables = format!("CHECKPOINT_DISABLE=1 LOCKGATE_CLUSTER='{}' {}", self.url, self.login);
        self.lab.machine("ops").run(&format!("{variables} {command}")).with_context(|| self.lab.journals())
    }

    /// Waits until this many brokers have joined and lead their share.
    pub(super) fn brokers(&self, count: usize) -> Result<String> {
        self.ops(&format!("lockgate cluster status --wait-balanced --brokers {count}"))
    }
}
