//! Filters of DescribeAcls and DeleteAcls, like Kafka's AclBindingFilter.

use kafka_protocol::protocol::StrBytes;
use lockgate_catalog::acl::{AclBinding, Operation, PatternType, Permission, ResourceType};

const ANY_VALUE_CODE: i8 = 1;
const MATCH_PATTERN_CODE: i8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PatternFilter {
    /// Patterns of any type whose name equals the filter's name.
    Any,
    /// Patterns that apply to a resource of the filter's name, including prefixes and the wildcard.
    Match,
    /// Patterns of this type whose name equals the filter's name.
    Only(PatternType),
}

/// A parsed filter. A field that is `None` matches every value.
#[derive(Clone, Debug)]
pub(crate) struct AclFilter {
    resource_type: Option<ResourceType>,
    pattern: PatternFilter,
    name: Option<StrBytes>,
    principal: Option<StrBytes>,
    host: Option<StrBytes>,
    operation: Option<Operation>,
    permission: Option<Permission>,
    /// If not set, a filter for any resource type leaves out the ACLs on schema subjects. See [`WireFilter::knows_subjects`].
    knows_subjects: bool,
}

/// A filter with the codes of the request.
pub(crate) struct WireFilter<'a> {
    pub(crate) resource_type: i8,
    pub(crate) pattern_type: i8,
    pub(crate) name: &'a Option<StrBytes>,
    pub(crate) principal: &'a Option<StrBytes>,
    pub(crate) host: &'a Option<StrBytes>,
    pub(crate) operation: i8,
    pub(crate) permission: i8,
    /// Whether the client knows ACLs on schema subjects. Kafka's tools fail on resource types that they do not know.
    pub(crate) knows_subjects: bool,
}

/// Parses the code of an enum. [`ANY_VALUE_CODE`] becomes `None`.
fn parse_code<T>(code: i8, from_code: fn(i8) -> Option<T>, what: &str) -> Result<Option<T>, String> {
    match code {
        ANY_VALUE_CODE => Ok(None),
        code => from_code(code).map(Some).ok_or_else(|| format!("Unknown {what} {code} in the ACL filter.")),
    }
}

fn matches_text(filter: &Option<StrBytes>, text: &str) -> bool {
    filter.as_deref().is_none_or(|filter| filter == text)
}

impl AclFilter {
    pub(crate) fn parse(wire: WireFilter<'_>) -> Result<Self, String> {
        let pattern = match wire.pattern_type {
            MATCH_PATTERN_CODE => PatternFilter::Match,
            code => parse_code(code, PatternType::from_code, "pattern type")?
                .map_or(PatternFilter::Any, PatternFilter::Only),
        };

        Ok(Self {
            resource_type: parse_code(wire.resource_type, ResourceType::from_code, "resource type")?,
            pattern,
            name: wire.name.clone(),
            principal: wire.principal.clone(),
            host: wire.host.clone(),
            operation: parse_code(wire.operation, Operation::from_code, "operation")?,
            permission: parse_code(wire.permission, Permission::from_code, "permission type")?,
            knows_subjects: wire.knows_subjects,
        })
    }

    /// The only binding that can match, if all fields are set.
    pub(crate) fn exact_binding(&self) -> Option<AclBinding> {
        let PatternFilter::Only(pattern_type) = self.pattern else { return None };
        Some(AclBinding {
            resource_type: self.resource_type?,
            pattern_type,
            resource_name: self.name.as_ref()?.to_string(),
            principal: self.principal.as_ref()?.to_string(),
            host: self.host.as_ref()?.to_string(),
            operation: self.operation?,
            permission: self.permission?,
        })
    }

    pub(crate) fn matches(&self, binding: &AclBinding) -> bool {
        let matches_type = match self.resource_type {
            Some(wanted) => wanted == binding.resource_type,
            None => self.knows_subjects || binding.resource_type != ResourceType::Subject,
        };

        matches_type
            && self.matches_pattern(binding)
            && matches_text(&self.principal, &binding.principal)
            && matches_text(&self.host, &binding.host)
            && self.operation.is_none_or(|wanted| wanted == binding.operation)
            && self.permission.is_none_or(|wanted| wanted == binding.permission)
    }

    fn matches_pattern(&self, binding: &AclBinding) -> bool {
        if let PatternFilter::Only(wanted) = self.pattern
            && wanted != binding.pattern_type
        {
            return false;
        }

        match self.name.as_deref() {
            None => true,
            Some(name) if self.pattern == PatternFilter::Match => binding.covers(name),
            Some(name) => name == binding.resource_name,
        }
    }
}

