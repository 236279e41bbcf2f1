//! The list of consumer groups, and a group's members and lag.

use std::collections::{BTreeMap, HashMap};

use lockgate_catalog::acl::{Operation, ResourceType};
use serde_json::{Value, json};

use super::Page;
use crate::PageError;
use crate::chart::chart;
use crate::context::{PageContext, all};
use crate::queries::Query;
use crate::render::count;

const MAX_MEMBERS: usize = 500;

pub(super) async fn list(context: &PageContext) -> Page {
    let mut groups = context.admin.list_groups().await?;
    groups.retain(|listing| context.matches(&listing.group));
    let (answers, notes) = context.ask_all::<HashMap<String, i64>>(&Query::Lags).await;
    let (groups, paging) = context.page_of(&groups)?;
    let rows = groups.iter().map(|listing| {
        let lag = answers
            .iter()
            .find_map(|(_, lags)| lags.get(&listing.group))
            .map_or_else(|| "–".to_owned(), |lag| count(*lag));
        json!({"name": listing.group, "state": listing.state, "kind": listing.group_type, "lag": lag})
    });
    Ok(json!({"title": "Groups", "live": true, "notes": notes, "groups": rows.collect::<Value>(), "paging": paging}))
}

pub(super) async fn details(context: &PageContext) -> Page {
    let name = context.request.field("group");
    let described =
        all(context.admin.describe_groups(&[name]).await?)?.pop().filter(|(_, group)| group.state != "Dead");
    let (_, group) = described.ok_or_else(|| PageError::new(404, format!("There is no group {name}.")))?;
    let lags = context.admin.group_lag(name).await?;
    let (histories, notes) = context.ask_all::<Vec<(i64, i64)>>(&Query::LagHistory { group: name.to_owned() }).await;
    let now = (context.services.clock.now_ms(), lags.iter().filter_map(|lag| lag.lag).sum());
    let points: BTreeMap<_, _> =
        histories.into_iter().flat_map(|(_, points)| points).chain([now]).map(|(at, lag)| (at, lag as f64)).collect();
    let (lags, paging) = context.page_of(&lags)?;
    let may = |operation| context.access.allows_unaudited(operation, ResourceType::Group, name);
    Ok(json!({
        "title": name, "live": true, "notes": notes, "state": group.state, "kind": group.group_type, "lags": lags, "paging": paging,
        "members": group.members[..group.members.len().min(MAX_MEMBERS)], "member_count": group.members.len(),
        "charts": [chart("Lag in records", &Vec::from_iter(points), |value| count(value as i64))],
        "may": {"reset": may(Operation::Read), "delete": may(Operation::Delete)},
    }))
}
