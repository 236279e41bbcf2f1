//! Turns a Kerberos ticket into a principal.
//!
//! The ticket is decrypted with the broker's keys from the keytab file, and [`NameRules`] map the client's name in it to a
//! principal. A super user is refused unless `kerberos.allowed_super_users` lists it.

mod rules;
mod settings;

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lockgate_common::clock::Clock;
use lockgate_kerberos::limits::KEYTAB_BYTES;
use lockgate_kerberos::{Accepted, Acceptor, InvalidKeytab};
use thiserror::Error;
use tokio::sync::Mutex;

pub use lockgate_kerberos::Keytab;
pub use lockgate_kerberos::limits::CLOCK_SKEW_SECONDS;
pub use rules::{InvalidNameRule, NameRules, UnmappedName};
pub use settings::KerberosSettings;

use crate::{Principal, Proof};

#[derive(Debug, Error)]
pub enum KerberosError {
    #[error("kerberos.keytab names {}, which cannot be read: {error}", .path.display())]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("kerberos.keytab names {}, which {error}", .path.display())]
    Keytab { path: PathBuf, error: InvalidKeytab },
    #[error("kerberos.principal_to_local_rules cannot be used: {0}")]
    Rules(InvalidNameRule),
}

/// The keys of `service` in a file.
pub fn read_keytab(path: &Path, service: &str) -> Result<Keytab, KerberosError> {
    let mut bytes = Vec::new();
    // One byte beyond the limit lets the parser see that the file is too large.
    File::open(path)
        .and_then(|file| file.take(KEYTAB_BYTES as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| KerberosError::Unreadable { path: path.to_owned(), error })?;
    Keytab::parse(&bytes, service).map_err(|error| KerberosError::Keytab { path: path.to_owned(), error })
}

/// A refused ticket, for the audit log.
pub(crate) struct TicketError {
    /// The client's Kerberos name, if the ticket could be decrypted.
    pub(crate) claimed: Option<String>,
    pub(crate) reason: String,
}

/// Checks tickets. A broker has one.
pub struct KerberosVerifier(Arc<Mutex<VerifierState>>);

struct VerifierState {
    keytab_path: PathBuf,
    settings: KerberosSettings,
    rules: NameRules,
    refused_super_users: Vec<Principal>,
    clock: Arc<dyn Clock>,
    acceptor: Acceptor,
    /// The last usable content of the file.
    keytab: Keytab,
    /// It is kept so that it is not logged for each login.
    last_read_error: Option<String>,
}

impl KerberosVerifier {
    /// `keytab` has the keys that [`read_keytab`] found at `path`.
    pub fn new(
        path: &Path,
        keytab: Keytab,
        settings: &KerberosSettings,
        super_users: &[String],
        clock: Arc<dyn Clock>,
    ) -> Result<Self, KerberosError> {
        let refused_super_users = super_users.iter().filter(|user| !settings.allowed_super_users.contains(user));
        let state = VerifierState {
            keytab_path: path.to_owned(),
            settings: settings.clone(),
            rules: NameRules::parse(&settings.principal_to_local_rules).map_err(KerberosError::Rules)?,
            refused_super_users: refused_super_users.map(|user| Principal::parse(user)).collect(),
            clock,
            acceptor: Acceptor::new(settings.clock_skew_seconds),
            keytab,
            last_read_error: None,
        };
        Ok(Self(Arc::new(Mutex::new(state))))
    }

    /// Checks a client's first token on a blocking thread, and returns the principal and the accepted ticket. The lock admits
    /// one check at a time, so that a flood of invalid tokens can occupy only one thread.
    pub(crate) async fn verify(&self, token: &[u8]) -> Result<(Principal, Accepted), TicketError> {
        let mut state = self.0.clone().lock_owned().await;
        let token = token.to_vec();
        let task_result = tokio::task::spawn_blocking(move || state.verify(&token)).await;
        task_result.unwrap_or_else(|error| Err(TicketError { claimed: None, reason: error.to_string() }))
    }
}

impl VerifierState {
    /// It blocks, because it reads the keytab file.
    fn verify(&mut self, token: &[u8]) -> Result<(Principal, Accepted), TicketError> {
        self.reload();
        let ticket = self.acceptor.accept(&self.keytab, token, self.clock.now_ms()).map_err(|refusal| TicketError {
            claimed: refusal.client.map(|client| client.to_string()),
            reason: refusal.cause.to_string(),
        })?;

        match self.principal(&ticket) {
            Ok(principal) => Ok((principal.with_proof(Proof::Token { ends_ms: ticket.ends_ms }), ticket)),
            Err(reason) => {
                Err(TicketError { claimed: Some(ticket.client.to_string()), reason: format!("name: {reason}") })
            }
        }
    }

    /// Reads the file for each login: a new key works at once, and a removed one stops working.
    fn reload(&mut self) {
        match read_keytab(&self.keytab_path, &self.settings.service_name) {
            Ok(keytab) => {
                let had_problem = self.last_read_error.is_some();
                self.last_read_error = None;
                if had_problem || keytab != self.keytab {
                    tracing::info!(names = %keytab.names(), versions = ?keytab.versions(), "keytab reloaded");
                    self.keytab = keytab;
                }
            }
            Err(error) => {
                let last_read_error = Some(error.to_string());
                if last_read_error != self.last_read_error {
                    tracing::warn!(%error, "keytab not reloaded; the previous keys stay in use");
                    self.last_read_error = last_read_error;
                }
            }
        }
    }

    /// The principal for the ticket's client, or the reason why its name is refused.
    fn principal(&self, ticket: &Accepted) -> Result<Principal, String> {
        let default_realm = self.settings.default_realm.as_ref().unwrap_or(&ticket.service_realm);
        let name = self.rules.apply(&ticket.client, default_realm).map_err(|error| error.to_string())?;
        let principal = Principal::from_external(&name)?;
        if self.refused_super_users.contains(&principal) {
            return Err(format!("{principal} is in super_users, but not in kerberos.allowed_super_users"));
        }
        Ok(principal)
    }
}
