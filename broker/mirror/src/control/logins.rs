//! A mirror's *own login*: a user at a Lockgate source that has only the rights which the mirror needs, and ends with it.
//!
//! 1. The request that creates or changes the mirror brings an administrator's login. [`create`] uses it once, and it is not stored.
//! 2. When the mirror ends, it keeps its secrets until the controller has tried once to [`delete`] the login with them.
//! 3. The source carries that out with [`deletion_records`].

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::copied_access::AccessItem;
use lockgate_catalog::mirrors::Mirror;
use lockgate_catalog::{CatalogImage, CatalogRecord, ScramMechanism};
use lockgate_common::names::MIRROR_LOGIN_PREFIX;
use lockgate_extensions::{MirrorSecrets, MirrorStatus};
use lockgate_services::Services;
use lockgate_services::control::ControlError;
use lockgate_services::mirrors::access::is_own_login_of_mirror;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::transitions::{Decision, is_ending};
use super::validate::{self, invalid};
use super::{limits, refusal, rights, store};
use crate::follow::{AccessFollower, Mode};

/// The random suffix tells apart mirrors of the same name in different clusters.
const NAME_SUFFIX_DIGITS: usize = 8;

/// Creates a login at the source with the one that `mirror` has, and returns the mirror with the new login in its place.
/// Returns `None` unless the source is a Lockgate cluster, because no other lets a login delete itself.
pub(super) async fn create(services: &Services, mirror: &Mirror) -> Result<Option<Mirror>, ControlError> {
    let as_administrator = validate::source(&services.config, mirror)?;
    let mut new_mirror = mirror.clone();
    let Some(sasl) = new_mirror.spec.source.sasl.as_mut().filter(|sasl| sasl.token_endpoint.is_none()) else {
        return Err(invalid("a mirror's own login can only be created with a user and a password"));
    };
    if !as_administrator.is_lockgate().await.map_err(invalid)? {
        return Ok(None);
    }

    let user = format!("{MIRROR_LOGIN_PREFIX}{}-{}", mirror.name, &random_hex()[..NAME_SUFFIX_DIGITS]);
    let password = random_hex() + random_hex().as_str();
    let mechanism = if sasl.mechanism == "SCRAM-SHA-256" { ScramMechanism::Sha256 } else { ScramMechanism::Sha512 };
    sasl.username.clone_from(&user);
    new_mirror.secrets.password = Some(password.as_str().into());

    let failure = |reason: &str| {
        invalid(format!(
            "cannot create the mirror's own login at the source: {}. That needs Alter on the cluster there; or name an \
             existing user with --source-sasl-username",
            reason.trim_end_matches('.')
        ))
    };
    match as_administrator.create_user(&user, mechanism, &password).await {
        Ok(()) => {}
        Err(error) if error.code() == Some(ResponseError::ClusterAuthorizationFailed) => {
            return Err(failure("it is not allowed"));
        }
        // After any other error, the user may exist.
        Err(error) => return Err(abandon(services, &new_mirror, failure(&error.to_string())).await),
    }

    let result = match as_administrator.create_acls(&rights::needed_acls(&mirror.spec, &user)).await {
        Ok(()) => wait_until_usable(services, &new_mirror).await,
        Err(error) => Err(error.to_string()),
    };
    match result {
        Ok(()) => Ok(Some(new_mirror)),
        Err(reason) => Err(abandon(services, &new_mirror, failure(&reason)).await),
    }
}

/// 32 digits, with 122 bits from the system's random source.
fn random_hex() -> String {
    Uuid::new_v4().simple().to_string()
}

/// The source's other brokers learn of a new user and its ACLs a moment later.
async fn wait_until_usable(services: &Services, mirror: &Mirror) -> Result<(), String> {
    let deadline = Instant::now() + limits::LOGIN_TIMEOUT;
    loop {
        let result = try_login(services, mirror).await;
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        sleep(limits::PROMOTE_INTERVAL).await;
    }
}

async fn try_login(services: &Services, mirror: &Mirror) -> Result<(), String> {
    let source = validate::source(&services.config, mirror).map_err(|error| error.reason)?;
    source.cluster_metadata().await.map_err(|error| error.to_string())?;

    let findings = AccessFollower::default().follow(services, mirror, &source, Mode::DryRun).await;
    match findings.map_err(|error| error.to_string())?.problems.pop() {
        Some(problem) => Err(problem.message),
        None => Ok(()),
    }
}

