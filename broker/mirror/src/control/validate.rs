//! Checks new and changed mirrors, without contacting their source.

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;
use lockgate_catalog::mirrors::{Mirror, TopicMirrorState};
use lockgate_config::Config;
use lockgate_extensions::{MirrorSecrets, MirrorSpec};
use lockgate_services::control::ControlError;

use super::transitions::{PROMOTION_SEALED, active_topics, is_ending};
use super::{limits, logins, refusal, rights};
use crate::follow;
use crate::source::{Source, printable};

pub(super) fn invalid(reason: impl ToString) -> ControlError {
    refusal(ResponseError::InvalidRequest, reason.to_string())
}

/// Checks that the name is valid and free, and that the cluster may have another mirror.
pub(super) fn new_name(image: &CatalogImage, name: &str) -> Result<(), ControlError> {
    let has_valid_characters = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if !(1..=limits::NAME_BYTES).contains(&name.len()) || !has_valid_characters {
        return Err(invalid(format!(
            "invalid mirror name '{}': use 1 to {} letters, digits, '.', '_' and '-'",
            printable(name),
            limits::NAME_BYTES
        )));
    }

    if image.mirrors.contains_key(name) {
        return Err(refusal(ResponseError::DuplicateResource, format!("mirror '{name}' already exists")));
    }
    if image.mirrors.len() >= limits::MIRRORS {
        let reason = format!("mirror limit reached: the limit is {}; delete mirrors that have ended", limits::MIRRORS);
        return Err(refusal(ResponseError::PolicyViolation, reason));
    }
    Ok(())
}

pub(super) fn spec(spec: &MirrorSpec, secrets: &MirrorSecrets) -> Result<(), ControlError> {
    // Settings that cannot be serialized are refused as too large.
    let bytes = serde_json::to_vec(&(spec, secrets)).map_or(usize::MAX, |json| json.len());
    if bytes > limits::SPEC_BYTES {
        return Err(invalid(format!(
            "the mirror's settings have {bytes} bytes, and the limit is {}; use patterns, or fewer certificates",
            limits::SPEC_BYTES
        )));
    }

    if spec.max_bytes_per_second == Some(0) {
        return Err(invalid("`max_bytes_per_second` must be at least 1; omit it for no limit, or pause the mirror"));
    }
    if spec.stop_at_ms.is_some_and(|at_ms| at_ms < 0) {
        return Err(invalid("`stop_at_ms` must not be before 1970"));
    }
    follow::validate_spec(spec).map_err(invalid)
}

/// A client for a mirror's source. No connection is opened yet. A mirror that is being created accepts any cluster id.
pub(super) fn source(config: &Config, mirror: &Mirror) -> Result<Source, ControlError> {
    let cluster_id = if mirror.source_cluster_id.is_empty() { None } else { Some(mirror.source_cluster_id.as_str()) };
    Source::new(&mirror.spec.source, &mirror.secrets, &config.mirror_credentials, cluster_id).map_err(invalid)
}

/// The mirror with a new spec, if that change is allowed.
pub(super) fn updated(
    image: &CatalogImage,
    mirror: &Mirror,
    spec: &MirrorSpec,
    given_secrets: &MirrorSecrets,
    now_ms: i64,
) -> Result<Mirror, ControlError> {
    let mut new_mirror = Mirror { spec: spec.clone(), ..mirror.clone() };
    // A mirror that is failing over or has ended never reads its source again, so there is nothing to check.
    if is_ending(mirror.state) {
        // The stored secret is about to be sent once more, and has to go to the source that it is for.
        if logins::is_deleting(mirror) && spec.source != mirror.spec.source {
            return Err(invalid(format!("mirror '{}' is deleting its login at the source; try again", mirror.name)));
        }
        return Ok(new_mirror);
    }

    new_mirror.secrets = updated_secrets(mirror, spec, given_secrets)?;
    check_stop_change(image, mirror, spec, now_ms)?;
    check_no_topic_dropped(image, mirror, spec)?;

    if let Some(user) = mirror.own_login()
        && new_mirror.own_login() == Some(user)
        && !rights::suffices(&mirror.spec, spec)
    {
        return Err(invalid(format!(
            "this change needs more rights at the source than the mirror's login {user} has; add --from with the source's \
             URL, which replaces the login"
        )));
    }

    // Removing the last group from the selection says that none is wanted.
    new_mirror.no_groups = spec.groups.is_empty() && (mirror.no_groups || !mirror.spec.groups.is_empty());

    // A released topic that the spec no longer selects is taken off the list, so that selecting it later copies it again.
    new_mirror.released.retain(|name| follow::selects(spec, name));
    Ok(new_mirror)
}

