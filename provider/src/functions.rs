//! The provider's functions: the import id of an ACL, the ACLs that producers and consumers need, and those without a resource.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;

use lockgate_client::admin::{AclOperation, AclPatternType, AclPermission, AclResourceType, AclScope};
use lockgate_tfplugin::{
    Field, Function, FunctionError, Parameter, Signature, StringSet, Type, TypedValue, Value, model,
};

use crate::data_sources::FoundAcl;
use crate::resources::acl::{AclModel, principal_problem};

const PRINCIPAL: Parameter = parameter("principal", "The principal, such as `User:alice`.");
const TOPIC: Parameter = parameter("topic", "Name of the topic, or `*` for all.");
const GROUP: Parameter = parameter("group", "Name of the consumer group, or `*` for all.");

model! {
    /// An ACL in the map that a function returns: the attributes that a `lockgate_acl` takes.
    struct AclArguments {
        principal: Field<String>,
        host: Field<String>,
        resource_type: Field<String>,
        resource_name: Field<String>,
        pattern_type: Field<String>,
        permission: Field<String>,
        operations: Field<StringSet>,
    }
}

/// The type of a map of ACLs. Its keys are always known, so that it can be given to `for_each`.
fn acl_map_type() -> Type {
    Type::Map(Box::new(AclArguments::value_type()))
}

const fn parameter(name: &'static str, description: &'static str) -> Parameter {
    Parameter { name, kind: Type::String, description }
}

pub struct AclId;

impl AclId {
    const PRINCIPAL_AT: usize = 0;
    const HOST_AT: usize = 1;
    const OPERATIONS_AT: usize = 2;
    const PERMISSION_AT: usize = 3;
    const RESOURCE_TYPE_AT: usize = 4;
    const RESOURCE_NAME_AT: usize = 5;
    const PATTERN_TYPE_AT: usize = 6;
}

impl Function for AclId {
    fn name(&self) -> &'static str {
        "acl_id"
    }

    fn signature(&self) -> Signature {
        let operations =
            Parameter { name: "operations", kind: Type::string_set(), description: "The operations, such as `Read`." };
        Signature {
            summary: "The import id of a lockgate_acl",
            description: "The id to import a `lockgate_acl` with, with `|` and `%` inside its parts encoded.",
            parameters: vec![
                PRINCIPAL,
                parameter("host", "The client's address, or `*` for any."),
                operations,
                parameter("permission", "`Allow` or `Deny`."),
                parameter("resource_type", "Such as `Topic` or `Group`."),
                parameter("resource_name", "Name of the resource, or `*` for all."),
                parameter("pattern_type", "`Literal` or `Prefixed`."),
            ],
            returns: Type::String,
        }
    }

    fn call(&self, arguments: &[Value]) -> Result<Value, FunctionError> {
        check_principal(arguments, Self::PRINCIPAL_AT)?;
        check_not_empty(arguments, Self::HOST_AT, "host")?;
        check_not_empty(arguments, Self::RESOURCE_NAME_AT, "resource_name")?;

        let operations = parse_operations(&arguments[Self::OPERATIONS_AT])?;
        let permission = parse_argument::<AclPermission>(arguments, Self::PERMISSION_AT)?;
        let resource_type = parse_argument::<AclResourceType>(arguments, Self::RESOURCE_TYPE_AT)?;
        let pattern_type = parse_argument::<AclPatternType>(arguments, Self::PATTERN_TYPE_AT)?;

        if let Some(principal) = arguments[Self::PRINCIPAL_AT].as_str()
            && let Some(host) = arguments[Self::HOST_AT].as_str()
            && let Some(operations) = operations
            && let Some(permission) = permission
            && let Some(resource_type) = resource_type
            && let Some(resource_name) = arguments[Self::RESOURCE_NAME_AT].as_str()
            && let Some(pattern_type) = pattern_type
        {
            let scope = AclScope {
                principal: principal.to_owned(),
                host: host.to_owned(),
                resource_type,
                resource_name: resource_name.to_owned(),
                pattern_type,
                permission,
            };
            return Ok(scope.import_id(&operations).into());
        }
        Ok(Value::Unknown)
    }
}

