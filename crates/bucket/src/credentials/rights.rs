//! Tries new credentials before they replace working ones. Only the store knows what a key may do.

use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt};

use crate::error::{Result, SetupError};

/// Who uses a store, which decides what new credentials have to be able to do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreUser {
    Broker,
    /// A command or the provider. Its keys may be read-only and its bucket immutable, so the check writes nothing.
    Client,
}

pub(crate) enum RightsCheck {
    Broker { probes: Path, probe: Path },
    Client { public: Path },
}

impl RightsCheck {
    pub(crate) fn new(user: StoreUser, prefix: &Path) -> Self {
        match user {
            StoreUser::Broker => {
                // All attempts use one name, so that they leave at most one object, which a controller deletes later.
                let nanos = chrono::Utc::now().timestamp_nanos_opt().unwrap_or_default();
                let probes = prefix.clone().join("probe");
                let probe = probes.clone().join(format!("credentials-{}-{nanos}", std::process::id()));
                Self::Broker { probes, probe }
            }
            StoreUser::Client => Self::Client { public: prefix.clone().join("public") },
        }
    }

    /// Fails if the credentials of `new` must not replace those of `old`.
    pub(super) async fn run(&self, new: &dyn ObjectStore, old: &dyn ObjectStore) -> Result<()> {
        match self {
            Self::Broker { probes, probe } => check_broker(new, old, probes, probe).await,
            Self::Client { public } => check_client(new, old, public).await,
        }
    }
}

async fn check_broker(new: &dyn ObjectStore, old: &dyn ObjectStore, probes: &Path, probe: &Path) -> Result<()> {
    new.list(Some(probes)).try_next().await.map_err(|error| refusal("list", probes, error))?;
    new.put(probe, "probe".into()).await.map_err(|error| refusal("write", probe, error))?;

    let read = new.get(probe).await;
    let deleted = delete(new, probe).await;
    read.map_err(|error| refusal("read", probe, error))?;

    // A broker works without deletions. So such keys are better than expired ones, and no worse than others like them.
    if let Err(error) = deleted {
        let error = refusal("delete", probe, error);
        if delete(old, probe).await.is_ok() {
            return Err(error);
        }
        tracing::warn!(%error, "bucket refuses deletions");
    }
    Ok(())
}

async fn check_client(new: &dyn ObjectStore, old: &dyn ObjectStore, public: &Path) -> Result<()> {
    let first = new.list(Some(public)).try_next().await.map_err(|error| refusal("list", public, error))?;

    // A client may have the right to other objects only.
    if let Some(object) = first
        && let Err(error) = new.get(&object.location).await
        && old.get(&object.location).await.is_ok()
    {
        return Err(refusal("read", &object.location, error));
    }
    Ok(())
}

async fn delete(store: &dyn ObjectStore, path: &Path) -> object_store::Result<()> {
    match store.delete(path).await {
        // A repeated request does not find the object that its first attempt has deleted.
        Err(Error::NotFound { .. }) => Ok(()),
        deleted => deleted,
    }
}

fn refusal(action: &str, path: &Path, error: Error) -> SetupError {
    SetupError::from(error)
        .context(format!("the new credentials cannot {action} {path}"))
        .advise("give them this right, or replace them")
}
