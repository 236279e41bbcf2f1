//! Errors and warnings of `lockgate_mirror`. The brokers check the rest of a mirror's settings.

use lockgate_client::admin::{MirrorState, MirrorStatus, MirrorTopicStatus};
use lockgate_client::{SaslMechanism, names_sasl_plaintext};
use lockgate_tfplugin::{AttributePath, Diagnostic, Diagnostics, Field, ResourcePlan, TypedValue};

use super::model::{MirrorModel, OAUTH_MECHANISM, SourceModel, parse_time};
use crate::password::password_from_file_warning;
use crate::resources::invalid_attribute;

const MAX_WARNING_PROBLEMS: usize = 10;

fn source_path(block: &str, attribute: &str) -> AttributePath {
    AttributePath::root("source").attribute(block).attribute(attribute)
}

fn invalid_at(path: AttributePath, problem: &str) -> Diagnostic {
    Diagnostic::error(format!("Invalid {path}"), format!("{path} {problem}.")).at(path)
}

pub(super) fn validate(config: &MirrorModel) -> Diagnostics {
    let mut diagnostics = Diagnostics::new();
    if config.name.as_str() == Some("") {
        diagnostics.push(invalid_attribute("name", "name must not be empty."));
    }
    if config.stop_at.as_str().is_some_and(|text| parse_time(text).is_none()) {
        diagnostics.push(invalid_attribute("stop_at", "stop_at must be a time such as 2026-01-31T14:00:00Z."));
    }
    let limit = &config.max_bytes_per_second;
    let is_positive_integer = limit.as_i64().is_some_and(|bytes| bytes >= 1);
    if limit.known().is_some() && !is_positive_integer {
        let detail = "max_bytes_per_second must be a whole number of at least 1.";
        diagnostics.push(invalid_attribute("max_bytes_per_second", detail));
    }

    let Some(source) = config.source.known() else { return diagnostics };
    // A credential is an entry in the brokers' config file that has all connection settings itself.
    let has_connection_settings =
        source.bootstrap_servers.known().is_some() || config.tls().is_some() || config.sasl().is_some();
    if source.credential.known().is_some() && has_connection_settings {
        diagnostics.push(invalid_attribute("source", "source.credential excludes bootstrap_servers, tls and sasl."));
    } else if source.credential.is_null() && source.bootstrap_servers.is_null() {
        diagnostics.push(invalid_attribute("source", "source needs bootstrap_servers or credential."));
    }

    if let Some(sasl) = config.sasl() {
        if sasl.mechanism.as_str().is_some_and(|name| !is_known_mechanism(name)) {
            let problem = "must be one of: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER";
            diagnostics.push(invalid_at(source_path("sasl", "mechanism"), problem));
        }
        diagnostics.extend(password_from_file_warning(&sasl.password_wo, source_path("sasl", "password_wo")));
    }
    diagnostics.extend(plaintext_login_error(source));
    diagnostics.extend(private_key_errors(config));
    diagnostics
}

/// The error for a login without TLS, unless the servers name that protocol. Terraform validates again once they are known.
fn plaintext_login_error(source: &SourceModel) -> Option<Diagnostic> {
    let servers = source.bootstrap_servers.known()?;
    let has_plaintext_login = source.sasl.known().is_some() && source.tls.is_null();
    let may_be_named = servers.iter().any(|server| server.is_unknown() || names_sasl_plaintext(server.text()));
    if !has_plaintext_login || may_be_named {
        return None;
    }

    let detail = "source.sasl needs source.tls, for which {} is enough with a public CA. To log in unencrypted, write the \
        servers as SASL_PLAINTEXT://host:port.";
    Some(invalid_attribute("source", detail))
}

/// Whether this is the name of a supported SASL mechanism, in its exact spelling.
fn is_known_mechanism(name: &str) -> bool {
    name == OAUTH_MECHANISM || name.parse::<SaslMechanism>().is_ok_and(|mechanism| mechanism.name() == name)
}

/// The errors for certificates whose PEM text also has a private key.
fn private_key_errors(config: &MirrorModel) -> Diagnostics {
    let mut certificates: Vec<(AttributePath, &Field<String>)> = Vec::new();
    if let Some(tls) = config.tls() {
        certificates.push((source_path("tls", "ca_pem"), &tls.ca_pem));
        certificates.push((source_path("tls", "client_cert_pem"), &tls.client_cert_pem));
    }
    if let Some(sasl) = config.sasl() {
        certificates.push((source_path("sasl", "token_endpoint_ca_pem"), &sasl.token_endpoint_ca_pem));
    }

    let mut diagnostics = Diagnostics::new();
    for (path, pem) in certificates {
        if pem.text().contains("PRIVATE KEY") {
            let problem = "contains a private key, which would be stored in the state; only client_key_wo may have one";
            diagnostics.push(invalid_at(path, problem));
        }
    }
    diagnostics
}

