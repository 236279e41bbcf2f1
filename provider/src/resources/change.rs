//! The change that an apply makes to one resource, for the resources that handle all three kinds in one function.

use crate::session::ChangeKind;

pub(super) enum ResourceChange<M> {
    Create { planned: M },
    Update { prior: M, planned: M },
    Delete { prior: M },
}

impl<M> ResourceChange<M> {
    pub(super) fn verb(&self) -> &'static str {
        match self {
            Self::Create { .. } => "create",
            Self::Update { .. } => "update",
            Self::Delete { .. } => "delete",
        }
    }

    pub(super) fn kind(&self) -> ChangeKind {
        match self {
            Self::Create { .. } | Self::Update { .. } => ChangeKind::CreateOrUpdate,
            Self::Delete { .. } => ChangeKind::Delete,
        }
    }

    pub(super) fn prior(&self) -> Option<&M> {
        match self {
            Self::Create { .. } => None,
            Self::Update { prior, .. } | Self::Delete { prior } => Some(prior),
        }
    }

    pub(super) fn planned(&self) -> Option<&M> {
        match self {
            Self::Create { planned } | Self::Update { planned, .. } => Some(planned),
            Self::Delete { .. } => None,
        }
    }

    /// The planned state, or the prior state if the resource is deleted.
    pub(super) fn newest_state(&self) -> &M {
        match self {
            Self::Create { planned } | Self::Update { planned, .. } => planned,
            Self::Delete { prior } => prior,
        }
    }
}
