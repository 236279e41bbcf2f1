//! AlterUserScramCredentials: creates, replaces and deletes credentials in one catalog change. A user with an error keeps all
//! credentials; the others change. An upsertion with [`LOCKGATE_TAG`] may create a credential, but not replace one. One with
//! [`PasswordOptions`] lets the broker recognize a password that the user has already, and may keep the previous one.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::acl::Operation;
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError, ScramCredential, ScramMechanism, UserCredentials};
use lockgate_extensions::{LOCKGATE_TAG, PASSWORD_OPTIONS_TAG, PasswordChange, PasswordOptions};
use lockgate_services::Services;
use lockgate_services::access::users::{
    MAX_ITERATIONS, MAX_NAME, MAX_SALT, MAX_USERS, MIN_ITERATIONS, can_keep_previous_password,
};

use crate::{RequestContext, RequestHandler};

type CredentialError = (ResponseError, String);
/// The catalog records of each user in the request, or the error.
type UserChanges = BTreeMap<StrBytes, Result<Vec<CatalogRecord>, CredentialError>>;

struct Alteration<'a> {
    user: &'a StrBytes,
    mechanism: i8,
    /// The catalog record that makes the change, or why the change is invalid.
    record: Result<CatalogRecord, CredentialError>,
}

impl RequestHandler for AlterUserScramCredentialsRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> AlterUserScramCredentialsResponse {
        let AuthorizedRequest { request, access: _access, .. } = request;
        let catalog_change = services.cluster.catalog.change::<_, Infallible>(|image| {
            let mut records = Vec::new();
            let mut results = Vec::new();
            for (user, change) in decide(image, &request) {
                match change {
                    Ok(user_records) => {
                        records.extend(user_records);
                        results.push(result(user, None));
                    }
                    Err(failure) => results.push(result(user, Some(failure))),
                }
            }
            Ok((records, results))
        });

        let results = match catalog_change.await {
            Ok(results) => results,
            Err(ChangeError::Catalog(error)) => {
                users(&request).into_iter().map(|user| result(user, Some((error.code(), error.to_string())))).collect()
            }
        };

        let upserted_users: BTreeSet<_> = request.upsertions.iter().map(|upsertion| &upsertion.name).collect();
        let keeping_upsertions = request.upsertions.iter().filter(|upsertion| keeps_previous(upsertion));
        let keeping_users: BTreeSet<_> = keeping_upsertions.map(|upsertion| &upsertion.name).collect();
        for result in &results {
            let operation = if keeping_users.contains(&result.user) {
                "SetCredentialsKeepingPrevious"
            } else if upserted_users.contains(&result.user) {
                "SetCredentials"
            } else {
                "DeleteCredentials"
            };
            let error = ResponseError::try_from_code(result.error_code);
            services.audit().log_result(&context.session, operation, &format!("User:{}", result.user.as_str()), error);
        }

        AlterUserScramCredentialsResponse::default().with_results(results)
    }

    fn refuse(
        refusal: AuthorizationError,
        request: &Self,
        context: &RequestContext,
    ) -> AlterUserScramCredentialsResponse {
        let message = context.session.missing_right_on_cluster(Operation::Alter);
        let results = users(request).into_iter().map(|user| result(user, Some((refusal.0, message.clone()))));
        AlterUserScramCredentialsResponse::default().with_results(results.collect())
    }
}

fn users(request: &AlterUserScramCredentialsRequest) -> BTreeSet<StrBytes> {
    let names = request.deletions.iter().map(|deletion| deletion.name.clone());
    names.chain(request.upsertions.iter().map(|upsertion| upsertion.name.clone())).collect()
}

fn result(user: StrBytes, failure: Option<CredentialError>) -> AlterUserScramCredentialsResult {
    let result = AlterUserScramCredentialsResult::default().with_user(user).with_error_message(None);
    match failure {
        None => result,
        Some((error, message)) => result.with_error_code(error.code()).with_error_message(Some(message.into())),
    }
}

