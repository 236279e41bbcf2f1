//! Users, ACLs and quotas, and who may do what on a topic.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use askama::Template;
use lockgate_auth::acl::{ANY_USER, WILDCARD};
use lockgate_auth::{GROUP_TYPE, Principal, Session};
use lockgate_catalog::acl::{AclBinding, CLUSTER_NAME, Operation, PatternType, ResourceType};
use lockgate_client::FIRST_USERS;
use lockgate_client::admin::{Acl, AclFilter, AclPatternType, QuotaEntity, QuotaMatch};

use super::Page;
use super::topic_head::TopicHead;
use crate::changes::{acl_removal_link, quota_link};
use crate::context::{PageContext, all_succeeded};
use crate::queries::require;
use crate::render::link;
use crate::view::{Action, Paging, Search, View};

const TOPIC_OPERATIONS: [Operation; 7] = [
    Operation::Read,
    Operation::Write,
    Operation::Describe,
    Operation::Alter,
    Operation::Delete,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];

fn is_super_user(context: &PageContext, principal: &str) -> bool {
    context.services.config.super_users.iter().any(|user| user == principal)
}

#[derive(Template)]
#[template(path = "users.html")]
struct Users<'a> {
    search: Search,
    users: Vec<UserRow<'a>>,
    paging: Paging,
    may_change: bool,
}

struct UserRow<'a> {
    name: &'a str,
    mechanisms: String,
    is_super: bool,
    is_managed_by_cluster: bool,
}

pub(super) async fn users(context: &PageContext) -> Page {
    let mut users = all_succeeded(context.admin.describe_users(None).await?)?;
    users.retain(|(name, _)| context.matches(name));
    let (users, paging) = context.page_of(&users)?;

    let rows = users.iter().map(|(name, credentials)| {
        let mechanisms: Vec<_> = credentials.iter().map(|credential| credential.mechanism.to_string()).collect();
        UserRow {
            name,
            mechanisms: mechanisms.join(", "),
            is_super: is_super_user(context, &format!("User:{name}")),
            is_managed_by_cluster: FIRST_USERS.contains(&name.as_str()),
        }
    });

    let may_change = context.may_on_cluster(Operation::Alter);
    let view = View::new("Users", &Users { search: context.search(), users: rows.collect(), paging, may_change });
    Ok(view.action_if(may_change, Action::new("Create a user", link("change", [("kind", "set-password")]))).into())
}

#[derive(Template)]
#[template(path = "acls.html")]
struct Acls<'a> {
    search: Search,
    /// The principal whose ACLs are shown. It is empty for those of all principals.
    principal: &'a str,
    rows: Vec<AclRow<'a>>,
    paging: Paging,
    may_change: bool,
}

struct AclRow<'a> {
    acl: &'a Acl,
    is_prefixed: bool,
    /// Among one user's ACLs, those of all users have none.
    removal_link: Option<String>,
}

pub(super) async fn acls(context: &PageContext) -> Page {
    let mut acls = context.admin.list_acls(&AclFilter::default()).await?;
    acls.retain(|acl| context.matches(&acl.principal) || context.matches(&acl.resource_name));
    let principal = context.request.field("principal");
    if !principal.is_empty() {
        acls.retain(|acl| acl.principal == principal || acl.principal == ANY_USER);
        acls.sort_by_key(|acl| acl.principal == ANY_USER);
    }
    let (acls, paging) = context.page_of(&acls)?;

    let rows = acls.iter().map(|acl| AclRow {
        acl,
        is_prefixed: acl.pattern_type == AclPatternType::Prefixed,
        removal_link: (principal.is_empty() || acl.principal == principal).then(|| acl_removal_link(acl)),
    });

    let may_change = context.may_on_cluster(Operation::Alter) || context.access.own_namespaces().next().is_some();
    let content = Acls { search: context.search(), principal, rows: rows.collect(), paging, may_change };
    let create = Action::new("Create an ACL", link("change", [("kind", "create-acl"), ("principal", principal)]));
    Ok(View::new("ACLs", &content).action_if(may_change, create).into())
}

#[derive(Template)]
#[template(path = "quotas.html")]
struct Quotas<'a> {
    search: Search,
    rows: Vec<QuotaRow<'a>>,
    paging: Paging,
    may_change: bool,
}

struct QuotaRow<'a> {
    entity: String,
    key: &'a str,
    value: &'a str,
    change: String,
}

pub(super) async fn quotas(context: &PageContext) -> Page {
    let quotas = context.admin.list_quotas(&QuotaEntity::default(), QuotaMatch::Partial).await?;
    let mut values = Vec::new();
    for quota in quotas.iter().filter(|quota| context.matches(&quota.entity.to_string())) {
        for (key, value) in &quota.values {
            values.push((&quota.entity, key, value.to_string()));
        }
    }
    let (values, paging) = context.page_of(&values)?;

    let rows = values.iter().map(|(entity, key, value)| QuotaRow {
        entity: entity.to_string(),
        key,
        value,
        change: quota_link(entity, key, value),
    });

    let may_change = context.may_on_cluster(Operation::AlterConfigs);
    let view = View::new("Quotas", &Quotas { search: context.search(), rows: rows.collect(), paging, may_change });
    Ok(view.action_if(may_change, Action::new("Set a quota", link("change", [("kind", "set-quota")]))).into())
}