pub struct ProducerAcls;

impl ProducerAcls {
    const PRINCIPAL_AT: usize = 0;
    const TOPIC_AT: usize = 1;
}

impl Function for ProducerAcls {
    fn name(&self) -> &'static str {
        "producer_acls"
    }

    fn signature(&self) -> Signature {
        Signature {
            summary: "The ACLs that a producer needs",
            description: "A map for the `for_each` of a `lockgate_acl`, with the key `topic`: `Write` and `Describe` on the topic. \
                          Each value has the attributes of a `lockgate_acl`.",
            parameters: vec![PRINCIPAL, TOPIC],
            returns: acl_map_type(),
        }
    }

    fn call(&self, arguments: &[Value]) -> Result<Value, FunctionError> {
        check_principal(arguments, Self::PRINCIPAL_AT)?;
        check_not_empty(arguments, Self::TOPIC_AT, "topic")?;

        let [principal, topic] = arguments else { unreachable!("the server counts the arguments") };
        let topic_acl = allow(principal, AclResourceType::Topic, topic, &[AclOperation::Write, AclOperation::Describe]);
        Ok(Value::object([("topic", topic_acl)]))
    }
}

pub struct ConsumerAcls;

impl ConsumerAcls {
    const PRINCIPAL_AT: usize = 0;
    const TOPIC_AT: usize = 1;
    const GROUP_AT: usize = 2;
}

impl Function for ConsumerAcls {
    fn name(&self) -> &'static str {
        "consumer_acls"
    }

    fn signature(&self) -> Signature {
        Signature {
            summary: "The ACLs that a consumer needs",
            description: "A map for the `for_each` of a `lockgate_acl`, with the keys `topic` and `group`: `Read` and `Describe` on \
                          the topic, and `Read` on the consumer group. Each value has the attributes of a `lockgate_acl`.",
            parameters: vec![PRINCIPAL, TOPIC, GROUP],
            returns: acl_map_type(),
        }
    }

    fn call(&self, arguments: &[Value]) -> Result<Value, FunctionError> {
        check_principal(arguments, Self::PRINCIPAL_AT)?;
        check_not_empty(arguments, Self::TOPIC_AT, "topic")?;
        check_not_empty(arguments, Self::GROUP_AT, "group")?;

        let [principal, topic, group] = arguments else { unreachable!("the server counts the arguments") };
        let topic_acl = allow(principal, AclResourceType::Topic, topic, &[AclOperation::Read, AclOperation::Describe]);
        let group_acl = allow(principal, AclResourceType::Group, group, &[AclOperation::Read]);
        Ok(Value::object([("topic", topic_acl), ("group", group_acl)]))
    }
}

pub struct UnmanagedAcls;

impl UnmanagedAcls {
    const ACLS_AT: usize = 0;
    const RESOURCES_AT: usize = 1;
}

