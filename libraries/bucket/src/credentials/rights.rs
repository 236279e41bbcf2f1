//! Tests new credentials with real requests before they replace working ones, since only the store knows their rights.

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
    /// Lists the folder `probes`, and writes, reads and deletes the test object `probe` in it.
    Broker { probes: Path, probe: Path },
    /// Lists the folder `public`, and reads its first object.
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

    /// Fails if the credentials of `new_store` must not replace those of `old_store`.
    pub(super) async fn run(&self, new_store: &dyn ObjectStore, old_store: &dyn ObjectStore) -> Result<()> {
        match self {
            Self::Broker { probes, probe } => check_broker(new_store, old_store, probes, probe).await,
            Self::Client { public } => check_client(new_store, old_store, public).await,
        }
    }
}

async fn check_broker(
    new_store: &dyn ObjectStore,
    old_store: &dyn ObjectStore,
    folder: &Path,
    probe: &Path,
) -> Result<()> {
    new_store.list(Some(folder)).try_next().await.map_err(|error| refusal("list", folder, error))?;
    new_store.put(probe, "probe".into()).await.map_err(|error| refusal("write", probe, error))?;

    // The probe is deleted even if it cannot be read.
    let read_result = new_store.get(probe).await;
    let delete_result = delete(new_store, probe).await;
    read_result.map_err(|error| refusal("read", probe, error))?;

    // A broker can work without deleting. So new credentials that cannot delete are refused only if the old ones can.
    if let Err(error) = delete_result {
        let error = refusal("delete", probe, error);
        let old_credentials_can_delete = delete(old_store, probe).await.is_ok();
        if old_credentials_can_delete {
            return Err(error);
        }
        tracing::warn!(%error, "bucket refuses deletions");
    }
    Ok(())
}

async fn check_client(new_store: &dyn ObjectStore, old_store: &dyn ObjectStore, folder: &Path) -> Result<()> {
    let first_object = new_store.list(Some(folder)).try_next().await.map_err(|error| refusal("list", folder, error))?;

    // A client need not have the right to read this particular object. So new credentials that cannot read it are
    // refused only if the old ones can.
    if let Some(object) = first_object
        && let Err(error) = new_store.get(&object.location).await
        && old_store.get(&object.location).await.is_ok()
    {
        return Err(refusal("read", &object.location, error));
    }
    Ok(())
}

async fn delete(store: &dyn ObjectStore, path: &Path) -> object_store::Result<()> {
    match store.delete(path).await {
        // A repeated request does not find the object that its first attempt has deleted.
        Err(Error::NotFound { .. }) => Ok(()),
        result => result,
    }
}

fn refusal(action: &str, path: &Path, error: Error) -> SetupError {
    SetupError::from(error)
        .context(format!("the new credentials cannot {action} {path}"))
        .advise("give them this right, or replace them")
}