/// Validates each deletion and upsertion, and groups their records by user.
fn decide(image: &CatalogImage, request: &AlterUserScramCredentialsRequest) -> UserChanges {
    let deletions = request.deletions.iter().map(|deletion| Alteration {
        user: &deletion.name,
        mechanism: deletion.mechanism,
        record: delete(image, deletion),
    });
    let upsertions = request.upsertions.iter().map(|upsertion| Alteration {
        user: &upsertion.name,
        mechanism: upsertion.mechanism,
        record: upsert(image, upsertion),
    });

    let mut changes = UserChanges::new();
    let mut seen_credentials = BTreeSet::new();
    let mut user_count = image.users.len();
    for Alteration { user, mechanism, record } in deletions.chain(upsertions) {
        let is_new_user = !image.users.contains_key(user.as_str()) && !changes.contains_key(user);
        let is_first_mention = seen_credentials.insert((user, mechanism));
        let adds_user = is_first_mention && is_new_user && record.is_ok();

        let outcome = if !is_first_mention {
            Err(duplicate())
        } else if adds_user && user_count >= MAX_USERS {
            Err(too_many_users())
        } else {
            record
        };
        if adds_user && outcome.is_ok() {
            user_count += 1;
        }
        add_outcome(&mut changes, user, outcome);
    }

    for (user, change) in &mut changes {
        if change.as_ref().is_ok_and(|records| adds_mechanism_beside_previous_password(image, user, records)) {
            let message = "A mechanism cannot be added while a previous password is kept, because that password would not work \
                           with it. Add it after the previous password is removed.";
            *change = Err((ResponseError::UnacceptableCredential, message.to_owned()));
        }
    }
    changes
}

/// PLAIN checks a user's strongest credential only, so a new one would lock out the clients with the previous password.
fn adds_mechanism_beside_previous_password(image: &CatalogImage, user: &str, records: &[CatalogRecord]) -> bool {
    let Some(before) = image.users.get(user) else { return false };
    let mut after = UserCredentials::clone(before);
    for record in records {
        match record {
            CatalogRecord::UserCredential { mechanism, credential, .. } => after.insert(*mechanism, credential.clone()),
            CatalogRecord::UserCredentialDeleted { mechanism, .. } => after.remove(mechanism),
            _ => None,
        };
    }

    let adds_mechanism = after.keys().any(|mechanism| !before.contains_key(mechanism));
    adds_mechanism && after.values().any(|credential| credential.previous.is_some())
}

/// Adds the outcome of one alteration. A user's first error replaces all of that user's records.
fn add_outcome(changes: &mut UserChanges, user: &StrBytes, outcome: Result<CatalogRecord, CredentialError>) {
    let change = changes.entry(user.clone()).or_insert_with(|| Ok(Vec::new()));
    let Ok(records) = change else { return };
    match outcome {
        Ok(record) => records.push(record),
        Err(failure) => *change = Err(failure),
    }
}

fn duplicate() -> CredentialError {
    (ResponseError::DuplicateResource, "A user credential cannot be altered twice in the same request".to_owned())
}

fn too_many_users() -> CredentialError {
    (ResponseError::PolicyViolation, format!("User limit reached: a cluster can have at most {MAX_USERS} users."))
}

fn mechanism_of(name: &str, code: i8) -> Result<ScramMechanism, CredentialError> {
    let unacceptable = |message: String| Err((ResponseError::UnacceptableCredential, message));
    if name.is_empty() {
        return unacceptable("Username must not be empty".to_owned());
    }
    if name.len() > MAX_NAME {
        return unacceptable(format!("The user name is longer than {MAX_NAME} bytes"));
    }

    ScramMechanism::from_code(code)
        .ok_or_else(|| (ResponseError::UnsupportedSaslMechanism, "Unknown SCRAM mechanism".to_owned()))
}

