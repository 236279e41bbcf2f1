//! Caches the lists of a Lockgate cluster's objects, so that all reads of a plan or apply share one request for each list.
//!
//! A list has only the objects that the provider's user may describe. An object that is missing from its list may
//! therefore exist, and the caller has to ask the cluster for it by name.
//!
//! The configs of topics are large, so they are read in pages. A page covers [`NAMES_PER_PAGE`] consecutive topics in
//! the order of their names, and is read when one of these topics is first needed. The same holds for groups.

use std::collections::{BTreeMap, HashMap};

use lockgate_client::admin::{
    AclFilter, AclOperation, AclScope, ConfigEntry, ConfigResource, ConfigSource, MirrorStatus, NamespaceRequest,
    NamespaceStatus, QuotaEntity, QuotaMatch, ScramCredential,
};
use lockgate_client::{Admin, Result};
use tokio::sync::Mutex;

use super::requests::{missing_answer, topic_configs};
use super::{QuotaRates, TopicInfo, TopicWithConfigs};
use crate::shared_read::{ReadError, SharedRead};

/// How many topics' or groups' configs are read in one request. The response has some megabytes, of which little is kept.
const NAMES_PER_PAGE: usize = 1_000;

/// The lists, each read when it is first needed and again after a change.
pub(crate) struct ClusterCache {
    topics: SharedRead<TopicList>,
    acls: SharedRead<BTreeMap<AclScope, Vec<AclOperation>>>,
    users: SharedRead<BTreeMap<String, Vec<ScramCredential>>>,
    quotas: SharedRead<BTreeMap<QuotaEntity, QuotaRates>>,
    groups: SharedRead<ConfiguredGroupList>,
    namespaces: SharedRead<BTreeMap<String, NamespaceStatus>>,
    mirrors: SharedRead<BTreeMap<String, MirrorStatus>>,
    /// Never invalidated, since it only saves validations.
    sorted_configured_groups: SharedRead<Vec<String>>,
    /// The topics' names by [`collision_key`]. This list is never invalidated, since it only helps a plan to find mistakes.
    names_by_collision_key: SharedRead<HashMap<String, String>>,
    /// Held while a page is read, so that only one large response is in memory at a time.
    page_lock: Mutex<()>,
}

struct TopicList {
    topics: BTreeMap<String, ListedTopic>,
    config_pages: Vec<SharedRead<ConfigPage>>,
}

struct ConfiguredGroupList {
    sorted_names: Vec<String>,
    config_pages: Vec<SharedRead<BTreeMap<ConfigResource, Result<Vec<ConfigEntry>>>>>,
}

struct ListedTopic {
    page_index: usize,
    info: TopicInfo,
}

/// The configs of a page of topics. Those that a topic inherits are usually the same for all topics, so the page stores
/// them only once.
#[derive(Default)]
struct ConfigPage {
    inherited_by_name: BTreeMap<String, ConfigEntry>,
    /// For each topic, its configs that differ from those in `inherited_by_name`, or the error of describing it.
    differences_by_topic: BTreeMap<String, Result<Vec<ConfigEntry>>>,
}

impl ClusterCache {
    pub(crate) fn new() -> Self {
        Self {
            topics: SharedRead::new("the list of topics"),
            acls: SharedRead::new("the list of ACLs"),
            users: SharedRead::new("the list of users"),
            quotas: SharedRead::new("the list of quotas"),
            groups: SharedRead::new("the list of groups with configs"),
            namespaces: SharedRead::new("the list of namespaces"),
            mirrors: SharedRead::new("the list of mirrors"),
            sorted_configured_groups: SharedRead::new("the names of groups with configs"),
            names_by_collision_key: SharedRead::new("the names of topics"),
            page_lock: Mutex::new(()),
        }
    }

    pub(crate) fn invalidate_topics(&self) {
        self.topics.invalidate();
    }

    pub(crate) fn invalidate_acls(&self) {
        self.acls.invalidate();
    }

    pub(crate) fn invalidate_users(&self) {
        self.users.invalidate();
    }

    pub(crate) fn invalidate_quotas(&self) {
        self.quotas.invalidate();
    }

    pub(crate) fn invalidate_configs(&self) {
        self.topics.invalidate();
        self.groups.invalidate();
    }

    pub(crate) fn invalidate_namespaces(&self) {
        self.namespaces.invalidate();
    }

    pub(crate) fn invalidate_mirrors(&self) {
        self.mirrors.invalidate();
    }

    /// The rates of exactly this entity. Like the next three calls, it returns `None` if the object is not in the list, or the
    /// list cannot be read.
    pub(crate) async fn quota_rates(&self, client: &Admin, entity: &QuotaEntity) -> Option<QuotaRates> {
        self.quotas.get(|| read_quotas(client)).await.ok()?.get(entity).cloned()
    }

