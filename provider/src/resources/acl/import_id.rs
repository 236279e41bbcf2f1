//! Import ids of ACLs: `principal|host|operation[,operation]|permission|type|name|pattern`.
//!
//! This provider encodes `|` and `%` inside a part with percent signs. The Kafka provider by Mongey has ids with the same parts
//! and encodes nothing, so a `|` may also be inside the principal or the resource name. The parser therefore tries each
//! position for the operations, and accepts an id if exactly one position gives valid parts.

use std::collections::BTreeSet;

use lockgate_client::admin::{AclOperation, AclPatternType, AclPermission, AclResourceType, AclScope};
use percent_encoding::percent_decode_str;

const FORM: &str = "principal|host|operation[,operation]|permission|resource type|resource name|pattern type";

/// The principal and the host take at least one position each, and come before the operations.
const FIRST_OPERATIONS_POSITION: usize = 2;

/// Parses an id. The error is a message for the user.
pub(crate) fn parse(id: &str) -> Result<(AclScope, BTreeSet<AclOperation>), String> {
    let parts: Vec<&str> = id.split('|').collect();
    let possible_positions = FIRST_OPERATIONS_POSITION..parts.len();
    let readings: Vec<_> = possible_positions.filter_map(|position| parse_at(&parts, position)).collect();

    match readings.as_slice() {
        [reading] => Ok(reading.clone()),
        [] => Err(format!(
            "{id:?} is not a valid ACL id. Write it as {FORM}, for example \
             User:alice|*|Read,Describe|Allow|Topic|orders|Literal, with | as %7C and % as %25 inside a part."
        )),
        several => Err(format!(
            "{id:?} can be read in {} ways. Write | as %7C and % as %25 inside the principal and the resource name.",
            several.len()
        )),
    }
}

/// Parses an id on the assumption that `parts[position]` has the operations. Returns `None` if a part is then missing or
/// invalid. The principal and the resource name may each span several of `parts`.
fn parse_at(parts: &[&str], position: usize) -> Option<(AclScope, BTreeSet<AclOperation>)> {
    let [principal @ .., host] = &parts[..position] else { return None };
    let [operations, permission, resource_type, name @ .., pattern_type] = &parts[position..] else { return None };
    if name.is_empty() {
        return None;
    }

    let operations: BTreeSet<_> =
        operations.split(',').map(|text| text.trim().parse()).collect::<Result<_, _>>().ok()?;
    let scope = AclScope {
        principal: decode(principal),
        host: decode(&[host]),
        resource_type: resource_type.parse::<AclResourceType>().ok()?,
        resource_name: decode(name),
        pattern_type: pattern_type.parse::<AclPatternType>().ok()?,
        permission: permission.parse::<AclPermission>().ok()?,
    };
    Some((scope, operations))
}

pub(crate) fn encode(text: &str) -> String {
    text.replace('%', "%25").replace('|', "%7C")
}

/// Restores the text of one part from the pieces that splitting the id at `|` has made of it.
fn decode(pieces: &[&str]) -> String {
    match pieces {
        [one] => percent_decode_str(one).decode_utf8_lossy().into_owned(),
        // A part with a bare | comes from Mongey's provider, which encodes nothing.
        several => several.join("|"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(id: &str) -> (AclScope, BTreeSet<AclOperation>) {
        parse(id).expect(id)
    }

    #[test]
    fn an_id_with_several_operations_and_encoded_parts_is_parsed() {
        let (scope, operations) = parsed("User:CN=a%7Cb,O=50%25|10.0.0.1|Read,Describe|Deny|Group|app%7Cone|Prefixed");
        assert_eq!(scope.principal, "User:CN=a|b,O=50%");
        assert_eq!(scope.host, "10.0.0.1");
        assert_eq!(scope.resource_name, "app|one");
        assert_eq!((scope.resource_type, scope.pattern_type), (AclResourceType::Group, AclPatternType::Prefixed));
        assert_eq!(scope.permission, AclPermission::Deny);
        assert_eq!(operations, BTreeSet::from([AclOperation::Read, AclOperation::Describe]));
        assert_eq!(parsed(&scope.import_id(&operations)), (scope, operations));
    }

    #[test]
    fn ids_of_the_mongey_provider_are_parsed_with_bars_and_percent_signs() {
        let (scope, operations) = parsed("User:CN=a|b%|*|IdempotentWrite|Allow|Cluster|kafka-cluster|Literal");
        assert_eq!(scope.principal, "User:CN=a|b%");
        assert_eq!(operations, BTreeSet::from([AclOperation::IdempotentWrite]));
        let (scope, _) = parsed("User:x|*|Write|Allow|TransactionalId|tx|of|app|Literal");
        assert_eq!((scope.principal.as_str(), scope.resource_name.as_str()), ("User:x", "tx|of|app"));
        let (scope, _) = parsed("User:100%|*|Write|Allow|Topic|t|Literal");
        assert_eq!(scope.principal, "User:100%");
    }

    #[test]
    fn an_ambiguous_id_is_an_error() {
        let error = parse("User:x|*|Read|Allow|Topic|*|Read|Allow|Topic|t|Literal").expect_err("two readings");
        assert!(error.contains("2 ways"), "{error}");
    }

    #[test]
    fn an_invalid_id_is_an_error_with_an_example() {
        for id in ["", "User:x", "User:x|*|Read|Allow|Topic|Literal", "User:x|*|Reed|Allow|Topic|t|Literal"] {
            let error = parse(id).expect_err(id);
            assert!(error.contains("User:alice|*|Read,Describe"), "{error}");
        }
    }
}
