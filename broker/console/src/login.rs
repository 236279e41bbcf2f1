//! How long a login is valid: as long as the password, token or certificate that it was made with.

use lockgate_auth::{Principal, Proof};
use lockgate_service::Services;

use super::PageError;

/// Fails if the principal could not log in again with the same credential.
pub(super) fn check(services: &Services, principal: &Principal) -> Result<(), PageError> {
    let image = services.cluster.catalog.image();
    let reason = match principal.proof() {
        Some(proof) if proof.is_valid(image.users.get(principal.name()), services.clock.now_ms()) => return Ok(()),
        None if *principal == Principal::anonymous() => return Ok(()),
        None => "it was not authenticated by this broker",
        Some(Proof::Password(_)) => "the password was changed, or the user was deleted",
        Some(Proof::Token { .. }) => "the token has expired",
        Some(Proof::Certificate { .. }) => "the certificate has expired",
    };
    Err(PageError::new(401, format!("The session of {principal} has ended: {reason}. Run lockgate console again.")))
}
