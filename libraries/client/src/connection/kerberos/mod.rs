//! GSSAPI (RFC 4752): Kerberos, with tickets that the system's library reads from a cache or gets with a keytab.
//!
//! A login has three steps. The client gets a ticket for the broker, which may need the KDC. Both sides then exchange
//! tokens until they share a security context. Last, they agree to use no security layer, which would sign or encrypt
//! the later traffic.

mod library;

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lockgate_common::text;
use tokio::sync::Mutex;

use self::library::{Context, Keytab};
use crate::error::{Error, Result};

/// Kafka uses no SASL security layer.
const NO_SECURITY_LAYER_BIT: u8 = 1;

#[derive(Debug)]
pub struct KerberosLogin {
    service_name: String,
    principal: Option<String>,
    keytab: Option<PathBuf>,
    /// Held while the library may wait for the KDC, so that one thread at most waits.
    kdc_lock: Arc<Mutex<()>>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum GssError {
    #[error(
        "the system's GSS-API library cannot be loaded; install libgssapi-krb5-2 (Debian) or krb5-libs (EL), and use a \
         program that is not linked statically"
    )]
    NoLibrary,
    #[error("the system's GSS-API library has no function {0:?}")]
    NoFunction(CString),
    #[error("the system's GSS-API library cannot use a keytab; get a ticket with `kinit -kt`")]
    NoKeytabSupport,
    #[error("{}", if text.is_empty() { format!("GSS-API status {major:#x}") } else { text.clone() })]
    Status { major: u32, text: String },
    #[error("the principal contains a NUL character")]
    Principal(#[from] std::ffi::NulError),
    #[error("the server requires a SASL security layer, which this client does not have")]
    SecurityLayer,
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// One login at one broker.
pub(super) struct KerberosExchange {
    context: Context,
}

/// The client's next message.
pub(super) enum KerberosStep {
    Continue(Vec<u8>),
    Last(Vec<u8>),
}

impl KerberosLogin {
    pub const MECHANISM: &'static str = "GSSAPI";

    pub(crate) fn new(service_name: &str, principal: Option<String>, keytab: Option<PathBuf>) -> Self {
        Self { service_name: service_name.to_owned(), principal, keytab, kdc_lock: Arc::default() }
    }

    pub(super) fn principal(&self) -> Option<&str> {
        self.principal.as_deref()
    }

    /// Gets a ticket for the broker on `host`. Returns the new exchange, and the first message to send.
    pub(super) async fn start(&self, host: &str) -> Result<(KerberosExchange, Vec<u8>)> {
        let service = format!("{}@{host}", self.service_name);
        let principal = self.principal.clone();
        let keytab_path = self.keytab.clone();

        let kdc_guard = self.kdc_lock.clone().lock_owned().await;
        let task = tokio::task::spawn_blocking(move || {
            // The thread owns the guard, so the lock stays held even if this future is cancelled.
            let _kdc_guard = kdc_guard;
            KerberosExchange::start(&service, principal.as_deref(), keytab_path.as_deref())
        });

        match task.await {
            Ok(result) => result.map_err(|reason| self.ticket_error(host, &reason)),
            Err(error) => Err(self.ticket_error(host, &GssError::Io(error.into()))),
        }
    }

    fn ticket_error(&self, host: &str, reason: &GssError) -> Error {
        let origin = match &self.keytab {
            Some(path) => format!("the keytab {}", path.display()),
            None => "the ticket cache of kinit".to_owned(),
        };
        let reason = format!("{} (service {}/{host})", reason.to_string().trim_end_matches('.'), self.service_name);
        Error::Credential { what: "Kerberos ticket", origin, reason }
    }
}

/// Names a keytab for the library. Its tickets stay in memory, so that the user's own cache is neither read nor changed.
fn keytab(path: &Path, principal: Option<&str>) -> Result<Keytab, GssError> {
    // Check that the file is small and can be read. The library would only report missing credentials, without the cause.
    text::read_bytes(path)?;

    // The cache is named after the principal and the keytab, so that different logins do not share tickets.
    let cache_prefix = format!("MEMORY:lockgate {} ", principal.unwrap_or_default());
    let cache = prefixed_path(&cache_prefix, path)?;
    Ok(Keytab { name: prefixed_path("FILE:", path)?, cache })
}

fn prefixed_path(prefix: &str, path: &Path) -> Result<CString, std::ffi::NulError> {
    CString::new([prefix.as_bytes(), path.as_os_str().as_bytes()].concat())
}

impl KerberosExchange {
    /// Gets a ticket for `service`, and returns the exchange with its first message. Blocks while it waits for the KDC.
    fn start(service: &str, principal: Option<&str>, keytab_path: Option<&Path>) -> Result<(Self, Vec<u8>), GssError> {
        let keytab = keytab_path.map(|path| keytab(path, principal)).transpose()?;
        let mut context = Context::new(service, principal, keytab.as_ref())?;
        // The client speaks first, so the server's token is still empty.
        let first_message = context.step(&[])?;
        Ok((Self { context }, first_message))
    }

    /// Answers the server's challenge. Fails if the server does not prove that it has the service's key.
    pub(super) fn respond(&mut self, challenge: &[u8]) -> Result<KerberosStep, GssError> {
        if !self.context.is_established() {
            return self.context.step(challenge).map(KerberosStep::Continue);
        }

        // The last message of each side has one byte of security layers, and three of a maximum message size.
        // GSS-API's `unwrap` verifies such a message, and `wrap` signs one.
        let offer = self.context.unwrap(challenge.to_vec())?;
        let [offered_layers, _, _, _] = offer[..] else { return Err(GssError::SecurityLayer) };
        if offered_layers & NO_SECURITY_LAYER_BIT == 0 {
            return Err(GssError::SecurityLayer);
        }
        self.context.wrap(&[NO_SECURITY_LAYER_BIT, 0, 0, 0]).map(KerberosStep::Last)
    }
}

#[cfg(test)]
mod tests {
    use super::library::Library;
    use super::*;

    #[test]
    fn error_without_the_library_says_what_to_install() {
        let reason = Library::load(&[c"/nowhere/libgssapi.so"]).err().expect("no such library").to_string();
        assert!(reason.contains("install libgssapi-krb5-2"), "{reason}");
    }

    #[tokio::test]
    async fn error_for_a_missing_keytab_names_it_and_the_service() {
        let login = KerberosLogin::new("kafka", None, Some("/nowhere/app.keytab".into()));
        let message = login.start("localhost").await.err().expect("no keytab").to_string();
        assert!(
            message.contains("/nowhere/app.keytab: No such file") && message.contains("kafka/localhost"),
            "{message}"
        );
    }
}