/// Whether the plan creates the mirror, or is known to change the source of a mirror that still reads from it.
fn has_new_source(plan: &ResourcePlan<MirrorModel>) -> bool {
    let Some(prior) = &plan.prior else { return true };
    if prior.has_ended() {
        return false;
    }

    // The prior source is null after an import that could not connect. That failure has an error of its own.
    let is_comparable = !prior.source.is_null() && plan.state.source.is_wholly_known();
    is_comparable && prior.spec().source != plan.state.spec().source
}

/// The error for a new or changed source whose secret the configuration lacks.
pub(super) fn missing_secret_error(plan: &ResourcePlan<MirrorModel>) -> Option<Diagnostic> {
    if !has_new_source(plan) {
        return None;
    }

    let config = &plan.config;
    let path = if config.sasl().is_some_and(|sasl| sasl.password_wo.is_null()) {
        source_path("sasl", "password_wo")
    } else if config.tls().is_some_and(|tls| tls.client_cert_pem.known().is_some() && tls.client_key_wo.is_null()) {
        source_path("tls", "client_key_wo")
    } else {
        return None;
    };

    let detail = format!("A new or changed source needs its secret. Set {path}.");
    Some(Diagnostic::error("A secret is needed", detail).at(path))
}

pub(super) fn deletion_protection_error(prior: &MirrorModel) -> Option<Diagnostic> {
    let is_protected = prior.deletion_protection.is_true() && !prior.is_deleted();
    if !is_protected {
        return None;
    }

    let detail = format!(
        "Mirror {:?} has deletion_protection on, so nothing may destroy or replace it: its topics would become \
         writable as they are, and could not be mirrored again. To delete it, set deletion_protection = false, \
         apply, and then remove it.",
        prior.name.text()
    );
    Some(Diagnostic::error("The mirror is protected from deletion", detail))
}

/// Warns that a change has no effect, because the mirror has ended: it was promoted, failed over or deleted.
pub(super) fn ended_warning(plan: &ResourcePlan<MirrorModel>) -> Option<Diagnostic> {
    let prior = plan.prior.as_ref()?;
    let is_replacement = !plan.requires_replace.is_empty();
    if is_replacement || !prior.has_ended() {
        return None;
    }

    // A change of the protection alone needs no warning.
    let planned = MirrorModel { deletion_protection: prior.deletion_protection.clone(), ..plan.state.clone() };
    if planned.spec() == prior.spec() && planned.paused == prior.paused {
        return None;
    }

    let name = prior.name.text();
    let state = prior.state.text();
    let detail = format!(
        "The state of mirror {name:?} is {state}, so this change copies nothing. To copy again, create a new mirror."
    );
    Some(Diagnostic::warning("The mirror has ended", detail))
}

pub(super) fn deleted_warning(name: &str) -> Diagnostic {
    let detail = format!(
        "Mirror {name:?} no longer exists, and its topics are writable. It is not created again, because applications \
         may have moved to this cluster. Remove the resource, or apply with -replace to create it."
    );
    Diagnostic::warning("The mirror was deleted outside Terraform", detail)
}

/// `status` is the response to the deletion of a mirror.
pub(super) fn left_login_warning(status: &MirrorStatus) -> Diagnostic {
    Diagnostic::warning(
        format!("The login of mirror {:?} is left at its source", status.name),
        status.warnings.join("\n"),
    )
}

/// A warning that lists a mirror's error, its warnings and the problems of its topics. A mirror in a final state gets none.
pub(super) fn status_warning(status: &MirrorStatus) -> Option<Diagnostic> {
    let mut problems = Vec::new();
    if let Some(error) = &status.error {
        problems.push(error.clone());
    }
    problems.extend(status.warnings.iter().cloned());
    problems.extend(status.topics.iter().filter_map(topic_problem));
    if problems.is_empty() || status.state.is_final() {
        return None;
    }

    problems.truncate(MAX_WARNING_PROBLEMS);
    let detail = format!("{}\n\nSee `lockgate mirror status {}`.", problems.join("\n"), status.name);
    Some(Diagnostic::warning(format!("Mirror {:?} needs attention", status.name), detail))
}

fn topic_problem(topic: &MirrorTopicStatus) -> Option<String> {
    if matches!(topic.state, MirrorState::Stopped | MirrorState::Skipped) {
        return Some(format!(
            "{} is {}: {}",
            topic.name,
            topic.state.name(),
            topic.reason.as_deref().unwrap_or_default()
        ));
    }
    let diverged_copy = topic.diverged.as_ref()?;
    Some(format!("{} has diverged from the source's topic, which is copied to {}", diverged_copy.name, topic.name))
}
