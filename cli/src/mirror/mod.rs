//! `lockgate mirror`.

mod options;
mod recopy;
mod source;
mod verify;
mod view;
mod wait;

use clap::{Args, Subcommand};
use lockgate_client::admin::{MirrorRequest, MirrorSource, MirrorSpec, MirrorState, MirrorStatus};
use lockgate_common::clock::{Clock, SystemClock};

use self::options::{MirrorOptions, Setting};
use self::source::SourceArgs;
use self::wait::{Goal, TimeoutArgs};
use super::BucketAccess;
use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult};
use super::input::confirm;
use super::output::{Deleted, Output, warn};

/// An empty selection of topics stands for all topics of a mirror.
const ALL_TOPICS: &[String] = &[];

#[derive(Debug, Subcommand)]
pub enum MirrorCommand {
    /// Begin to copy topics of another cluster into this one, with their offsets
    ///
    /// The connection flags name the cluster that gets the copies. Its brokers connect to the source, and store the
    /// mirror's login. Needs Alter on the cluster, as all changes of mirrors do.
    Create {
        name: String,
        /// Check the source and show what would be mirrored; create nothing
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        settings: Box<SettingsArgs>,
    },
    /// Change a mirror's settings or its secret
    ///
    /// Settings without a flag stay as they are; a repeatable flag replaces its whole list. Any change of the
    /// source needs the secret again. A mirror with a login of its own needs --from again to copy more than before.
    Alter {
        name: String,
        /// Settings to remove, separated by commas
        #[arg(long, value_name = "SETTINGS", value_delimiter = ',')]
        clear: Vec<Setting>,
        #[command(flatten)]
        settings: Box<SettingsArgs>,
    },
    /// List the mirrors with their state and lag
    List,
    /// Show a mirror's settings, and the state and lag of its topics
    Status {
        name: String,
        /// Show the offsets of each partition too
        #[arg(long)]
        partitions: bool,
    },
    /// Stop copying until the mirror is resumed; cancels a promotion that is waiting
    Pause { name: String },
    /// Continue a paused mirror
    Resume { name: String },
    /// Wait until everything is copied, then make the topics writable
    ///
    /// Stop the source's producers and consumers first. The mirror waits until the source has no open transaction and
    /// gets no more records, and copies the groups' offsets a last time. It cannot be undone, and is refused while
    /// topics, records or offsets are missing.
    Promote {
        #[command(flatten)]
        end: EndArgs,
        /// Check the source, and list the problems; change nothing. Fails if there are any
        #[arg(long)]
        dry_run: bool,
        /// Promote although there are problems
        #[arg(long, conflicts_with = "dry_run")]
        force: bool,
    },
    /// Make the topics writable at once, without the source
    ///
    /// Records that are not copied yet are missing, and a transaction may be complete in some partitions only. Prints
    /// the offset at which each partition ends. It cannot be undone.
    Failover(EndArgs),
    /// Compare records, the last value of each key, and groups' offsets with the source
    ///
    /// Reads all records of both clusters in this command, and fails if they differ. Needs Read on the topics and
    /// Describe on the groups in both, and DescribeConfigs on the copies.
    Verify(verify::VerifyArgs),
    /// Delete the copy of a topic, and have it copied again
    ///
    /// For a copy that is stopped or may have missed tombstones. For a topic that has diverged without records of its own,
    /// the old topic is deleted too, and the new copy gets its name. Records that the source no longer has are lost.
    Recopy(recopy::RecopyArgs),
    /// Wait until a mirror has caught up, or until its topics are writable
    Wait {
        name: String,
        #[arg(long, value_name = "CONDITION")]
        until: Goal,
        #[command(flatten)]
        timeout: TimeoutArgs,
    },
    /// Delete a mirror, its secret and its own login; its topics stay
    ///
    /// Refused while a topic is still mirrored: promote the mirror or fail it over first.
    Delete {
        name: String,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub struct SettingsArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    options: MirrorOptions,
}

#[derive(Debug, Args)]
pub struct EndArgs {
    name: String,
    /// Only this topic, by its name in this cluster; repeatable
    #[arg(long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Return before the topics are writable
    #[arg(long, conflicts_with = "timeout")]
    no_wait: bool,
    #[command(flatten)]
    timeout: TimeoutArgs,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

pub(super) async fn run(
    command: MirrorCommand,
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
    output: Output,
) -> CliResult {
    match command {
        MirrorCommand::Create { name, dry_run, settings } => {
            create(name, &settings, dry_run, connection, bucket, output).await
        }
        MirrorCommand::Alter { name, clear, settings } => {
            alter(name, &settings, &clear, connection, bucket, output).await
        }
        MirrorCommand::List => {
            let mirrors = connection.admin().await?.list_mirrors().await?;
            output.print(&mirrors, || view::list(&mirrors))
        }
        MirrorCommand::Status { name, partitions } => {
            let status = connection.admin().await?.mirror_status(&name).await?;
            output.print(&status, || view::status(&status, partitions, output.layout()))
        }
        MirrorCommand::Pause { name } => {
            let status = connection.admin().await?.change_mirror(&MirrorRequest::Pause { name }).await?;
            print_state(&status, output)
        }
        MirrorCommand::Resume { name } => {
            let status = connection.admin().await?.change_mirror(&MirrorRequest::Resume { name }).await?;
            print_state(&status, output)
        }
        MirrorCommand::Verify(args) => verify::run(args, connection, output).await,
        MirrorCommand::Recopy(args) => recopy::run(args, &connection.admin().await?, output).await,
        MirrorCommand::Promote { end: args, dry_run, force } => {
            let request =
                MirrorRequest::Promote { name: args.name.clone(), topics: args.topics.clone(), dry_run, force };
            if dry_run {
                return check_promotion(&request, connection, output).await;
            }
            confirm(&format!("Promote {}? Mirroring cannot be resumed afterwards.", args.subject()), args.yes)?;
            end(&args, &request, Goal::Promoted, connection, output).await
        }
        MirrorCommand::Failover(args) => {
            let question = format!("Fail over {}? Records that are not copied yet will be missing.", args.subject());
            confirm(&question, args.yes)?;
            let request = MirrorRequest::Failover { name: args.name.clone(), topics: args.topics.clone() };
            end(&args, &request, Goal::FailedOver, connection, output).await
        }
        MirrorCommand::Wait { name, until, timeout } => {
            let admin = connection.admin().await?;
            let status = wait::wait(&admin, &name, ALL_TOPICS, until, &timeout).await?;
            output.print(&status, || view::topics(&status, output.layout()))
        }
        MirrorCommand::Delete { name, yes } => {
            let admin = connection.admin().await?;
            require_ended(&admin.mirror_status(&name).await?)?;
            confirm(&format!("Delete the mirror {name}? Its topics stay."), yes)?;
            let request = MirrorRequest::Delete { name: name.clone() };
            for status in admin.mirror_request(&request).await? {
                eprint!("{}", view::notes(&status));
            }
            let line = format!("Deleted the mirror {name}. Its topics stay.");
            output.print_line(&Deleted { deleted: &name }, &line)
        }
    }
}

async fn create(
    name: String,
    settings: &SettingsArgs,
    dry_run: bool,
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
    output: Output,
) -> CliResult {
    let mut spec = MirrorSpec { groups: vec!["*".to_owned()], ..MirrorSpec::default() };
    settings.options.apply(&mut spec, SystemClock.now_ms());
    if spec.topics.is_empty() && !spec.schemas {
        return Err(CliError::Usage("this command needs --topic; --topic '*' selects all topics".to_owned()));
    }
    if !settings.source.names_a_cluster() {
        let needed = "this command needs --from, --source-bootstrap-servers or --source-credential";
        return Err(CliError::Usage(needed.to_owned()));
    }

    let admin = connection.admin().await?;
    let (source, secrets) = settings.source.resolve(MirrorSource::default(), &admin, connection, bucket).await?;
    if source.sasl.is_some() && secrets.password.is_none() {
        return Err(source::missing_password_error());
    }

    // A dry run stores no login, so it needs none of its own.
    let own_login = !dry_run && settings.source.needs_own_login(&source);
    let no_groups = settings.options.no_groups;
    let spec = Box::new(MirrorSpec { source, ..spec });
    let status =
        admin.change_mirror(&MirrorRequest::Create { name, spec, secrets, dry_run, own_login, no_groups }).await?;
    let verb = if dry_run { "Would create" } else { "Created" };
    output.print(&status, || format!("{verb} the mirror {}.\n{}", status.name, view::created(&status, output.layout())))
}

async fn alter(
    name: String,
    settings: &SettingsArgs,
    clear: &[Setting],
    connection: &ConnectionArgs,
    bucket: &dyn BucketAccess,
    output: Output,
) -> CliResult {
    let admin = connection.admin().await?;
    let mut spec = Box::new(admin.mirror_status(&name).await?.spec);

    let followed_retention = spec.follow_retention;
    for setting in clear {
        setting.clear(&mut spec);
    }
    settings.options.apply(&mut spec, SystemClock.now_ms());
    if spec.follow_retention && !followed_retention {
        warn(vec!["The copies lose the records that the source has deleted, also earlier ones.".to_owned()]);
    }

    let (source, secrets) = settings.source.resolve(spec.source.clone(), &admin, connection, bucket).await?;
    let own_login = settings.source.needs_own_login(&source);
    spec.source = source;

    let no_groups = settings.options.no_groups;
    let status = admin.change_mirror(&MirrorRequest::Update { name, spec, secrets, own_login, no_groups }).await?;
    output.print(&status, || format!("Altered the mirror {}.\n{}", status.name, view::notes(&status)))
}

/// Refuses a deletion that would be a failover which nobody has asked for.
fn require_ended(status: &MirrorStatus) -> CliResult {
    let has_ended = |state: MirrorState| state.is_final() || state == MirrorState::FailingOver;
    let has_no_open_copy =
        status.topics.iter().all(|topic| has_ended(topic.state) || topic.state == MirrorState::Skipped);
    // The brokers refuse a protected mirror, and the user should learn that before ending it.
    if has_ended(status.state) || has_no_open_copy || status.spec.deletion_protection {
        return Ok(());
    }

    let name = &status.name;
    Err(CliError::Text(format!(
        "The mirror {name} has not ended, so its topics would become writable without the records and offsets that are \
         not copied yet. First run `lockgate mirror promote {name}`, or `lockgate mirror failover {name}` to give those up."
    )))
}

async fn check_promotion(request: &MirrorRequest, connection: &ConnectionArgs, output: Output) -> CliResult {
    let status = connection.admin().await?.change_mirror(request).await?;
    let verdict = if status.problems.is_empty() { "No problems: a promotion would be accepted.\n" } else { "" };
    let print_result = output.print(&status, || view::topics(&status, output.layout()) + verdict);

    // The problems take precedence over an error of printing, because a closed pipe counts as success.
    match status.problems.len() {
        0 => print_result,
        count => Err(CliError::Text(format!(
            "A promotion would be refused because of {count} problems; --force accepts them."
        ))),
    }
}

/// Sends a promotion or a failover, waits for it, and prints where the partitions end.
async fn end(
    args: &EndArgs,
    request: &MirrorRequest,
    goal: Goal,
    connection: &ConnectionArgs,
    output: Output,
) -> CliResult {
    let admin = connection.admin().await?;
    // Read the status first: once a topic is writable, the brokers forget the source's end offsets.
    let status_before = admin.mirror_status(&args.name).await?;
    let status_after = admin.change_mirror(request).await?;
    if args.no_wait {
        return output.print(&status_after, || view::topics(&status_after, output.layout()));
    }

    let mut status = wait::wait(&admin, &args.name, &args.topics, goal, &args.timeout).await?;
    if !args.topics.is_empty() {
        status.topics.retain(|topic| args.topics.contains(&topic.name));
    }
    add_source_ends(&mut status, &status_before);
    output.print(&status, || view::ends(&status, output.layout()))
}

/// Fills in the source's end offsets that the brokers forgot at the failover, from the status before it.
fn add_source_ends(status: &mut MirrorStatus, old_status: &MirrorStatus) {
    for topic in status.topics.iter_mut().filter(|topic| topic.state == MirrorState::FailedOver) {
        let Some(old_topic) = old_status.topics.iter().find(|old_topic| old_topic.name == topic.name) else { continue };
        for (partition, old_partition) in topic.partitions.iter_mut().zip(&old_topic.partitions) {
            partition.source_end = partition.source_end.or(old_partition.source_end);
        }
    }
}

fn print_state(status: &MirrorStatus, output: Output) -> CliResult {
    output.print_line(status, &format!("The mirror {} is {}.", status.name, status.state.name()))
}

impl EndArgs {
    fn subject(&self) -> String {
        if self.topics.is_empty() { format!("all topics of the mirror {}", self.name) } else { self.topics.join(", ") }
    }
}