fn delete(image: &CatalogImage, deletion: &ScramCredentialDeletion) -> Result<CatalogRecord, CredentialError> {
    let mechanism = mechanism_of(&deletion.name, deletion.mechanism)?;
    let user = deletion.name.to_string();
    if image.users.get(&user).is_some_and(|credentials| credentials.contains_key(&mechanism)) {
        Ok(CatalogRecord::UserCredentialDeleted { user, mechanism })
    } else {
        Err((ResponseError::ResourceNotFound, "Attempt to delete a user credential that does not exist".to_owned()))
    }
}

fn upsert(image: &CatalogImage, upsertion: &ScramCredentialUpsertion) -> Result<CatalogRecord, CredentialError> {
    let mechanism = mechanism_of(&upsertion.name, upsertion.mechanism)?;
    let unacceptable = |message: String| Err((ResponseError::UnacceptableCredential, message));
    if upsertion.iterations < MIN_ITERATIONS {
        return unacceptable(format!("Too few iterations: the minimum is {MIN_ITERATIONS}"));
    }
    if upsertion.iterations > MAX_ITERATIONS {
        return unacceptable(format!("Too many iterations: the maximum is {MAX_ITERATIONS}"));
    }
    if upsertion.salt.is_empty() || upsertion.salt.len() > MAX_SALT {
        return unacceptable(format!("The salt must be 1 to {MAX_SALT} bytes long"));
    }
    if upsertion.salted_password.len() != mechanism.octets() {
        return unacceptable(format!(
            "The salted password must be {} bytes long for this mechanism",
            mechanism.octets()
        ));
    }

    let iterations = upsertion.iterations as u32;
    let salt = upsertion.salt.to_vec();
    let credential = ScramCredential::from_salted(mechanism, &upsertion.salted_password, salt, iterations);

    let may_only_create = upsertion.unknown_tagged_fields.contains_key(&LOCKGATE_TAG);
    let old_credential = image.users.get(upsertion.name.as_str()).and_then(|credentials| credentials.get(&mechanism));
    // An identical credential has the same salt, so it comes from an earlier attempt of this request, and is no conflict.
    if may_only_create && old_credential.is_some_and(|old_credential| *old_credential != credential) {
        return Err((
            ResponseError::DuplicateResource,
            "The user already has a password for this mechanism".to_owned(),
        ));
    }

    let credential = match old_credential {
        Some(old_credential) => replacement(image, old_credential, credential, password_options(upsertion)?)?,
        None => credential,
    };
    Ok(CatalogRecord::UserCredential { user: upsertion.name.to_string(), mechanism, credential })
}

fn password_options(upsertion: &ScramCredentialUpsertion) -> Result<Option<PasswordOptions>, CredentialError> {
    let Some(field) = upsertion.unknown_tagged_fields.get(&PASSWORD_OPTIONS_TAG) else { return Ok(None) };
    // The parser's message is dropped, because it could quote a key.
    serde_json::from_slice(field).map(Some).map_err(|_| {
        (ResponseError::InvalidRequest, format!("Tagged field {PASSWORD_OPTIONS_TAG} is not valid for this release"))
    })
}

fn keeps_previous(upsertion: &ScramCredentialUpsertion) -> bool {
    matches!(password_options(upsertion), Ok(Some(PasswordOptions { keep_previous: true, .. })))
}

