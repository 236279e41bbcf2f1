//! Decides whether ACLs allow an operation, by Kafka's rules.
//!
//! The index has two bit masks, allowed and denied operations, per resource pattern, principal and host. A decision
//! takes a few look-ups and no allocation. The index is built once per set of ACLs and never changes.
//!
//! Its levels are [`AclIndex`], [`ResourceTypeAcls`], [`PatternAcls`], [`HostMasks`] and [`OperationMasks`]. A *pattern* is a
//! literal name, a prefix, or the wildcard. A decision merges the masks of all matching entries, and a denial wins.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use lockgate_catalog::acl::{AclBinding, Operation, PatternType, Permission, ResourceType};

use super::Principal;

/// Resource name that matches all resources, and host that matches all hosts.
pub const WILDCARD: &str = "*";
/// Principal that matches all users.
pub const ANY_USER: &str = "User:*";

/// Sets of operations: one bit per operation, at the position of its wire code.
#[derive(Clone, Copy, Debug, Default)]
struct OperationMasks {
    allowed: u32,
    denied: u32,
}

const fn bit(operation: Operation) -> u32 {
    1 << operation as u32
}

/// The operations that an allow entry may name to allow this one. As in Kafka, Read, Write, Delete and Alter imply
/// Describe, and AlterConfigs implies DescribeConfigs.
const fn sufficient_operations(operation: Operation) -> u32 {
    let implying_operations = match operation {
        Operation::Describe => {
            bit(Operation::Read) | bit(Operation::Write) | bit(Operation::Delete) | bit(Operation::Alter)
        }
        Operation::DescribeConfigs => bit(Operation::AlterConfigs),
        _ => 0,
    };
    implying_operations | bit(operation) | bit(Operation::All)
}

impl OperationMasks {
    fn add(&mut self, operation: Operation, permission: Permission) {
        match permission {
            Permission::Allow => self.allowed |= bit(operation),
            Permission::Deny => self.denied |= bit(operation),
        }
    }

    fn merge(&mut self, other: OperationMasks) {
        self.allowed |= other.allowed;
        self.denied |= other.denied;
    }

    fn denies(self, operation: Operation) -> bool {
        self.denied & (bit(operation) | bit(Operation::All)) != 0
    }

    /// Whether an allow entry names the operation or All. Denials and implied operations are not considered.
    fn has_allow_entry(self, operation: Operation) -> bool {
        self.allowed & (bit(operation) | bit(Operation::All)) != 0
    }

    fn allows(self, operation: Operation) -> bool {
        !self.denies(operation) && self.allowed & sufficient_operations(operation) != 0
    }
}

#[derive(Debug, Default)]
struct HostMasks {
    any_host: OperationMasks,
    by_host: Vec<(IpAddr, OperationMasks)>,
}

impl HostMasks {
    /// Adds an ACL for one host, or for all hosts if `host` is `None`.
    fn add(&mut self, host: Option<IpAddr>, operation: Operation, permission: Permission) {
        let Some(host) = host else {
            self.any_host.add(operation, permission);
            return;
        };

        match self.by_host.iter_mut().find(|(other, _)| *other == host) {
            Some((_, masks)) => masks.add(operation, permission),
            None => {
                let mut masks = OperationMasks::default();
                masks.add(operation, permission);
                self.by_host.push((host, masks));
            }
        }
    }

    fn for_host(&self, host: IpAddr) -> OperationMasks {
        let mut masks = self.any_host;
        for (_, host_masks) in self.by_host.iter().filter(|(other, _)| *other == host) {
            masks.merge(*host_masks);
        }
        masks
    }
}

#[derive(Debug, Default)]
struct PatternAcls {
    any_user: HostMasks,
    principals: HashMap<Box<str>, HostMasks>,
}