#[derive(Template)]
#[template(path = "topic_access.html")]
struct TopicAccess<'a> {
    head: TopicHead,
    operations: [String; TOPIC_OPERATIONS.len()],
    rows: Vec<AccessRow<'a>>,
    paging: Paging,
    /// Whether an ACL of the topic names a group of users.
    has_groups: bool,
    /// The groups of the logged-in user that these ACLs name.
    own_groups: Vec<&'a str>,
}

struct AccessRow<'a> {
    principal: &'a str,
    is_any_user: bool,
    is_group: bool,
    /// `None` for all hosts.
    host: Option<&'a str>,
    allowed: [bool; TOPIC_OPERATIONS.len()],
    reasons: Vec<String>,
}

/// The page that shows the permissions on a topic. It asks the authorizer about each principal and host that the
/// topic's ACLs name.
pub(super) async fn of_topic(context: &PageContext) -> Page {
    let topic = context.topic(Operation::Describe)?;
    require(&context.access, Operation::Describe, ResourceType::Cluster, CLUSTER_NAME)?;
    let name = topic.name.as_str();
    let head = TopicHead::new(context, &topic).await;

    let acls: Vec<_> = context
        .access
        .image()
        .acls
        .iter()
        .filter(|acl| acl.resource_type == ResourceType::Topic && acl.covers(name))
        .collect();
    let clients = principals_and_hosts(context, &acls);
    let (clients, paging) = context.page_of(&clients)?;
    let rows = clients.iter().map(|&(principal, host)| access_row(context, name, &acls, principal, host));

    let operations = TOPIC_OPERATIONS.map(|operation| format!("{operation:?}"));
    let has_groups = acls.iter().any(|acl| acl.principal.starts_with(GROUP_TYPE));
    let viewer = &context.access.session().principal;
    let own_groups = viewer
        .groups()
        .iter()
        .map(|group| &**group)
        .filter(|group| acls.iter().any(|acl| acl.principal == *group))
        .collect();

    let view = View::new(name, &TopicAccess { head, operations, rows: rows.collect(), paging, has_groups, own_groups });
    let grant = Action::new("Create an ACL", link("change", [("kind", "create-acl"), ("name", name)]));
    Ok(view.action_if(context.may_on_cluster(Operation::Alter), grant).into())
}

/// Lists the clients that get a row: those that the ACLs name, the super users, and at the end all other users.
fn principals_and_hosts<'a>(context: &'a PageContext, acls: &[&'a Arc<AclBinding>]) -> Vec<(&'a str, &'a str)> {
    let mut clients = BTreeSet::from([(ANY_USER, WILDCARD)]);
    clients.extend(acls.iter().map(|acl| (acl.principal.as_str(), acl.host.as_str())));
    clients.extend(context.services.config.super_users.iter().map(|user| (user.as_str(), WILDCARD)));

    let mut clients = Vec::from_iter(clients);
    // The rows for all other users come last.
    clients.sort_by_key(|(principal, _)| *principal == ANY_USER);
    clients
}

fn access_row<'a>(
    context: &PageContext,
    topic: &str,
    acls: &[&Arc<AclBinding>],
    principal: &'a str,
    host: &'a str,
) -> AccessRow<'a> {
    // The row for all hosts is checked with an address that no client has.
    let address = host.parse().unwrap_or(IpAddr::V4(Ipv4Addr::BROADCAST));
    let is_group = principal.starts_with(GROUP_TYPE);
    // A group's row shows a member who has no other ACLs.
    let client = if is_group {
        Principal::parse(ANY_USER).with_groups([principal.to_owned()])
    } else {
        Principal::parse(principal)
    };
    let access =
        context.services.access(&Arc::new(Session { principal: client, host: address, listener: Arc::default() }));

    let reasons = if is_super_user(context, principal) {
        vec!["Super user".to_owned()]
    } else {
        acls.iter()
            .filter(|acl| acl.principal == principal || acl.principal == ANY_USER)
            .filter(|acl| acl.host == host || acl.host == WILDCARD)
            .map(|acl| reason(acl))
            .collect()
    };

    AccessRow {
        principal,
        is_any_user: principal == ANY_USER,
        is_group,
        host: if host == WILDCARD { None } else { Some(host) },
        allowed: TOPIC_OPERATIONS.map(|operation| access.allows_unaudited(operation, ResourceType::Topic, topic)),
        reasons,
    }
}

fn reason(acl: &AclBinding) -> String {
    let topics = match acl.pattern_type {
        PatternType::Prefixed => format!("topics that begin with {}", acl.resource_name),
        PatternType::Literal if acl.resource_name == WILDCARD => "all topics".to_owned(),
        PatternType::Literal => "this topic".to_owned(),
    };
    let users = if acl.principal == ANY_USER { ", for all users" } else { "" };
    format!("{:?} {:?} on {topics}{users}", acl.permission, acl.operation)
}
