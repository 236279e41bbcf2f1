//! The requests about passwords that only Lockgate has. Concurrent calls share them, as they do those of [`super::requests`].

use std::sync::Arc;

use lockgate_client::admin::{ScramMechanism, ScramUpsert};
use lockgate_client::{Admin, Result};
use lockgate_extensions::{ClientsResponse, PasswordAge};
use tokio::sync::OnceCell;

use super::NewCredential;
use super::broker_admin::checked_upserts;
use super::cache::ClusterCache;
use super::requests::{MAX_USERS_PER_REQUEST, UserAlteration, change_batcher, read_batcher, results_in_order};
use crate::request_batcher::{BatchItem, BatchResults, RequestBatcher};

/// For each of a user's compared passwords, which one of its credential it is, if any.
type PasswordAges = Vec<Option<PasswordAge>>;

pub struct PasswordRequests {
    client: Admin,
    compare: RequestBatcher<Comparison, PasswordAges>,
    alter_keeping_previous: RequestBatcher<UserAlteration, ()>,
    remove_previous: RequestBatcher<Removal, ()>,
    /// The cluster's clients, read at the first use.
    clients: OnceCell<ClientsResponse>,
}

struct Comparison {
    user: String,
    passwords: Vec<ScramUpsert>,
}

struct Removal {
    user: String,
    mechanisms: Vec<ScramMechanism>,
}

impl BatchItem for Comparison {
    fn conflict_key(&self) -> Option<&str> {
        Some(&self.user)
    }
}

impl BatchItem for Removal {}

impl PasswordRequests {
    pub(crate) fn new(client: &Admin, cache: &Arc<ClusterCache>) -> Self {
        let invalidate = ClusterCache::invalidate_users;
        Self {
            client: client.clone(),
            compare: read_batcher(client, MAX_USERS_PER_REQUEST, compare),
            alter_keeping_previous: change_batcher(
                client,
                cache,
                MAX_USERS_PER_REQUEST,
                alter_keeping_previous,
                invalidate,
            ),
            remove_previous: change_batcher(client, cache, MAX_USERS_PER_REQUEST, remove_previous, invalidate),
            clients: OnceCell::new(),
        }
    }

    pub(crate) async fn compare(&self, user: &str, credentials: &[NewCredential]) -> Result<PasswordAges> {
        self.compare.call(Comparison { user: user.to_owned(), passwords: checked_upserts(user, credentials)? }).await
    }

    /// Sets some credentials and deletes others, all or nothing. A password that is replaced stays valid as the previous one.
    pub(crate) async fn alter_keeping_previous(
        &self,
        user: &str,
        set: &[NewCredential],
        delete: &[ScramMechanism],
    ) -> Result<()> {
        let upserts = checked_upserts(user, set)?;
        self.alter_keeping_previous
            .call(UserAlteration { user: user.to_owned(), upserts, deleted_mechanisms: delete.to_vec() })
            .await
    }

    pub(crate) async fn remove_previous(&self, user: &str, mechanisms: Vec<ScramMechanism>) -> Result<()> {
        self.remove_previous.call(Removal { user: user.to_owned(), mechanisms }).await
    }

    pub(crate) async fn clients(&self) -> &ClientsResponse {
        self.clients.get_or_init(|| self.client.clients_for_warnings()).await
    }
}

async fn compare(client: Admin, comparisons: Vec<Comparison>) -> BatchResults<PasswordAges> {
    let passwords = comparisons.iter().flat_map(|comparison| comparison.passwords.clone()).collect();
    let mut ages = client.compare_passwords(passwords).await?.into_iter();

    let mut results = Vec::new();
    for comparison in &comparisons {
        results.push(Ok(ages.by_ref().take(comparison.passwords.len()).collect()));
    }
    Ok(results)
}

async fn alter_keeping_previous(client: Admin, alterations: Vec<UserAlteration>) -> BatchResults<()> {
    let mut upserts = Vec::new();
    let mut deletions = Vec::new();
    for alteration in &alterations {
        upserts.extend_from_slice(&alteration.upserts);
        for mechanism in &alteration.deleted_mechanisms {
            deletions.push((alteration.user.as_str(), *mechanism));
        }
    }

    let results = client.alter_users_keeping_previous(upserts, &deletions).await?;
    let users = alterations.iter().map(|alteration| alteration.user.as_str());
    Ok(results_in_order(users, &results, "AlterUserScramCredentials"))
}

async fn remove_previous(client: Admin, removals: Vec<Removal>) -> BatchResults<()> {
    let mut credentials = Vec::new();
    for removal in &removals {
        for mechanism in &removal.mechanisms {
            credentials.push((removal.user.as_str(), *mechanism));
        }
    }

    client.remove_previous_passwords(&credentials).await?;
    Ok(removals.iter().map(|_| Ok(())).collect())
}
