//! Who may send the dry run of a namespace's change: those who may make it, and those who may read all that the response shows.

use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};
use lockgate_catalog::namespaces::{StoredNamespace, topic_of_subject};

use super::set_of_one;
use crate::control::ControlError;
use crate::schemas::SchemaService;

/// Checks the right to see the other namespaces, the ACLs and the users.
pub(super) fn authorize(access: &Access) -> Result<(), ControlError> {
    if access.allows_on_cluster(Operation::Alter) || access.allows_on_cluster(Operation::Describe) {
        return Ok(());
    }
    Err(denial(access, Operation::Describe, ResourceType::Cluster, CLUSTER_NAME))
}

/// Checks the rights on what is inside the namespace. The response names topics and subjects, and the violations of a rule show
/// the values of configs.
pub(super) fn authorize_contents(
    schemas: &dyn SchemaService,
    access: &Access,
    namespace: &StoredNamespace,
) -> Result<(), ControlError> {
    if access.allows_on_cluster(Operation::Alter) {
        return Ok(());
    }

    // A refusal names the wildcard, because the caller may not know the names.
    let image = access.image();
    let mut topics = namespace.topics(image).chain(namespace.deleted_topics(image));
    if !topics
        .all(|topic| access.allows_unaudited(Operation::DescribeConfigs, ResourceType::Topic, topic.name.as_str()))
    {
        return Err(denial(access, Operation::DescribeConfigs, ResourceType::Topic, "*"));
    }

    let subjects = schemas.contents_of(&set_of_one(namespace)).inside;
    for subject in &subjects {
        let mut resources = vec![(ResourceType::Subject, subject.as_str())];
        resources.extend(topic_of_subject(subject).map(|topic| (ResourceType::Topic, topic)));
        if !access.allows_together(Operation::Describe, &resources) {
            return Err(denial(access, Operation::Describe, ResourceType::Subject, "*"));
        }
    }
    Ok(())
}

fn denial(access: &Access, operation: Operation, resource: ResourceType, name: &str) -> ControlError {
    access.log_denied(operation, resource, name);
    let reason = format!(
        "a change of a namespace needs Alter on the cluster. For its dry run, {}",
        access.session().missing_right(operation, resource, name)
    );
    ControlError { code: ResponseError::ClusterAuthorizationFailed, reason }
}
