//! Users: their SCRAM credentials. A password is salted here and never leaves this machine.
//!
//! Lockgate tells the salt of a credential. With it, this client lets a broker recognize a password that the user has already, and
//! sets a new one beside the previous one.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use lockgate_extensions::{
    ClientsRequest, ClientsResponse, ComparedPassword, CredentialDetails, CredentialName, LOCKGATE_TAG,
    PASSWORD_OPTIONS_TAG, PasswordAge, PasswordChange, PasswordCheck, PasswordOptions, RemovePreviousPasswordsRequest,
};
use rand::Rng;
use serde::Serialize;

use super::client::{Admin, Api};
use super::names::str_bytes;
use crate::error::{Error, Result, check_code};
use crate::scram::ScramMechanism;
use lockgate_common::Secret;

/// The number of hash iterations that Kafka's own tools use. It is also the lowest that is accepted.
pub const DEFAULT_ITERATIONS: i32 = 4096;
/// Kafka's upper bound on the iterations, which a client has to compute at each login.
const MAX_ITERATIONS: i32 = 16_384;
const SALT_BYTES: usize = 32;

/// The protocol's codes of mechanisms.
fn mechanism_code(mechanism: ScramMechanism) -> i8 {
    match mechanism {
        ScramMechanism::Sha256 => 1,
        ScramMechanism::Sha512 => 2,
    }
}

fn decode_mechanism(code: i8) -> Option<ScramMechanism> {
    [ScramMechanism::Sha256, ScramMechanism::Sha512].into_iter().find(|mechanism| mechanism_code(*mechanism) == code)
}

/// Converts the credentials in a response, except those of mechanisms that this client does not know.
fn decode_credentials(infos: &[CredentialInfo]) -> Vec<ScramCredential> {
    let mut credentials = Vec::new();
    for info in infos {
        if let Some(mechanism) = decode_mechanism(info.mechanism) {
            let has_previous_password = decode_details(info).is_some_and(|details| details.has_previous_password);
            credentials.push(ScramCredential { mechanism, iterations: info.iterations, has_previous_password });
        }
    }
    credentials
}

fn decode_details(info: &CredentialInfo) -> Option<CredentialDetails> {
    CredentialDetails::decode(info.unknown_tagged_fields.get(&LOCKGATE_TAG)?)
}

fn credential_name(user: &str, mechanism: ScramMechanism) -> CredentialName {
    CredentialName { user: user.to_owned(), mechanism: mechanism_code(mechanism) }
}

/// What a broker reports of a credential that exists, as far as a change of its password needs it.
struct ExistingCredential {
    iterations: i32,
    /// `None` from a broker that does not tell them.
    details: Option<CredentialDetails>,
}

type ExistingCredentials = BTreeMap<CredentialName, ExistingCredential>;

/// What becomes of a password that is replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OldPassword {
    Ends,
    IsKept,
}

/// A credential, without its secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct ScramCredential {
    pub mechanism: ScramMechanism,
    pub iterations: i32,
    /// Whether the password before the last change is still valid.
    pub has_previous_password: bool,
}

impl ScramCredential {
    /// What setting a password does to this credential. `same_as` is the result of [`Admin::compare_passwords`].
    pub fn change(self, same_as: Option<PasswordAge>, iterations: i32, keep_previous: bool) -> PasswordChange {
        let changes_iterations = iterations != self.iterations;
        PasswordChange { same_as, has_previous: self.has_previous_password, keep_previous, changes_iterations }
    }
}

/// A password to set, for one mechanism.
#[derive(Clone, Debug)]
pub struct ScramUpsert {
    pub user: String,
    pub mechanism: ScramMechanism,
    pub iterations: i32,
    pub password: Secret,
}