impl Function for UnmanagedAcls {
    fn name(&self) -> &'static str {
        "unmanaged_acls"
    }

    fn signature(&self) -> Signature {
        Signature {
            summary: "The ACLs that were added outside Terraform",
            description: "The ACLs that none of the resources has, as a sorted list of ids with which `lockgate_acl` imports them. \
                          In a `check` block, it makes each plan warn of ACLs that were added by hand.",
            parameters: vec![
                Parameter {
                    name: "acls",
                    kind: Vec::<FoundAcl>::value_type(),
                    description: "The attribute `acls` of the data source `lockgate_acls`.",
                },
                Parameter {
                    name: "resources",
                    kind: Vec::<AclModel>::value_type(),
                    description: "The `lockgate_acl` resources of the configuration.",
                },
            ],
            returns: Vec::<String>::value_type(),
        }
    }

    fn call(&self, arguments: &[Value]) -> Result<Value, FunctionError> {
        if !arguments.iter().all(Value::is_wholly_known) {
            return Ok(Value::Unknown);
        }

        let mut operations_by_scope: BTreeMap<AclScope, BTreeSet<AclOperation>> = BTreeMap::new();
        for found_acl in elements::<FoundAcl>(&arguments[Self::ACLS_AT]) {
            let acl = found_acl.parse().map_err(|problem| argument_error(Self::ACLS_AT, problem))?;
            operations_by_scope.entry(AclScope::from(&acl)).or_default().insert(acl.operation);
        }

        for resource in elements::<AclModel>(&arguments[Self::RESOURCES_AT]) {
            for acl in resource.acls().map_err(|error| argument_error(Self::RESOURCES_AT, error.detail))? {
                if let Some(operations) = operations_by_scope.get_mut(&AclScope::from(&acl)) {
                    operations.remove(&acl.operation);
                }
            }
        }

        operations_by_scope.retain(|_, operations| !operations.is_empty());
        let ids: Vec<_> = operations_by_scope.iter().map(|(scope, operations)| scope.import_id(operations)).collect();
        Ok(ids.into_value())
    }
}

fn elements<T: TypedValue>(list: &Value) -> impl Iterator<Item = T> {
    let elements = list.as_list().unwrap_or_default();
    elements.iter().filter(|element| !element.is_null()).cloned().map(T::from_value)
}

/// Builds the ACL that allows a principal these operations on one resource, from any host.
fn allow(principal: &Value, resource_type: AclResourceType, name: &Value, operations: &[AclOperation]) -> Value {
    let acl = AclArguments {
        principal: Field::from_value(principal.clone()),
        host: "*".into(),
        resource_type: resource_type.name().into(),
        resource_name: Field::from_value(name.clone()),
        pattern_type: AclPatternType::Literal.name().into(),
        permission: AclPermission::Allow.name().into(),
        operations: operations.iter().map(|operation| operation.name()).collect(),
    };
    acl.into_value()
}

fn argument_error(argument_index: usize, text: impl Display) -> FunctionError {
    FunctionError { argument_index: Some(argument_index), text: text.to_string() }
}

fn check_principal(arguments: &[Value], index: usize) -> Result<(), FunctionError> {
    match arguments[index].as_str().and_then(principal_problem) {
        Some(problem) => Err(argument_error(index, problem)),
        None => Ok(()),
    }
}

fn check_not_empty(arguments: &[Value], index: usize, name: &str) -> Result<(), FunctionError> {
    if arguments[index].as_str() == Some("") {
        return Err(argument_error(index, format!("{name} must not be empty; * stands for all.")));
    }
    Ok(())
}

/// The parsed argument; `None` when it is not known yet.
fn parse_argument<T: FromStr<Err = String>>(arguments: &[Value], index: usize) -> Result<Option<T>, FunctionError> {
    parse_value(&arguments[index], index)
}

/// Parses an argument or one of its elements. Returns `None` if the value is not known yet. An error points to the
/// argument at `index`.
fn parse_value<T: FromStr<Err = String>>(value: &Value, index: usize) -> Result<Option<T>, FunctionError> {
    let Some(text) = value.as_str() else { return Ok(None) };
    text.parse().map(Some).map_err(|problem| argument_error(index, format!("{problem}.")))
}

