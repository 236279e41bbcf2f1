//! `lockgate transaction`.

use clap::{Args, Subcommand};
use lockgate_client::Admin;
use lockgate_client::admin::{PartitionProducer, TopicPartition, Transaction, TransactionFilter, TransactionListing};
use lockgate_client::time_argument::milliseconds;
use lockgate_common::clock::{Clock, SystemClock};
use lockgate_common::duration;
use serde::Serialize;

use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult, ItemErrors};
use super::input::confirm;
use super::output::{Output, Table, dash_if_empty, format_time, join_list, or_dash, printable};

/// Only a user who may describe all transactional ids may describe this one.
const UNUSED_ID: &str = "unused-id-to-check-describe";

#[derive(Debug, Subcommand)]
pub enum TransactionCommand {
    /// List transactional ids, with the age of open transactions
    List(FilterArgs),
    /// Show producer, state and partitions
    Describe {
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// Show the producers of a partition and the start offsets of their open transactions
    Producers {
        topic: String,
        #[arg(long, short, value_parser = clap::value_parser!(i32).range(0..))]
        partition: i32,
        /// Only those with an open transaction
        #[arg(long)]
        open: bool,
    },
    /// Abort a hanging transaction in a partition
    ///
    /// For transactions that the coordinator no longer knows, which block read_committed consumers forever.
    /// Others are refused: they end by themselves or by their timeout. Needs Alter on the cluster, and Describe on
    /// all transactional ids.
    Abort {
        topic: String,
        #[arg(long, short, value_parser = clap::value_parser!(i32).range(0..))]
        partition: i32,
        #[command(flatten)]
        which: WhichArgs,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub struct FilterArgs {
    /// Only in this state, such as Ongoing; repeatable
    #[arg(long = "state", value_name = "STATE")]
    states: Vec<String>,
    /// Only of this producer id; repeatable
    #[arg(long = "producer-id", value_name = "NUMBER")]
    producer_ids: Vec<i64>,
    /// Only those open for longer than this, in milliseconds or with a unit, such as 10m
    #[arg(long, value_name = "DURATION", value_parser = milliseconds)]
    longer_than: Option<i64>,
    /// Only ids that this regular expression matches as a whole
    #[arg(long = "id", value_name = "PATTERN")]
    id_pattern: Option<String>,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct WhichArgs {
    /// The first offset of the transaction
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    start_offset: Option<i64>,
    /// Producer id of the transaction
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i64).range(0..))]
    producer_id: Option<i64>,
}

#[derive(Serialize)]
struct ListedTransaction {
    #[serde(flatten)]
    listing: TransactionListing,
    /// The age of the open transaction. `None` if none is open, or if it could not be described.
    open_seconds: Option<u64>,
}

#[derive(Serialize)]
struct AbortedTransaction<'a> {
    #[serde(flatten)]
    partition: &'a TopicPartition,
    producer_id: i64,
    producer_epoch: i32,
    start_offset: Option<i64>,
}

pub(super) async fn run(command: TransactionCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    let admin = connection.admin().await?;
    match command {
        TransactionCommand::List(filter) => list(&admin, filter, output).await,
        TransactionCommand::Describe { ids } => describe(&admin, &ids, output).await,
        TransactionCommand::Producers { topic, partition, open } => {
            producers(&admin, &TopicPartition { topic, partition }, open, output).await
        }
        TransactionCommand::Abort { topic, partition, which, yes } => {
            abort(&admin, &TopicPartition { topic, partition }, &which, yes, output).await
        }
    }
}

async fn list(admin: &Admin, filter: FilterArgs, output: Output) -> CliResult {
    let FilterArgs { states, producer_ids, longer_than: longer_than_ms, id_pattern } = filter;
    let filter = TransactionFilter { states, producer_ids, longer_than_ms, id_pattern };
    let listings = admin.list_transactions(&filter).await?;

    let mut open_transactions = admin.describe_open_transactions(&listings).await?;
    let mut transactions = Vec::new();
    for listing in listings {
        let description = open_transactions.remove(&listing.transactional_id).and_then(Result::ok);
        let open_seconds = description.and_then(|transaction| transaction.open_seconds(SystemClock.now_ms()));
        transactions.push(ListedTransaction { listing, open_seconds });
    }
    output.print(&transactions, || list_table(&transactions))
}

fn list_table(transactions: &[ListedTransaction]) -> Table {
    let mut table = Table::new(&["TRANSACTIONAL ID", "PRODUCER", "STATE", "AGE"]).optional(&["PRODUCER"]);
    for ListedTransaction { listing, open_seconds } in transactions {
        table.add_row(vec![
            listing.transactional_id.clone(),
            listing.producer_id.to_string(),
            listing.state.clone(),
            or_dash(open_seconds.map(duration::approximate)),
        ]);
    }
    table
}

async fn describe(admin: &Admin, ids: &[String], output: Output) -> CliResult {
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    let mut failures = ItemErrors::default();
    let mut transactions = Vec::new();
    for (id, result) in admin.describe_transactions(&ids).await? {
        let Some(transaction) = failures.collect(&format!("transactional id {id}"), result) else { continue };
        transactions.push(transaction);
    }

    if output.is_json() || !transactions.is_empty() {
        output.print(&transactions, || details(&transactions))?;
    }
    failures.into_result()
}

