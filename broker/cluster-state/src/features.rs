//! Features that may be used only when all brokers of a cluster have them.
//!
//! Each broker registers with the features that it supports and those that it wants. The controller activates a feature
//! when all registered brokers want it, independently of other features, and never deactivates it. From then on it
//! refuses brokers that do not support the feature.
//!
//! Messages carry features as *flags*, one bit for each. The controller sends the active ones to all brokers in its
//! [`View`](crate::View) of the cluster. A broker that has just started has no view, and can still become controller.
//! So brokers repeat the active flags in their heartbeats, and a new controller adopts them, even unknown ones.
//! A controller of release 0.1.0 cannot, so brokers replace it.
//!
//! This module stores nothing, so it forgets the active features if all brokers stop at once. A feature that changes stored
//! data therefore also has to store a marker that earlier releases refuse to open. Brokers that find the marker report the
//! feature as active.
//!
//! Two features are older than the flags. They are sent as the version numbers that release 0.1.0 knows, and a
//! controller without a view activates them again instead of adopting them.

use std::fmt;

use lockgate_common::extensions::ActiveVersions;
pub use lockgate_common::features::Feature;

/// The features that are sent as versions: [`Feature::Journal`] of the protocol, [`Feature::SubjectAcls`] of the catalog.
const VERSIONED: FeatureSet = FeatureSet(mask_of(Feature::Journal) | mask_of(Feature::SubjectAcls));
const VERSION_WITHOUT_FEATURE: u32 = 1;
const VERSION_WITH_FEATURE: u32 = 2;

/// A set of features, as one bit for each. It keeps the bits of later releases, which have no [`Feature`] here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FeatureSet(u64);

impl FeatureSet {
    /// The inverse of [`versions`](Self::versions) and [`flags`](Self::flags).
    pub fn from_parts(versions: ActiveVersions, flags: u64) -> Self {
        let mut features = Self::from_flags(flags);
        if versions.protocol >= VERSION_WITH_FEATURE {
            features.insert(Feature::Journal);
        }
        if versions.catalog >= VERSION_WITH_FEATURE {
            features.insert(Feature::SubjectAcls);
        }
        features
    }

    pub fn from_flags(flags: u64) -> Self {
        Self(flags).without(VERSIONED)
    }

    /// The versions that stand for the two oldest features, in messages and in the cluster's status.
    pub fn versions(self) -> ActiveVersions {
        let version = |feature| if self.contains(feature) { VERSION_WITH_FEATURE } else { VERSION_WITHOUT_FEATURE };
        ActiveVersions { protocol: version(Feature::Journal), catalog: version(Feature::SubjectAcls) }
    }

    /// The bits of the features that are not sent as versions.
    pub fn flags(self) -> u64 {
        self.flagged().0
    }

    /// The features that are sent as flags, which release 0.1.0 drops.
    pub(super) fn flagged(self) -> Self {
        self.without(VERSIONED)
    }

    fn insert(&mut self, feature: Feature) {
        self.0 |= mask_of(feature);
    }

    pub fn contains(self, feature: Feature) -> bool {
        self.includes(Self::from_iter([feature]))
    }

    /// Whether this set has every feature of `other`.
    pub(super) fn includes(self, other: Self) -> bool {
        other.without(self) == Self::default()
    }

    pub(super) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(super) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// The features that all of these brokers support and want; none without brokers.
    pub(super) fn wanted_by_all(brokers: impl Iterator<Item = BrokerFeatures>) -> Self {
        let bits_by_broker = brokers.map(|broker| broker.supported.0 & broker.wanted.0);
        let common_bits = bits_by_broker.reduce(|common_bits, bits| common_bits & bits);
        Self(common_bits.unwrap_or(0))
    }
}

impl FromIterator<Feature> for FeatureSet {
    fn from_iter<I: IntoIterator<Item = Feature>>(features: I) -> Self {
        let mut set = Self::default();
        for feature in features {
            set.insert(feature);
        }
        set
    }
}

impl fmt::Display for FeatureSet {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = (0..u64::BITS).filter(|bit| self.0 & (1 << bit) != 0).map(name_of_bit).collect();
        formatter.write_str(&names.join(", "))
    }
}

const fn mask_of(feature: Feature) -> u64 {
    1 << feature as u32
}

fn name_of_bit(bit: u32) -> String {
    match Feature::ALL.iter().find(|feature| **feature as u32 == bit) {
        Some(feature) => feature.name().to_owned(),
        None => format!("feature {bit}"),
    }
}

/// The features that a broker registers with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerFeatures {
    pub supported: FeatureSet,
    /// The features that the broker asks to activate. Support alone activates no feature, because an active feature rules
    /// out a downgrade.
    pub wanted: FeatureSet,
}

impl BrokerFeatures {
    /// Why the broker cannot join a cluster with these active features, if it lacks one.
    pub(super) fn refusal(self, active: FeatureSet) -> Option<String> {
        if self.supported.includes(active) {
            return None;
        }

        let missing = active.without(self.supported);
        Some(format!(
            "the cluster uses features that this broker does not support ({missing}); install a newer release"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::Feature::{Journal, SubjectAcls};
    use super::*;

    const LATER_FLAG: u64 = 1 << 63;

    fn set(features: &[Feature]) -> FeatureSet {
        features.iter().copied().collect()
    }

    #[test]
    fn each_feature_needs_all_brokers_and_no_other_feature() {
        let wants = |wanted| BrokerFeatures { supported: set(Feature::ALL), wanted: set(wanted) };
        let agreed = |brokers: &[BrokerFeatures]| FeatureSet::wanted_by_all(brokers.iter().copied());
        assert_eq!(agreed(&[wants(&[Journal, SubjectAcls]), wants(&[SubjectAcls])]), set(&[SubjectAcls]));
        assert_eq!(agreed(&[wants(&[Journal, SubjectAcls]), wants(&[Journal])]), set(&[Journal]));
        assert_eq!(agreed(&[wants(&[Journal]), wants(&[SubjectAcls])]), set(&[]));
        assert_eq!(agreed(&[BrokerFeatures { supported: set(&[]), wanted: set(&[Journal]) }]), set(&[]));
        assert_eq!(agreed(&[]), set(&[]));
    }

    #[test]
    fn oldest_features_are_versions_and_later_ones_are_flags() {
        for (features, protocol, catalog) in
            [(&[][..], 1, 1), (&[Journal], 2, 1), (&[SubjectAcls], 1, 2), (&[Journal, SubjectAcls], 2, 2)]
        {
            for flags in [0, LATER_FLAG] {
                let features = set(features).union(FeatureSet::from_flags(flags));
                assert_eq!((features.versions(), features.flags()), (ActiveVersions { protocol, catalog }, flags));
                assert_eq!(FeatureSet::from_parts(features.versions(), flags), features);
            }
        }
        let undecided = ActiveVersions { protocol: 0, catalog: 0 };
        assert_eq!(FeatureSet::from_parts(undecided, 0), set(&[]), "a new controller of release 0.1.0");
    }

    #[test]
    fn refusal_names_the_missing_features() {
        let broker = BrokerFeatures { supported: set(&[SubjectAcls]), wanted: set(&[]) };
        assert_eq!(broker.refusal(set(&[SubjectAcls])), None);
        let refusal = broker.refusal(set(&[Journal, SubjectAcls]).union(FeatureSet::from_flags(LATER_FLAG)));
        assert!(refusal.as_ref().is_some_and(|text| text.contains("(journal, feature 63)")), "{refusal:?}");
    }
}
