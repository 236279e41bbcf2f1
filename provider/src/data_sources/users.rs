//! `lockgate_users`: the users that have SCRAM credentials.

use lockgate_client::admin::ScramCredential;
use lockgate_tfplugin::{Attribute, Field, Number, Schema, Type, model};
use tonic::async_trait;

use super::Query;
use crate::session::ClusterConnection;

model! {
    pub(crate) struct UsersModel {
        usernames: Field<Vec<Field<String>>>,
        users: Field<Vec<FoundUser>>,
    }
}

model! {
    pub(crate) struct FoundUser {
        username: Field<String>,
        credentials: Field<Vec<CredentialModel>>,
    }
}

model! {
    pub(crate) struct CredentialModel {
        mechanism: Field<String>,
        iterations: Field<Number>,
    }
}

pub(crate) struct UsersQuery;

#[async_trait]
impl Query for UsersQuery {
    const TYPE_NAME: &'static str = "lockgate_users";

    type Model = UsersModel;

    fn schema() -> Schema {
        let credential = vec![
            Attribute::computed("mechanism", Type::String, "`SCRAM-SHA-256` or `SCRAM-SHA-512`."),
            Attribute::computed("iterations", Type::Number, "Iterations of the password's hash."),
        ];
        let user = vec![
            Attribute::computed("username", Type::String, "Name of the user."),
            Attribute::computed_list("credentials", credential, "The user's credentials, by mechanism."),
        ];

        Schema::new(
            "The users that have credentials for SASL/SCRAM.",
            vec![
                Attribute::computed("usernames", Type::string_list(), "The names, sorted."),
                Attribute::computed_list("users", user, "The users, by name."),
            ],
        )
    }

    fn name_in_messages(_config: &UsersModel) -> String {
        "the users".to_owned()
    }

    async fn read(connection: &ClusterConnection, _config: UsersModel) -> lockgate_client::Result<Option<UsersModel>> {
        let credentials_by_user = connection.admin.list_users().await?;
        let usernames = credentials_by_user.keys().cloned().map(Field::from).collect();
        let users = credentials_by_user.into_iter().map(|(name, credentials)| FoundUser::new(name, credentials));
        Ok(Some(UsersModel { usernames, users: users.collect() }))
    }
}

impl FoundUser {
    fn new(username: String, mut credentials: Vec<ScramCredential>) -> Self {
        credentials.sort_by_key(|credential| credential.mechanism);
        Self { username: username.into(), credentials: credentials.into_iter().map(CredentialModel::from).collect() }
    }
}

impl From<ScramCredential> for CredentialModel {
    fn from(credential: ScramCredential) -> Self {
        Self { mechanism: credential.mechanism.name().into(), iterations: credential.iterations.into() }
    }
}

#[cfg(test)]
mod tests {
    use lockgate_client::admin::ScramMechanism;

    use super::super::tests::read;
    use super::*;
    use crate::fake::FakeCluster;

    #[tokio::test]
    async fn a_read_returns_names_and_mechanisms_without_passwords() {
        let cluster = FakeCluster::default();
        let credentials = [(ScramMechanism::Sha512, (8192, "hush".to_owned()))].into();
        cluster.contents().users.insert("alice".to_owned(), credentials);
        let state = read::<UsersQuery>(&cluster, UsersModel::default()).await.expect("read");
        assert_eq!(state.usernames, vec!["alice".into()].into());
        let credentials = &state.users.known().expect("a list")[0].credentials;
        assert_eq!(credentials.known().expect("a list")[0].mechanism.text(), "SCRAM-SHA-512");
        assert!(!format!("{state:?}").contains("hush"));
    }
}
