//! Changing users, ACLs and quotas.

use std::collections::BTreeMap;

use futures_util::FutureExt;
use lockgate_auth::GROUP_TYPE;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};
use lockgate_client::admin::{
    Acl, AclFilter, AclPatternType, AclPermission, AclResourceType, AlterMode, DEFAULT_ITERATIONS, LiteralStar,
    QuotaAlteration, QuotaEntity, QuotaMatch, QuotaName, ScramCredential, ScramMechanism, ScramUpsert,
};
use lockgate_client::{FIRST_USERS, Secret, typed};
use lockgate_common::hcl::HclExpression;
use lockgate_services::access::{acls, users};

use super::{
    Apply, ChangeKind, Details, FormField, Plan, State, command, command_without_argument, hcl_bare, not_empty,
    required, required_exactly, resource, text, visible,
};
use crate::PageError;
use crate::context::{PageContext, all_succeeded};
use crate::queries::require;
use crate::render::link;

/// The name of the default user, client id or address, as in Kafka and the provider.
const DEFAULT_ENTITY: &str = "<default>";
const ENTITY_FIELDS: [&str; 3] = ["user", "client_id", "ip"];
const ACL_FIELDS: &[FormField] = &[
    FormField::text("principal", "Principal, such as User:billing or Group:people:ops"),
    FormField::choice("permission", "Permission", &["Allow", "Deny"]),
    FormField::choice(
        "operation",
        "Operation",
        &[
            "Read",
            "Write",
            "Describe",
            "Create",
            "Delete",
            "Alter",
            "DescribeConfigs",
            "AlterConfigs",
            "IdempotentWrite",
            "ClusterAction",
            "All",
        ],
    ),
    FormField::choice("type", "Resource type", &["Topic", "Group", "TransactionalId", "Subject", "Cluster"]),
    FormField::text("name", "Resource name, or *"),
    FormField::choice("pattern", "Pattern", &["Literal", "Prefixed"]),
    FormField::text("host", "Client's address (empty: all)"),
];

pub(super) const KINDS: &[ChangeKind] = &[
    ChangeKind {
        name: "set-password",
        title: "Create a user, or set a password",
        fields: &[FormField::text("user", "Name")],
        plan: |context| set_password(context).boxed(),
    },
    ChangeKind {
        name: "delete-user",
        title: "Delete a user",
        fields: &[FormField::text("user", "Name")],
        plan: |context| delete_user(context).boxed(),
    },
    ChangeKind {
        name: "create-acl",
        title: "Create an ACL",
        fields: ACL_FIELDS,
        plan: |context| create_acl(context).boxed(),
    },
    ChangeKind {
        name: "delete-acl",
        title: "Delete an ACL",
        fields: ACL_FIELDS,
        plan: |context| delete_acl(context).boxed(),
    },
    ChangeKind {
        name: "set-quota",
        title: "Set a quota",
        fields: &[
            FormField::text("user", "User, or <default>"),
            FormField::text("client_id", "Client id, or <default>"),
            FormField::text("ip", "Address, or <default>"),
            FormField::choice(
                "key",
                "Quota",
                &[
                    "producer_byte_rate",
                    "consumer_byte_rate",
                    "request_percentage",
                    "controller_mutation_rate",
                    "connection_creation_rate",
                ],
            ),
            FormField::text("value", "Value, such as 10MiB for a byte rate (empty: remove it)"),
        ],
        plan: |context| set_quota(context).boxed(),
    },
];

struct ChangedUser {
    /// A user without any does not exist.
    credentials: Vec<ScramCredential>,
    state: State,
}

