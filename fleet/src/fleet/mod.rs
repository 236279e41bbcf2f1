//! [`Fleet`]: the operations that the command line and the Terraform provider call.

mod local_files;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use lockgate_ssh::{HostKeyPolicy, Secret, SshAddress, SshSettings};
use tokio::io::AsyncWrite;
use tokio::sync::OnceCell;

use self::local_files::common_files;
use crate::archive::ArchiveAction;
use crate::definition::{FleetDefinition, HostDefinition, NewHosts, with_home};
use crate::error::FleetError;
use crate::files::HostFiles;
use crate::health::FleetCheck;
use crate::payload::Payload;
use crate::plan::{FleetPlan, HostStatus};
use crate::planning::Scope;
use crate::progress::Progress;
use crate::run::{Member, Run};
use crate::ssh_host::SshHost;
use crate::{bundle, import, logs, removed_settings, schedule, settings_check};

/// The future of an operation. It is boxed, because the body of an `async fn` is compiled again in each crate that awaits it.
type Operation<'a, T> = BoxFuture<'a, Result<T, FleetError>>;

/// A definition with the means to reach its hosts.
pub struct Fleet {
    definition: FleetDefinition,
    /// The `lockgate` to upload if no package is named.
    program: PathBuf,
    /// The program or package to install, which is read on first use.
    payload: OnceCell<Arc<Payload>>,
    /// What a stored definition may have but brokers refuse, such as settings that no longer exist. Only operations that install refuse it, so that such
    /// a fleet can still be stopped, and its Terraform state read and destroyed.
    outdated_problems: Vec<String>,
    /// By name.
    members: BTreeMap<String, Member>,
    /// The local user and machine. Other runs see this text when they find a host locked.
    lock_holder: String,
}

/// Secrets, and settings of the user's session, that no definition contains.
#[derive(Clone, Debug, Default)]
pub struct FleetSecrets {
    /// Text of the SSH key, instead of a file.
    pub private_key: Option<Secret>,
    pub passphrase: Option<Secret>,
    /// Environment variables of the brokers. They replace those of `environment_file`.
    pub environment: Option<BTreeMap<String, Secret>>,
    /// Credentials of the scheduled copy. They replace those of `backup.environment_file`.
    pub backup_environment: Option<BTreeMap<String, Secret>>,
    pub metrics_token: Option<Secret>,
    /// Kerberos keytabs in base64, by host. They replace `keytab_file` of these hosts.
    pub keytabs: BTreeMap<String, Secret>,
    /// Files in base64, by name. They come in addition to `files` of the definition.
    pub files: BTreeMap<String, Secret>,
    pub jump_host: Option<DefaultJumpHost>,
}

/// The jump host for definitions that name none. It may be meant for another cluster, so a host that cannot be reached
/// through it is tried without it.
#[derive(Clone, Debug)]
pub struct DefaultJumpHost {
    pub address: SshAddress,
    /// The key for this jump host and the hosts behind it, if the definition names none.
    pub private_key_file: Option<PathBuf>,
    pub known_hosts_file: Option<PathBuf>,
}

impl DefaultJumpHost {
    /// Returns `settings` with this jump host added, or `None` if they name their own jump hosts.
    fn apply_to(&self, settings: &SshSettings) -> Option<SshSettings> {
        if settings.jump_hosts.is_some() {
            return None;
        }

        let key_file = if settings.private_key.is_none() { self.private_key_file.clone() } else { None };
        Some(SshSettings {
            jump_hosts: Some(vec![self.address.clone()]),
            private_key_file: settings.private_key_file.clone().or(key_file),
            known_hosts_file: settings.known_hosts_file.clone().or_else(|| self.known_hosts_file.clone()),
            ..settings.clone()
        })
    }
}

#[derive(Clone, Debug)]
pub struct LogOptions {
    /// The hosts whose logs are read. Empty means all.
    pub hosts: Vec<String>,
    pub lines: u32,
    /// Continue with new lines until the future is dropped.
    pub follow: bool,
}

impl Fleet {
    /// Checks the definition, and reads the files that it names. `program` is the `lockgate` to upload if no package is named.
    pub fn new(definition: FleetDefinition, secrets: FleetSecrets, program: PathBuf) -> Result<Self, FleetError> {
        definition.validate()?;
        let common = common_files(&definition, &secrets).map_err(FleetError::Definition)?;

        let mut members = BTreeMap::new();
        for (name, host_definition) in &definition.hosts {
            let settings = ssh_settings(&definition, host_definition, &secrets)
                .map_err(|problem| FleetError::Definition(vec![problem]))?;
            let address = host_definition.ssh_address(name).map_err(|problem| FleetError::Definition(vec![problem]))?;
            let data_folder = definition.data().to_string_lossy().into_owned();
            let jump_host_settings = secrets.jump_host.as_ref().and_then(|jump_host| jump_host.apply_to(&settings));

            let mut ssh_host = SshHost::new(address, settings, definition.cluster_url(), data_folder);
            ssh_host.default_jump_host_settings = jump_host_settings;
            let host = Arc::new(ssh_host);

            let member = Member { name: name.clone(), host, files: HostFiles::new(&definition, name, &common) };
            members.insert(name.clone(), member);
        }

        let mut outdated_problems = removed_settings::problems(&definition.config, &common.environment);
        if let Some(cluster) = &definition.cluster
            && let Some(backup) = &definition.backup
        {
            outdated_problems.extend(schedule::own_bucket_problem(cluster, &backup.url));
        }
        Ok(Self {
            definition,
            program,
            payload: OnceCell::new(),
            outdated_problems,
            members,
            lock_holder: lock_holder(),
        })
    }

