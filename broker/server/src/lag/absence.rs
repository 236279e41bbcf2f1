//! Finds the groups that have a greatest lag, but neither members nor offsets: they have never run, or their name is
//! mistyped. Their lag cannot be measured, because nothing says what they read.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use lockgate_catalog::{CatalogImage, group_config};

use super::ROUND_INTERVAL;

/// For how long this broker has seen each such group absent.
#[derive(Default)]
pub(super) struct Absences(HashMap<String, Duration>);

impl Absences {
    pub(super) fn after_round(
        &self,
        image: &CatalogImage,
        groups_with_members_or_offsets: &HashSet<&str>,
        is_coordinated_here: impl Fn(&str) -> bool,
    ) -> Self {
        let mut absences = HashMap::new();
        for group in image.group_configs.keys() {
            let has_max_lag = group_config::max_lag(group, image).is_some();
            if has_max_lag && !groups_with_members_or_offsets.contains(group.as_str()) && is_coordinated_here(group) {
                let absence = self.0.get(group).map_or(Duration::ZERO, |absence| *absence + ROUND_INTERVAL);
                absences.insert(group.clone(), absence);
            }
        }
        Self(absences)
    }

    /// The groups that have been absent for longer than their greatest lag.
    pub(super) fn overdue(&self, image: &CatalogImage) -> Vec<String> {
        let mut groups = Vec::new();
        for (group, absence) in &self.0 {
            if group_config::max_lag(group, image).is_some_and(|max_lag| *absence > max_lag) {
                groups.push(group.clone());
            }
        }
        groups
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use super::*;

    #[test]
    fn group_that_never_runs_is_overdue_after_its_greatest_lag() {
        let mut image = CatalogImage::default();
        for group in ["mistyped", "running", "elsewhere"] {
            let configs = BTreeMap::from([("alert.max.lag.ms".to_owned(), ROUND_INTERVAL.as_millis().to_string())]);
            Arc::make_mut(&mut image.group_configs).insert(group.to_owned(), configs);
        }
        let round = |last: &Absences, groups_with_members_or_offsets: &[&str]| {
            last.after_round(&image, &groups_with_members_or_offsets.iter().copied().collect(), |group| {
                group != "elsewhere"
            })
        };

        let mut absences = Absences::default();
        for _ in 0..3 {
            assert!(absences.overdue(&image).is_empty());
            absences = round(&absences, &["running"]);
        }
        assert_eq!(absences.overdue(&image), ["mistyped"]);
        assert!(round(&absences, &["running", "mistyped"]).overdue(&image).is_empty());
    }
}