/// The length of a binding's names, which a response copies.
pub(super) fn text_bytes(binding: &AclBinding) -> usize {
    binding.resource_name.len() + binding.principal.len() + binding.host.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn binding(pattern_type: PatternType, name: &str) -> AclBinding {
        AclBinding {
            resource_type: ResourceType::Topic,
            pattern_type,
            resource_name: name.to_owned(),
            principal: "User:alice".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }
    }

    const ANY_BINDING: WireFilter<'_> = WireFilter {
        knows_subjects: false,
        resource_type: ANY_VALUE_CODE,
        pattern_type: ANY_VALUE_CODE,
        name: &None,
        principal: &None,
        host: &None,
        operation: ANY_VALUE_CODE,
        permission: ANY_VALUE_CODE,
    };

    fn matches(wire: WireFilter<'_>, binding: &AclBinding) -> bool {
        AclFilter::parse(wire).expect("a valid filter").matches(binding)
    }

    /// The table of Kafka's ResourcePatternFilter.
    #[test]
    fn pattern_filters_match_like_kafka() {
        let cases = [
            // filter, name, binding's pattern, its name, fits
            (ANY_VALUE_CODE, None, PatternType::Literal, "orders", true),
            (ANY_VALUE_CODE, Some("orders"), PatternType::Literal, "orders", true),
            (ANY_VALUE_CODE, Some("orders"), PatternType::Prefixed, "orders", true),
            (ANY_VALUE_CODE, Some("orders"), PatternType::Literal, "*", false),
            (ANY_VALUE_CODE, Some("orders-eu"), PatternType::Prefixed, "orders", false),
            (MATCH_PATTERN_CODE, Some("orders"), PatternType::Literal, "orders", true),
            (MATCH_PATTERN_CODE, Some("orders"), PatternType::Literal, "*", true),
            (MATCH_PATTERN_CODE, Some("orders-eu"), PatternType::Prefixed, "orders", true),
            (MATCH_PATTERN_CODE, Some("order"), PatternType::Prefixed, "orders", false),
            (MATCH_PATTERN_CODE, Some("orders-eu"), PatternType::Literal, "orders", false),
            (MATCH_PATTERN_CODE, None, PatternType::Prefixed, "x", true),
            (PatternType::Literal.code(), Some("orders"), PatternType::Literal, "orders", true),
            (PatternType::Literal.code(), Some("orders"), PatternType::Prefixed, "orders", false),
            (PatternType::Literal.code(), Some("orders"), PatternType::Literal, "*", false),
            (PatternType::Literal.code(), None, PatternType::Prefixed, "orders", false),
            (PatternType::Prefixed.code(), Some("orders"), PatternType::Prefixed, "orders", true),
            (PatternType::Prefixed.code(), Some("orders-eu"), PatternType::Prefixed, "orders", false),
        ];
        for (pattern_type, name, pattern, found, expected) in cases {
            let wanted = name.map(StrBytes::from_static_str);
            let wire = WireFilter { pattern_type, name: &wanted, ..ANY_BINDING };
            assert_eq!(
                matches(wire, &binding(pattern, found)),
                expected,
                "{pattern_type} {name:?} {pattern:?} {found}"
            );
        }
    }

    #[test]
    fn every_field_restricts_filter() {
        let orders = binding(PatternType::Literal, "orders");
        let text = |value: &'static str| Some(StrBytes::from_static_str(value));
        assert!(matches(ANY_BINDING, &orders));
        assert!(matches(WireFilter { principal: &text("User:alice"), ..ANY_BINDING }, &orders));
        assert!(!matches(WireFilter { principal: &text("User:*"), ..ANY_BINDING }, &orders));
        assert!(matches(WireFilter { host: &text("*"), ..ANY_BINDING }, &orders));
        assert!(!matches(WireFilter { host: &text("10.0.0.1"), ..ANY_BINDING }, &orders));
        assert!(!matches(WireFilter { resource_type: ResourceType::Group.code(), ..ANY_BINDING }, &orders));
        assert!(!matches(WireFilter { operation: Operation::All.code(), ..ANY_BINDING }, &orders));
        assert!(!matches(WireFilter { permission: Permission::Deny.code(), ..ANY_BINDING }, &orders));
    }

    #[test]
    fn unknown_filter_codes_are_refused() {
        assert!(AclFilter::parse(WireFilter { resource_type: 0, ..ANY_BINDING }).is_err());
        assert!(AclFilter::parse(WireFilter { pattern_type: 5, ..ANY_BINDING }).is_err());
        assert!(AclFilter::parse(WireFilter { operation: -1, ..ANY_BINDING }).is_err());
        assert!(AclFilter::parse(WireFilter { permission: 2 + 9, ..ANY_BINDING }).is_err());
    }
}
