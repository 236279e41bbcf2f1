//! `lockgate client-config`: the connection settings of an application.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use lockgate_client::properties::{ClientConfig, ClientFormat, ClientTrust, PASSWORD_PLACEHOLDER};
use lockgate_client::{Admin, Error, LoginMechanism, Profile, SaslMechanism, SaslSettings, Secret, Settings};
use lockgate_common::pem::certificates;
use lockgate_common::text;
use serde::Serialize;

use super::connection::ConnectionArgs;
use super::failure::{CliError, CliResult};
use super::output::Output;
use super::password::read_password;

const DEFAULT_CA_FILE: &str = "lockgate-ca.pem";

#[derive(Debug, Args)]
pub struct ClientConfigArgs {
    /// The application's user
    #[arg(long, short, value_parser = NonEmptyStringValueParser::new())]
    user: String,
    /// The client that reads the config
    #[arg(long, value_enum, default_value_t = Format::Java)]
    format: Format,
    /// File with the user's password, - for standard input. It is checked with a login. Without it the config has a
    /// placeholder
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Write the CA certificate to this file, and name it in the config. By default it is part of a config for Java, and
    /// in lockgate-ca.pem for librdkafka
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512; by default the strongest one that the user has
    #[arg(long)]
    mechanism: Option<SaslMechanism>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Kafka's Java client and tools, Spring, Kafka Connect, Flink and Spark
    Java,
    /// kcat, and Confluent's clients for Python, Go, JavaScript and .NET
    Librdkafka,
}

#[derive(Serialize)]
struct ConfigView {
    properties: BTreeMap<&'static str, String>,
}

pub(super) async fn run(args: ClientConfigArgs, connection: &ConnectionArgs, output: Output) -> CliResult {
    let password = match &args.password_file {
        Some(file) => Some(read_password(&args.user, Some(file))?),
        None => None,
    };
    let settings = connection.resolved()?;
    warn_of_own_tls_settings(&settings);
    let is_listener_named = settings.listener.is_some();
    let profile = profile_of(settings).await?;
    check_listener(&profile, is_listener_named)?;

    let mechanism = match &password {
        Some(password) => try_logins(&profile, &args, password).await?,
        None => look_up_mechanism(&profile, &args).await,
    };

    let trust = prepare_trust(&profile, args.ca_file, args.format)?;
    let config =
        ClientConfig { servers: profile.application_servers().to_vec(), trust, mechanism, user: args.user, password };
    let format = match args.format {
        Format::Java => ClientFormat::Java,
        Format::Librdkafka => ClientFormat::Librdkafka,
    };
    // JSON output does not use the text form, so an error in building that form must not fail it.
    let text = if output.is_json() { String::new() } else { config.text(format)? };
    // A config with a placeholder gets its password later, in the same file.
    output.make_private()?;
    output.print(&ConfigView { properties: config.properties(format).into_iter().collect() }, || text)?;

    if config.password.is_none() {
        eprintln!("Note: replace {PASSWORD_PLACEHOLDER}, or give --password-file.");
    }
    Ok(())
}

/// Decides how the application verifies the brokers, and writes the CA file if the config is to name one.
fn prepare_trust(profile: &Profile, ca_file: Option<PathBuf>, format: Format) -> CliResult<ClientTrust> {
    let Some(pem) = profile.ca_pem() else {
        return Ok(if profile.has_tls() { ClientTrust::System } else { ClientTrust::Plaintext });
    };
    Ok(match (ca_file, format) {
        (Some(file), _) => ClientTrust::File(write_ca(&file, pem)?),
        (None, Format::Librdkafka) => ClientTrust::File(write_ca(Path::new(DEFAULT_CA_FILE), pem)?),
        (None, Format::Java) => ClientTrust::Pem(pem.to_owned()),
    })
}

fn warn_of_own_tls_settings(settings: &Settings) {
    let Some(tls) = &settings.tls else { return };
    if tls.has_client_certificate() {
        eprintln!(
            "lockgate: warning: the config has no client certificate; add the application's if the listener needs one"
        );
    }
    if tls.server_name.is_some() {
        eprintln!("lockgate: warning: applications need addresses that are in the brokers' certificates");
    }
}

/// Resolves the connection settings. With a cluster URL it falls back to a profile without the administrator's login: developers
/// may read only `public/`, and the listener may not accept administrators.
async fn profile_of(settings: Settings) -> CliResult<Profile> {
    match Profile::from_settings(settings.clone()).await {
        Ok(profile) => Ok(profile),
        Err(_) if settings.cluster.is_some() => Ok(Profile::without_admin(settings).await?),
        Err(error) => Err(error.into()),
    }
}

/// Refuses a published listener without logins by password. If the user has named none, notes which others there are.
fn check_listener(profile: &Profile, is_named: bool) -> CliResult {
    let Some(listener) = profile.listener() else { return Ok(()) };
    let name = &listener.published.name;
    if !listener.published.has_sasl() {
        let protocol = &listener.published.protocol;
        return Err(CliError::Text(format!("The listener {name} has the protocol {protocol}, and so no passwords.")));
    }

    if !is_named && !listener.alternatives.is_empty() {
        eprintln!(
            "Note: this is for the listener {name}. --listener chooses another: {}.",
            listener.alternatives.join(", ")
        );
    }
    Ok(())
}