impl ScramUpsert {
    /// Checks that a broker could accept it. If one upsert fails this check, [`Admin::alter_users`] sends none.
    pub fn check(&self) -> Result<()> {
        let user = &self.user;
        if user.is_empty() {
            return Err(Error::Settings("A user name must not be empty.".to_owned()));
        }
        if self.password.expose().is_empty() {
            return Err(Error::Settings(format!("The password of the user {user:?} must not be empty.")));
        }
        if !(DEFAULT_ITERATIONS..=MAX_ITERATIONS).contains(&self.iterations) {
            return Err(Error::Settings(format!(
                "The iterations of the user {user:?} must be between {DEFAULT_ITERATIONS} and {MAX_ITERATIONS}, not {}.",
                self.iterations
            )));
        }
        Ok(())
    }

    /// Hashes the password, which takes a while.
    fn salted(&self, salt: &[u8], iterations: i32) -> Vec<u8> {
        // The limit keeps a hostile broker from occupying this client.
        let iterations = iterations.clamp(DEFAULT_ITERATIONS, MAX_ITERATIONS).unsigned_abs();
        self.mechanism.salt_password(&self.password, salt, iterations)
    }

    fn credential_name(&self) -> CredentialName {
        credential_name(&self.user, self.mechanism)
    }
}

const DESCRIBE: Api = Api::repeatable("DescribeUserScramCredentials", 0..=0);
const ALTER: Api = Api::not_repeatable("AlterUserScramCredentials", 0..=0);
const COMPARE: Api = Api::repeatable("to compare passwords", 0..=1);
/// It is not repeated, because the second request could remove a password that was kept in between.
const REMOVE_PREVIOUS: Api = Api::not_repeatable("to remove previous passwords", 0..=1);

impl Admin {
    /// Describes the credentials of the named users, or of all users for `None`. The result for a user without credentials
    /// is an error: see [`crate::Error::is_not_found`].
    pub async fn describe_users(
        &self,
        users: Option<&[&str]>,
    ) -> Result<BTreeMap<String, Result<Vec<ScramCredential>>>> {
        let mut credentials_by_user = BTreeMap::new();
        for result in self.send_describe_users(users).await? {
            let credentials = check_code(result.error_code, result.error_message)
                .map(|()| decode_credentials(&result.credential_infos));
            credentials_by_user.insert(result.user.to_string(), credentials);
        }
        Ok(credentials_by_user)
    }

    async fn send_describe_users(&self, users: Option<&[&str]>) -> Result<Vec<DescribeUserScramCredentialsResult>> {
        let unique_names: BTreeSet<&str> = match users {
            Some([]) => return Ok(Vec::new()),
            // Brokers refuse a request that names a user twice.
            Some(names) => names.iter().copied().collect(),
            // In the request, an empty list means all users. A null list would too, but Apache Kafka never answers a null
            // list from a caller who may not describe users.
            None => BTreeSet::new(),
        };
        let user_names = unique_names.into_iter().map(|user| UserName::default().with_name(str_bytes(user))).collect();
        let mut request = DescribeUserScramCredentialsRequest::default().with_users(Some(user_names));
        if self.is_lockgate().await? {
            request.unknown_tagged_fields.insert(LOCKGATE_TAG, bytes::Bytes::new());
        }

        let response = self.call(DESCRIBE, &request).await?;
        check_code(response.error_code, response.error_message)?;
        Ok(response.results)
    }

    /// The credentials that the users of `upserts` have, read with one request.
    async fn existing_credentials(&self, upserts: &[ScramUpsert]) -> Result<ExistingCredentials> {
        let users: Vec<&str> = upserts.iter().map(|upsert| upsert.user.as_str()).collect();
        let mut existing = ExistingCredentials::new();
        for result in self.send_describe_users(Some(&users)).await? {
            if let Err(error) = check_code(result.error_code, result.error_message)
                && !error.is_not_found()
            {
                return Err(error);
            }
            for info in &result.credential_infos {
                let name = CredentialName { user: result.user.to_string(), mechanism: info.mechanism };
                existing
                    .insert(name, ExistingCredential { iterations: info.iterations, details: decode_details(info) });
            }
        }
        Ok(existing)
    }