/// The credential that takes the place of `old`, with the password of `new`.
fn replacement(
    image: &CatalogImage,
    old: &ScramCredential,
    new: ScramCredential,
    options: Option<PasswordOptions>,
) -> Result<ScramCredential, CredentialError> {
    // Kafka's tools send no options. Their password is recognized only if they happen to use the same salt.
    let options =
        options.unwrap_or_else(|| PasswordOptions { stored_key: new.stored_key.clone(), keep_previous: false });
    if options.keep_previous && !can_keep_previous_password(image) {
        let message = "A previous password can be kept only after the cluster's upgrade is finalized";
        return Err((ResponseError::UnsupportedVersion, message.to_owned()));
    }

    let change = PasswordChange {
        same_as: old.age_of_key(&options.stored_key),
        has_previous: old.previous.is_some(),
        keep_previous: options.keep_previous,
        changes_iterations: new.iterations != old.iterations,
    };
    old.changed_to(new, change).map_err(|reason| (ResponseError::UnacceptableCredential, reason.to_owned()))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn upsertion(user: &'static str) -> ScramCredentialUpsertion {
        ScramCredentialUpsertion::default()
            .with_name(user.into())
            .with_mechanism(ScramMechanism::Sha256 as i8)
            .with_iterations(4096)
            .with_salt(Bytes::from_static(b"salt"))
            .with_salted_password(vec![7; 32].into())
    }

    fn deletion(user: &'static str) -> ScramCredentialDeletion {
        ScramCredentialDeletion::default().with_name(user.into()).with_mechanism(ScramMechanism::Sha256 as i8)
    }

    fn request(
        deletions: Vec<ScramCredentialDeletion>,
        upsertions: Vec<ScramCredentialUpsertion>,
    ) -> AlterUserScramCredentialsRequest {
        AlterUserScramCredentialsRequest::default().with_deletions(deletions).with_upsertions(upsertions)
    }

    fn errors(changes: &UserChanges) -> Vec<(&str, Option<ResponseError>)> {
        changes.iter().map(|(user, change)| (user.as_str(), change.as_ref().err().map(|(error, _)| *error))).collect()
    }

    fn apply(image: &mut CatalogImage, changes: UserChanges) {
        for record in changes.into_values().flatten().flatten() {
            image.apply(&record);
        }
    }

    #[test]
    fn credentials_are_created_replaced_and_deleted() {
        let mut image = CatalogImage::default();
        let created = decide(&image, &request(vec![], vec![upsertion("alice")]));
        apply(&mut image, created);
        let stored = &image.users["alice"][&ScramMechanism::Sha256];
        assert_eq!(*stored, ScramCredential::from_salted(ScramMechanism::Sha256, &[7; 32], b"salt".to_vec(), 4096));
        let replaced = decide(&image, &request(vec![], vec![upsertion("alice").with_iterations(8192)]));
        apply(&mut image, replaced);
        assert_eq!(image.users["alice"][&ScramMechanism::Sha256].iterations, 8192);
        let deleted = decide(&image, &request(vec![deletion("alice")], vec![]));
        apply(&mut image, deleted);
        assert!(image.users.is_empty());
    }

    #[test]
    fn invalid_credentials_are_refused_with_kafkas_error() {
        use ResponseError::*;
        let cases = [
            (upsertion("u").with_iterations(4095), UnacceptableCredential),
            (upsertion("u").with_iterations(16385), UnacceptableCredential),
            (upsertion("u").with_iterations(-1), UnacceptableCredential),
            (upsertion("u").with_salt(Bytes::new()), UnacceptableCredential),
            (upsertion("u").with_salted_password(vec![7; 31].into()), UnacceptableCredential),
            (upsertion("u").with_mechanism(ScramMechanism::Sha512 as i8), UnacceptableCredential),
            (upsertion("u").with_mechanism(0), UnsupportedSaslMechanism),
            (upsertion("u").with_mechanism(3), UnsupportedSaslMechanism),
            (upsertion("").with_iterations(4096), UnacceptableCredential),
        ];
        for (upsertion, error) in cases {
            let changes = decide(&CatalogImage::default(), &request(vec![], vec![upsertion.clone()]));
            assert_eq!(errors(&changes), [(upsertion.name.as_str(), Some(error))], "{upsertion:?}");
        }
        for iterations in [4096, 16384] {
            assert!(upsert(&CatalogImage::default(), &upsertion("u").with_iterations(iterations)).is_ok());
        }
    }

    #[test]
    fn invalid_user_does_not_affect_others() {
        let wanted = request(vec![deletion("missing")], vec![upsertion("alice"), upsertion("bob"), upsertion("bob")]);
        let mut image = CatalogImage::default();
        let changes = decide(&image, &wanted);
        let expected = [
            ("alice", None),
            ("bob", Some(ResponseError::DuplicateResource)),
            ("missing", Some(ResponseError::ResourceNotFound)),
        ];
        assert_eq!(errors(&changes), expected);
        apply(&mut image, changes);
        assert_eq!(image.users.keys().collect::<Vec<_>>(), ["alice"]);
    }

    #[test]
    fn same_credential_twice_is_duplicate() {
        let mut image = CatalogImage::default();
        let created = decide(&image, &request(vec![], vec![upsertion("alice")]));
        apply(&mut image, created);
        let both = decide(&image, &request(vec![deletion("alice")], vec![upsertion("alice")]));
        assert_eq!(errors(&both), [("alice", Some(ResponseError::DuplicateResource))]);
        let other =
            upsertion("alice").with_mechanism(ScramMechanism::Sha512 as i8).with_salted_password(vec![7; 64].into());
        let moved = decide(&image, &request(vec![deletion("alice")], vec![other]));
        assert_eq!(errors(&moved), [("alice", None)]);
        apply(&mut image, moved);
        assert_eq!(image.users["alice"].keys().collect::<Vec<_>>(), [&ScramMechanism::Sha512]);
    }

    #[test]
    fn previous_password_is_kept_only_where_it_goes_on_working() {
        use ResponseError::*;
        let options = serde_json::json!(PasswordOptions { stored_key: Vec::new(), keep_previous: true }).to_string();
        let rotation = upsertion("alice")
            .with_salted_password(vec![8; 32].into())
            .with_unknown_tagged_field(PASSWORD_OPTIONS_TAG, options.into());
        let stronger = upsertion("alice").with_mechanism(2).with_salted_password(vec![7; 64].into());
        let error = |image: &CatalogImage, upsertions| errors(&decide(image, &request(vec![], upsertions)))[0].1;

        let mut image = CatalogImage::default();
        let created = decide(&image, &request(vec![], vec![upsertion("alice")]));
        apply(&mut image, created);
        assert_eq!(error(&image, vec![rotation.clone()]), Some(UnsupportedVersion));

        image.apply(&CatalogRecord::Format12);
        let malformed = rotation.clone().with_unknown_tagged_field(PASSWORD_OPTIONS_TAG, Bytes::from_static(b"{"));
        assert_eq!(error(&image, vec![malformed]), Some(InvalidRequest));
        for upsertions in [
            vec![rotation.clone().with_iterations(8192)],
            vec![rotation.clone().with_salt(Bytes::from_static(b"other"))],
            vec![rotation.clone(), stronger.clone()],
        ] {
            assert_eq!(error(&image, upsertions), Some(UnacceptableCredential));
        }

        let rotated = decide(&image, &request(vec![], vec![rotation]));
        apply(&mut image, rotated);
        assert!(image.users["alice"][&ScramMechanism::Sha256].previous.is_some());
        assert_eq!(error(&image, vec![stronger]), Some(UnacceptableCredential));
    }

    #[test]
    fn creation_does_not_replace_a_password() {
        let creation = |key| {
            let upsertion = upsertion("alice").with_salted_password(vec![key; 32].into());
            request(vec![], vec![upsertion.with_unknown_tagged_field(LOCKGATE_TAG, Bytes::new())])
        };
        let mut image = CatalogImage::default();
        let first = decide(&image, &creation(1));
        apply(&mut image, first);
        assert_eq!(errors(&decide(&image, &creation(1))), [("alice", None)]);
        assert_eq!(errors(&decide(&image, &creation(2))), [("alice", Some(ResponseError::DuplicateResource))]);
    }
}