impl PatternAcls {
    fn masks_for(&self, principal: &Principal, host: IpAddr) -> OperationMasks {
        let mut masks = self.any_user.for_host(host);
        if let Some(hosts) = self.principals.get(principal.as_str()) {
            masks.merge(hosts.for_host(host));
        }

        let groups = principal.groups();
        // Find the entries of the principal's groups. A person may have hundreds of groups, and a pattern thousands of
        // principals, so go through the shorter list and look each name up in the longer one.
        if groups.len() <= self.principals.len() {
            for hosts in groups.iter().filter_map(|group| self.principals.get(group)) {
                masks.merge(hosts.for_host(host));
            }
        } else {
            let group_entries = self.principals.iter().filter(|(name, _)| groups.binary_search(name).is_ok());
            for (_, hosts) in group_entries {
                masks.merge(hosts.for_host(host));
            }
        }
        masks
    }
}

#[derive(Debug, Default)]
struct ResourceTypeAcls {
    wildcard: PatternAcls,
    literal: HashMap<Box<str>, PatternAcls>,
    prefixed: HashMap<Box<str>, PatternAcls>,
    /// Lengths of the prefixes, ascending. A decision takes one look-up per length.
    prefix_lengths: BTreeSet<usize>,
}

impl ResourceTypeAcls {
    /// The ACLs of a pattern. Adds the pattern if it is new.
    fn pattern(&mut self, pattern_type: PatternType, name: &str) -> &mut PatternAcls {
        match pattern_type {
            PatternType::Literal if name == WILDCARD => &mut self.wildcard,
            PatternType::Literal => self.literal.entry(name.into()).or_default(),
            PatternType::Prefixed => {
                self.prefix_lengths.insert(name.len());
                self.prefixed.entry(name.into()).or_default()
            }
        }
    }

    /// All prefixed patterns that match the name.
    fn prefixes<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a PatternAcls> {
        let lengths = self.prefix_lengths.iter().take_while(|length| **length <= name.len());
        lengths.filter_map(|&length| {
            // A length that ends inside a character gives no prefix.
            let prefix = name.get(..length)?;
            self.prefixed.get(prefix)
        })
    }

    /// Whether a prefixed pattern that matches the name denies the operation.
    fn is_denied_by_prefix(&self, principal: &Principal, host: IpAddr, operation: Operation, name: &str) -> bool {
        self.prefixes(name).any(|pattern| pattern.masks_for(principal, host).denies(operation))
    }

    fn masks_for(&self, principal: &Principal, host: IpAddr, name: &str) -> OperationMasks {
        let mut masks = self.wildcard.masks_for(principal, host);
        masks.merge(self.masks_by_name(principal, host, name));
        masks
    }

    /// The masks of the literal and prefixed patterns that match the name.
    fn masks_by_name(&self, principal: &Principal, host: IpAddr, name: &str) -> OperationMasks {
        let mut masks = OperationMasks::default();
        if let Some(pattern) = self.literal.get(name) {
            masks.merge(pattern.masks_for(principal, host));
        }
        for pattern in self.prefixes(name) {
            masks.merge(pattern.masks_for(principal, host));
        }
        masks
    }
}

/// All ACLs of a catalog image, indexed for decisions.
#[derive(Debug, Default)]
pub struct AclIndex {
    types: [ResourceTypeAcls; ResourceType::VARIANTS.len()],
}

/// The position of the type in `ResourceType::VARIANTS`, and so in `AclIndex::types`.
fn type_index(resource: ResourceType) -> usize {
    ResourceType::VARIANTS.iter().take_while(|other| **other != resource).count()
}