    pub(crate) async fn group_configs(&self, client: &Admin, group: &str) -> Option<Vec<ConfigEntry>> {
        let list = self.groups.get(|| ConfiguredGroupList::read(client)).await.ok()?;
        let page_index = list.sorted_names.binary_search_by(|name| name.as_str().cmp(group)).ok()? / NAMES_PER_PAGE;
        let page = list.config_pages[page_index].get(|| list.read_page(client, page_index)).await.ok()?;
        page.get(&ConfigResource::Group(group.to_owned()))?.clone().ok()
    }

    pub(crate) async fn namespace(&self, client: &Admin, prefix: &str) -> Option<NamespaceStatus> {
        self.namespaces.get(|| read_namespaces(client)).await.ok()?.get(prefix).cloned()
    }

    /// A mirror's status without its partitions.
    pub(crate) async fn mirror(&self, client: &Admin, name: &str) -> Option<MirrorStatus> {
        self.mirrors.get(|| read_mirrors(client)).await.ok()?.get(name).cloned()
    }

    /// Whether the group is known to have had no configs when this was first asked.
    pub(crate) async fn is_unconfigured_group(&self, client: &Admin, group: &str) -> bool {
        let names = self.sorted_configured_groups.get(|| client.list_configured_groups()).await;
        names.is_ok_and(|names| names.binary_search_by(|name| name.as_str().cmp(group)).is_err())
    }