fn details(transactions: &[Transaction]) -> Table {
    let mut table =
        Table::new(&["TRANSACTIONAL ID", "STATE", "PRODUCER", "EPOCH", "TIMEOUT MS", "STARTED", "PARTITIONS", "AGE"])
            .optional(&["PRODUCER", "TIMEOUT MS", "EPOCH", "STARTED"]);
    for transaction in transactions {
        let topics: Vec<String> = transaction
            .topics
            .iter()
            .map(|topic| format!("{}:{}", topic.topic, join_list(&topic.partitions)))
            .collect();
        table.add_row(vec![
            transaction.transactional_id.clone(),
            transaction.state.clone(),
            transaction.producer_id.to_string(),
            transaction.producer_epoch.to_string(),
            transaction.timeout_ms.to_string(),
            or_dash(transaction.started_ms.map(format_time)),
            dash_if_empty(&topics.join(" ")),
            or_dash(transaction.open_seconds(SystemClock.now_ms()).map(duration::approximate)),
        ]);
    }
    table
}

async fn producers(admin: &Admin, partition: &TopicPartition, only_open: bool, output: Output) -> CliResult {
    let mut producers = admin.describe_producers(partition).await?;
    if only_open {
        producers.retain(|producer| producer.transaction_start.is_some());
    }
    output.print(&producers, || producers_table(&producers))
}

fn producers_table(producers: &[PartitionProducer]) -> Table {
    let mut table =
        Table::new(&["PRODUCER", "EPOCH", "LAST SEQUENCE", "LAST WRITE MS", "COORDINATOR EPOCH", "TRANSACTION SINCE"]);
    for producer in producers {
        table.add_row(vec![
            producer.producer_id.to_string(),
            producer.producer_epoch.to_string(),
            or_dash(producer.last_sequence),
            or_dash(producer.last_timestamp_ms),
            or_dash(producer.coordinator_epoch),
            or_dash(producer.transaction_start),
        ]);
    }
    table
}

async fn abort(admin: &Admin, partition: &TopicPartition, which: &WhichArgs, yes: bool, output: Output) -> CliResult {
    let producers = admin.describe_producers(partition).await?;
    let Some(producer) = producers.iter().find(|producer| which.selects(producer)) else {
        return Err(CliError::Text(format!(
            "No such transaction is open in {partition}; lockgate transaction producers {} --partition {} --open shows \
             those that are.",
            partition.topic, partition.partition
        )));
    };

    let PartitionProducer { producer_id, producer_epoch, transaction_start: start_offset, .. } = *producer;
    let offset = or_dash(start_offset);
    let description = format!("the transaction of producer {producer_id} in {partition}, open since offset {offset}");
    require_hanging(admin, partition, producer_id).await?;
    confirm(&format!("Abort {description}?"), yes)?;

    // A transaction that has just ended is unknown to its coordinator too, and the marker would hit the next one.
    let producers_now = admin.describe_producers(partition).await?;
    if !producers_now.iter().any(|now| now.producer_id == producer_id && now.transaction_start == start_offset) {
        return Err(CliError::Text(format!("Nothing was aborted, because {description}, has ended meanwhile.")));
    }

    admin.abort_transaction(partition, producer).await?;
    let aborted = AbortedTransaction { partition, producer_id, producer_epoch, start_offset };
    output.print_line(&aborted, &format!("Aborted {description}."))
}

/// Fails if a coordinator will end the producer's transaction in this partition. After an abort here, it could still
/// commit the records in other partitions.
async fn require_hanging(admin: &Admin, partition: &TopicPartition, producer_id: i64) -> CliResult {
    let filter = TransactionFilter { producer_ids: vec![producer_id], ..TransactionFilter::default() };
    let listings = admin.list_transactions(&filter).await?;

    // Coordinators silently leave out the ids that the user may not describe.
    if listings.is_empty() {
        let probes = admin.describe_transactions(&[UNUSED_ID]).await?;
        if probes.values().any(|result| result.as_ref().is_err_and(|error| error.is_denied())) {
            return Err(CliError::Text(
                "Checking that the transaction hangs needs Describe on all transactional ids.".to_owned(),
            ));
        }
        return Ok(());
    }

    for (id, transaction) in ItemErrors::all(admin.describe_open_transactions(&listings).await?)? {
        let has_partition = transaction
            .topics
            .iter()
            .any(|topic| topic.topic == partition.topic && topic.partitions.contains(&partition.partition));
        if has_partition {
            return Err(CliError::Text(format!(
                "The transaction of {} does not hang, and an abort in one partition would split it. Its coordinator \
                 aborts all of it {} ms after its start, or when a producer with this id starts.",
                printable(&id),
                transaction.timeout_ms
            )));
        }
    }
    Ok(())
}

impl WhichArgs {
    fn selects(&self, producer: &PartitionProducer) -> bool {
        let Some(start) = producer.transaction_start else { return false };
        self.start_offset == Some(start) || self.producer_id == Some(producer.producer_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn which_args_select_open_transactions_only() {
        let producer = |transaction_start| PartitionProducer {
            producer_id: 7,
            producer_epoch: 0,
            last_sequence: None,
            last_timestamp_ms: None,
            coordinator_epoch: None,
            transaction_start,
        };
        let by_offset = |offset| WhichArgs { start_offset: Some(offset), producer_id: None };
        let by_producer = |id| WhichArgs { start_offset: None, producer_id: Some(id) };
        assert!(by_offset(5).selects(&producer(Some(5))) && by_producer(7).selects(&producer(Some(5))));
        assert!(!by_offset(6).selects(&producer(Some(5))) && !by_producer(8).selects(&producer(Some(5))));
        assert!(!by_producer(7).selects(&producer(None)), "nothing is open");
    }
}