    /// Sets passwords and deletes credentials. Each user's result is the first error, if any.
    ///
    /// Lockgate changes all of a user's credentials at once. It ends the sessions of a password that is replaced by another one.
    /// Apache Kafka takes only one change per user in a request, so it may get several.
    pub async fn alter_users(
        &self,
        upserts: Vec<ScramUpsert>,
        deletions: &[(&str, ScramMechanism)],
    ) -> Result<BTreeMap<String, Result<()>>> {
        upserts.iter().try_for_each(ScramUpsert::check)?;

        let mut existing = ExistingCredentials::new();
        if self.is_lockgate().await? {
            match self.existing_credentials(&upserts).await {
                Ok(credentials) => existing = credentials,
                // The refusal of the change itself names the right that is needed.
                Err(error) if error.is_denied() => {}
                Err(error) => return Err(error),
            }
        }
        self.alter(encode_upserts(upserts, existing, OldPassword::Ends).await?, deletions).await
    }

    /// Like [`Self::alter_users`], but a password that is replaced stays valid as the previous one, in place of an earlier one.
    pub async fn alter_users_keeping_previous(
        &self,
        upserts: Vec<ScramUpsert>,
        deletions: &[(&str, ScramMechanism)],
    ) -> Result<BTreeMap<String, Result<()>>> {
        let existing = self.existing_credentials(&upserts).await?;
        // A broker that does not know the option would ignore it, and lock the clients out.
        let can_keep = existing
            .values()
            .all(|credential| credential.details.as_ref().is_some_and(|details| details.can_keep_previous_password));
        if !can_keep {
            return Err(Error::Settings(
                "This cluster cannot keep a previous password, so nothing was changed. Only Lockgate can, once all its brokers are \
                 upgraded and the upgrade is finalized."
                    .to_owned(),
            ));
        }
        self.alter(encode_upserts(upserts, existing, OldPassword::IsKept).await?, deletions).await
    }

    async fn alter(
        &self,
        upsertions: Vec<ScramCredentialUpsertion>,
        deletions: &[(&str, ScramMechanism)],
    ) -> Result<BTreeMap<String, Result<()>>> {
        let deletions = Vec::from_iter(deletions.iter().map(|(user, mechanism)| {
            ScramCredentialDeletion::default().with_name(str_bytes(user)).with_mechanism(mechanism_code(*mechanism))
        }));
        let requests = if self.is_lockgate().await? {
            vec![AlterUserScramCredentialsRequest::default().with_deletions(deletions).with_upsertions(upsertions)]
        } else {
            one_change_per_user(deletions, upsertions)
        };
        self.send_alterations(requests).await
    }

    /// Tells for each password which one of its credential it is, if any, without a login. Each credential may be named once.
    /// Fails with [`Error::Unsupported`] if the broker cannot compare passwords.
    pub async fn compare_passwords(&self, passwords: Vec<ScramUpsert>) -> Result<Vec<Option<PasswordAge>>> {
        let existing = self.existing_credentials(&passwords).await?;
        let hashing = hash_on_thread(move || {
            let mut compared = Vec::new();
            for password in &passwords {
                let stored_key = stored_key(password, &existing).unwrap_or_default();
                compared.push(ComparedPassword { credential: password.credential_name(), stored_key });
            }
            compared
        });
        self.command(COMPARE, &PasswordCheck { passwords: hashing.await? }).await
    }

    /// Removes the previous passwords of credentials, which ends their sessions. It succeeds for those that have none.
    pub async fn remove_previous_passwords(&self, credentials: &[(&str, ScramMechanism)]) -> Result<()> {
        let credentials = credentials.iter().map(|(user, mechanism)| credential_name(user, *mechanism)).collect();
        self.command(REMOVE_PREVIOUS, &RemovePreviousPasswordsRequest { credentials }).await
    }

    /// The clients for [`ClientsResponse::ended_sessions_warning`]. A failure counts as brokers that did not answer. The list is empty
    /// for Apache Kafka, which ends no sessions.
    pub async fn clients_for_warnings(&self) -> ClientsResponse {
        match self.clients(&ClientsRequest::List).await {
            Ok(response) => response,
            // A caller who may not describe the cluster cannot change users either.
            Err(error) if error.is_denied() || matches!(error, Error::Unsupported { .. }) => ClientsResponse::default(),
            Err(error) => {
                let missing_brokers = vec![format!("the brokers, which did not list their clients: {error}")];
                ClientsResponse { missing_brokers, ..ClientsResponse::default() }
            }
        }
    }