/// Looks up a user whom the logged-in one may change. Fails for the users whose passwords the cluster manages.
async fn changed_user(context: &PageContext, user: &str) -> Result<ChangedUser, PageError> {
    require(&context.access, Operation::Alter, ResourceType::Cluster, CLUSTER_NAME)?;
    if FIRST_USERS.contains(&user) {
        return Err(PageError::invalid(format!(
            "The cluster keeps the password of {user}. Change it with lockgate cluster rotate-password."
        )));
    }
    if user.len() > users::MAX_NAME {
        return Err(PageError::invalid(format!("The name is longer than {} bytes.", users::MAX_NAME)));
    }

    // The result for a user who does not exist is an error, which counts as no credentials.
    let results = context.admin.describe_users(Some(&[user])).await?;
    let credentials = results.into_values().filter_map(Result::ok).flatten().collect();

    // Salt and id identify a password without its keys.
    let stored = context.access.image().users.get(user).into_iter().flat_map(|stored| stored.values());
    let passwords: Vec<_> = stored.map(|credential| [&credential.salt, &credential.password_id]).collect();
    let if_changed = format!("the user {} was created, deleted or given another password", visible(user));
    Ok(ChangedUser { credentials, state: State::default().with(passwords, if_changed) })
}

/// A sentence for a summary, which names the clients that use any of the user's passwords. It is empty without such clients.
async fn ended_sessions_sentence(context: &PageContext, user: &str) -> String {
    let warning = context.admin.clients_for_warnings().await.ended_sessions_warning(user, |_, _| true);
    warning.map(|warning| format!(" {warning}")).unwrap_or_default()
}

fn user_resource(user: &str) -> String {
    resource(
        "lockgate_user",
        user,
        vec![("username", text(user)), ("password_wo", hcl_bare("var.password")), ("password_wo_version", hcl_bare(1))],
    )
}

async fn set_password(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let name = context.request.field("user");
    let is_stored = context.access.image().users.contains_key(name);
    let user = if is_stored { name } else { not_empty(typed::user(name), "user")? };
    let ChangedUser { mut credentials, state } = changed_user(context, user).await?;
    let is_new = credentials.is_empty();

    let summary = if is_new {
        let mechanism = ScramMechanism::Sha512;
        credentials.push(ScramCredential { mechanism, iterations: DEFAULT_ITERATIONS, has_previous_password: false });
        format!("Create the user {user}.")
    } else {
        format!("Replace the password of the user {}.{}", visible(user), ended_sessions_sentence(context, user).await)
    };
    let mechanism_names: Vec<_> = credentials.iter().map(|credential| credential.mechanism.to_string()).collect();
    let options: Vec<_> = mechanism_names.iter().map(|name| ("mechanism", name.as_str())).collect();
    let command = command("user create", &options, user);

    let result_link = link("users", [("search", user)]);
    Ok(Plan {
        summary,
        command,
        terraform: user_resource(user),
        details: Details {
            needs_password: true,
            warnings: Vec::from_iter(typed::exact_name_warning(user, typed::user(user))),
            ..Details::default()
        },
        state,
        result_link,
        apply: Apply::Whole(store_password(context, user, credentials, is_new).boxed()),
    })
}

async fn store_password(
    context: &PageContext,
    user: &str,
    credentials: Vec<ScramCredential>,
    is_new: bool,
) -> Result<(), PageError> {
    let password = Secret::new(required_exactly(context, "password")?);
    let mut upserts = Vec::new();
    for ScramCredential { mechanism, iterations, .. } in credentials {
        upserts.push(ScramUpsert { user: user.to_owned(), mechanism, iterations, password: password.clone() });
    }

    let results = if is_new {
        context.admin.create_users(upserts).await?
    } else {
        context.admin.alter_users(upserts, &[]).await?
    };
    all_succeeded(results)?;
    Ok(())
}