/// Parses the operations of `acl_id`. Returns `None` if one of them is not known yet.
fn parse_operations(argument: &Value) -> Result<Option<BTreeSet<AclOperation>>, FunctionError> {
    let Some(elements) = argument.as_list() else { return Ok(None) };
    if elements.is_empty() || elements.contains(&Value::Null) {
        return Err(argument_error(
            AclId::OPERATIONS_AT,
            "operations must name at least one operation, and none of them may be null.",
        ));
    }

    let mut operations = BTreeSet::new();
    for element in elements {
        let Some(operation) = parse_value(element, AclId::OPERATIONS_AT)? else { return Ok(None) };
        operations.insert(operation);
    }
    Ok(Some(operations))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id_arguments() -> Vec<Value> {
        let operations = Value::string_set(["Write", "read"]);
        let [principal, host] = ["User:CN=a|b", "*"].map(Value::from);
        let rest = ["Allow", "Topic", "50%", "Literal"].map(Value::from);
        [principal, host, operations].into_iter().chain(rest).collect()
    }

    #[test]
    fn acl_id_returns_an_id_that_can_be_imported() {
        let id = AclId.call(&id_arguments()).expect("good arguments");
        assert_eq!(id, Value::from("User:CN=a%7Cb|*|Read,Write|Allow|Topic|50%25|Literal"));
        let (scope, operations) =
            crate::resources::acl::import_id::parse(id.as_str().expect("text")).expect("a good id");
        assert_eq!((scope.principal.as_str(), operations.len()), ("User:CN=a|b", 2));
    }

    #[test]
    fn unknown_arguments_make_an_unknown_id_and_a_map_with_known_keys() {
        for index in 0..7 {
            let mut arguments = id_arguments();
            arguments[index] = Value::Unknown;
            assert_eq!(AclId.call(&arguments), Ok(Value::Unknown), "{index}");
        }
        let mut arguments = id_arguments();
        arguments[2] = Value::set(vec!["Read".into(), Value::Unknown]);
        assert_eq!(AclId.call(&arguments), Ok(Value::Unknown));
        let map = ConsumerAcls.call(&[Value::Unknown, Value::Unknown, "app".into()]).expect("known keys");
        assert!(map.attr("topic").attr("resource_name").is_unknown());
        assert_eq!(map.attr("group").attr("resource_name"), &Value::from("app"));
    }

    #[test]
    fn acl_maps_have_the_operations_that_clients_need() {
        let map = ProducerAcls.call(&["User:alice".into(), "orders".into()]).expect("good arguments");
        assert_eq!(map.as_map().map(std::collections::BTreeMap::len), Some(1));
        assert_eq!(map.attr("topic").attr("operations"), &Value::string_set(["Describe", "Write"]));
        let map = ConsumerAcls.call(&["User:bob".into(), "orders".into(), "app".into()]).expect("good arguments");
        assert_eq!(map.attr("topic").attr("operations"), &Value::string_set(["Describe", "Read"]));
        assert_eq!(map.attr("group").attr("operations"), &Value::string_set(["Read"]));
        assert_eq!(map.attr("group").attr("resource_type"), &Value::from("Group"));
    }

    #[test]
    fn errors_name_the_invalid_argument() {
        let with = |index: usize, value: Value| {
            let mut arguments = id_arguments();
            arguments[index] = value;
            AclId.call(&arguments).expect_err("a bad argument")
        };
        let bad = [
            (0, "alice".into(), "no type before its name"),
            (1, "".into(), "host must not be empty"),
            (2, Value::string_set(["Reed"]), "\"Reed\" is not an operation; expected one of All, Read"),
            (2, Value::set(vec![]), "at least one"),
            (3, "Maybe".into(), "one of Deny, Allow"),
            (4, "Table".into(), "one of Topic"),
            (5, "".into(), "resource_name must not be empty"),
            (6, "Match".into(), "one of Literal, Prefixed"),
        ];
        for (index, value, sentence) in bad {
            let error = with(index, value);
            assert_eq!(error.argument_index, Some(index), "{}", error.text);
            assert!(error.text.contains(sentence), "{}", error.text);
        }
        assert_eq!(ProducerAcls.call(&["alice".into(), "t".into()]).expect_err("bad").argument_index, Some(0));
        assert_eq!(ProducerAcls.call(&["User:a".into(), "".into()]).expect_err("bad").argument_index, Some(1));
        assert_eq!(
            ConsumerAcls.call(&["User:a".into(), "t".into(), "".into()]).expect_err("bad").argument_index,
            Some(2)
        );
    }
}
