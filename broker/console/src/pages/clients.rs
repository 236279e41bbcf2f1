//! The connection settings of an application, as `lockgate client-config` prints them. They contain no secrets, so
//! every user may see them.

use askama::Template;
use lockgate_auth::sasl::mechanism_name;
use lockgate_catalog::acl::Operation;
use lockgate_client::SaslMechanism;
use lockgate_client::properties::{ClientConfig, ClientFormat, ClientTrust, PASSWORD_PLACEHOLDER};
use lockgate_config::{ClientCertificates, ListenerSettings, SecurityProtocol};

use super::Page;
use crate::PageError;
use crate::context::PageContext;
use crate::view::{Reply, View};

const CA_FILE: &str = "lockgate-ca.pem";

#[derive(Template)]
#[template(path = "clients.html")]
struct Clients<'a> {
    user: &'a str,
    placeholder: &'static str,
    java: String,
    librdkafka: String,
    has_ca_file: bool,
}

fn no_password_login() -> PageError {
    PageError::new(404, "The cluster's listener has no login with a password.")
}

pub(super) async fn config(context: &PageContext) -> Page {
    let listeners = &context.services.config.listeners;
    let listener = published_listener(listeners).ok_or_else(no_password_login)?;
    let offered_mechanisms = password_mechanisms(listener);
    let strongest_mechanism = *offered_mechanisms.first().ok_or_else(no_password_login)?;

    let user = match context.request.field("user") {
        "" => context.access.session().principal.name(),
        user => user,
    };
    let mut notes = Vec::new();
    let mut user_mechanisms = Vec::new();
    if context.may_on_cluster(Operation::Describe) {
        match context.admin.describe_users(Some(&[user])).await?.remove(user) {
            Some(Ok(credentials)) => {
                user_mechanisms.extend(credentials.iter().map(|credential| credential.mechanism.name()))
            }
            _ => notes.push(format!("The user {user} does not exist.")),
        }
    }
    if listener.client_certificates == ClientCertificates::Required {
        notes.push("The listener also needs the application's client certificate.".to_owned());
    }

    let (servers, ca_pem) = context.published().await?;
    let has_ca_file = listener.protocol == SecurityProtocol::SaslSsl && listener.certificate_file.is_none();
    // Prefer the strongest mechanism for which the user has a password.
    let mechanism = offered_mechanisms
        .into_iter()
        .find(|mechanism| user_mechanisms.contains(&mechanism.name()))
        .unwrap_or(strongest_mechanism);

    // The formats differ in how they name the cluster's own CA: Java embeds it, and librdkafka reads a file.
    let config_text = |format, own_ca| {
        let trust = match listener.protocol {
            SecurityProtocol::SaslSsl if has_ca_file => own_ca,
            SecurityProtocol::SaslSsl => ClientTrust::System,
            _ => ClientTrust::Plaintext,
        };
        ClientConfig { servers: servers.clone(), trust, mechanism, user: user.to_owned(), password: None }.text(format)
    };
    let java = config_text(ClientFormat::Java, ClientTrust::Pem(ca_pem))?;
    let librdkafka = config_text(ClientFormat::Librdkafka, ClientTrust::File(CA_FILE.to_owned()));
    let librdkafka = librdkafka.unwrap_or_else(|refusal| format!("# {refusal}"));

    let page = Clients { user, placeholder: PASSWORD_PLACEHOLDER, java, librdkafka, has_ca_file };
    Ok(View::new("Client config", &page).notes(notes).into())
}

/// Downloads the cluster's CA certificates.
pub(super) async fn authorities(context: &PageContext) -> Page {
    let (_, ca_pem) = context.published().await?;
    Ok(Reply::file(CA_FILE, ca_pem))
}

/// The listener whose address is the first bootstrap address. `None` if it does not use SASL.
fn published_listener(listeners: &[ListenerSettings]) -> Option<&ListenerSettings> {
    let mut tls_listeners = listeners.iter().filter(|listener| listener.protocol == SecurityProtocol::SaslSsl);
    let without_domain = tls_listeners.clone().find(|listener| listener.domain().is_none());
    let listener = without_domain.or(tls_listeners.next()).or(listeners.first())?;
    listener.protocol.sasl().then_some(listener)
}

/// The listener's mechanisms that use a password, the strongest first.
fn password_mechanisms(listener: &ListenerSettings) -> Vec<SaslMechanism> {
    SaslMechanism::BY_STRENGTH
        .into_iter()
        .filter(|mechanism| listener.mechanisms.iter().any(|offered| mechanism_name(*offered) == mechanism.name()))
        .collect()
}