async fn delete_user(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let user = required_exactly(context, "user")?;
    let ChangedUser { credentials, state } = changed_user(context, user).await?;
    if credentials.is_empty() {
        return Err(PageError::new(404, format!("There is no user {}.", visible(user))));
    }

    let apply = async move {
        let deletions: Vec<_> = credentials.iter().map(|credential| (user, credential.mechanism)).collect();
        all_succeeded(context.admin.alter_users(Vec::new(), &deletions).await?)?;
        Ok(())
    };

    let sessions = ended_sessions_sentence(context, user).await;
    Ok(Plan {
        summary: format!("Delete the user {}. Its ACLs and quotas stay.{sessions}", visible(user)),
        command: command("user delete", &[], user),
        terraform: format!("# Remove this resource.\n{}", user_resource(user)),
        details: Details { is_irreversible: true, name_to_type: Some(user.to_owned()), ..Details::default() },
        state,
        result_link: link("users", []),
        apply: Apply::Whole(apply.boxed()),
    })
}

pub(crate) fn acl_removal_link(acl: &Acl) -> String {
    // The values are in the order of `ACL_FIELDS`.
    let values = [
        &acl.principal,
        acl.permission.name(),
        acl.operation.name(),
        acl.resource_type.name(),
        &acl.resource_name,
        acl.pattern_type.name(),
        &acl.host,
    ];
    let fields = ACL_FIELDS.iter().map(|field| field.name).zip(values);
    link("change", fields.chain([("kind", "delete-acl"), ("preview", "1")]))
}

/// The ACL that the form describes, with any pasted spaces.
fn acl_of(context: &PageContext) -> Result<Acl, PageError> {
    let field = |name| context.request.field(name);
    let resource_type = field("type").parse().map_err(PageError::invalid)?;
    let is_unnamed_cluster = resource_type == AclResourceType::Cluster && typed::name(field("name")).is_empty();
    let resource_name = if is_unnamed_cluster { CLUSTER_NAME } else { required_exactly(context, "name")? };

    Ok(Acl {
        resource_type,
        resource_name: resource_name.to_owned(),
        pattern_type: field("pattern").parse().map_err(PageError::invalid)?,
        principal: with_principal_type(required_exactly(context, "principal")?),
        host: if typed::name(field("host")).is_empty() { "*" } else { field("host") }.to_owned(),
        operation: field("operation").parse().map_err(PageError::invalid)?,
        permission: field("permission").parse().map_err(PageError::invalid)?,
    })
}

/// Turns a bare name into `User:<name>`.
fn with_principal_type(name: &str) -> String {
    let meant = typed::principal(name);
    let has_type = meant.starts_with("User:") || meant.starts_with(GROUP_TYPE);
    if has_type { name.to_owned() } else { format!("User:{name}") }
}

/// Fails unless the user may create and delete this ACL. The owners of a namespace may do so with the Allows in it.
fn require_authority(context: &PageContext, acl: &Acl) -> Result<(), PageError> {
    let is_owned = acls::binding(&acl.to_creation()).is_ok_and(|binding| context.access.owns_acl(&binding));
    if is_owned && acl.permission == AclPermission::Allow {
        return Ok(());
    }
    require(&context.access, Operation::Alter, ResourceType::Cluster, CLUSTER_NAME)
}

struct AclDescription {
    words: String,
    command: Vec<String>,
    terraform: String,
}

/// Describes an ACL. Its command begins with `subcommand`, such as `acl create`.
fn describe_acl(acl: &Acl, subcommand: &str) -> Result<AclDescription, PageError> {
    let Acl { resource_type, resource_name: name, pattern_type, principal, host, operation, permission } = acl;
    let mut command = command_without_argument(
        subcommand,
        &[("principal", principal), ("operation", operation.name()), ("host", host)],
    );
    command.push(match resource_type {
        AclResourceType::Cluster => "--cluster-resource".to_owned(),
        AclResourceType::TransactionalId => format!("--transactional-id={name}"),
        AclResourceType::Topic | AclResourceType::Group | AclResourceType::Subject => {
            format!("--{}={name}", resource_type.name().to_lowercase())
        }
        other => return Err(PageError::invalid(format!("Change ACLs of the type {other} with Terraform."))),
    });

    let attributes = vec![
        ("principal", text(principal)),
        ("host", text(host)),
        ("permission", text(permission)),
        ("resource_type", text(resource_type)),
        ("resource_name", text(name)),
        ("pattern_type", text(pattern_type)),
        ("operations", HclExpression::Texts(vec![operation.to_string()])),
    ];

    let shown_principal =
        if typed::principal(principal) == *principal { principal.clone() } else { format!("{principal:?}") };
    let words = format!(
        "{permission} {operation} on {resource_type} {} ({pattern_type}) for {shown_principal} from {host}",
        visible(name)
    );
    let terraform = resource("lockgate_acl", &format!("{principal}_{name}"), attributes);
    Ok(AclDescription { words, command, terraform })
}