    /// Whether hosts get the program itself, because the definition names no package.
    pub fn uploads_program(&self) -> bool {
        self.definition.package.is_none()
    }

    /// Waits until all hosts accept an SSH login, for machines that were created a moment ago. Hosts with a wrong key are reported at
    /// once.
    pub fn wait_until_reachable<'a>(&'a self, limit: Duration, progress: &'a dyn Progress) -> Operation<'a, ()> {
        Box::pin(async move { self.run(progress).wait_until_reachable(limit).await })
    }

    /// The definition with the cluster, ports, zones and settings that the hosts have now, for imports and for finding differences.
    pub fn read_definition(&self) -> Operation<'_, FleetDefinition> {
        Box::pin(async move {
            let inspections = self.run_silently().inspect(self.members.values()).await.or_refused()?;
            import::read_definition(&self.definition, &inspections)
        })
    }

    /// Returns the changes that [`Self::apply`] would make, without making them.
    pub fn plan<'a>(&'a self, progress: &'a dyn Progress) -> Operation<'a, FleetPlan> {
        Box::pin(async move {
            let payload = self.payload().await?;
            self.run(progress).preview(&payload).await
        })
    }

    /// Changes the hosts to match the definition. Returns what has changed.
    pub fn apply<'a>(&'a self, progress: &'a dyn Progress) -> Operation<'a, FleetPlan> {
        Box::pin(async move {
            let payload = self.payload().await?;
            self.run(progress).apply(&payload, Scope::Everything).await
        })
    }

    /// Installs the program or package on all hosts that have a broker of another version, and restarts these. Configs stay.
    pub fn upgrade<'a>(&'a self, progress: &'a dyn Progress) -> Operation<'a, FleetPlan> {
        Box::pin(async move {
            let payload = self.payload().await?;
            self.run(progress).apply(&payload, Scope::Version).await
        })
    }

    /// Restarts all brokers, one after the other.
    pub fn restart<'a>(&'a self, progress: &'a dyn Progress) -> Operation<'a, ()> {
        Box::pin(async move { self.run(progress).restart().await })
    }

    /// Moves the shards of a host's broker to the others, stops and disables it, and removes its secrets. The data stays.
    pub fn remove<'a>(&'a self, host: &'a str, progress: &'a dyn Progress) -> Operation<'a, ()> {
        Box::pin(async move { self.run(progress).remove(self.member(host)?).await })
    }

    /// Stops and disables all brokers, and returns warnings. The data stays. Fails if a disk may have records that the bucket lacks.
    pub fn stop<'a>(&'a self, progress: &'a dyn Progress) -> Operation<'a, Vec<String>> {
        Box::pin(async move { self.run(progress).stop().await })
    }

    /// Like [`Self::stop`], and then removes the secrets of all brokers.
    pub fn remove_all<'a>(&'a self, progress: &'a dyn Progress) -> Operation<'a, Vec<String>> {
        Box::pin(async move { self.run(progress).remove_all().await })
    }

    /// Backs up or restores a single broker with the archive at `path` on its host. Returns sentences about the result.
    pub fn archive<'a>(&'a self, host: &'a str, action: ArchiveAction, path: &'a str) -> Operation<'a, String> {
        Box::pin(async move { self.run_silently().archive(self.member(host)?, action, path).await })
    }

    pub fn status(&self) -> Operation<'_, BTreeMap<String, HostStatus>> {
        Box::pin(async move { Ok(self.run_silently().status().await) })
    }

    /// Whether all brokers run, reach each other and are ready, and their cluster is balanced. Changes nothing.
    pub fn check(&self) -> Operation<'_, FleetCheck> {
        Box::pin(async move { Ok(self.run_silently().check().await) })
    }

    /// Writes `HOST: line` for each line of the brokers' logs.
    pub fn logs<'a>(
        &'a self,
        options: &'a LogOptions,
        output: &'a mut (dyn AsyncWrite + Send + Unpin),
    ) -> Operation<'a, ()> {
        Box::pin(async move {
            let members = if options.hosts.is_empty() {
                self.members.values().collect()
            } else {
                options.hosts.iter().map(|name| self.member(name)).collect::<Result<Vec<_>, _>>()?
            };
            logs::write(&self.run_silently(), members, options, output).await
        })
    }

    /// A `.tar.gz` with logs, status, versions and configs of all hosts. Secrets in configs are replaced.
    pub fn support_bundle<'a>(&'a self, progress: &'a dyn Progress) -> Operation<'a, Vec<u8>> {
        Box::pin(async move { bundle::collect(&self.run(progress)).await })
    }

    /// Public keys of the hosts that were connected, by name.
    pub fn host_keys(&self) -> BTreeMap<String, String> {
        self.members.values().filter_map(|member| Some((member.name.clone(), member.host.host_key()?))).collect()
    }

    fn run_silently(&self) -> Run<'_> {
        self.run(&())
    }

    fn run<'a>(&'a self, progress: &'a dyn Progress) -> Run<'a> {
        Run {
            members: &self.members,
            progress,
            ready_timeout: self.definition.ready_timeout(),
            is_cluster: self.definition.cluster.is_some(),
            lock_holder: &self.lock_holder,
        }
    }

    fn member(&self, name: &str) -> Result<&Member, FleetError> {
        self.members.get(name).ok_or_else(|| {
            let host_names = self.members.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
            FleetError::Definition(vec![format!("host {name:?} not found; the fleet has {host_names}")])
        })
    }

    /// Returns the program or package. It is read only when needed, so that operations that install nothing also work on
    /// systems where brokers do not run.
    async fn payload(&self) -> Result<Arc<Payload>, FleetError> {
        if !self.outdated_problems.is_empty() {
            return Err(FleetError::Definition(self.outdated_problems.clone()));
        }
        self.payload.get_or_try_init(|| self.load_payload()).await.cloned().map_err(FleetError::Definition)
    }

    async fn load_payload(&self) -> Result<Arc<Payload>, Vec<String>> {
        let definition = self.definition.clone();
        let program = self.program.clone();
        // The hosts share the user's settings, so the local check uses only the first host's config.
        let config = self.members.values().next().map(|member| member.files.config.to_string()).unwrap_or_default();

        let read_task = tokio::task::spawn_blocking(move || read_payload(&definition, &program, &config));
        let payload = read_task.await.map_err(|error| vec![error.to_string()])??;
        Ok(Arc::new(payload))
    }
}