impl AclIndex {
    pub fn new<'a>(bindings: impl IntoIterator<Item = &'a AclBinding>) -> Self {
        let mut index = Self::default();
        for binding in bindings {
            index.add(binding);
        }
        index
    }

    fn add(&mut self, binding: &AclBinding) {
        let host = match binding.host.as_str() {
            WILDCARD => None,
            host => match host.parse::<IpAddr>() {
                Ok(host) => Some(host.to_canonical()),
                // CreateAcls refuses hosts that are not addresses. They would match no client.
                Err(_) => return,
            },
        };

        let type_acls = &mut self.types[type_index(binding.resource_type)];
        let pattern = type_acls.pattern(binding.pattern_type, binding.resource_name.as_str());
        let hosts = match binding.principal.as_str() {
            ANY_USER => &mut pattern.any_user,
            principal => pattern.principals.entry(principal.into()).or_default(),
        };
        hosts.add(host, binding.operation, binding.permission);
    }

    /// Whether ACLs allow the operation to `principal`, or one of its groups, on `host`. One of the resources has to allow it, and none
    /// may deny it. There are several resources if one object falls under several ACLs, as a schema's subject also falls under
    /// those of its topic.
    pub fn allows_together(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        resources: &[(ResourceType, &str)],
    ) -> bool {
        self.masks_for(principal, host, resources).allows(operation)
    }

    /// Like [`Self::allows_together`] for one resource, except that ACLs for the name `*` can only deny.
    pub fn allows_by_name(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) -> bool {
        let type_acls = &self.types[type_index(resource)];
        type_acls.masks_by_name(principal, host.to_canonical(), name).allows(operation)
            && !self.denies(principal, host, operation, &[(resource, name)])
    }

    /// Whether an ACL of one of the resources denies the operation.
    pub fn denies(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        resources: &[(ResourceType, &str)],
    ) -> bool {
        self.masks_for(principal, host, resources).denies(operation)
    }

    fn masks_for(&self, principal: &Principal, host: IpAddr, resources: &[(ResourceType, &str)]) -> OperationMasks {
        let mut masks = OperationMasks::default();
        for (resource, name) in resources {
            masks.merge(self.types[type_index(*resource)].masks_for(principal, host.to_canonical(), name));
        }
        masks
    }

    /// Whether the operation may be allowed on any resource of the type (Kafka's authorizeByResourceType): there is an
    /// allow entry that no deny entry covers completely. As in Kafka, implied operations do not count here.
    pub fn allows_any(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        resource: ResourceType,
    ) -> bool {
        let host = host.to_canonical();
        let type_acls = &self.types[type_index(resource)];

        let wildcard_masks = type_acls.wildcard.masks_for(principal, host);
        if wildcard_masks.denies(operation) {
            return false;
        }
        if wildcard_masks.has_allow_entry(operation) {
            return true;
        }

        // An allow entry is covered completely by a denial on its own pattern, or on a prefix of its name.
        let mut named_patterns = type_acls.literal.iter().chain(&type_acls.prefixed);
        named_patterns.any(|(name, pattern)| {
            let masks = pattern.masks_for(principal, host);
            masks.has_allow_entry(operation)
                && !masks.denies(operation)
                && !type_acls.is_denied_by_prefix(principal, host, operation, name)
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;

    use super::*;

    impl AclIndex {
        fn allows(
            &self,
            principal: &Principal,
            host: IpAddr,
            operation: Operation,
            resource: ResourceType,
            name: &str,
        ) -> bool {
            self.allows_together(principal, host, operation, &[(resource, name)])
        }
    }

    const PRINCIPALS: [&str; 6] = ["User:alice", "User:bob", "User:carol", ANY_USER, "Group:a", "Group:alice"];
    const HOSTS: [&str; 3] = ["10.0.0.1", "10.0.0.2", WILDCARD];
    const NAMES: [&str; 7] = ["a", "ab", "abc", "b", "é", "éa", WILDCARD];

    fn binding(random: &mut StdRng) -> AclBinding {
        let pattern_type = *PatternType::VARIANTS.choose(random).expect("not empty");
        let names = if pattern_type == PatternType::Literal { &NAMES[..] } else { &NAMES[..6] };
        AclBinding {
            resource_type: [ResourceType::Topic, ResourceType::Group][random.random_range(0..2)],
            pattern_type,
            resource_name: (*names.choose(random).expect("not empty")).to_owned(),
            principal: (*PRINCIPALS.choose(random).expect("not empty")).to_owned(),
            host: (*HOSTS.choose(random).expect("not empty")).to_owned(),
            operation: *Operation::VARIANTS.choose(random).expect("not empty"),
            permission: if random.random_bool(0.3) { Permission::Deny } else { Permission::Allow },
        }
    }

    /// Kafka's documented rules as a plain search, to compare with the index.
    struct ReferenceRules<'a> {
        acls: &'a [AclBinding],
        principal: &'a str,
        groups: &'a [&'a str],
        host: &'a str,
    }

    impl ReferenceRules<'_> {
        fn matching_client(&self, resource: ResourceType) -> Vec<&AclBinding> {
            let matches = |acl: &&AclBinding| {
                acl.resource_type == resource
                    && (acl.principal == self.principal
                        || acl.principal == "User:*"
                        || self.groups.contains(&&*acl.principal))
                    && (acl.host == self.host || acl.host == "*")
            };
            self.acls.iter().filter(matches).collect()
        }

        fn covers(acl: &AclBinding, name: &str) -> bool {
            match acl.pattern_type {
                PatternType::Literal => acl.resource_name == name || acl.resource_name == "*",
                PatternType::Prefixed => name.starts_with(&acl.resource_name),
            }
        }

        fn allows(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
            use Operation::*;
            let acls: Vec<_> =
                self.matching_client(resource).into_iter().filter(|acl| Self::covers(acl, name)).collect();
            let sufficient: &[Operation] = match operation {
                Describe => &[Read, Write, Delete, Alter, Describe, All],
                DescribeConfigs => &[AlterConfigs, DescribeConfigs, All],
                operation => &[operation, All],
            };
            let denied =
                acls.iter().any(|acl| acl.permission == Permission::Deny && [operation, All].contains(&acl.operation));
            let allowed =
                acls.iter().any(|acl| acl.permission == Permission::Allow && sufficient.contains(&acl.operation));
            allowed && !denied
        }

        fn allows_any(&self, operation: Operation, resource: ResourceType) -> bool {
            let acls = self.matching_client(resource);
            let acls: Vec<_> =
                acls.into_iter().filter(|acl| [operation, Operation::All].contains(&acl.operation)).collect();
            let denied: Vec<_> = acls.iter().filter(|acl| acl.permission == Permission::Deny).collect();
            let everything = |acl: &AclBinding| acl.pattern_type == PatternType::Literal && acl.resource_name == "*";
            let dominated = |allow: &AclBinding| {
                denied.iter().any(|deny| match (deny.pattern_type, allow.pattern_type) {
                    _ if everything(deny) => true,
                    (PatternType::Prefixed, _) if everything(allow) => false,
                    (PatternType::Prefixed, _) => allow.resource_name.starts_with(&deny.resource_name),
                    (PatternType::Literal, PatternType::Literal) => allow.resource_name == deny.resource_name,
                    (PatternType::Literal, PatternType::Prefixed) => false,
                })
            };
            acls.iter().any(|acl| acl.permission == Permission::Allow && !dominated(acl))
        }
    }

    #[test]
    fn index_decides_like_plain_search() {
        let mut allowed = 0;
        for seed in 0..200 {
            let mut random = lockgate_seed::rng(seed);
            let count = random.random_range(0..25);
            let acls: Vec<_> = (0..count).map(|_| binding(&mut random)).collect();
            let index = AclIndex::new(&acls);
            let members: [(&str, &[&str]); 4] = [
                ("User:alice", &[]),
                ("User:bob", &["Group:a"]),
                ("User:dave", &[]),
                ("User:erin", &["Group:z", "Group:alice", "Group:b", "Group:a"]),
            ];
            for (principal, groups) in members {
                let client = Principal::parse(principal).with_groups(groups.iter().map(|group| group.to_string()));
                for host in ["10.0.0.1", "10.0.0.3"] {
                    let reference = ReferenceRules { acls: &acls, principal, groups, host };
                    let address: IpAddr = host.parse().expect("an address");
                    for operation in Operation::VARIANTS.iter().copied() {
                        for resource in [ResourceType::Topic, ResourceType::Group] {
                            let any = index.allows_any(&client, address, operation, resource);
                            assert_eq!(
                                any,
                                reference.allows_any(operation, resource),
                                "seed {seed}: any {operation:?}"
                            );
                            for name in ["a", "ab", "abcd", "b", "éab", "zz"] {
                                let decided = index.allows(&client, address, operation, resource, name);
                                let expected = reference.allows(operation, resource, name);
                                assert_eq!(
                                    decided, expected,
                                    "seed {seed}: {principal} {operation:?} {name}: {acls:#?}"
                                );
                                allowed += usize::from(decided);
                            }
                        }
                    }
                }
            }
        }
        assert!(allowed > 3_000, "the comparison must see both answers, and allowed only {allowed} times");
    }

    fn acl(principal: &str, host: &str, operation: Operation, permission: Permission) -> AclBinding {
        AclBinding {
            resource_type: ResourceType::Topic,
            pattern_type: PatternType::Literal,
            resource_name: "orders".to_owned(),
            principal: principal.to_owned(),
            host: host.to_owned(),
            operation,
            permission,
        }
    }

    #[test]
    fn empty_index_allows_nothing() {
        let index = AclIndex::default();
        let host = IpAddr::from([10, 0, 0, 1]);
        for operation in Operation::VARIANTS.iter().copied() {
            assert!(!index.allows(&Principal::user("alice"), host, operation, ResourceType::Topic, "orders"));
            assert!(!index.allows_any(&Principal::user("alice"), host, operation, ResourceType::Topic));
        }
    }

    #[test]
    fn allows_treats_mapped_ipv6_address_as_ipv4() {
        let index = AclIndex::new(&[acl("User:alice", "10.0.0.1", Operation::Read, Permission::Allow)]);
        let mapped: IpAddr = "::ffff:10.0.0.1".parse().expect("an address");
        assert!(index.allows(&Principal::user("alice"), mapped, Operation::Read, ResourceType::Topic, "orders"));
    }

    #[test]
    fn denied_describe_wins_over_implied_describe() {
        let acls = [
            acl("User:alice", "*", Operation::Read, Permission::Allow),
            acl("User:*", "*", Operation::Describe, Permission::Deny),
        ];
        let index = AclIndex::new(&acls);
        let host = IpAddr::from([10, 0, 0, 1]);
        assert!(index.allows(&Principal::user("alice"), host, Operation::Read, ResourceType::Topic, "orders"));
        assert!(!index.allows(&Principal::user("alice"), host, Operation::Describe, ResourceType::Topic, "orders"));
    }

    #[test]
    fn group_allows_only_its_members_and_deny_of_the_user_wins() {
        let index = AclIndex::new(&[
            acl("Group:ops", "*", Operation::Read, Permission::Allow),
            acl("User:alice", "*", Operation::Write, Permission::Allow),
            acl("User:bob", "*", Operation::Read, Permission::Deny),
        ]);
        let may = |user: &str, group: &str, operation| {
            let principal = Principal::user(user).with_groups([group.to_owned()]);
            index.allows(&principal, [10, 0, 0, 1].into(), operation, ResourceType::Topic, "orders")
        };
        assert!(may("carol", "Group:ops", Operation::Read));
        assert!(!may("bob", "Group:ops", Operation::Read));
        assert!(!may("ops", "Group:other", Operation::Read) && !may("Group:ops", "Group:other", Operation::Read));
        assert!(!may("carol", "User:alice", Operation::Write), "a group never stands for a user");
    }

    #[test]
    fn user_named_star_gets_only_acls_for_all_users() {
        let index = AclIndex::new(&[acl("User:alice", "*", Operation::Read, Permission::Allow)]);
        let host = IpAddr::from([10, 0, 0, 1]);
        assert!(!index.allows(&Principal::user("*"), host, Operation::Read, ResourceType::Topic, "orders"));
    }
}