/// Fills in the secrets that were not given again. A stored secret is only ever sent to the source for which it was given.
fn updated_secrets(
    mirror: &Mirror,
    spec: &MirrorSpec,
    given_secrets: &MirrorSecrets,
) -> Result<MirrorSecrets, ControlError> {
    let source = &spec.source;
    let mut secrets = given_secrets.clone();
    if *source == mirror.spec.source {
        secrets.password = given_secrets.password.clone().or_else(|| mirror.secrets.password.clone());
        secrets.client_key = given_secrets.client_key.clone().or_else(|| mirror.secrets.client_key.clone());
    }

    let has_certificate = source.tls.as_ref().is_some_and(|tls| tls.client_certificate.is_some());
    let lacks_password = source.sasl.is_some() && secrets.password.is_none();
    let lacks_client_key = has_certificate && secrets.client_key.is_none();
    if lacks_password || lacks_client_key {
        let secret = if lacks_password { "password or client secret" } else { "client key" };
        return Err(invalid(format!("a change of the source of mirror '{}' needs the {secret} again", mirror.name)));
    }
    Ok(secrets)
}

/// Refuses a change of the mirror's stop that may contradict the records copied so far.
fn check_stop_change(
    image: &CatalogImage,
    mirror: &Mirror,
    spec: &MirrorSpec,
    now_ms: i64,
) -> Result<(), ControlError> {
    if let Some(new_stop_ms) = spec.stop_at_ms
        && new_stop_ms < now_ms
        && mirror.spec.stop_at_ms.is_none_or(|old_stop_ms| new_stop_ms < old_stop_ms)
    {
        return Err(invalid(
            "`stop_at_ms` cannot move into the past: later records may be copied already; create a new mirror",
        ));
    }

    // Transactions that were left out because they commit after the old stop cannot be added later.
    let has_omitted_transactions = active_topics(image, mirror).any(|(_, origin)| origin.history.omits_transactions);
    let changes_time = spec.stop_at_ms != mirror.spec.stop_at_ms;
    let changes_offsets = spec.stop_at_offsets != mirror.spec.stop_at_offsets;
    if changes_offsets || (changes_time && has_omitted_transactions) {
        return Err(invalid(
            "the stop cannot change: the copies may have gaps or records that another one would not; create a new mirror",
        ));
    }
    Ok(())
}

/// Refuses a spec that no longer selects a topic which the mirror is still copying or promoting.
fn check_no_topic_dropped(image: &CatalogImage, mirror: &Mirror, spec: &MirrorSpec) -> Result<(), ControlError> {
    for (topic, origin) in active_topics(image, mirror) {
        // Two states count although nothing is fetched in them: adopting, and sealed for a promotion.
        let is_adopting = matches!(origin.state, TopicMirrorState::Adopting { .. });
        let is_followed = origin.state.is_mirrored() || is_adopting || origin.state == PROMOTION_SEALED;
        if is_followed && !follow::selects(spec, &origin.source_name) {
            let reason = format!(
                "this change would drop topic '{}' from the mirror; promote it or fail it over first",
                topic.name
            );
            return Err(refusal(ResponseError::PolicyViolation, reason));
        }
    }
    Ok(())
}