async fn create_acl(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let acl = typed::acl(acl_of(context)?);
    // CreateAcls has no way to only validate, so this calls its checks.
    acls::admit(&acl.to_creation()).map_err(|(_, reason)| PageError::invalid(reason))?;
    require_authority(context, &acl)?;
    if let Some(problem) = acl.deny_problem(&context.admin.super_users().await?) {
        return Err(PageError::invalid(problem));
    }

    let AclDescription { words, mut command, terraform } = describe_acl(&acl, "acl create")?;
    if acl.pattern_type == AclPatternType::Prefixed {
        command.push("--prefixed".to_owned());
    }
    if acl.permission == AclPermission::Deny {
        command.push("--deny".to_owned());
    }

    let result_link = link("acls", [("search", acl.principal.as_str())]);
    // Warn about each `*` that looks like a wildcard, but is taken literally.
    let warnings = LiteralStar::in_acl(&acl).map(|star| star.to_string()).collect();
    let details = Details { warnings, ..Details::default() };
    let apply = async move {
        for result in context.admin.create_acls(&[acl]).await? {
            result?;
        }
        Ok(())
    };

    Ok(Plan {
        summary: format!("Create the ACL: {words}."),
        command,
        terraform,
        details,
        state: State::default(),
        result_link,
        apply: Apply::Whole(apply.boxed()),
    })
}

async fn delete_acl(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let acl = acl_of(context)?;
    require_authority(context, &acl)?;
    if context.admin.list_acls(&AclFilter::exactly(&acl)).await?.is_empty() {
        return Err(PageError::new(404, "There is no such ACL."));
    }

    let AclDescription { words, command, terraform } =
        describe_acl(&acl, &format!("acl delete --pattern-type={} --permission={}", acl.pattern_type, acl.permission))?;
    let details = Details { name_to_type: Some(acl.principal.clone()), ..Details::default() };

    let apply = async move {
        for result in context.admin.delete_acls(&[AclFilter::exactly(&acl)]).await? {
            result?;
        }
        Ok(())
    };

    Ok(Plan {
        summary: format!("Delete the ACL: {words}."),
        command,
        terraform: format!("# Remove this operation, or the resource.\n{terraform}"),
        details,
        state: State::default(),
        result_link: link("acls", []),
        apply: Apply::Whole(apply.boxed()),
    })
}

pub(crate) fn quota_link(entity: &QuotaEntity, key: &str, value: &str) -> String {
    link("change", entity_parts(entity).into_iter().chain([("kind", "set-quota"), ("key", key), ("value", value)]))
}

/// Reads one of the [`ENTITY_FIELDS`]. An empty field is not part of the entity.
fn quota_name(field: &str) -> Option<QuotaName> {
    if field.is_empty() {
        None
    } else if typed::name(field) == DEFAULT_ENTITY {
        Some(QuotaName::Default)
    } else {
        Some(QuotaName::Named(field.to_owned()))
    }
}

