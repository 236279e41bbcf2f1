//! The Terraform provider for Lockgate and any other Kafka cluster.
//!
//! [`lockgate_tfplugin`] is the plugin protocol and knows nothing of Kafka. Resources and data sources call the cluster through the
//! trait in [`cluster`], over the connection that [`session`] holds.

pub mod cluster;
mod config;
pub mod data_sources;
#[cfg(test)]
mod fake;
pub mod functions;
mod lists;
mod moved;
mod ownership;
mod password;
pub mod provider;
mod request_batcher;
pub mod resources;
pub mod session;
mod shared_read;
mod terminal;
#[cfg(target_os = "linux")]
mod terraform_output;

use std::error::Error;
use std::process::ExitCode;

/// Serves Terraform, which has started this process, until it is done.
pub fn run() -> ExitCode {
    match serve() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn serve() -> Result<(), Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(lockgate_tfplugin::serve(provider::LockgateProvider::default()))?;
    Ok(())
}
