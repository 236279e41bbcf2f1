//! Users: their SCRAM credentials. A password is salted here and never leaves this machine.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::describe_user_scram_credentials_response::CredentialInfo;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use lockgate_common::extensions::LOCKGATE_TAG;
use rand::RngCore;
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
            credentials.push(ScramCredential { mechanism, iterations: info.iterations });
        }
    }
    credentials
}

/// The part of a credential that a broker reports. It never reports the salt or the hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct ScramCredential {
    pub mechanism: ScramMechanism,
    pub iterations: i32,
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
}

const DESCRIBE: Api = Api::read("DescribeUserScramCredentials", 0, 0);
const ALTER: Api = Api::write("AlterUserScramCredentials", 0, 0);

impl Admin {
    /// Describes the credentials of the named users, or of all users for `None`. The result for a user without credentials
    /// is an error: see [`crate::Error::is_not_found`].
    pub async fn describe_users(
        &self,
        users: Option<&[&str]>,
    ) -> Result<BTreeMap<String, Result<Vec<ScramCredential>>>> {
        let unique_names: BTreeSet<&str> = match users {
            Some([]) => return Ok(BTreeMap::new()),
            // Brokers refuse a request that names a user twice.
            Some(names) => names.iter().copied().collect(),
            // In the request, an empty list means all users. A null list would too, but Apache Kafka never answers a null
            // list from a caller who may not describe users.
            None => BTreeSet::new(),
        };
        let user_names = unique_names.into_iter().map(|user| UserName::default().with_name(str_bytes(user))).collect();
        let request = DescribeUserScramCredentialsRequest::default().with_users(Some(user_names));

        let response = self.call(DESCRIBE, &request).await?;
        check_code(response.error_code, response.error_message)?;

        let mut credentials_by_user = BTreeMap::new();
        for result in response.results {
            let credentials = check_code(result.error_code, result.error_message)
                .map(|()| decode_credentials(&result.credential_infos));
            credentials_by_user.insert(result.user.to_string(), credentials);
        }
        Ok(credentials_by_user)
    }

    /// Sets passwords and deletes credentials. Each user's result is the first error, if any. Apache Kafka takes only one
    /// change per user in a request, so this may send several.
    pub async fn alter_users(
        &self,
        upserts: Vec<ScramUpsert>,
        deletions: &[(&str, ScramMechanism)],
    ) -> Result<BTreeMap<String, Result<()>>> {
        let upsertions = encode_upserts(upserts).await?;
        let deletions = deletions.iter().map(|(user, mechanism)| {
            ScramCredentialDeletion::default().with_name(str_bytes(user)).with_mechanism(mechanism_code(*mechanism))
        });
        self.send_alterations(one_change_per_user(deletions.collect(), upsertions)).await
    }

    /// Creates credentials without replacing any. If a user already has one of them, Lockgate leaves that user unchanged
    /// and returns `DuplicateResource`. Apache Kafka has no such condition, and replaces the password.
    pub async fn create_users(&self, upserts: Vec<ScramUpsert>) -> Result<BTreeMap<String, Result<()>>> {
        if !self.is_lockgate().await? {
            return self.alter_users(upserts, &[]).await;
        }

        // The empty tagged field tells Lockgate not to replace an existing credential.
        let upsertions = encode_upserts(upserts).await?.into_iter();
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
    let mut batches =
        UserRequests { requests: vec![AlterUserScramCredentialsRequest::default()], changes_by_user: BTreeMap::new() };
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
    /// The number of each user's changes that are already in `requests`.
    changes_by_user: BTreeMap<String, usize>,
}

impl UserRequests {
    /// Counts one more change of the user, and returns the request for it.
    fn reserve(&mut self, user: &str) -> &mut AlterUserScramCredentialsRequest {
        let count = self.changes_by_user.entry(user.to_owned()).or_default();
        let index = *count;
        *count += 1;

        if index == self.requests.len() {
            self.requests.push(AlterUserScramCredentialsRequest::default());
        }
        &mut self.requests[index]
    }
}

async fn encode_upserts(upserts: Vec<ScramUpsert>) -> Result<Vec<ScramCredentialUpsertion>> {
    upserts.iter().try_for_each(ScramUpsert::check)?;

    // Thousands of hash rounds per password would hold up the runtime's other work.
    tokio::task::spawn_blocking(move || upserts.iter().map(encode_upsert).collect())
        .await
        .map_err(|_| Error::Settings("Salting the passwords was interrupted.".to_owned()))
}

/// Hashes the password with a fresh salt, which takes a while.
fn encode_upsert(upsert: &ScramUpsert) -> ScramCredentialUpsertion {
    let mut salt = vec![0; SALT_BYTES];
    rand::rng().fill_bytes(&mut salt);
    let iterations = u32::try_from(upsert.iterations).unwrap_or(u32::MAX);
    let salted_password = upsert.mechanism.salt_password(&upsert.password, &salt, iterations);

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
