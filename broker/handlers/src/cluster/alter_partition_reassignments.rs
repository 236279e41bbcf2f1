//! AlterPartitionReassignments: moves each partition to a shard of the first broker in its list of replicas. The other brokers
//! in the list only have to exist, because Lockgate's partitions have no replicas.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::CatalogImage;
use lockgate_catalog::moves::{MoveCause, MoveRefusal, MoveRequest};
use lockgate_cluster_state::view::Membership;
use lockgate_cluster_state::{BrokerId, View};
use lockgate_log::store::PartitionId;
use lockgate_services::cluster::moves::MoveError;
use lockgate_services::control::damage;
use lockgate_services::{Services, topics};

use crate::conversions::shown_topic;
use crate::{RequestContext, RequestHandler};

const MAX_STORED_PRINCIPAL_CHARACTERS: usize = 256;

#[derive(Clone)]
struct Refusal {
    code: ResponseError,
    message: String,
}

/// A result for each partition, in the order of the request.
type PartitionResults = Vec<Result<(), Refusal>>;

#[derive(Clone, Copy)]
struct Reassignment {
    partition: PartitionId,
    action: Action,
}

#[derive(Clone, Copy)]
enum Action {
    MoveTo(BrokerId),
    CancelMove,
}

impl RequestHandler for AlterPartitionReassignmentsRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> AlterPartitionReassignmentsResponse {
        let AuthorizedRequest { request, access, .. } = request;
        let membership = &services.cluster.membership;
        // One entry for each partition, in the order of the request.
        let mut reassignments = Vec::new();
        for topic in &request.topics {
            for partition in &topic.partitions {
                reassignments.push(check(membership, access.image(), topic, partition));
            }
        }

        if membership.is_single_broker() {
            // The only valid target is this broker, which has the partition already.
            let results = reassignments.into_iter().map(|reassignment| match reassignment?.action {
                Action::MoveTo(_) => Ok(()),
                Action::CancelMove => Err(refusal(MoveRefusal::NotInProgress)),
            });
            return response(&request, results);
        }

        let outcome = reassign(services, context, &reassignments).await;
        audit(services, context, &request, &outcome);

        match outcome {
            Ok(results) => response(&request, results.into_iter()),
            Err(error) => request_error(&request, Refusal { code: error.code(), message: error.to_string() }),
        }
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> AlterPartitionReassignmentsResponse {
        request_error(request, Refusal { code: refusal.0, message: refusal.0.to_string() })
    }
}

/// Writes one line of the audit log for each partition of the request. `outcome` is the result of [`reassign`].
fn audit(
    services: &Services,
    context: &RequestContext,
    request: &AlterPartitionReassignmentsRequest,
    outcome: &Result<PartitionResults, MoveError>,
) {
    let partitions =
        request.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |partition| (topic, partition)));
    for (position, (topic, partition)) in partitions.enumerate() {
        let to = match partition.replicas.as_deref() {
            Some([first, ..]) => first.0.to_string(),
            _ => "cancel".to_owned(),
        };
        let resource = format!("Topic:{} partition={} broker={to}", topic.name.as_str(), partition.partition_index);
        let error = match outcome {
            Ok(results) => results.get(position).and_then(|result| result.as_ref().err()).map(|refusal| refusal.code),
            Err(error) => Some(error.code()),
        };
        services.audit().log_result(&context.session, "AlterPartitionReassignments", &resource, error);
    }
}

/// Validates one partition of the request. A partition without a list of replicas cancels its move.
fn check(
    membership: &Membership,
    image: &CatalogImage,
    topic: &ReassignableTopic,
    requested: &ReassignablePartition,
) -> Result<Reassignment, Refusal> {
    let name = &*topic.name;
    let index = requested.partition_index;
    let unknown = |message| Refusal { code: ResponseError::UnknownTopicOrPartition, message };
    let topic = image.topic(name).ok_or_else(|| unknown(format!("topic '{}' does not exist", shown_topic(name))))?;
    if !(0..topic.partitions).contains(&index) {
        return Err(unknown(format!("topic '{name}' has no partition {index}")));
    }

    let partition = topic.partition_id(index);
    let Some(replicas) = &requested.replicas else { return Ok(Reassignment { partition, action: Action::CancelMove }) };

    let invalid = |message| Refusal { code: ResponseError::InvalidReplicaAssignment, message };
    topics::check_replicas(replicas, &membership.ids()).map_err(|message| {
        if membership.is_single_broker() {
            invalid(format!("{message}; {}", MoveError::SingleBroker))
        } else {
            invalid(message)
        }
    })?;

    // `check_replicas` has refused an empty list.
    let broker = replicas[0].0;
    if membership.view().is_some_and(|view| view.brokers.get(&broker).is_some_and(|broker| broker.draining)) {
        return Err(invalid(format!("broker {broker} is draining; resume it, or choose another one")));
    }
    Ok(Reassignment { partition, action: Action::MoveTo(broker) })
}