    /// Creates credentials without replacing any. If a user already has one of them, Lockgate leaves that user unchanged
    /// and returns `DuplicateResource`. Apache Kafka has no such condition, and replaces the password.
    pub async fn create_users(&self, upserts: Vec<ScramUpsert>) -> Result<BTreeMap<String, Result<()>>> {
        if !self.is_lockgate().await? {
            return self.alter_users(upserts, &[]).await;
        }

        // The empty tagged field tells Lockgate not to replace an existing credential.
        let upsertions = encode_upserts(upserts, ExistingCredentials::new(), OldPassword::Ends).await?.into_iter();
        let creations =
            upsertions.map(|upsertion| upsertion.with_unknown_tagged_field(LOCKGATE_TAG, bytes::Bytes::new()));
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(creations.collect());
        self.send_alterations(vec![request]).await
    }

    /// Sends the requests in order. Each user's result is the first error, if any.
    async fn send_alterations(
        &self,
        requests: Vec<AlterUserScramCredentialsRequest>,
    ) -> Result<BTreeMap<String, Result<()>>> {
        let mut results: BTreeMap<String, Result<()>> = BTreeMap::new();
        for request in requests {
            let response = self.call(ALTER, &request).await?;
            for result in response.results {
                let user_result = results.entry(result.user.to_string()).or_insert(Ok(()));
                if user_result.is_ok() {
                    *user_result = check_code(result.error_code, result.error_message);
                }
            }
        }
        Ok(results)
    }
}

/// Spreads the changes over as few requests as possible, so that no request has two changes of one user. There is
/// always at least one request.
fn one_change_per_user(
    deletions: Vec<ScramCredentialDeletion>,
    upsertions: Vec<ScramCredentialUpsertion>,
) -> Vec<AlterUserScramCredentialsRequest> {
    let mut batches = UserRequests {
        requests: vec![AlterUserScramCredentialsRequest::default()],
        change_counts_by_user: BTreeMap::new(),
    };
    for upsertion in upsertions {
        batches.reserve(&upsertion.name).upsertions.push(upsertion);
    }
    for deletion in deletions {
        batches.reserve(&deletion.name).deletions.push(deletion);
    }
    batches.requests
}

/// Requests that are being filled. A user's first change goes into the first request, the second into the second, and so on.
struct UserRequests {
    requests: Vec<AlterUserScramCredentialsRequest>,
    change_counts_by_user: BTreeMap<String, usize>,
}

impl UserRequests {
    /// Counts one more change of the user, and returns the request for it.
    fn reserve(&mut self, user: &str) -> &mut AlterUserScramCredentialsRequest {
        let count = self.change_counts_by_user.entry(user.to_owned()).or_default();
        let index = *count;
        *count += 1;

        if index == self.requests.len() {
            self.requests.push(AlterUserScramCredentialsRequest::default());
        }
        &mut self.requests[index]
    }
}

async fn encode_upserts(
    upserts: Vec<ScramUpsert>,
    existing: ExistingCredentials,
    old_password: OldPassword,
) -> Result<Vec<ScramCredentialUpsertion>> {
    upserts.iter().try_for_each(ScramUpsert::check)?;
    hash_on_thread(move || upserts.iter().map(|upsert| encode_change(upsert, &existing, old_password)).collect()).await
}

/// Thousands of hash rounds per password would hold up the runtime's other work.
async fn hash_on_thread<T: Send + 'static>(hash: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(hash)
        .await
        .map_err(|_| Error::Settings("Salting the passwords was interrupted.".to_owned()))
}

/// The stored key of the password with the salt and the iterations of its existing credential, if the broker has told them.
fn stored_key(upsert: &ScramUpsert, existing: &ExistingCredentials) -> Option<Vec<u8>> {
    let credential = existing.get(&upsert.credential_name())?;
    let salt = &credential.details.as_ref()?.salt;
    Some(upsert.mechanism.stored_key(&upsert.salted(salt, credential.iterations)))
}

