//! `lockgate cluster rotate-ca` and `lockgate cluster rotate-password`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use lockgate_client::admin::{AuthorityProgress, AuthorityStage, AuthorityStep};
use lockgate_common::{pem, text};
use rustls::pki_types::CertificateDer;
use serde::Serialize;
use tokio::time::sleep;

use crate::connection::ConnectionArgs;
use crate::failure::{CliError, CliResult};
use crate::output::Output;

#[derive(Debug, Subcommand)]
pub enum RotateCaCommand {
    /// Print a certificate signing request for the new authority, if your own PKI is to sign it
    ///
    /// Clients that trust the root of that PKI then trust all brokers. The private key stays in the cluster, and clients
    /// notice nothing until you begin. A repeated request is for the same key.
    Request,
    /// Create the new authority and trust both
    Begin(BeginArgs),
    /// Sign the brokers' certificates with the new authority
    Switch,
    /// Remove the old authority from the trusted ones
    Finish,
}

#[derive(Debug, Args)]
pub struct BeginArgs {
    /// PEM file with the certificate that your PKI issued for the request, followed by its issuers up to the root
    ///
    /// Without it, the new authority signs its own certificate. That needs --self-signed if your PKI has signed the
    /// current one.
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// Return to a self-signed authority although your PKI has signed the current one
    ///
    /// Clients that trust only the root of your PKI need the new public/ca.pem before the switch.
    #[arg(long, conflicts_with = "certificate")]
    self_signed: bool,
}

#[derive(Debug, Args)]
pub struct PasswordArgs {
    /// admin or terraform
    user: String,
}

#[derive(Serialize)]
struct SigningRequest<'a> {
    request_pem: &'a str,
}

#[derive(Serialize)]
struct RotatedPassword {
    user: String,
}

pub(super) async fn rotate_authority(
    command: RotateCaCommand,
    connection: &ConnectionArgs,
    output: Output,
) -> CliResult {
    match command {
        RotateCaCommand::Request => {
            let request_pem = connection.admin().await?.request_authority_certificate().await?;
            output.print_line(&SigningRequest { request_pem: &request_pem }, request_pem.trim_end())
        }
        RotateCaCommand::Begin(BeginArgs { certificate: Some(file), .. }) => {
            let certificates = read_certificates(&file)?;
            let progress = connection.admin().await?.begin_with_certificate(&certificates).await?;
            output.print_line(&progress, describe_signed(progress))
        }
        RotateCaCommand::Begin(BeginArgs { certificate: None, self_signed }) => {
            let step = if self_signed { AuthorityStep::BeginSelfSigned } else { AuthorityStep::Begin };
            take_step(step, connection, output).await
        }
        RotateCaCommand::Switch => take_step(AuthorityStep::Switch, connection, output).await,
        RotateCaCommand::Finish => take_step(AuthorityStep::Finish, connection, output).await,
    }
}

/// Requests a step. Until the previous step has reached every broker, the cluster answers with a time to wait instead,
/// after which the request is repeated.
async fn take_step(step: AuthorityStep, connection: &ConnectionArgs, output: Output) -> CliResult {
    loop {
        // A new connection each time, since the wait may be longer than a connection lasts.
        let progress = connection.admin().await?.rotate_authority(step).await?;
        if progress.wait_seconds == 0 {
            return output.print_line(&progress, describe_progress(progress));
        }

        eprintln!("Waiting {} s, until the previous step has reached every broker.", progress.wait_seconds);
        sleep(Duration::from_secs(progress.wait_seconds)).await;
    }
}

/// Reads only the certificates in a PEM file, so that a private key in the same file is never sent to a broker.
fn read_certificates(file: &Path) -> CliResult<Vec<CertificateDer<'static>>> {
    let text = text::read(file)
        .map_err(|error| CliError::File(format!("The certificate file {} cannot be read", file.display()), error))?;
    pem::certificates(&text)
        .map_err(|error| CliError::Text(format!("The certificate file {} cannot be used: {error}.", file.display())))
}

fn describe_signed(progress: AuthorityProgress) -> &'static str {
    match progress.stage {
        AuthorityStage::Begun => {
            "The certificate is accepted. Give all clients the root of your PKI or public/ca.pem, and then switch to the next \
             authority."
        }
        AuthorityStage::Settled | AuthorityStage::Switched => "The authority with this certificate is already signing.",
    }
}

fn describe_progress(progress: AuthorityProgress) -> &'static str {
    match progress.stage {
        AuthorityStage::Settled => "One certificate authority is trusted. Clients may drop the former one.",
        AuthorityStage::Begun => {
            "Two certificate authorities are trusted. Give public/ca.pem to all clients, and then switch to the next one."
        }
        AuthorityStage::Switched => {
            "The new certificate authority signs. Finish once no client shows errors: the former one is still trusted."
        }
    }
}

pub(super) async fn rotate_password(args: PasswordArgs, connection: &ConnectionArgs, output: Output) -> CliResult {
    connection.admin().await?.rotate_password(&args.user).await?;
    let line = format!("Replaced the password of {}.", args.user);
    output.print_line(&RotatedPassword { user: args.user }, &line)
}
