//! What each call of [`Host`] does to a simulated machine.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;

use super::{EXPIRED_KEYS, Fault, POLLS_UNTIL_READY, State, StoredFile, World};
use crate::archive::ArchiveAction;
use crate::cluster::ClusterStatus;
use crate::files::{ENVIRONMENT, HostFile};
use crate::host::{
    Balance, CheckReport, ConfigCheck, Host, HostError, HostLock, HostResult, LogLine, ProbeResult, ProbeTarget,
    ProgressCallback, Readiness, ReportFile, UploadProgress,
};
use crate::inspection::{Inspection, Mark};
use crate::payload::Payload;

pub(super) struct SimulatedHost {
    pub name: String,
    pub world: World,
}

impl SimulatedHost {
    /// Does something on the host, unless the run is killed at this point.
    async fn act<T>(&self, effect: impl FnOnce(&mut State, &str) -> HostResult<T> + Send) -> HostResult<T> {
        tokio::task::yield_now().await;
        let is_killed = {
            let mut state = self.world.state.lock();
            state.calls += 1;
            if let Some(Fault::Unreachable(message)) = state.machines[&self.name].fault {
                return Err(HostError::Unreachable { message: message.to_owned(), is_transient: false });
            }
            match state.killed_at.filter(|point| point.call == state.calls) {
                None => {
                    let result = effect(&mut state, &self.name);
                    state.check();
                    return result;
                }
                Some(point) => {
                    if point.has_effect {
                        let _ = effect(&mut state, &self.name);
                        state.check();
                    }
                    true
                }
            }
        };
        if is_killed {
            self.world.killed.notify_one();
        }
        pending().await
    }
}

struct SimulatedLock {
    world: World,
    host: String,
}

impl Drop for SimulatedLock {
    fn drop(&mut self) {
        self.world.state.lock().locked.remove(&self.host);
    }
}

#[async_trait]
impl Host for SimulatedHost {
    async fn connect(&self) -> HostResult {
        self.act(|_, _| Ok(())).await
    }

    async fn inspect(&self) -> HostResult<Inspection> {
        self.act(|state, name| Ok(state.inspection(name))).await
    }

    async fn lock(&self, _: &str) -> HostResult<HostLock> {
        self.act(|_, _| Ok(())).await?;
        // A lock ends with its connection, so a killed run leaves none.
        let is_new = self.world.state.lock().locked.insert(self.name.clone());
        if !is_new {
            return Err(HostError::Failed("is in use by another test".to_owned()));
        }
        Ok(Box::new(SimulatedLock { world: self.world.clone(), host: self.name.clone() }))
    }

    async fn is_ssh_alias(&self) -> bool {
        self.world.state.lock().machines[&self.name].fault == Some(Fault::SshAlias)
    }

    async fn resolve(&self, _: &[&str]) -> HostResult<BTreeMap<String, Vec<IpAddr>>> {
        self.act(|state, _| Ok(state.names.clone())).await
    }

    async fn try_listen(&self, _: &str, greeting: &str) -> HostResult<bool> {
        self.act(|state, name| {
            let machine = state.machine(name);
            let is_possible = machine.process.is_none() && machine.fault != Some(Fault::NoTools);
            machine.listener_greeting = is_possible.then(|| greeting.to_owned());
            Ok(is_possible)
        })
        .await
    }

    async fn stop_listening(&self) -> HostResult {
        self.act(|state, name| {
            state.machine(name).listener_greeting = None;
            Ok(())
        })
        .await
    }

    async fn probe(&self, targets: &[ProbeTarget]) -> HostResult<BTreeMap<String, ProbeResult>> {
        self.act(|state, name| {
            let targets = if state.machines[name].fault == Some(Fault::NoTools) { &[] } else { targets };
            Ok(targets.iter().map(|target| (target.name.clone(), state.connect(name, &target.host))).collect())
        })
        .await
    }

    async fn upload(&self, payload: &Payload, on_progress: ProgressCallback<'_>) -> HostResult {
        on_progress(UploadProgress { sent_bytes: 1, total_bytes: 1 });
        self.act(|state, name| {
            state.machine(name).staged = Some(payload.version.clone());
            Ok(())
        })
        .await
    }

    async fn check(&self, check: ConfigCheck<'_>) -> HostResult<CheckReport> {
        assert!(check.files.is_empty() || check.files.iter().any(|file| file.path == crate::files::CONFIG));
        self.act(|state, name| {
            let is_refused = state.machine(name).fault == Some(Fault::RefusedConfig);
            let problems = if is_refused { vec!["`data` is refused".to_owned()] } else { Vec::new() };
            Ok(CheckReport { problems, warnings: Vec::new() })
        })
        .await
    }

    async fn install(&self, _: &Payload, service_files: &[HostFile]) -> HostResult {
        self.write_files(service_files).await?;
        self.act(|state, name| {
            let machine = state.machine(name);
            machine.version = machine.staged.take();
            assert!(machine.version.is_some(), "nothing was uploaded");
            Ok(())
        })
        .await
    }

