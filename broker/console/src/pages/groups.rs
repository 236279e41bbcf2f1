//! The list of consumer groups, and a group's members and lag.

use std::collections::{BTreeMap, HashMap};

use askama::Template;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_client::admin::GroupMember;

use super::Page;
use crate::PageError;
use crate::chart::{Charts, chart};
use crate::context::{PageContext, all};
use crate::queries::Query;
use crate::render::{count, link};
use crate::view::{Action, Paging, Search, View};

const MAX_MEMBERS: usize = 500;

#[derive(Template)]
#[template(path = "groups.html")]
struct Groups<'a> {
    search: Search,
    groups: Vec<GroupRow<'a>>,
    paging: Paging,
}

struct GroupRow<'a> {
    name: &'a str,
    state: &'a str,
    kind: &'a str,
    lag: String,
}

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
        let [state, kind] = [&listing.state, &listing.group_type].map(|text| text.as_deref().unwrap_or_default());
        GroupRow { name: &listing.group, state, kind, lag }
    });
    let content = Groups { search: context.search(), groups: rows.collect(), paging };
    Ok(View::new("Groups", &content).live().notes(notes).into())
}

#[derive(Template)]
#[template(path = "group.html")]
struct GroupDetails<'a> {
    state: &'a str,
    kind: &'a str,
    member_count: String,
    charts: Charts,
    lags: Vec<LagRow<'a>>,
    paging: Paging,
    members: &'a [GroupMember],
    has_more_members: bool,
}

struct LagRow<'a> {
    topic: &'a str,
    partition: i32,
    committed: i64,
    end_and_lag: Option<(i64, String)>,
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
    let rows = lags.iter().map(|lag| LagRow {
        topic: &lag.partition.topic,
        partition: lag.partition.partition,
        committed: lag.committed,
        end_and_lag: lag.end.zip(lag.lag.map(count)),
    });
    let content = GroupDetails {
        state: &group.state,
        kind: group.group_type,
        member_count: count(group.members.len() as i64),
        charts: Charts { charts: vec![chart("Lag in records", &Vec::from_iter(points), |value| count(value as i64))] },
        lags: rows.collect(),
        paging,
        members: &group.members[..group.members.len().min(MAX_MEMBERS)],
        has_more_members: group.members.len() > MAX_MEMBERS,
    };
    let reset = Action::new("Reset offsets", link("change", [("kind", "reset-offsets"), ("group", name)]));
    let delete = link("change", [("kind", "delete-group"), ("preview", "1"), ("group", name)]);
    let view = View::new(name, &content).live().notes(notes).action_if(may(Operation::Read), reset);
    Ok(view.action_if(may(Operation::Delete), Action::destructive("Delete the group", delete)).into())
}