/// Encodes an upsert with the options by which a broker recognizes or keeps the password of an existing credential.
fn encode_change(
    upsert: &ScramUpsert,
    existing: &ExistingCredentials,
    old_password: OldPassword,
) -> ScramCredentialUpsertion {
    let keep_previous = old_password == OldPassword::IsKept;
    let upsertion;
    let key;
    if keep_previous
        && let Some(ExistingCredential { iterations, details: Some(details) }) = existing.get(&upsert.credential_name())
        && *iterations == upsert.iterations
    {
        upsertion = encode_with_salt(upsert, details.salt.clone());
        key = Some(upsert.mechanism.stored_key(&upsertion.salted_password));
    } else {
        upsertion = encode_upsert(upsert);
        key = stored_key(upsert, existing);
    }

    let Some(stored_key) = key else { return upsertion };
    let options = serde_json::json!(PasswordOptions { stored_key, keep_previous });
    upsertion.with_unknown_tagged_field(PASSWORD_OPTIONS_TAG, options.to_string().into())
}

fn encode_upsert(upsert: &ScramUpsert) -> ScramCredentialUpsertion {
    let mut salt = vec![0; SALT_BYTES];
    rand::rng().fill_bytes(&mut salt);
    encode_with_salt(upsert, salt)
}

fn encode_with_salt(upsert: &ScramUpsert, salt: Vec<u8>) -> ScramCredentialUpsertion {
    let salted_password = upsert.salted(&salt, upsert.iterations);
    ScramCredentialUpsertion::default()
        .with_name(str_bytes(&upsert.user))
        .with_mechanism(mechanism_code(upsert.mechanism))
        .with_iterations(upsert.iterations)
        .with_salt(salt.into())
        .with_salted_password(salted_password.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alter_users_requests_have_one_change_of_each_user() {
        let upsert = |user: &str, mechanism| {
            encode_upsert(&ScramUpsert {
                user: user.into(),
                mechanism,
                iterations: DEFAULT_ITERATIONS,
                password: "hunter2".into(),
            })
        };
        let deletion = ScramCredentialDeletion::default()
            .with_name(str_bytes("bob"))
            .with_mechanism(mechanism_code(ScramMechanism::Sha512));
        let both = [ScramMechanism::Sha256, ScramMechanism::Sha512];
        let mut upserts: Vec<_> = both.map(|mechanism| upsert("alice", mechanism)).into();
        upserts.push(upsert("bob", ScramMechanism::Sha256));
        let requests = one_change_per_user(vec![deletion], upserts);
        let users = |request: &AlterUserScramCredentialsRequest| {
            let upserted = request.upsertions.iter().map(|upsertion| upsertion.name.to_string());
            upserted.chain(request.deletions.iter().map(|deletion| deletion.name.to_string())).collect::<Vec<_>>()
        };
        assert_eq!(requests.iter().map(users).collect::<Vec<_>>(), [["alice", "bob"], ["alice", "bob"]]);
        assert_eq!(requests[1].deletions.len(), 1, "a user's new password is there before the old mechanism goes");
        assert_eq!(one_change_per_user(Vec::new(), Vec::new()).len(), 1);
    }

    #[test]
    fn upserts_have_fresh_salts_and_debug_hides_the_password() {
        let upsert = ScramUpsert {
            user: "alice".into(),
            mechanism: ScramMechanism::Sha512,
            iterations: DEFAULT_ITERATIONS,
            password: "hunter2".into(),
        };
        assert!(!format!("{upsert:?}").contains("hunter2"));
        assert_ne!(encode_upsert(&upsert).salt, encode_upsert(&upsert).salt);
    }

    #[test]
    fn check_refuses_few_iterations_and_empty_passwords() {
        let upsert = |iterations, password: &str| ScramUpsert {
            user: "alice".into(),
            mechanism: ScramMechanism::Sha512,
            iterations,
            password: password.into(),
        };
        assert!(upsert(4095, "x").check().is_err());
        assert!(upsert(4096, "").check().is_err());
        assert!(upsert(4096, "x").check().is_ok());
    }
}