/// Reads the package or program, and checks its version. A program is also run locally to check `config`.
fn read_payload(definition: &FleetDefinition, program: &std::path::Path, config: &str) -> Result<Payload, Vec<String>> {
    let payload = match &definition.package {
        Some(package) => Payload::package(&with_home(package)),
        None => Payload::program(program),
    };
    let payload = payload.map_err(|problem| vec![problem])?;

    if let Some(wanted) = &definition.version
        && *wanted != payload.version
    {
        let remedy =
            if payload.is_package() { "set `package` to that version" } else { "use `lockgate` of that version" };
        return Err(vec![format!("version: the fleet must run {wanted}, but this is {}; {remedy}", payload.version)]);
    }
    if !payload.is_package() {
        settings_check::check(program, config)?;
    }
    Ok(payload)
}

fn ssh_settings(
    definition: &FleetDefinition,
    host: &HostDefinition,
    secrets: &FleetSecrets,
) -> Result<SshSettings, String> {
    let ssh = &definition.ssh;
    let jump_hosts = match &ssh.jump_hosts {
        Some(hosts) => {
            let addresses: Result<Vec<SshAddress>, String> = hosts.iter().map(|host| host.parse()).collect();
            Some(addresses.map_err(|problem| format!("ssh.jump_hosts: {problem}"))?)
        }
        None => None,
    };

    Ok(SshSettings {
        user: ssh.user.clone(),
        private_key_file: ssh.private_key_file.as_deref().map(with_home),
        private_key: secrets.private_key.clone(),
        passphrase: secrets.passphrase.clone(),
        jump_hosts,
        host_key: match (&host.host_key, ssh.new_hosts) {
            (Some(key), _) => HostKeyPolicy::Exactly(key.clone()),
            (None, NewHosts::Pin) => HostKeyPolicy::First,
            (None, NewHosts::Refuse) => HostKeyPolicy::KnownHosts,
        },
        known_hosts_file: ssh.known_hosts_file.as_deref().map(with_home),
        ..SshSettings::default()
    })
}

fn lock_holder() -> String {
    let user_name = ["USER", "LOGNAME"].iter().find_map(|name| std::env::var(name).ok());
    let user = user_name.unwrap_or_else(|| format!("user {}", rustix::process::getuid().as_raw()));
    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    format!("{user} on {machine}").replace(char::is_control, " ")
}

#[cfg(test)]
mod tests;
