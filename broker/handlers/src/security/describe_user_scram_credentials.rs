//! DescribeUserScramCredentials: the SCRAM mechanisms of users, without their secrets. With [`LOCKGATE_TAG`], each
//! credential also has its [`CredentialDetails`].

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::{CatalogImage, UserCredentials};
use lockgate_extensions::{CredentialDetails, LOCKGATE_TAG};
use lockgate_services::Services;
use lockgate_services::access::users::can_keep_previous_password;

use crate::{RequestContext, RequestHandler};

/// The memory of a credential's details without the salt. Most of it is the node of the map of tagged fields.
const DETAILS_BYTES: usize = 512;

impl RequestHandler for DescribeUserScramCredentialsRequest {
    async fn handle(
        _services: &Services,
        _context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> DescribeUserScramCredentialsResponse {
        let AuthorizedRequest { request, access, .. } = request;
        let image = access.image();
        let with_details = request.unknown_tagged_fields.contains_key(&LOCKGATE_TAG);

        // Both no list and an empty list mean all users.
        let requested_users = request.users.unwrap_or_default();
        let mut results: Vec<_> = if requested_users.is_empty() {
            image.users.iter().map(|(name, user)| user_result(name.clone().into(), user)).collect()
        } else {
            let mut mentions: BTreeMap<StrBytes, usize> = BTreeMap::new();
            for user in requested_users {
                *mentions.entry(user.name).or_default() += 1;
            }
            mentions.into_iter().map(|(name, count)| describe_user(image, name, count)).collect()
        };
        if with_details {
            for result in &mut results {
                add_details(image, result);
            }
        }

        DescribeUserScramCredentialsResponse::default().with_error_message(None).with_results(results)
    }

    fn answer_bytes(_: &Services, _: &RequestContext, request: &AuthorizedRequest<Self>) -> usize {
        let AuthorizedRequest { request, access, .. } = request;
        let users = &access.image().users;
        let with_details = request.unknown_tagged_fields.contains_key(&LOCKGATE_TAG);
        let user_bytes = |name: &str, user: &UserCredentials| {
            let mut bytes = size_of::<DescribeUserScramCredentialsResult>() + name.len();
            for credential in user.values() {
                bytes += size_of::<CredentialInfo>();
                if with_details {
                    // The salt is sent as text.
                    bytes += DETAILS_BYTES + 2 * credential.salt.len();
                }
            }
            bytes
        };

        match request.users.as_deref() {
            None | Some([]) => users.iter().map(|(name, user)| user_bytes(name, user)).sum(),
            Some(named) => named.iter().filter_map(|user| Some(user_bytes(&user.name, users.get(&*user.name)?))).sum(),
        }
    }

    fn refuse(
        refusal: AuthorizationError,
        _request: &Self,
        _context: &RequestContext,
    ) -> DescribeUserScramCredentialsResponse {
        DescribeUserScramCredentialsResponse::default()
            .with_error_code(refusal.0.code())
            .with_error_message(Some(refusal.0.to_string().into()))
    }
}

fn describe_user(image: &CatalogImage, name: StrBytes, mentions: usize) -> DescribeUserScramCredentialsResult {
    let failed = |error: ResponseError, message: String| {
        let result = DescribeUserScramCredentialsResult::default().with_user(name.clone());
        result.with_error_code(error.code()).with_error_message(Some(message.into()))
    };

    if mentions > 1 {
        let message = format!("Cannot describe SCRAM credentials for the same user twice in a single request: {name}");
        return failed(ResponseError::DuplicateResource, message);
    }

    match image.users.get(&*name) {
        Some(user) => user_result(name, user),
        None => {
            let message = format!("Attempt to describe a user credential that does not exist: {name}");
            failed(ResponseError::ResourceNotFound, message)
        }
    }
}

fn user_result(name: StrBytes, user: &UserCredentials) -> DescribeUserScramCredentialsResult {
    let infos = user.iter().map(|(mechanism, credential)| {
        CredentialInfo::default().with_mechanism(*mechanism as i8).with_iterations(credential.iterations as i32)
    });
    let result = DescribeUserScramCredentialsResult::default().with_user(name).with_error_message(None);
    result.with_credential_infos(infos.collect())
}

fn add_details(image: &CatalogImage, result: &mut DescribeUserScramCredentialsResult) {
    let Some(credentials) = image.users.get(result.user.as_str()) else { return };
    for (info, credential) in result.credential_infos.iter_mut().zip(credentials.values()) {
        let details = CredentialDetails {
            has_previous_password: credential.previous.is_some(),
            can_keep_previous_password: can_keep_previous_password(image),
            salt: credential.salt.clone(),
        };
        info.unknown_tagged_fields.insert(LOCKGATE_TAG, details.encode().into());
    }
}

#[cfg(test)]
mod tests {
    use lockgate_catalog::{CatalogRecord, ScramCredential, ScramMechanism};

    use super::*;

    #[test]
    fn existing_missing_and_duplicate_users_have_different_results() {
        let mut image = CatalogImage::default();
        for mechanism in [ScramMechanism::Sha256, ScramMechanism::Sha512] {
            let credential = ScramCredential::from_salted(mechanism, b"salted", b"salt".to_vec(), 4096);
            image.apply(&CatalogRecord::UserCredential { user: "alice".to_owned(), mechanism, credential });
        }
        let alice = describe_user(&image, "alice".into(), 1);
        let infos: Vec<_> = alice.credential_infos.iter().map(|info| (info.mechanism, info.iterations)).collect();
        assert_eq!((alice.error_code, infos), (0, vec![(1, 4096), (2, 4096)]));
        assert_eq!(describe_user(&image, "bob".into(), 1).error_code, ResponseError::ResourceNotFound.code());
        assert_eq!(describe_user(&image, "alice".into(), 2).error_code, ResponseError::DuplicateResource.code());
    }
}
