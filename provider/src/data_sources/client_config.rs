//! The ephemeral resource `lockgate_client_config`: the settings with which an application connects.

use std::collections::BTreeMap;

use lockgate_client::properties::{ClientConfig, ClientFormat, ClientTrust};
use lockgate_client::{Error, SaslMechanism};
use lockgate_tfplugin::{Attribute, Field, Schema, Type, model};
use tonic::async_trait;

use super::Query;
use crate::session::ClusterConnection;

model! {
    pub(crate) struct ClientConfigModel {
        username: Field<String>,
        password: Field<String>,
        mechanism: Field<String>,
        java: Field<BTreeMap<String, Field<String>>>,
        java_properties: Field<String>,
        librdkafka: Field<BTreeMap<String, Field<String>>>,
    }
}

pub(crate) struct ClientConfigQuery;

#[async_trait]
impl Query for ClientConfigQuery {
    const TYPE_NAME: &'static str = "lockgate_client_config";

    type Model = ClientConfigModel;

    fn schema() -> Schema {
        let secret = |name, kind, description| Attribute::computed(name, kind, description).sensitive();
        Schema::new(
            "The settings with which an application connects, for a write-only attribute of a secret store. They have the \
             provider's servers and CA, and never its login. The password is not checked, so the same apply may create the user.",
            vec![
                Attribute::required("username", Type::String, "The application's user."),
                Attribute::required("password", Type::String, "That user's password.").sensitive(),
                Attribute::optional(
                    "mechanism",
                    Type::String,
                    "`SCRAM-SHA-256`, `PLAIN`, or by default `SCRAM-SHA-512`.",
                ),
                secret("java", Type::string_map(), "Properties for Java clients."),
                secret("java_properties", Type::String, "The same as the text of a properties file."),
                secret("librdkafka", Type::string_map(), "Properties for librdkafka and the clients that use it."),
            ],
        )
    }

    fn name_in_messages(_config: &ClientConfigModel) -> String {
        "the client configuration".to_owned()
    }

    async fn read(
        connection: &ClusterConnection,
        config: ClientConfigModel,
    ) -> lockgate_client::Result<Option<ClientConfigModel>> {
        let mechanism = match config.mechanism.as_str() {
            Some(name) => parse_mechanism(name)?,
            None => SaslMechanism::ScramSha512,
        };
        let has_tls = connection.admin.client().is_some_and(|client| client.profile().has_tls());
        let trust = match &connection.ca_pem {
            Some(pem) => ClientTrust::Pem(pem.clone()),
            None if has_tls => ClientTrust::System,
            None => ClientTrust::Plaintext,
        };

        let client = ClientConfig {
            servers: connection.bootstrap_servers.clone(),
            trust,
            mechanism,
            user: config.username.text().to_owned(),
            password: Some(config.password.text().into()),
        };

        Ok(Some(ClientConfigModel {
            java: properties(&client, ClientFormat::Java),
            librdkafka: properties(&client, ClientFormat::Librdkafka),
            java_properties: client.text(ClientFormat::Java)?.into(),
            ..config
        }))
    }
}

fn parse_mechanism(name: &str) -> Result<SaslMechanism, Error> {
    SaslMechanism::BY_STRENGTH.into_iter().find(|mechanism| mechanism.name() == name).ok_or_else(|| {
        Error::Settings(format!("mechanism is {name:?}, and must be SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN."))
    })
}

fn properties(client: &ClientConfig, format: ClientFormat) -> Field<BTreeMap<String, Field<String>>> {
    Field::Known(client.properties(format).into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect())
}
