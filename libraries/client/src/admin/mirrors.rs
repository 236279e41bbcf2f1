//! Mirrors of a Lockgate cluster. Changes return before they have taken effect; the status shows their progress.

use lockgate_extensions::{
    MirrorRequest, MirrorSasl, MirrorSecrets, MirrorSource, MirrorState, MirrorStatus, MirrorTls,
};

use super::client::{Admin, Api};
use crate::error::{Error, Result};

const REPEATABLE: Api = Api::repeatable("for mirrors", 0..=1);
/// A second creation or deletion would fail because of the first one.
const NOT_REPEATABLE: Api = Api::not_repeatable("for mirrors", 0..=1);

impl Admin {
    /// Sends any request about mirrors. Reading needs Describe on the cluster, and a change needs Alter.
    pub async fn mirror_request(&self, request: &MirrorRequest) -> Result<Vec<MirrorStatus>> {
        let api = match request {
            MirrorRequest::Create { .. } | MirrorRequest::Delete { .. } => NOT_REPEATABLE,
            _ => REPEATABLE,
        };
        self.command(api, request).await
    }

    /// All mirrors with their topics, without partitions.
    pub async fn list_mirrors(&self) -> Result<Vec<MirrorStatus>> {
        self.mirror_request(&MirrorRequest::List).await
    }

    /// One mirror with its partitions.
    pub async fn mirror_status(&self, name: &str) -> Result<MirrorStatus> {
        self.change_mirror(&MirrorRequest::Status { name: name.to_owned() }).await
    }

    /// Sends a request whose response is the status of one mirror: either a change, or a query of the status.
    pub async fn change_mirror(&self, request: &MirrorRequest) -> Result<MirrorStatus> {
        match self.mirror_request(request).await?.pop() {
            Some(status) => Ok(status),
            None => {
                let server = self.connection().await?.server().to_owned();
                Err(Error::Answer {
                    what: REPEATABLE.name_in_errors.to_owned(),
                    server,
                    reason: "it has no mirror".to_owned(),
                })
            }
        }
    }

    /// This cluster as the source of a mirror, with the addresses and the login of this client.
    pub async fn as_mirror_source(&self) -> Result<(MirrorSource, MirrorSecrets)> {
        if let Some(login) = self.profile().relayed_login() {
            return Err(Error::Settings(format!(
                "A mirror cannot take over this client's login with {}: give it a user, or a named credential.",
                login.mechanism()
            )));
        }
        Ok(self.profile().as_mirror_source(self.accepted_credential().await?))
    }
}

impl crate::Profile {
    /// This profile as the source of a mirror, which logs in with the profile's credential at `login_index`.
    pub fn as_mirror_source(&self, login_index: usize) -> (MirrorSource, MirrorSecrets) {
        let certificate_and_key = self.tls().and_then(|tls| tls.client.clone());
        let (client_certificate, client_key) = certificate_and_key.unzip();
        let tls = if self.tls().is_some() {
            Some(MirrorTls { ca_certificate: self.ca_pem().map(str::to_owned), client_certificate })
        } else {
            None
        };
        let credential = self.credential(login_index);

        let source = MirrorSource {
            credential: None,
            bootstrap_servers: self.remote_servers().to_vec(),
            tls,
            sasl: credential.map(|credential| MirrorSasl {
                mechanism: credential.mechanism.name().to_owned(),
                username: credential.username.clone(),
                ..MirrorSasl::default()
            }),
        };

        let password = credential.map(|credential| credential.password.clone());
        (source, MirrorSecrets { password, client_key })
    }
}

/// A mirror's lag over the topics that it still copies. Both fields are `None` if no topic is being copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirrorLag {
    /// The sum of all these topics, or `None` if the lag of one is unknown.
    pub records: Option<i64>,
    /// The highest known lag.
    pub seconds: Option<u64>,
}

pub fn mirror_lag(mirror: &MirrorStatus) -> MirrorLag {
    let copied_topics =
        mirror.topics.iter().filter(|topic| !topic.state.is_final() && topic.state != MirrorState::Skipped);
    let seconds = copied_topics.clone().filter_map(|topic| topic.lag_seconds).max();

    let record_lags: Option<Vec<i64>> = copied_topics.map(|topic| topic.lag_records).collect();
    let records = record_lags.and_then(|lags| lags.into_iter().reduce(i64::saturating_add));
    MirrorLag { records, seconds }
}

/// The addresses of a source, or the name of its credential.
pub fn mirror_source_name(source: &MirrorSource) -> String {
    match &source.credential {
        Some(name) => format!("credential {name}"),
        None => source.bootstrap_servers.join(","),
    }
}
