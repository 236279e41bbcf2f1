//! `lockgate user`.

use std::collections::BTreeSet;
use std::io::{IsTerminal, stdin};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use lockgate_client::admin::{DEFAULT_ITERATIONS, ScramCredential, ScramMechanism, ScramUpsert};
use lockgate_client::{Admin, Error, FIRST_USERS, Secret, typed};
use lockgate_extensions::PasswordAge;
use serde::Serialize;

use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult, ItemErrors};
use super::input::confirm;
use super::output::{Output, Table, warn};
use super::password;

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// List users and their SCRAM mechanisms
    List,
    /// Create a user, or set a new password
    ///
    /// The password is read from the terminal or from standard input. A password that is replaced ends its sessions, which the command
    /// names first. The same password ends none.
    Create(CreateArgs),
    /// Delete users or their previous passwords, and end their sessions
    Delete(DeleteArgs),
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    user: String,
    /// File that holds the password (- for standard input)
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// SCRAM mechanism, repeatable. By default those that the user has, or SCRAM-SHA-512
    #[arg(long = "mechanism", value_name = "MECHANISM")]
    mechanisms: Vec<ScramMechanism>,
    /// Number of SCRAM iterations. By default the number that the user has, or 4096
    #[arg(long)]
    iterations: Option<i32>,
    /// Keep the replaced password valid, until `user delete --previous-password` removes it
    #[arg(long)]
    keep_previous_password: bool,
    /// Compare the password and name the sessions that would end, but change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
pub struct DeleteArgs {
    #[arg(required = true, value_name = "USER")]
    users: Vec<String>,
    /// Delete this mechanism's credential only
    #[arg(long)]
    mechanism: Option<ScramMechanism>,
    /// Delete only the previous password, and keep the user
    #[arg(long)]
    previous_password: bool,
    /// Also delete admin and terraform, the users that a cluster creates for administration
    #[arg(long)]
    first_users: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Check only, delete nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
struct UserView {
    user: String,
    credentials: Vec<ScramCredential>,
}

#[derive(Serialize)]
struct ChangedUsers<'a> {
    users: &'a [String],
}

#[derive(Serialize)]
struct SetPassword<'a> {
    users: &'a [String],
    password: Comparison,
}

/// How a password relates to the one that the user has. Of the results of several mechanisms, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Comparison {
    Same,
    /// The user has none for a mechanism.
    New,
    /// The broker cannot compare passwords.
    Unknown,
    Changed,
}

struct PasswordPreview {
    comparison: Comparison,
    ended_passwords: Vec<(ScramMechanism, PasswordAge)>,
}

pub(super) async fn run(command: UserCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    let admin = connection.admin().await?;
    match command {
        UserCommand::List => list(&admin, output).await,
        UserCommand::Create(args) => {
            let user = stored_or_meant_user(&admin, &args.user).await?.to_owned();
            create(&admin, &CreateArgs { user, ..args }, output).await
        }
        UserCommand::Delete(args) => {
            if !args.previous_password {
                if let Some(user) = first_user(&admin, &args.users).await?
                    && !args.first_users
                {
                    return Err(CliError::Text(format!(
                        "{user} is one of the users that the cluster created for its administration, and whose passwords it keeps. \
                         `lockgate cluster rotate-password {user}` replaces the password; --first-users deletes the user."
                    )));
                }
                warn_of_own_user(&admin, &args.users);
            }
            delete(&admin, &args, output).await
        }
    }
}

/// The user with exactly this name if there is one, and otherwise the name without pasted spaces and `User:`.
async fn stored_or_meant_user<'a>(admin: &Admin, name: &'a str) -> CliResult<&'a str> {
    let meant = typed::user(name);
    let Some(warning) = typed::exact_name_warning(name, meant) else { return Ok(name) };

    let is_stored = admin.describe_users(Some(&[name])).await?.values().any(Result::is_ok);
    if !is_stored {
        return Ok(meant);
    }
    warn(vec![warning]);
    Ok(name)
}

fn warn_of_own_user(admin: &Admin, users: &[String]) {
    if let Some(own_user) = admin.profile().username()
        && users.iter().any(|user| user == own_user)
    {
        warn(vec![format!(
            "This connection logs in as {own_user}. Once that credential is deleted, its connections end and later logins fail."
        )]);
    }
}