    /// A topic with its configs; `None` when it is not in the list, which does not prove that it does not exist.
    pub(crate) async fn topic(&self, client: &Admin, name: &str) -> Result<Option<TopicWithConfigs>, ReadError> {
        let list = self.topics.get(|| TopicList::read(client)).await?;
        let Some(topic) = list.topics.get(name) else { return Ok(None) };

        let page = list.config_pages[topic.page_index].get(|| self.read_page(client, &list, topic.page_index)).await?;
        match page.configs_of(name) {
            Ok(configs) => Ok(Some((topic.info.clone(), configs))),
            // The topic was deleted after it was listed.
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn read_page(&self, client: &Admin, list: &TopicList, page_index: usize) -> Result<ConfigPage> {
        let _guard = self.page_lock.lock().await;
        let first_position = page_index * NAMES_PER_PAGE;
        let names: Vec<_> = list.topics.keys().skip(first_position).take(NAMES_PER_PAGE).cloned().collect();
        Ok(ConfigPage::new(topic_configs(client, &names).await?))
    }

    /// Another topic whose name differs from this one only in `.` and `_`, which Kafka does not allow.
    pub(crate) async fn colliding_topic(&self, client: &Admin, name: &str) -> Option<String> {
        if !name.contains(['.', '_']) {
            return None;
        }

        let names = self.names_by_collision_key.get(|| read_names_by_collision_key(client)).await.ok()?;
        names.get(&collision_key(name)).filter(|other| *other != name).cloned()
    }

    /// The operations that have an ACL of exactly this scope. A user that may describe one ACL may describe all, so an ACL
    /// that is missing from the list does not exist.
    pub(crate) async fn acl_operations(
        &self,
        client: &Admin,
        scope: &AclScope,
    ) -> Result<Vec<AclOperation>, ReadError> {
        let operations_by_scope = self.acls.get(|| read_acls(client)).await?;
        Ok(operations_by_scope.get(scope).cloned().unwrap_or_default())
    }

    /// A user's credentials; `None` when the user is not in the list.
    pub(crate) async fn credentials(
        &self,
        client: &Admin,
        user: &str,
    ) -> Result<Option<Vec<ScramCredential>>, ReadError> {
        let credentials_by_user = self.users.get(|| read_users(client)).await?;
        Ok(credentials_by_user.get(user).cloned())
    }
}

async fn read_acls(client: &Admin) -> Result<BTreeMap<AclScope, Vec<AclOperation>>> {
    let mut list: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for acl in client.list_acls(&AclFilter::default()).await? {
        list.entry(AclScope::from(&acl)).or_default().push(acl.operation);
    }
    Ok(list)
}

async fn read_quotas(client: &Admin) -> Result<BTreeMap<QuotaEntity, QuotaRates>> {
    let quotas = client.list_quotas(&QuotaEntity::default(), QuotaMatch::Partial).await?;
    Ok(quotas.into_iter().map(|quota| (quota.entity, quota.values)).collect())
}

async fn read_namespaces(client: &Admin) -> Result<BTreeMap<String, NamespaceStatus>> {
    let statuses = client.namespaces(&NamespaceRequest::List { prefix: None, with_violations: false }).await?;
    Ok(statuses.into_iter().map(|status| (status.namespace.prefix.clone(), status)).collect())
}

async fn read_mirrors(client: &Admin) -> Result<BTreeMap<String, MirrorStatus>> {
    Ok(client.list_mirrors().await?.into_iter().map(|status| (status.name.clone(), status)).collect())
}

pub(crate) async fn read_users(client: &Admin) -> Result<BTreeMap<String, Vec<ScramCredential>>> {
    let users = client.describe_users(None).await?;
    users.into_iter().map(|(user, credentials)| Ok((user, credentials?))).collect()
}

async fn read_names_by_collision_key(client: &Admin) -> Result<HashMap<String, String>> {
    let topics = client.list_topics().await?.into_iter();
    Ok(topics.map(|topic| (collision_key(&topic.name), topic.name)).collect())
}

/// A key that is equal for all topic names that collide.
fn collision_key(name: &str) -> String {
    name.replace('.', "_")
}

impl TopicList {
    async fn read(client: &Admin) -> Result<Self> {
        let mut topics = BTreeMap::new();
        // The client sorts the topics by name, so `read_page` finds each topic at the same position in the map.
        for (position, topic) in client.list_topics().await?.into_iter().enumerate() {
            let page_index = position / NAMES_PER_PAGE;
            topics.insert(topic.name.clone(), ListedTopic { page_index, info: TopicInfo::from(topic) });
        }

        let page_count = topics.len().div_ceil(NAMES_PER_PAGE);
        let config_pages = (0..page_count).map(|_| SharedRead::new("the configs of topics")).collect();
        Ok(Self { topics, config_pages })
    }
}

impl ConfiguredGroupList {
    async fn read(client: &Admin) -> Result<Self> {
        let names = client.list_configured_groups().await?;
        let config_pages = names.chunks(NAMES_PER_PAGE).map(|_| SharedRead::new("the configs of groups")).collect();
        Ok(Self { sorted_names: names, config_pages })
    }

    async fn read_page(
        &self,
        client: &Admin,
        index: usize,
    ) -> Result<BTreeMap<ConfigResource, Result<Vec<ConfigEntry>>>> {
        let names = self.sorted_names.iter().skip(index * NAMES_PER_PAGE).take(NAMES_PER_PAGE);
        let resources = Vec::from_iter(names.cloned().map(ConfigResource::Group));
        Ok(client.describe_config_values(&resources).await?.into_iter().collect())
    }
}

impl ConfigPage {
    fn new(configs_by_topic: BTreeMap<String, Result<Vec<ConfigEntry>>>) -> Self {
        let mut page = Self::default();
        for (topic, entries) in configs_by_topic {
            let own_configs = entries.map(|entries| page.share_inherited(entries));
            page.differences_by_topic.insert(topic, own_configs);
        }
        page
    }

    /// Adds a topic's inherited configs to `self.inherited_by_name`, unless an earlier topic has added a config of the same name.
    ///
    /// Returns the configs to store for this topic alone: those set on the topic, and those that differ from
    /// `self.inherited_by_name`.
    fn share_inherited(&mut self, entries: Vec<ConfigEntry>) -> Vec<ConfigEntry> {
        let mut own_configs = Vec::new();
        for entry in entries {
            if entry.source == ConfigSource::Topic {
                own_configs.push(entry);
                continue;
            }

            let shared_entry = self.inherited_by_name.entry(entry.name.clone()).or_insert_with(|| entry.clone());
            if *shared_entry != entry {
                own_configs.push(entry);
            }
        }
        own_configs
    }

    fn configs_of(&self, topic: &str) -> Result<Vec<ConfigEntry>> {
        let Some(own_configs) = self.differences_by_topic.get(topic) else {
            return Err(missing_answer("DescribeConfigs", topic));
        };

        let mut configs = own_configs.clone()?;
        for (name, inherited_entry) in &self.inherited_by_name {
            let is_overridden = configs.iter().any(|entry| entry.name == *name);
            if !is_overridden {
                configs.push(inherited_entry.clone());
            }
        }
        Ok(configs)
    }
}

#[cfg(test)]
mod tests {
    use lockgate_client::ErrorCode;

    use super::*;
    use crate::fake::broker_error;

    fn entry(name: &str, value: &str, source: ConfigSource) -> ConfigEntry {
        ConfigEntry {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            source,
            read_only: false,
            sensitive: false,
            synonyms: Vec::new(),
            documentation: None,
            type_code: 0,
        }
    }

    #[test]
    fn a_config_page_returns_what_each_topic_was_described_with() {
        let inherited_by_name = ConfigSource::Default;
        let own = ConfigSource::Topic;
        let described = [
            ("inherits", vec![entry("a", "1", inherited_by_name), entry("b", "2", inherited_by_name)]),
            ("overrides", vec![entry("a", "9", own), entry("b", "2", inherited_by_name)]),
            ("inherits-other", vec![entry("a", "1", inherited_by_name), entry("b", "3", inherited_by_name)]),
        ];
        let results = described.iter().map(|(name, entries)| ((*name).to_owned(), Ok(entries.clone())));
        let deleted = ("deleted".to_owned(), Err(broker_error(ErrorCode::UnknownTopicOrPartition)));
        let page = ConfigPage::new(results.chain([deleted]).collect());
        for (name, entries) in described {
            let mut found = page.configs_of(name).expect("described");
            found.sort_by(|a, b| a.name.cmp(&b.name));
            assert_eq!(found, entries, "{name}");
        }
        assert!(page.configs_of("deleted").expect_err("it does not exist").is_not_found());
        assert!(!page.configs_of("another page's").expect_err("nothing is known").is_not_found());
    }
}
