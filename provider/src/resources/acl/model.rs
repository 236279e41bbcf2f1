//! The attributes of `lockgate_acl`, and which ACLs they stand for.

use std::collections::BTreeSet;
use std::str::FromStr;

use lockgate_client::admin::{Acl, AclOperation, AclPatternType, AclPermission, AclResourceType, AclScope};
use lockgate_tfplugin::{AttributePath, Diagnostic, Field, ResourcePlan, StringSet, model};

use crate::ownership::ObjectNames;

model! {
    pub(crate) struct AclModel {
        principal: Field<String>,
        host: Field<String>,
        resource_type: Field<String>,
        resource_name: Field<String>,
        pattern_type: Field<String>,
        operations: Field<StringSet>,
        permission: Field<String>,
    }
}

pub(super) struct ParsedAcls {
    pub(super) scope: AclScope,
    pub(super) operations: BTreeSet<AclOperation>,
}

impl AclModel {
    /// Replaces the state's operations. An operation that the state lists already keeps the user's spelling, such as `READ`.
    pub(super) fn with_operations(self, operations: &BTreeSet<AclOperation>) -> Self {
        let mut names = Vec::new();
        let mut new_operations = operations.clone();
        for name in self.operations.known_elements() {
            if let Ok(operation) = name.parse::<AclOperation>()
                && operations.contains(&operation)
            {
                names.push(name);
                new_operations.remove(&operation);
            }
        }

        names.extend(new_operations.iter().map(|operation| operation.name()));
        Self { operations: names.into_iter().collect(), ..self }
    }

    /// The operations, if all are known.
    fn known_operations(&self) -> Option<BTreeSet<AclOperation>> {
        let mut operations = BTreeSet::new();
        for name in self.operations.known()?.iter() {
            operations.insert(name.as_str()?.parse::<AclOperation>().ok()?);
        }
        Some(operations)
    }

    /// The ACLs of a state or plan whose values are all known.
    pub(crate) fn acls(&self) -> Result<Vec<Acl>, Diagnostic> {
        let ParsedAcls { scope, operations } = self.parse()?;
        Ok(operations.into_iter().map(|operation| scope.acl(operation)).collect())
    }

    pub(super) fn parse(&self) -> Result<ParsedAcls, Diagnostic> {
        let invalid = |reason: String| Diagnostic::error("The state of an ACL cannot be read", reason);
        let scope = AclScope {
            principal: self.principal.text().to_owned(),
            host: self.host.text().to_owned(),
            resource_type: self.resource_type.text().parse().map_err(invalid)?,
            resource_name: self.resource_name.text().to_owned(),
            pattern_type: self.pattern_type.text().parse().map_err(invalid)?,
            permission: self.permission.text().parse().map_err(invalid)?,
        };

        let mut operations = BTreeSet::new();
        for name in self.operations.known_elements() {
            operations.insert(name.parse::<AclOperation>().map_err(invalid)?);
        }
        Ok(ParsedAcls { scope, operations })
    }

    /// The object names of the ACLs of a state or plan. There are none while a part of the scope is unknown.
    pub(super) fn object_names(&self) -> ObjectNames {
        // `parse` fails for an unknown enum, but would read these unknown texts as empty ones.
        let free_texts = [&self.principal, &self.host, &self.resource_name];
        if free_texts.iter().any(|field| field.known().is_none()) {
            return ObjectNames::new();
        }

        let Ok(ParsedAcls { scope, operations }) = self.parse() else { return ObjectNames::new() };
        operations.into_iter().map(|operation| object_name(&scope, operation)).collect()
    }
}

/// Removes changes of mere spelling from the plan. For example, an import stores `Topic` where the configuration may say
/// `TOPIC`, and that must not replace the resource.
pub(super) fn keep_prior_spelling(plan: &mut ResourcePlan<AclModel>) {
    let ResourcePlan { prior: Some(prior), state, requires_replace, .. } = plan else { return };
    let mut cancel_replacement_for =
        |attribute: &str| requires_replace.retain(|path| *path != AttributePath::root(attribute));

    if is_same::<AclResourceType>(&prior.resource_type, &state.resource_type) {
        state.resource_type = prior.resource_type.clone();
        cancel_replacement_for("resource_type");
    }
    if is_same::<AclPatternType>(&prior.pattern_type, &state.pattern_type) {
        state.pattern_type = prior.pattern_type.clone();
        cancel_replacement_for("pattern_type");
    }
    if is_same::<AclPermission>(&prior.permission, &state.permission) {
        state.permission = prior.permission.clone();
        cancel_replacement_for("permission");
    }

    if state.known_operations().is_some() && state.known_operations() == prior.known_operations() {
        state.operations = prior.operations.clone();
    }
}

fn is_same<T: FromStr + PartialEq>(one: &Field<String>, other: &Field<String>) -> bool {
    match (one.text().parse::<T>(), other.text().parse::<T>()) {
        (Ok(one), Ok(other)) => one == other,
        _ => false,
    }
}

pub(super) fn object_name(scope: &AclScope, operation: AclOperation) -> String {
    format!("acl {}", scope.import_id(&BTreeSet::from([operation])))
}

pub(super) fn operation_names(operations: &BTreeSet<AclOperation>) -> Field<StringSet> {
    operations.iter().map(|operation| operation.name()).collect()
}

pub(super) fn describe_scope(scope: &AclScope) -> String {
    format!(
        "the ACLs that {} {} on {} {:?}",
        if scope.permission == AclPermission::Allow { "allow" } else { "deny" },
        scope.principal,
        scope.resource_type,
        scope.resource_name
    )
}
