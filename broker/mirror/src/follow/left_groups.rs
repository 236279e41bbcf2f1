//! Finds the groups that a promotion would leave behind, unless the mirror was told to copy none: those that the source
//! hides from the mirror's user, and all of a mirror without any selection of groups.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use lockgate_catalog::mirrors::{Findings, Mirror};
use lockgate_extensions::MirrorProblem;
use lockgate_services::Services;
use uuid::Uuid;

use super::limits::{GROUPS_AT_ONCE, MAX_GROUPS, MAX_WARNINGS};
use super::offsets::{Purpose, is_beside_original, read_groups, selected_groups};
use crate::source::{Source, SourceError, printable};

/// Takes the place of a pattern's wildcards, which gives a name that no ACL for a single group covers.
const UNUSED_NAME: &str = "unused-group-to-check-describe";

/// Looks for groups with offsets in `only_topics`, or else in any copy that is not writable yet.
pub(crate) async fn groups_left_behind(
    services: &Services,
    mirror: &Mirror,
    source: &Source,
    only_topics: Option<&[Uuid]>,
) -> Result<Findings, SourceError> {
    let mut findings = Findings::default();
    // After a stop the source runs on, and keeps its groups.
    if mirror.no_groups || mirror.stop_at_ms().is_some() {
        return Ok(findings);
    }

    let image = services.cluster.catalog.image();
    let mut source_names = BTreeSet::new();
    for (topic, origin) in image.topics_of_mirror(mirror.id) {
        let is_wanted = topic.active_mirror().is_some() && only_topics.is_none_or(|ids| ids.contains(&topic.id));
        if is_wanted && !is_beside_original(&services.cluster, topic) {
            source_names.insert(origin.source_name.as_str());
        }
    }
    if source_names.is_empty() {
        return Ok(findings);
    }

    if !mirror.spec.groups.is_empty() {
        findings.problems = hidden_groups(mirror, source).await?;
        return Ok(findings);
    }

    let mut groups = match selected_groups(&["*".to_owned()], source).await {
        Ok(groups) => groups,
        Err(error) if error.code().is_some() => {
            findings.problems.push(problem(mirror, &format!("the source's cannot be listed: {error}")));
            return Ok(findings);
        }
        Err(error) => return Err(error),
    };
    if groups.is_empty() {
        let warning =
            "the mirror selects no groups; the source has none, or the mirror's user may not describe them there";
        findings.warnings.push(warning.to_owned());
    }
    groups.truncate(MAX_GROUPS);

    let mut names = Vec::new();
    for next_groups in groups.chunks(GROUPS_AT_ONCE) {
        for (group, result) in read_groups(source, next_groups, Purpose::Compare).await {
            let is_left = match result {
                Ok(read) => read.offsets.iter().any(|offset| source_names.contains(offset.topic.as_str())),
                // The source refuses to tell, so the group may have offsets.
                Err(error) if error.code().is_some() => true,
                Err(error) => return Err(error),
            };
            if is_left {
                names.push(format!("'{}'", printable(&group)));
            }
        }
    }

    if names.len() > MAX_WARNINGS {
        let more = names.split_off(MAX_WARNINGS).len();
        names.push(format!("{more} more"));
    }
    if !names.is_empty() {
        findings.problems.push(problem(mirror, &format!("would leave behind the offsets of {}", names.join(", "))));
    }
    Ok(findings)
}

/// A problem for each pattern whose groups the mirror's user may not all describe. The source lists none of those, but
/// it refuses a request for one, whether that group exists or not.
async fn hidden_groups(mirror: &Mirror, source: &Source) -> Result<Vec<MirrorProblem>, SourceError> {
    let mut problems = Vec::new();
    for pattern in mirror.spec.groups.iter().filter(|pattern| pattern.contains('*')) {
        let name = pattern.replacen('*', UNUSED_NAME, 1).replace('*', "");
        let Err(error) = source.group_offsets(&name).await else { continue };
        match error.code() {
            Some(ResponseError::GroupAuthorizationFailed) => {
                let message = format!(
                    "the mirror's user may not describe all groups that match '{}', so the source may hide some; allow \
                     Describe on them there, or name the groups with `lockgate mirror alter {} --group`",
                    printable(pattern),
                    mirror.name
                );
                problems.push(MirrorProblem::new(MirrorProblem::GROUP_OFFSETS, None, message));
            }
            // Brokers check the rights first, so any other answer shows that the user has them.
            Some(_) => {}
            None => return Err(error),
        }
    }
    Ok(problems)
}

fn problem(mirror: &Mirror, consequence: &str) -> MirrorProblem {
    let message = format!(
        "the mirror selects no groups, and {consequence}; copy them with `lockgate mirror alter {} --group '*'`, or say \
         --no-groups there",
        mirror.name
    );
    MirrorProblem::new(MirrorProblem::GROUP_OFFSETS, None, message)
}
