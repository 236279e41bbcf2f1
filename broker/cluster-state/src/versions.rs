//! Versions of protocol and catalog, which brokers of different releases agree on.

use std::fmt;

/// A range of supported versions, including both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionRange {
    pub min: u32,
    pub max: u32,
}

impl VersionRange {
    fn holds(&self, version: u32) -> bool {
        (self.min..=self.max).contains(&version)
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} to {}", self.min, self.max)
    }
}

/// Versions that a broker supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// Messages between brokers.
    pub protocol: VersionRange,
    /// Records of the catalog.
    pub catalog: VersionRange,
    /// The protocol version that the broker's settings need. There may be no way back to an older release from a later one,
    /// so the cluster uses it only when all brokers need it.
    pub wanted_protocol: u32,
    /// The same for the catalog.
    pub wanted_catalog: u32,
}

/// Versions that the cluster uses. They are never lowered, and raised only when all registered brokers support the
/// new ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ActiveVersions {
    pub protocol: u32,
    pub catalog: u32,
}

impl ActiveVersions {
    /// The highest versions that all brokers support and need, but never lower than now.
    pub(super) fn raised(self, all: &[Versions]) -> Self {
        let wanted_protocol = all.iter().map(|versions| versions.wanted_protocol).min().unwrap_or(0);
        let wanted_catalog = all.iter().map(|versions| versions.wanted_catalog).min().unwrap_or(0);
        let highest = |of: fn(&Versions) -> VersionRange, now: u32, wanted: u32| {
            let common = all.iter().map(|versions| of(versions).max.min(wanted)).min().unwrap_or(now);
            let supported = all.iter().all(|versions| of(versions).holds(common));
            if supported { common.max(now) } else { now }
        };
        Self {
            protocol: highest(|versions| versions.protocol, self.protocol, wanted_protocol),
            catalog: highest(|versions| versions.catalog, self.catalog, wanted_catalog),
        }
    }

    /// Why a broker cannot join, if its versions do not fit.
    pub(super) fn refusal(self, versions: &Versions) -> Option<String> {
        let pairs = [("protocol", self.protocol, versions.protocol), ("catalog", self.catalog, versions.catalog)];
        pairs.into_iter().find(|(_, active, range)| *active != 0 && !range.holds(*active)).map(|(what, active, range)| {
            format!(
                "the cluster uses {what} version {active}, and this broker supports {range}; install a release that supports it"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn supports(min: u32, max: u32) -> Versions {
        let range = VersionRange { min, max };
        Versions { protocol: range, catalog: range, wanted_protocol: max, wanted_catalog: max }
    }

    #[test]
    fn versions_are_raised_to_common_maximum_and_never_lowered() {
        let none = ActiveVersions::default();
        let two = none.raised(&[supports(1, 3), supports(1, 2)]);
        assert_eq!(two, ActiveVersions { protocol: 2, catalog: 2 });
        assert_eq!(two.raised(&[supports(1, 1)]), two);
        assert_eq!(two.raised(&[supports(3, 4), supports(1, 2)]), two, "no version fits both");
        assert_eq!(two.raised(&[supports(1, 3)]).protocol, 3);
    }

    #[test]
    fn protocol_is_raised_only_when_all_brokers_need_it() {
        let one = ActiveVersions { protocol: 1, catalog: 1 };
        let needs = |wanted_protocol| Versions { wanted_protocol, ..supports(1, 2) };
        assert_eq!(one.raised(&[needs(2), needs(1)]), ActiveVersions { protocol: 1, catalog: 2 });
        assert_eq!(one.raised(&[needs(2), needs(2)]).protocol, 2);
        assert_eq!(ActiveVersions { protocol: 2, catalog: 1 }.raised(&[needs(1)]).protocol, 2);
    }

    #[test]
    fn refusal_names_unsupported_version() {
        let two = ActiveVersions { protocol: 2, catalog: 2 };
        assert_eq!(two.refusal(&supports(1, 2)), None);
        assert!(two.refusal(&supports(1, 1)).is_some_and(|text| text.contains("version 2")));
        assert!(two.refusal(&supports(3, 5)).is_some());
    }
}