/// Deletes the new login of a request that has failed with `error`. Returns that error, which names the login if it is left.
pub(super) async fn abandon(services: &Services, mirror: &Mirror, mut error: ControlError) -> ControlError {
    if let Some(warning) = delete(services, mirror).await {
        error.reason = format!("{}; {warning}", error.reason);
    }
    error
}

/// Deletes the login of a stored mirror that no longer needs it. Returns a warning if the login is left.
pub(super) async fn retire(services: &Services, mirror: &Mirror) -> Option<String> {
    let user = mirror.own_login()?;
    let image = services.cluster.catalog.image();
    if image.restored.as_ref().is_some_and(|restored| restored.at_ms > mirror.created_ms) {
        return Some(left_warning(user, "this cluster is a restored one, and its original may still use that login"));
    }
    delete(services, mirror).await
}

async fn delete(services: &Services, mirror: &Mirror) -> Option<String> {
    let user = mirror.own_login()?;
    let deletion = async {
        let source = validate::source(&services.config, mirror).map_err(|error| error.reason)?;
        source.delete_own_login().await.map_err(|error| error.to_string())
    };
    let reason = match timeout(limits::LOGIN_TIMEOUT, deletion).await {
        Ok(Ok(())) => return None,
        Ok(Err(reason)) => reason,
        Err(_) => format!("the source did not answer within {} s", limits::LOGIN_TIMEOUT.as_secs()),
    };

    tracing::warn!(mirror = %mirror.name, user, %reason, "mirror's login not deleted at the source");
    Some(left_warning(user, reason.trim_end_matches('.')))
}

fn left_warning(user: &str, reason: &str) -> String {
    format!(
        "the mirror's login {user} was not deleted at the source ({reason}); run there `lockgate user delete {user}` and \
         `lockgate acl delete --principal User:{user}`"
    )
}

/// Whether the mirror has ended, and the deletion of its login has not been tried yet.
pub(super) fn is_deleting(mirror: &Mirror) -> bool {
    is_ending(mirror.state) && mirror.own_login().is_some() && mirror.secrets.password.is_some()
}

/// Adds to the status of an ended mirror that its login still exists, if it does.
pub(super) fn add_to_status(mirror: &Mirror, status: &mut MirrorStatus) {
    if is_deleting(mirror)
        && let Some(user) = mirror.own_login()
    {
        status.is_deleting_login = true;
        status.warnings.push(format!("the mirror's login {user} is not deleted at the source yet"));
    }
    status.warnings.extend(mirror.left_login_warning.clone());
}

/// Deletes the logins of the mirrors that end, while this broker is the controller. A failover does not wait for it.
pub(super) async fn run(services: &Services) {
    let catalog = &services.cluster.catalog;
    let mut versions = catalog.watch();
    loop {
        versions.mark_unchanged();
        let image = catalog.image();
        let mut deletions = Vec::new();
        for mirror in image.mirrors.values() {
            if catalog.leads() && is_deleting(mirror) {
                deletions.push(retire_and_forget(services, mirror));
            }
        }
        join_all(deletions).await;

        if versions.changed().await.is_err() {
            return;
        }
    }
}

/// Removes the secrets even if the login is left, so that it cannot be used.
async fn retire_and_forget(services: &Services, mirror: &Mirror) {
    let warning = retire(services, mirror).await;
    while services.cluster.catalog.leads() {
        let result = store(services, |image| match image.mirror_by_id(mirror.id) {
            Some(current) => {
                let secrets = MirrorSecrets::default();
                vec![Mirror { secrets, left_login_warning: warning.clone(), ..Mirror::clone(current) }.into_record()]
            }
            None => Vec::new(),
        })
        .await;
        if result.is_ok() {
            return;
        }
        sleep(limits::FAILOVER_RETRY).await;
    }
}

/// At the source: the records that delete the caller's user and ACLs.
pub(super) fn deletion_records(image: &CatalogImage, access: &Access) -> Decision {
    if !is_own_login_of_mirror(access) {
        return Err(refusal(ResponseError::ClusterAuthorizationFailed, "only a mirror's own login may delete itself"));
    }

    let principal = &access.session().principal;
    let mut records = AccessItem::User(principal.name().to_owned()).removal(image);
    let principal_text = principal.to_string();
    for acl in image.acls.iter().filter(|acl| acl.principal == principal_text) {
        records.push(CatalogRecord::AclDeleted(acl.as_ref().clone()));
    }
    Ok(records)
}
