//! ACLs for subjects. The ACLs of a topic also apply to the subjects `TOPIC-key` and `TOPIC-value`.

use lockgate_auth::Access;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};
use lockgate_catalog::namespaces::topic_of_subject;

use crate::model::{Action, Permissions};

fn operation(action: Action) -> Operation {
    match action {
        Action::Read => Operation::Describe,
        Action::Register => Operation::Write,
        Action::Delete => Operation::Delete,
        Action::Configure => Operation::AlterConfigs,
    }
}

/// The resource that represents a subject in ACLs. The empty subject stands for the whole registry, which is the cluster.
fn own_resource(subject: &str) -> (ResourceType, &str) {
    if subject.is_empty() { (ResourceType::Cluster, CLUSTER_NAME) } else { (ResourceType::Subject, subject) }
}

/// All resources whose ACLs apply to a subject.
fn resources(subject: &str) -> Vec<(ResourceType, &str)> {
    match topic_of_subject(subject) {
        Some(topic) => vec![own_resource(subject), (ResourceType::Topic, topic)],
        None => vec![own_resource(subject)],
    }
}

/// The permissions of a session for subjects.
pub struct SubjectAccess<'a>(pub &'a Access);

impl Permissions for SubjectAccess<'_> {
    fn allows(&self, action: Action, subject: &str) -> bool {
        self.0.allows_together(operation(action), &resources(subject))
    }

    fn namespace_of(&self, subject: &str) -> Option<&str> {
        self.0.image().namespaces.of(ResourceType::Subject, subject).map(|namespace| &*namespace.spec.prefix)
    }

    fn deny(&self, action: Action, subject: &str) -> String {
        let operation = operation(action);
        let resources = resources(subject);
        let (own_type, own_name) = own_resource(subject);
        self.0.log_denied(operation, own_type, own_name);

        let names: Vec<_> = resources.iter().map(|(kind, name)| format!("{kind:?} '{name}'")).collect();
        format!("{} needs {operation:?} on {}.", self.0.session().principal, names.join(" or "))
    }
}
