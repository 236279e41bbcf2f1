//! Adds partitions to topics.
//!
//! The request is validated, a single broker creates the partitions on its disk, and then the catalog change validates again and
//! stores the new count.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use lockgate_auth::Session;
use lockgate_catalog::{CatalogImage, CatalogRecord, Topic};
use lockgate_config::Config;
use lockgate_log::IfMissing;

use super::{
    TopicAdmission, TopicError, assign_shards, check_topic_partitions, delete_partitions, is_internal,
    lock_topic_changes, partitions_from, wait_for_own_partitions,
};
use crate::cluster::ClusterServices;
use crate::namespaces::CheckStage;
use crate::{Services, configs, mirrors, schemas};

/// Adds partitions for a client, until the topic has `count`. Mirrored topics are refused.
pub async fn add_partitions(
    services: &Services,
    session: &Session,
    name: &str,
    count: i32,
    validate_only: bool,
) -> Result<(), TopicError> {
    if let Some(topic) = services.cluster.catalog.image().topic(name) {
        mirrors::check_own_partitions(topic)?;
    }
    grow_topic(services, session, name, count, validate_only).await
}

/// Like [`add_partitions`], but also for mirrored topics. Writes the audit entry.
pub(crate) async fn grow_topic(
    services: &Services,
    session: &Session,
    name: &str,
    count: i32,
    validate_only: bool,
) -> Result<(), TopicError> {
    let result = grow(services, session.principal.as_str(), name, count, validate_only).await;
    if !validate_only {
        let resource = format!("Topic:{name} partitions={count}");
        services.audit().log_result(
            session,
            "CreatePartitions",
            &resource,
            result.as_ref().err().map(TopicError::code),
        );
    }
    result
}

async fn grow(
    services: &Services,
    holder: &str,
    name: &str,
    count: i32,
    validate_only: bool,
) -> Result<(), TopicError> {
    // Find out whether the schema registry uses the topic, which forbids further partitions.
    schemas::update_protection(services, name).await?;
    let _lock = lock_topic_changes(&services.cluster, &services.admin.topic_lock).await;

    let image = services.cluster.catalog.image();
    let topic = image.topic(name).cloned().ok_or(TopicError::Unknown)?;
    let planned_topic = topic_with_partitions(&services.config, &services.cluster, &image, &topic, holder, count)?;
    let mut admission = TopicAdmission::new(&services.config, &services.cluster, &image, CheckStage::Preliminary);
    admission.admit_partitions(&planned_topic, count - topic.partitions)?;
    if validate_only {
        return Ok(());
    }

    if services.cluster.membership.is_single_broker() {
        create_new_partitions(services, &planned_topic, topic.partitions).await?;
    }

    let change = services.cluster.catalog.change(|image| {
        // Start again from the current topic, which another request may have changed in the meantime.
        let current_topic = image.topic_by_id(topic.id).ok_or(TopicError::Unknown)?;
        let grown_topic =
            Arc::new(topic_with_partitions(&services.config, &services.cluster, image, current_topic, holder, count)?);
        let mut admission = TopicAdmission::new(&services.config, &services.cluster, image, CheckStage::Final);
        admission.admit_partitions(&grown_topic, count - current_topic.partitions)?;

        let record = CatalogRecord::Topic(Topic::clone(&grown_topic));
        Ok::<_, TopicError>((vec![record], grown_topic))
    });
    let grown_topic = change.await?;

    if services.cluster.membership.is_single_broker() {
        // Apply the topic's configs again: they may have changed since the new partitions were opened.
        configs::configure_stored_topic(&services.cluster, &services.config, grown_topic.id);
    } else {
        wait_for_own_partitions(&services.cluster, std::iter::once(&grown_topic)).await
    }
    Ok(())
}

/// Creates a single broker's partitions from `first` on. If one fails, all of them are deleted again.
async fn create_new_partitions(services: &Services, topic: &Topic, first: i32) -> Result<(), TopicError> {
    let openings = stream::iter(partitions_from(&services.config, &services.cluster, topic, first))
        .map(|(id, config)| services.cluster.logs.open(id, config, IfMissing::Create))
        .buffer_unordered(lockgate_log::limits::PARTITIONS_OPENED_AT_ONCE);

    // Waits for all partitions, so that none is created after the others are deleted.
    let errors: Vec<_> = openings.map(Result::err).collect().await;
    if let Some(error) = errors.into_iter().flatten().next() {
        delete_partitions(&services.cluster, topic, first).await;
        return Err(error.into());
    }
    Ok(())
}

/// Returns the topic as it is with `count` partitions. A topic without a holder gets `holder`.
fn topic_with_partitions(
    config: &Config,
    cluster: &ClusterServices,
    image: &CatalogImage,
    topic: &Topic,
    holder: &str,
    count: i32,
) -> Result<Topic, TopicError> {
    let partitions = check_partition_count(topic, count)?;
    schemas::check_unprotected(config, image, topic, "add partitions to")?;

    let mut shards = topic.shards.clone();
    shards.extend(assign_shards(config, cluster, image, &topic.shards, partitions - topic.partitions)?);
    let holder = topic.holder.clone().or_else(|| Some(holder.into()));
    Ok(Topic { partitions, shards, holder, ..Topic::clone(topic) })
}

fn check_partition_count(topic: &Topic, count: i32) -> Result<i32, TopicError> {
    if is_internal(topic.name.as_str()) {
        return Err(TopicError::Reserved(format!("cannot change or delete internal topic '{}'", topic.name)));
    }
    let count = check_topic_partitions(count)?;
    if count <= topic.partitions {
        return Err(TopicError::Partitions(format!(
            "topic '{}' already has {} partitions; the new count {count} must be greater",
            topic.name, topic.partitions
        )));
    }
    Ok(count)
}
