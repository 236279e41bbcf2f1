//! The commands that compare passwords and remove previous ones.

use std::collections::BTreeSet;

use lockgate_auth::Access;
use lockgate_auth::sasl::FAILURE_DELAY;
use lockgate_catalog::{CatalogImage, CatalogRecord, ScramCredential, ScramMechanism};
use lockgate_extensions::{CredentialName, PasswordAge, PasswordCheck, RemovePreviousPasswordsRequest};

use crate::Services;
use crate::control::{ControlError, invalid};

fn find<'a>(image: &'a CatalogImage, name: &CredentialName) -> Option<(ScramMechanism, &'a ScramCredential)> {
    let mechanism = ScramMechanism::from_code(name.mechanism)?;
    Some((mechanism, image.users.get(&name.user)?.get(&mechanism)?))
}

/// Tells for each password which one of its credential it is. As with a login, a request has one guess for a credential, is audited,
/// and gets its answer late if a guess is wrong.
pub async fn compare(access: &Access, check: PasswordCheck) -> Result<Vec<Option<PasswordAge>>, ControlError> {
    let mut seen_credentials = BTreeSet::new();
    let mut ages = Vec::new();
    for password in &check.passwords {
        if !seen_credentials.insert(&password.credential) {
            return Err(invalid("a request may compare only one password with each credential".to_owned()));
        }
        let credential = find(access.image(), &password.credential);
        ages.push(credential.and_then(|(_, credential)| credential.age_of_key(&password.stored_key)));
    }

    access.audit().log_read(access.session(), "ComparePasswords");
    if ages.contains(&None) {
        tokio::time::sleep(FAILURE_DELAY).await;
    }
    Ok(ages)
}

/// Removes the previous passwords in one change of the catalog, which ends their sessions.
pub async fn remove_previous(
    services: &Services,
    access: &Access,
    request: RemovePreviousPasswordsRequest,
) -> Result<(), ControlError> {
    let names = BTreeSet::from_iter(request.credentials);
    let known_names = names.iter().filter(|name| find(access.image(), name).is_some());
    let users = BTreeSet::from_iter(known_names.map(|name| name.user.as_str()));
    let mut audit_entries = Vec::new();
    for user in users {
        audit_entries.push(services.audit().begin(access.session(), "RemovePreviousPassword", format!("User:{user}")));
    }

    let change = services.cluster.catalog.change::<(), ControlError>(|image| {
        let mut records = Vec::new();
        for name in &names {
            if let Some((mechanism, credential)) = find(image, name)
                && credential.previous.is_some()
            {
                let credential = ScramCredential { previous: None, ..credential.clone() };
                records.push(CatalogRecord::UserCredential { user: name.user.clone(), mechanism, credential });
            }
        }
        Ok((records, ()))
    });
    let result = change.await.map_err(ControlError::from);

    for entry in audit_entries {
        entry.end(result.as_ref().err().map(|error| error.code));
    }
    result
}