/// The [`ENTITY_FIELDS`] that the entity has, each with its value.
fn entity_parts(entity: &QuotaEntity) -> Vec<(&'static str, &str)> {
    let mut parts = Vec::new();
    for (field, name) in ENTITY_FIELDS.into_iter().zip([&entity.user, &entity.client_id, &entity.ip]) {
        match name {
            None => {}
            Some(QuotaName::Default) => parts.push((field, DEFAULT_ENTITY)),
            Some(QuotaName::Named(name)) => parts.push((field, name.as_str())),
        }
    }
    parts
}

/// The command that sets a quota of the entity, or removes it if there is no value.
fn quota_command(entity: &QuotaEntity, key: &str, value: Option<f64>) -> Vec<String> {
    let mut command = match value {
        Some(value) => command("quota set", &[], &format!("{key}={value}")),
        None => command("quota remove", &[], key),
    };
    for (field, name) in entity_parts(entity) {
        let option = field.replace('_', "-");
        match name {
            DEFAULT_ENTITY => command.push(format!("--default-{option}")),
            _ => command.push(format!("--{option}={name}")),
        }
    }
    command
}

fn quota_resource(entity: &QuotaEntity, values: &BTreeMap<String, f64>) -> String {
    if values.is_empty() {
        return "# Remove the resource lockgate_quota of this entity.".to_owned();
    }

    let mut attributes: Vec<(&str, HclExpression)> = Vec::new();
    for (field, name) in entity_parts(entity) {
        attributes.push((field, text(name)));
    }
    attributes.extend(values.iter().map(|(key, value)| (key.as_str(), hcl_bare(value))));
    resource("lockgate_quota", &entity.to_string(), attributes)
}

/// The value in the form, or `None` if the quota is to be removed.
fn quota_value(context: &PageContext, key: &str) -> Result<Option<f64>, PageError> {
    let value = typed::name(context.request.field("value"));
    if value.is_empty() {
        return Ok(None);
    }
    let rate = typed::rate(key, value);
    rate.map(Some).map_err(|error| PageError::invalid(format!("{value:?} is not a valid {key}: {error}.")))
}

async fn set_quota(context: &PageContext) -> Result<Plan<'_>, PageError> {
    let key = required(context, "key")?;
    let value = quota_value(context, key)?;
    let [user, client_id, ip] = ENTITY_FIELDS.map(|field| quota_name(context.request.field(field)));
    let entity = typed::quota_entity(&context.admin, QuotaEntity { user, client_id, ip }, QuotaMatch::Exact).await?;
    let alteration = [QuotaAlteration { entity: entity.clone(), changes: [(key.to_owned(), value)].into() }];
    all_succeeded(context.admin.alter_quotas(&alteration, AlterMode::ValidateOnly).await?)?;

    let mut quotas = context.admin.list_quotas(&entity, QuotaMatch::Exact).await?;
    let mut values = quotas.pop().map(|quota| quota.values).unwrap_or_default();
    let before = match value {
        Some(value) => values.insert(key.to_owned(), value),
        None => values.remove(key),
    };

    let shown = |rate: f64| typed::shown_value(key, &rate.to_string());
    let summary = match (before, value) {
        (Some(before), Some(after)) => format!("Set {key} of {entity} from {} to {}.", shown(before), shown(after)),
        (None, Some(after)) => format!("Set {key} of {entity} to {}.", shown(after)),
        (Some(before), None) => format!("Remove {key} of {entity}, which is {}.", shown(before)),
        (None, None) => return Err(PageError::new(404, format!("There is no {key} of {entity} to remove."))),
    };

    Ok(Plan {
        summary,
        command: quota_command(&entity, key, value),
        terraform: quota_resource(&entity, &values),
        details: Details { warnings: Vec::from_iter(entity.exact_name_warning()), ..Details::default() },
        state: State::default().with((&entity, before), format!("the {key} of {entity} was changed")),
        result_link: link("quotas", []),
        apply: Apply::request(async move { context.admin.alter_quotas(&alteration, AlterMode::Apply).await }),
    })
}
