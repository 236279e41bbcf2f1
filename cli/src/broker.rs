//! `lockgate broker`.

use std::time::Duration;

use clap::Subcommand;
use lockgate_client::admin::ClusterStatus;
use lockgate_client::time_argument::wait_time;
use serde::Serialize;

use super::cluster::wait_for_status;
use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult};
use super::output::{Output, join_list};

#[derive(Debug, Subcommand)]
pub enum BrokerCommand {
    /// Move all shards of a broker to other brokers
    ///
    /// The broker keeps running without shards until it is resumed or restarted. A stopping broker does this
    /// automatically.
    Drain {
        /// Id of the broker, as shown by lockgate cluster status
        #[arg(value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
        broker: i32,
        /// Wait until the broker has no shards; exit status 1 on timeout
        #[arg(long)]
        wait: bool,
        /// Maximum time to wait, in seconds or with a unit, such as 10m
        #[arg(long, value_name = "DURATION", default_value = "300", requires = "wait", value_parser = wait_time)]
        timeout: Duration,
    },
    /// Give up the journal members that shards wait for, along with the records that only they have
    ///
    /// Needed only if several brokers failed at the same time, and their disks are gone for good. lockgate cluster status
    /// prints the whole command. The shards then open with the longest copy that is left, their partitions skip
    /// 1000000000 offsets, and the status shows the loss until lockgate cluster dismiss-loss. It applies to the processes
    /// that had the addresses before, not to one that runs there or starts later. Restarted brokers have to be told again.
    Forget {
        /// Addresses of the members for other brokers, each as host:port
        #[arg(value_name = "ADDRESS", required = true, value_parser = parse_address)]
        addresses: Vec<String>,
    },
    /// Allow a drained broker to take shards again
    Resume {
        /// Id of the broker, as shown by lockgate cluster status
        #[arg(value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
        broker: i32,
    },
}

#[derive(Serialize)]
struct BrokerDrainState {
    broker: i32,
    draining: bool,
}

#[derive(Serialize)]
struct ForgottenBrokers {
    /// The first of `addresses`.
    address: String,
    addresses: Vec<String>,
}

pub(super) async fn run(command: BrokerCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    let admin = connection.admin().await?;
    match command {
        BrokerCommand::Forget { addresses } => {
            let remaining_command = other_awaited_members(admin.cluster_status().await?, &addresses)?;
            for address in &addresses {
                admin.forget_broker(address).await?;
            }

            let mut line = format!("No shard waits for the broker at {} any more.", addresses.join(" or "));
            if let Some(command) = remaining_command {
                line.push_str("\nThe status lists it until its shards open, and they still wait for other members. To give those up too: ");
                line.push_str(&command);
            }
            output.print_line(&ForgottenBrokers { address: addresses[0].clone(), addresses }, &line)
        }
        BrokerCommand::Drain { broker, wait, timeout } => {
            let state = BrokerDrainState { broker, draining: true };
            admin.drain_broker(broker, state.draining).await?;
            if !wait {
                return output.print_line(&state, &format!("Broker {broker} is handing its shards over."));
            }

            wait_for_status(connection, timeout, |status| remaining_shards(status, broker)).await?;
            output.print_line(&state, &format!("Broker {broker} has handed its shards over."))
        }
        BrokerCommand::Resume { broker } => {
            let state = BrokerDrainState { broker, draining: false };
            admin.drain_broker(broker, state.draining).await?;
            output.print_line(&state, &format!("Broker {broker} accepts shards again."))
        }
    }
}

fn parse_address(text: &str) -> Result<String, &'static str> {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && !host.contains(',') && port.parse::<u16>().is_ok() => {
            Ok(text.to_owned())
        }
        _ => Err("expected one host:port, as in the command that lockgate cluster status prints"),
    }
}

/// Returns the command for the members that shards wait for beside these. Fails if shards wait, but not for one of them.
fn other_awaited_members(mut status: ClusterStatus, addresses: &[String]) -> CliResult<Option<String>> {
    let Some(whole_command) = status.forget_command() else { return Ok(None) };
    for address in addresses {
        if !status.shards.iter().flat_map(|shard| &shard.waits_for).any(|member| member.address == *address) {
            return Err(CliError::Text(format!(
                "no shard waits for a member at {address}, so nothing was given up. For those that shards wait for: {whole_command}"
            )));
        }
    }

    for shard in &mut status.shards {
        shard.waits_for.retain(|member| !addresses.contains(&member.address));
    }
    Ok(status.forget_command())
}

/// Why the broker is not drained yet. `None` if it is.
fn remaining_shards(status: &ClusterStatus, broker: i32) -> Option<String> {
    if let Some(broker_status) = status.brokers.iter().find(|candidate| candidate.id == broker)
        && !broker_status.draining
    {
        return Some(format!("broker {broker} accepts shards again; was it resumed or restarted?"));
    }

    let shards = status.shards_of(broker);
    if shards.is_empty() {
        return None;
    }
    Some(format!("broker {broker} still serves shard {}.", join_list(&shards)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn forget_takes_only_addresses_that_shards_wait_for() {
        assert!(["b:9094", "[::1]:9094"].iter().all(|address| parse_address(address).is_ok()));
        assert!(["0", "b", ":9094", "a:9094,b:9094"].iter().all(|address| parse_address(address).is_err()));

        let member = |address| json!({"address": address, "incarnation": "", "state": "silent", "waited_ms": 0});
        let shard =
            json!({"shard": 1, "partitions": 1, "oldest_write_ms": 0, "waits_for": [member("a:9"), member("[::1]:9")]});
        let status =
            json!({"cluster_id": "", "balanced": false, "catalog_version": 1, "brokers": [], "shards": [shard]});
        let others = |addresses: &[&str]| {
            let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
            other_awaited_members(serde_json::from_value(status.clone()).unwrap(), &addresses).ok()
        };
        assert_eq!(others(&["a:9", "[::1]:9"]), Some(None));
        assert_eq!(others(&["a:9"]), Some(Some("lockgate broker forget '[::1]:9'".to_owned())));
        assert_eq!(others(&["a:9", "a:8"]), None);
    }
}