/// Finds the strongest mechanism with which the user can log in. If the first attempt fails for another reason than
/// authentication, its mechanism is returned unchecked, with a warning.
async fn try_logins(profile: &Profile, args: &ClientConfigArgs, password: &Secret) -> CliResult<SaslMechanism> {
    let mechanisms = mechanisms_to_try(profile, args);
    let (&strongest, weaker_mechanisms) = mechanisms.split_first().expect("one mechanism was tried");
    let login_with = |mechanism| SaslSettings {
        mechanism: Some(LoginMechanism::Password(mechanism)),
        username: Some(args.user.clone()),
        password: Some(password.clone()),
        ..SaslSettings::default()
    };

    let first_refusal = match Admin::connect(profile.with_user(&login_with(strongest))?).await {
        Ok(_) => return Ok(strongest),
        Err(error @ Error::Authentication { .. }) => error,
        Err(error) => {
            eprintln!("lockgate: warning: the password is not checked. {error}");
            return Ok(strongest);
        }
    };

    for &mechanism in weaker_mechanisms {
        if Admin::connect(profile.with_user(&login_with(mechanism))?).await.is_ok() {
            return Ok(mechanism);
        }
    }
    Err(first_refusal.into())
}

/// The mechanism of `--mechanism`, or else all that are safe on this connection, the strongest one first.
fn mechanisms_to_try(profile: &Profile, args: &ClientConfigArgs) -> Vec<SaslMechanism> {
    let mut mechanisms = SaslMechanism::BY_STRENGTH.to_vec();
    if let Some(chosen_mechanism) = args.mechanism {
        mechanisms.retain(|mechanism| *mechanism == chosen_mechanism);
    } else if !profile.has_tls() {
        // Without TLS, PLAIN would show the password to the network.
        mechanisms.retain(|mechanism| *mechanism != SaslMechanism::Plain);
    }
    mechanisms
}

/// Chooses a mechanism by the user's stored credentials. It never fails: the config is still useful where the brokers
/// cannot be reached, or do not describe the user.
async fn look_up_mechanism(profile: &Profile, args: &ClientConfigArgs) -> SaslMechanism {
    let stored_mechanisms = stored_mechanisms(profile, &args.user).await;
    let strongest_of_user =
        SaslMechanism::BY_STRENGTH.into_iter().find(|mechanism| stored_mechanisms.contains(&mechanism.name()));
    let strongest_of_all = SaslMechanism::BY_STRENGTH[0];
    args.mechanism.or(strongest_of_user).unwrap_or(strongest_of_all)
}

/// The names of the mechanisms for which the user is known to have credentials. The brokers are asked only if the
/// profile has a user name to log in with. Warns if the user does not exist.
async fn stored_mechanisms(profile: &Profile, user: &str) -> Vec<&'static str> {
    let admin = Admin::new(profile.clone());
    if profile.username().is_none() {
        return Vec::new();
    }
    let Ok(mut descriptions) = admin.describe_users(Some(&[user])).await else { return Vec::new() };
    let Some(description) = descriptions.remove(user) else { return Vec::new() };

    match description {
        Ok(credentials) => credentials.iter().map(|credential| credential.mechanism.name()).collect(),
        Err(error) => {
            if error.is_not_found() {
                eprintln!("lockgate: warning: the user {user:?} does not exist; `lockgate user create` creates it");
            }
            Vec::new()
        }
    }
}

/// Writes the CA certificate, and returns the file's absolute path. It never replaces other content.
fn write_ca(file: &Path, pem: &str) -> CliResult<String> {
    let write_error = |error| CliError::File(format!("The CA file {} cannot be written", file.display()), error);
    let path = std::path::absolute(file).map_err(write_error)?;

    match std::fs::File::create_new(&path) {
        Ok(mut new_file) => {
            new_file.write_all(pem.as_bytes()).map_err(write_error)?;
            eprintln!("Note: wrote the CA certificate to {}.", path.display());
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            let content = text::read(&path).map_err(|error| {
                CliError::File(format!("The CA file {} exists, and cannot be read", path.display()), error)
            })?;
            let present = certificates(&content).unwrap_or_default();
            let needed = certificates(pem).unwrap_or_default();
            if needed.is_empty() || !needed.iter().all(|ca| present.contains(ca)) {
                return Err(CliError::Text(format!(
                    "{} exists, and does not contain this cluster's CA. Delete it, or give another --ca-file.",
                    path.display()
                )));
            }
            if !present.iter().all(|ca| needed.contains(ca)) {
                eprintln!(
                    "lockgate: warning: {} also has a CA that this listener does not use. To stop trusting it, delete the \
                     file and repeat the command",
                    path.display()
                );
            }
        }
        Err(error) => return Err(write_error(error)),
    }

    match path.to_str() {
        Some(text) => Ok(text.to_owned()),
        None => Err(CliError::Text(format!("The path {} is not valid UTF-8; give another --ca-file.", path.display()))),
    }
}
