//! `lockgate user`. The *first users* are those that a Lockgate cluster creates for its administration.

use std::path::PathBuf;

use clap::Subcommand;
use lockgate_client::admin::{DEFAULT_ITERATIONS, ScramCredential, ScramMechanism, ScramUpsert};
use lockgate_client::{Admin, FIRST_USERS};
use serde::Serialize;

use super::config::warn;
use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult, ItemErrors};
use super::input::confirm;
use super::output::{Output, Table};
use super::password;

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// List users and their SCRAM mechanisms
    List,
    /// Create a user, or set a new password
    ///
    /// The password is read from the terminal or from standard input.
    Create {
        user: String,
        /// File that holds the password (- for standard input)
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// SCRAM mechanism, repeatable
        #[arg(long = "mechanism", value_name = "MECHANISM", default_value = "SCRAM-SHA-512")]
        mechanisms: Vec<ScramMechanism>,
        /// Number of SCRAM iterations
        #[arg(long, default_value_t = DEFAULT_ITERATIONS)]
        iterations: i32,
    },
    /// Delete users, and end their sessions
    Delete {
        #[arg(required = true, value_name = "USER")]
        users: Vec<String>,
        /// Delete this mechanism's credential only
        #[arg(long)]
        mechanism: Option<ScramMechanism>,
        /// Also delete admin and terraform, the users that a cluster creates for administration
        #[arg(long)]
        first_users: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
        /// Check only, delete nothing
        #[arg(long)]
        dry_run: bool,
    },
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

pub(super) async fn run(command: UserCommand, connection: &ConnectionArgs, output: Output) -> CliResult {
    match command {
        UserCommand::List => list(&connection.admin().await?, output).await,
        UserCommand::Create { user, password_file, mechanisms, iterations } => {
            create(&connection.admin().await?, user, password_file, mechanisms, iterations, output).await
        }
        UserCommand::Delete { users, mechanism, first_users: may_delete_first_users, yes, dry_run } => {
            let admin = connection.admin().await?;
            if let Some(user) = first_user(&admin, &users).await?
                && !may_delete_first_users
            {
                return Err(CliError::Text(format!(
                    "{user} is one of the users that the cluster created for its administration, and whose passwords it keeps. \
                     `lockgate cluster rotate-password {user}` replaces the password; --first-users deletes the user."
                )));
            }
            warn_of_own_user(&admin, &users);

            confirm(&format!("Delete {}?", users.join(", ")), yes || dry_run)?;
            delete(&admin, &users, mechanism, dry_run, output).await
        }
    }
}

/// Warns if this command's own login is among the users to delete.
fn warn_of_own_user(admin: &Admin, users: &[String]) {
    if let Some(own_user) = admin.profile().username()
        && users.iter().any(|user| user == own_user)
    {
        warn(vec![format!(
            "This connection logs in as {own_user}. Once that credential is deleted, its connections end and later logins fail."
        )]);
    }
}

async fn create(
    admin: &Admin,
    user: String,
    password_file: Option<PathBuf>,
    mechanisms: Vec<ScramMechanism>,
    iterations: i32,
    output: Output,
) -> CliResult {
    if let Some(user) = first_user(admin, [&user]).await? {
        return Err(CliError::Text(format!(
            "The cluster itself keeps the password of {user}. `lockgate cluster rotate-password {user}` replaces it."
        )));
    }

    let name = user.clone();
    // The prompt blocks, so it gets a thread of its own, and Ctrl-C still works.
    let prompt_task = tokio::task::spawn_blocking(move || password::read_password(&name, password_file.as_ref()));
    let read_result = prompt_task.await.map_err(std::io::Error::other)?;
    let password = read_result?;

    let upserts = mechanisms
        .into_iter()
        .map(|mechanism| ScramUpsert { user: user.clone(), mechanism, iterations, password: password.clone() })
        .collect();
    let mut failures = ItemErrors::default();
    for (user, result) in admin.alter_users(upserts, &[]).await? {
        failures.collect(&format!("user {user}"), result);
    }
    failures.into_result()?;

    let line = format!("Set the password of {user}.");
    output.print_line(&ChangedUsers { users: &[user] }, &line)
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

fn list_table(views: &[UserView]) -> Table {
    let mut table = Table::new(&["USER", "MECHANISM", "ITERATIONS"]);
    for view in views {
        for credential in &view.credentials {
            let mechanism = credential.mechanism.to_string();
            let iterations = credential.iterations.to_string();
            table.add_row(vec![view.user.clone(), mechanism, iterations]);
        }
    }
    table
}

/// The mechanisms whose credentials are to be deleted: the one in `--mechanism`, which the user must have, or else all.
fn mechanisms_to_delete(
    credentials: &[ScramCredential],
    only_mechanism: Option<ScramMechanism>,
) -> lockgate_client::Result<Vec<ScramMechanism>> {
    let mut mechanisms: Vec<_> = credentials.iter().map(|credential| credential.mechanism).collect();
    if let Some(mechanism) = only_mechanism {
        mechanisms.retain(|stored_mechanism| *stored_mechanism == mechanism);
        if mechanisms.is_empty() {
            return Err(lockgate_client::Error::Settings(format!("The user has no {mechanism} credential.")));
        }
    }
    Ok(mechanisms)
}

/// Deletes users by deleting their credentials, of which each has one per mechanism.
async fn delete(
    admin: &Admin,
    users: &[String],
    mechanism: Option<ScramMechanism>,
    dry_run: bool,
    output: Output,
) -> CliResult {
    let names: Vec<&str> = users.iter().map(String::as_str).collect();
    let mut failures = ItemErrors::default();
    let mut deletions = Vec::new();
    let credentials_by_user = admin.describe_users(Some(&names)).await?;
    for (user, credentials) in &credentials_by_user {
        let result = credentials.clone().and_then(|credentials| mechanisms_to_delete(&credentials, mechanism));
        let Some(mechanisms) = failures.collect(&format!("user {user}"), result) else { continue };
        deletions.extend(mechanisms.into_iter().map(|mechanism| (user.as_str(), mechanism)));
    }

    let mut deleted_users = Vec::new();
    if dry_run {
        deleted_users.extend(deletions.iter().map(|(user, _mechanism)| (*user).to_owned()));
        deleted_users.dedup();
    } else if !deletions.is_empty() {
        let results = admin.alter_users(Vec::new(), &deletions).await?;
        deleted_users = failures.succeeded("user", results);
    }

    if output.is_json() || !deleted_users.is_empty() {
        let verb = if dry_run { "Would delete" } else { "Deleted" };
        output.print_line(&ChangedUsers { users: &deleted_users }, &format!("{verb} {}.", deleted_users.join(", ")))?;
    }
    failures.into_result()
}
