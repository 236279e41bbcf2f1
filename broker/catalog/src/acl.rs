//! ACL bindings as the catalog stores them.

use serde::{Deserialize, Serialize};

/// Defines enums whose variants have Kafka's wire codes, with the conversions to and from those codes.
macro_rules! wire_enums {
    ($($(#[$doc:meta])* pub enum $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $code:literal,)+ })+) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum $name { $($(#[$variant_doc])* $variant = $code,)+ }

        impl $name {
            pub const VARIANTS: &[Self] = &[$(Self::$variant),+];

            pub fn code(self) -> i8 {
                self as i8
            }

            /// Returns `None` for an unknown code, and for the codes that only filters may use (any, match).
            pub fn from_code(code: i8) -> Option<Self> {
                Self::VARIANTS.iter().copied().find(|variant| variant.code() == code)
            }
        }
    )+};
}

wire_enums! {
    pub enum ResourceType {
        Topic = 2,
        Group = 3,
        Cluster = 4,
        TransactionalId = 5,
        DelegationToken = 6,
        User = 7,
        /// A subject of the schema registry. Kafka has no such type.
        Subject = 100,
    }

    /// How an ACL matches resource names.
    pub enum PatternType {
        /// Matches the name itself, or every name if it is `*`.
        Literal = 3,
        Prefixed = 4,
    }

    pub enum Operation {
        All = 2,
        Read = 3,
        Write = 4,
        Create = 5,
        Delete = 6,
        Alter = 7,
        Describe = 8,
        ClusterAction = 9,
        DescribeConfigs = 10,
        AlterConfigs = 11,
        IdempotentWrite = 12,
        CreateTokens = 13,
        DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }

    /// Deny takes precedence over allow.
    pub enum Permission {
        Deny = 2,
        Allow = 3,
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AclBinding {
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    pub resource_name: String,
    /// `User:name`, or `User:*` for all users.
    pub principal: String,
    /// An IP address, or `*`.
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

impl AclBinding {
    /// Whether the binding's pattern matches the name of a resource.
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.resource_name == name || self.resource_name == "*",
            PatternType::Prefixed => name.starts_with(&self.resource_name),
        }
    }
}

impl std::fmt::Display for AclBinding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { resource_type, pattern_type, resource_name, principal, host, operation, permission } = self;
        write!(
            f,
            "{permission:?} {principal} from {host}: {operation:?} on {resource_type:?} {resource_name} ({pattern_type:?})"
        )
    }
}

/// The name of the only resource of type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CatalogRecord;

    #[test]
    fn subject_acl_format_never_changes() {
        let stored = r#"{"type":"acl","resource_type":"subject","pattern_type":"prefixed","resource_name":"a","principal":"User:b","host":"*","operation":"write","permission":"allow"}"#;
        let record: CatalogRecord = serde_json::from_str(stored).expect("a record");
        assert!(matches!(&record, CatalogRecord::Acl(acl) if acl.resource_type == ResourceType::Subject));
        assert_eq!(serde_json::to_string(&record).expect("JSON"), stored);
    }
}