async fn create(admin: &Admin, args: &CreateArgs, output: Output) -> CliResult {
    let user = &args.user;
    if first_user(admin, [user]).await?.is_some() {
        return Err(CliError::Text(format!(
            "The cluster itself keeps the password of {user}. `lockgate cluster rotate-password {user}` replaces it."
        )));
    }

    let name = user.clone();
    let password_file = args.password_file.clone();
    // The prompt blocks, so it gets a thread of its own, and Ctrl-C still works.
    let prompt_task = tokio::task::spawn_blocking(move || password::read_password(&name, password_file.as_ref()));
    let read_result = prompt_task.await.map_err(std::io::Error::other)?;
    let password = read_result?;

    let credentials = match admin.describe_users(Some(&[user.as_str()])).await {
        Ok(mut results) => results.remove(user).and_then(Result::ok).unwrap_or_default(),
        // The refusal of the change itself names the right that is needed.
        Err(error) if error.is_denied() && !args.dry_run => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    let upserts = upserts(args, &credentials, &password)?;
    let PasswordPreview { comparison, ended_passwords } =
        preview(admin, &upserts, &credentials, args.keep_previous_password).await?;

    if !ended_passwords.is_empty()
        && let Some(warning) = admin.clients_for_warnings().await.ended_sessions_warning(user, |credential, age| {
            ended_passwords.iter().any(|(mechanism, ended_age)| mechanism.name() == credential && *ended_age == age)
        })
    {
        warn(vec![warning]);
        // Only somebody who has just typed the password is asked. A script goes on, even in a terminal.
        let is_typed = args.password_file.is_none() && stdin().is_terminal();
        confirm("Set the password?", args.dry_run || !is_typed)?;
    }

    if !args.dry_run {
        let results = if args.keep_previous_password {
            admin.alter_users_keeping_previous(upserts, &[]).await?
        } else {
            admin.alter_users(upserts, &[]).await?
        };
        let mut failures = ItemErrors::default();
        failures.succeeded("user", results);
        failures.into_result()?;
    }

    let verb = if args.dry_run { "Would set" } else { "Set" };
    let remark = match comparison {
        Comparison::Same => " It is the same as before.",
        Comparison::Changed if args.keep_previous_password => " The previous one stays valid until you delete it.",
        Comparison::New | Comparison::Unknown | Comparison::Changed => "",
    };
    let result = SetPassword { users: std::slice::from_ref(user), password: comparison };
    output.print_line(&result, &format!("{verb} the password of {user}.{remark}"))
}

/// The credentials to set. Without flags these are all that the user has, so that none is left with the old password.
fn upserts(args: &CreateArgs, credentials: &[ScramCredential], password: &Secret) -> CliResult<Vec<ScramUpsert>> {
    let mut mechanisms = BTreeSet::from_iter(args.mechanisms.iter().copied());
    if mechanisms.is_empty() {
        mechanisms.extend(credentials.iter().map(|credential| credential.mechanism));
    }
    if mechanisms.is_empty() {
        mechanisms.insert(ScramMechanism::Sha512);
    }

    let mut upserts = Vec::new();
    for mechanism in mechanisms {
        let existing = credentials.iter().find(|credential| credential.mechanism == mechanism);
        let iterations =
            args.iterations.or(existing.map(|credential| credential.iterations)).unwrap_or(DEFAULT_ITERATIONS);
        let upsert = ScramUpsert { user: args.user.clone(), mechanism, iterations, password: password.clone() };
        upsert.check()?;
        upserts.push(upsert);
    }
    Ok(upserts)
}

async fn preview(
    admin: &Admin,
    upserts: &[ScramUpsert],
    credentials: &[ScramCredential],
    keep_previous: bool,
) -> CliResult<PasswordPreview> {
    if credentials.is_empty() {
        return Ok(PasswordPreview { comparison: Comparison::New, ended_passwords: Vec::new() });
    }
    let ages = match admin.compare_passwords(upserts.to_vec()).await {
        Ok(ages) => ages,
        // Such a broker ends no sessions either.
        Err(Error::Unsupported { .. }) => {
            return Ok(PasswordPreview { comparison: Comparison::Unknown, ended_passwords: Vec::new() });
        }
        Err(error) => return Err(error.into()),
    };

    let mut comparison = Comparison::Same;
    let mut ended_passwords = Vec::new();
    for (upsert, same_as) in upserts.iter().zip(ages) {
        let Some(credential) = credentials.iter().find(|credential| credential.mechanism == upsert.mechanism) else {
            comparison = comparison.max(Comparison::New);
            continue;
        };

        let change = credential.change(same_as, upsert.iterations, keep_previous);
        change.check().map_err(|reason| CliError::Text(reason.to_owned()))?;
        if !change.is_same_password() {
            comparison = Comparison::Changed;
        }
        ended_passwords.extend(change.ended_passwords().into_iter().map(|age| (upsert.mechanism, age)));
    }
    Ok(PasswordPreview { comparison, ended_passwords })
}

/// Returns one of `users` that a Lockgate cluster has created itself. The command line and the Terraform provider read
/// the passwords of these users from the cluster's URL, and could not log in after a change. Other clusters have no
/// such users.
async fn first_user<'a>(admin: &Admin, users: impl IntoIterator<Item = &'a String>) -> CliResult<Option<&'a String>> {
    let Some(user) = users.into_iter().find(|user| FIRST_USERS.contains(&user.as_str())) else { return Ok(None) };
    if admin.is_lockgate().await? { Ok(Some(user)) } else { Ok(None) }
}