    async fn write_files(&self, files: &[HostFile]) -> HostResult {
        for file in files {
            self.act(|state, name| {
                let written = state.tick();
                let machine = state.machine(name);
                match &file.content {
                    Some(content) => {
                        let content = content.expose().to_owned();
                        let permissions = file.permissions.to_owned();
                        machine.files.insert(file.path.to_string(), StoredFile { content, permissions, written });
                    }
                    None => drop(machine.files.remove(&*file.path)),
                }
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    async fn start(&self) -> HostResult {
        self.act(|state, name| {
            state.machine(name).is_enabled = true;
            if state.machines[name].process.is_none() {
                state.start(name);
            }
            Ok(())
        })
        .await
    }

    async fn restart(&self) -> HostResult {
        self.act(|state, name| {
            state.machine(name).is_enabled = true;
            state.restarted.push(name.to_owned());
            state.start(name);
            Ok(())
        })
        .await
    }

    async fn stop(&self) -> HostResult {
        self.act(|state, name| {
            state.served.remove(name);
            let machine = state.machine(name);
            if machine.process.take().is_some() {
                machine.has_failed = machine.fault == Some(Fault::UncleanStop);
                machine.has_needed_journal = machine.has_failed;
            }
            machine.is_enabled = false;
            Ok(())
        })
        .await
    }

    async fn remove_secrets(&self) -> HostResult {
        self.act(|state, name| {
            let machine = state.machine(name);
            assert!(machine.process.is_none(), "a running broker needs its secrets");
            machine.files.retain(|path, _| path != ENVIRONMENT);
            Ok(())
        })
        .await
    }

    async fn archive(&self, _: ArchiveAction, _: &str, _: Duration) -> HostResult<String> {
        Err(HostError::Failed("a simulated machine has no data folder".to_owned()))
    }

    async fn readiness(&self, _: Duration) -> HostResult<Readiness> {
        self.act(|state, name| {
            if state.machine(name).fault == Some(Fault::CrashingBroker) {
                return Ok(Readiness::Failed("the broker exited with status 1".to_owned()));
            }
            let fault = state.machine(name).fault.clone();
            let lacks_journals = state.lacks_journals();
            let Some(process) = &mut state.machine(name).process else {
                return Ok(Readiness::Waiting("the broker is stopped".to_owned()));
            };
            match process.polls_until_ready {
                _ if process.has_expired_keys => Ok(Readiness::Waiting(EXPIRED_KEYS.to_owned())),
                _ if lacks_journals => Ok(Readiness::Waiting("shard 0 waits for the journal member".to_owned())),
                0 if process.is_draining => Ok(Readiness::Waiting("the broker is draining".to_owned())),
                0 => match fault {
                    Some(Fault::CannotJoin(reason)) => Ok(Readiness::Waiting(reason.to_owned())),
                    _ => Ok(Readiness::Ready),
                },
                1 => {
                    process.polls_until_ready = 0;
                    state.note_start(name);
                    state.served.insert(name.to_owned());
                    state.polls_until_balanced = POLLS_UNTIL_READY;
                    Ok(Readiness::Waiting("consumer groups are still loading".to_owned()))
                }
                _ => {
                    process.polls_until_ready -= 1;
                    Ok(Readiness::Waiting("the broker is starting".to_owned()))
                }
            }
        })
        .await
    }

    async fn cluster_status(&self) -> HostResult<ClusterStatus> {
        self.act(|state, name| {
            if state.is_serving(name) {
                Ok(state.status())
            } else {
                Err(HostError::Failed("the broker does not answer".to_owned()))
            }
        })
        .await
    }

    async fn drain(&self, broker: i32, _: Duration) -> HostResult {
        self.act(|state, _| {
            let name = state.machines.keys().nth(broker.unsigned_abs() as usize).cloned().expect("a broker");
            let polls_until_balanced = state.polls_until_balanced;
            let process = state.machine(&name).process.as_mut().expect("a process");
            let is_new = !std::mem::replace(&mut process.is_draining, true);
            if is_new && polls_until_balanced > 0 {
                state.violations.push(format!("{name} is drained while other shards move"));
            }
            Ok(())
        })
        .await
    }

    async fn resume(&self, broker: i32) -> HostResult {
        self.act(|state, _| {
            let name = state.machines.keys().nth(broker.unsigned_abs() as usize).cloned().expect("a broker");
            state.machine(&name).process.as_mut().expect("a process").is_draining = false;
            Ok(())
        })
        .await
    }

    async fn balanced(&self, brokers: usize, _: Duration) -> HostResult<Balance> {
        self.act(|state, _| {
            let taking = state.status().brokers.iter().filter(|broker| !broker.draining).count();
            if taking < brokers {
                return Ok(Balance::Pending(format!("{taking} brokers take shards, and {brokers} are waited for.")));
            }
            state.polls_until_balanced = state.polls_until_balanced.saturating_sub(1);
            if state.polls_until_balanced > 0 {
                return Ok(Balance::Pending("shards are still to be moved.".to_owned()));
            }
            Ok(Balance::Reached)
        })
        .await
    }

    async fn set_mark(&self, mark: Mark, is_set: bool) -> HostResult {
        self.act(|state, name| {
            let marks = &mut state.machine(name).marks;
            let _ = if is_set { marks.insert(mark) } else { marks.remove(&mark) };
            Ok(())
        })
        .await
    }

    async fn log(&self, _: u32, _: Option<&str>) -> HostResult<Vec<LogLine>> {
        self.act(|_, name| {
            Ok(vec![LogLine { host_unix_micros: 1, text: format!("last words of {name}"), cursor: String::new() }])
        })
        .await
    }

    async fn report(&self) -> HostResult<Vec<ReportFile>> {
        self.act(|_, _| Ok(vec![ReportFile { name: "version.txt".to_owned(), content: b"lockgate".to_vec() }])).await
    }

    fn host_key(&self) -> Option<String> {
        None
    }
}
