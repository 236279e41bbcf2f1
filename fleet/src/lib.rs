//! Installs, upgrades and restarts brokers on hosts that are reached over SSH. `lockgate fleet` and the Terraform resource
//! `lockgate_fleet` are two front ends of it.
//!
//! There is no state file. Every operation first inspects the hosts, and then corrects their differences from the
//! [`FleetDefinition`], so it also continues where an interrupted operation stopped.
//!
//! | module | responsible for |
//! | --- | --- |
//! | `definition`, `validation`, `environment` | the user's input |
//! | `files`, `payload`, `package` | the files and the program that a host gets |
//! | `broker_package`, `debian` | a package for machines that install it themselves |
//! | `inspection`, `planning` | the current state of a host, and what has to change |
//! | `home`, `sandbox`, `names`, `connections` | whether brokers will work there, before anything changes |
//! | `creation` | when brokers may create an empty cluster |
//! | `health`, `status` | whether the running brokers serve clients |
//! | `run`, `rollout`, `removal` | the order of the steps on all hosts |
//! | `schedule`, `archive` | backups of a cluster, and of a single broker |
//! | `host` | the steps on one host; `ssh_host` does them with the scripts in `scripts` |

mod archive;
mod broker_package;
mod bundle;
mod cluster;
mod cluster_url;
mod connections;
mod creation;
mod debian;
mod definition;
mod environment;
mod error;
mod files;
mod fleet;
mod glibc;
mod gzip;
mod health;
mod home;
mod host;
mod import;
mod inspection;
mod logs;
mod names;
mod package;
mod payload;
mod plan;
mod planning;
mod progress;
mod reachability;
mod removal;
mod removed_settings;
mod rollout;
mod run;
mod sandbox;
mod schedule;
mod settings_check;
mod shell;
#[cfg(test)]
mod simulation;
mod ssh_host;
mod status;
mod validation;

pub use archive::ArchiveAction;
pub use broker_package::BrokerPackage;
pub use cluster_url::is_same_cluster;
pub use definition::{FleetDefinition, FleetHistory, HostDefinition, NewHosts, SshDefinition};
pub use environment::parse as parse_environment;
pub use error::{FleetError, HostProblem};
pub use fleet::{DefaultJumpHost, Fleet, FleetSecrets, LogOptions};
pub use health::FleetCheck;
pub use home::{BrokerHome, ServiceUse};
pub use payload::sha256;
pub use plan::{Change, FleetPlan, HostPlan, HostState, HostStatus};
pub use planning::is_older;
pub use progress::{Event, Progress, Step};
pub use schedule::{BackupDefinition, own_bucket_problem};