/// Starts the valid reassignments in one catalog change. Returns a result for each, or an error that concerns them all.
async fn reassign(
    services: &Services,
    context: &RequestContext,
    reassignments: &[Result<Reassignment, Refusal>],
) -> Result<PartitionResults, MoveError> {
    let mut partitions = Vec::new();
    let mut target_brokers = BTreeSet::new();
    for valid_reassignment in reassignments.iter().flatten() {
        partitions.push(valid_reassignment.partition);
        if let Action::MoveTo(broker) = valid_reassignment.action {
            target_brokers.insert(broker);
        }
    }

    // A target broker may have no shard yet, so this may wait a limited time for new shards.
    let view = services.cluster.provide_shards(&target_brokers).await?;

    let principal: String = context.session.principal.as_str().chars().take(MAX_STORED_PRINCIPAL_CHARACTERS).collect();
    let reason = format!("requested by {principal}");

    // Look for damage now, because the closure below cannot wait.
    let start_move = services.cluster.admit_moves(partitions).await;
    let damage_by_shard = damage::offline_shards(&*services.admin.control, &services.cluster.catalog, &view).await;

    // The closure runs again if another catalog change comes first.
    let planning = services.cluster.plan_moves(services.clock.now_ms(), |image, plan| {
        let mut add_to_plan = |Reassignment { partition, action }: Reassignment| -> Result<(), Refusal> {
            let reason = reason.clone();
            match action {
                Action::CancelMove => plan.cancel(partition, reason).map_err(refusal),
                Action::MoveTo(broker) => {
                    let to = target_shard(image, &view, &damage_by_shard, partition, broker)?;
                    let request = MoveRequest { partition, to, cause: MoveCause::Reassignment, reason };
                    start_move(plan, &request).map_err(refusal)
                }
            }
        };
        reassignments.iter().map(|checked| add_to_plan(checked.clone()?)).collect()
    });
    planning.await
}

/// The shard to move the partition to. Fails if its current shard is damaged, or if `broker` has no shard.
fn target_shard(
    image: &CatalogImage,
    view: &View,
    damage_by_shard: &BTreeMap<u32, String>,
    partition: PartitionId,
    broker: BrokerId,
) -> Result<u32, Refusal> {
    if let Some(damage) = image.shard_of(partition).and_then(|shard| damage_by_shard.get(&shard)) {
        return Err(refusal(MoveRefusal::Damaged(damage.clone())));
    }

    choose_shard(image, view, partition, broker).ok_or_else(|| {
        let message = format!("broker {broker} got no shard in time; see `lockgate cluster status`, and try again");
        Refusal { code: ResponseError::BrokerNotAvailable, message }
    })
}

/// Chooses one of the broker's shards: the one that the partition is in or is moving to, or else the fullest one.
/// Partitions are kept together because every busy shard costs requests to the bucket.
fn choose_shard(image: &CatalogImage, view: &View, partition: PartitionId, broker: BrokerId) -> Option<u32> {
    let running_move_target = image.moves.running.get(&partition).map(|running| running.to);
    if let Some(preferred_shard) = running_move_target.or_else(|| image.shard_of(partition))
        && view.shards.get(&preferred_shard).is_some_and(|shard| shard.owner == broker)
    {
        return Some(preferred_shard);
    }

    // Among equally full shards, the lowest number wins.
    let broker_shards = view.shards.iter().filter(|(_, shard)| shard.owner == broker).map(|(number, _)| *number);
    broker_shards.max_by_key(|shard| (image.shard_loads.get(shard), Reverse(*shard)))
}

fn refusal(refusal: MoveRefusal) -> Refusal {
    let code = match refusal {
        MoveRefusal::UnknownPartition => ResponseError::UnknownTopicOrPartition,
        MoveRefusal::NotInProgress => ResponseError::NoReassignmentInProgress,
        MoveRefusal::Damaged(_) => ResponseError::KafkaStorageError,
        MoveRefusal::InProgress => ResponseError::ReassignmentInProgress,
        MoveRefusal::UnknownShard(_) | MoveRefusal::Pinned | MoveRefusal::TooManyMoves => {
            ResponseError::InvalidReplicaAssignment
        }
    };
    Refusal { code, message: refusal.to_string() }
}

/// The response to a request that has failed as a whole. As in Kafka, each partition repeats the error.
fn request_error(request: &AlterPartitionReassignmentsRequest, error: Refusal) -> AlterPartitionReassignmentsResponse {
    let response = response(request, std::iter::repeat(Err(error.clone())));
    let Refusal { code, message } = error;
    response.with_error_code(code.code()).with_error_message(Some(message.into()))
}

/// `results` are in the order of the request's partitions.
fn response(
    request: &AlterPartitionReassignmentsRequest,
    mut results: impl Iterator<Item = Result<(), Refusal>>,
) -> AlterPartitionReassignmentsResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .zip(results.by_ref())
            .map(|(requested, result)| partition_response(requested.partition_index, result))
            .collect();
        ReassignableTopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions)
    });

    AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(request.allow_replication_factor_change)
        .with_error_message(None)
        .with_responses(topics.collect())
}

fn partition_response(index: i32, result: Result<(), Refusal>) -> ReassignablePartitionResponse {
    let response = ReassignablePartitionResponse::default().with_partition_index(index);
    match result {
        Ok(()) => response.with_error_message(None),
        Err(Refusal { code, message }) => {
            response.with_error_code(code.code()).with_error_message(Some(StrBytes::from_string(message)))
        }
    }
}