async fn list(admin: &Admin, output: Output) -> CliResult {
    let mut failures = ItemErrors::default();
    let mut views = Vec::new();
    for (user, credentials) in admin.describe_users(None).await? {
        let Some(credentials) = failures.collect(&format!("user {user}"), credentials) else { continue };
        views.push(UserView { user, credentials });
    }
    output.print(&views, || list_table(&views))?;
    failures.into_result()
}

/// The last column is there only while some user has a previous password.
fn list_table(views: &[UserView]) -> Table {
    let has_previous =
        views.iter().flat_map(|view| &view.credentials).any(|credential| credential.has_previous_password);
    let mut headings = vec!["USER", "MECHANISM", "ITERATIONS"];
    if has_previous {
        headings.push("PREVIOUS_PASSWORD");
    }

    let mut table = Table::new(&headings);
    for view in views {
        for credential in &view.credentials {
            let mut row = vec![view.user.clone(), credential.mechanism.to_string(), credential.iterations.to_string()];
            if has_previous {
                row.push(if credential.has_previous_password { "valid" } else { "-" }.to_owned());
            }
            table.add_row(row);
        }
    }
    table
}

/// The mechanisms that a deletion is about: the one in `--mechanism`, which the user must have, or else all. With
/// `--previous-password`, only those that have one are left.
fn mechanisms_to_delete(
    credentials: &[ScramCredential],
    args: &DeleteArgs,
) -> lockgate_client::Result<Vec<ScramMechanism>> {
    let mut credentials = credentials.to_vec();
    if let Some(mechanism) = args.mechanism {
        credentials.retain(|credential| credential.mechanism == mechanism);
        if credentials.is_empty() {
            return Err(Error::Settings(format!("The user has no {mechanism} credential.")));
        }
    }
    if args.previous_password {
        credentials.retain(|credential| credential.has_previous_password);
    }
    Ok(credentials.iter().map(|credential| credential.mechanism).collect())
}

/// Deletes users by deleting their credentials, of which each has one per mechanism. Or deletes only their previous passwords.
async fn delete(admin: &Admin, args: &DeleteArgs, output: Output) -> CliResult {
    let names: Vec<&str> = args.users.iter().map(String::as_str).collect();
    let mut failures = ItemErrors::default();
    let mut deletions = Vec::new();
    let credentials_by_user = admin.describe_users(Some(&names)).await?;
    for (user, credentials) in &credentials_by_user {
        let result = credentials.clone().and_then(|credentials| mechanisms_to_delete(&credentials, args));
        let Some(mechanisms) = failures.collect(&format!("user {user}"), result) else { continue };
        if mechanisms.is_empty() && args.previous_password {
            warn(vec![format!("{user} has no previous password.")]);
        }
        deletions.extend(mechanisms.into_iter().map(|mechanism| (user.as_str(), mechanism)));
    }

    let mut users: Vec<String> = deletions.iter().map(|(user, _mechanism)| (*user).to_owned()).collect();
    users.dedup();
    let what = if args.previous_password { "the previous password of " } else { "" };
    if !users.is_empty() {
        warn_of_sessions(admin, &users, args).await;
        confirm(&format!("Delete {what}{}?", users.join(", ")), args.yes || args.dry_run)?;
    }

    if !users.is_empty() && !args.dry_run {
        if args.previous_password {
            admin.remove_previous_passwords(&deletions).await?;
        } else {
            users = failures.succeeded("user", admin.alter_users(Vec::new(), &deletions).await?);
        }
    }

    if output.is_json() || !users.is_empty() {
        let verb = if args.dry_run { "Would delete" } else { "Deleted" };
        output.print_line(&ChangedUsers { users: &users }, &format!("{verb} {what}{}.", users.join(", ")))?;
    }
    failures.into_result()
}

async fn warn_of_sessions(admin: &Admin, users: &[String], args: &DeleteArgs) {
    let is_deleted = |credential: &str, age: PasswordAge| {
        let is_selected = args.mechanism.is_none_or(|mechanism| mechanism.name() == credential);
        is_selected && (age == PasswordAge::Previous || !args.previous_password)
    };
    let clients = admin.clients_for_warnings().await;
    warn(users.iter().filter_map(|user| clients.ended_sessions_warning(user, is_deleted)).collect());
}
