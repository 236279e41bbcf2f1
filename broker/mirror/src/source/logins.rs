//! Creates and deletes a mirror's own login at a source that is a Lockgate cluster.

use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, CreateAclsRequest};
use lockgate_catalog::ScramMechanism;
use lockgate_catalog::acl::AclBinding;
use lockgate_extensions::{MIRROR_TAG, MirrorRequest};
use lockgate_services::access::users::MIN_ITERATIONS;
use uuid::Uuid;

use super::{Api, Result, Source, SourceError};

const ALTER_USERS: Api = Api::new("AlterUserScramCredentials", 0, 0);
const CREATE_ACLS: Api = Api::new("CreateAcls", 1, 3);

impl Source {
    pub async fn is_lockgate(&self) -> Result<bool> {
        Ok(self.command(MIRROR_TAG, &MirrorRequest::Origins, "the request for its mirrors").await?.is_some())
    }

    /// The password has to be random, because it is hashed with few iterations.
    pub async fn create_user(&self, name: &str, mechanism: ScramMechanism, password: &str) -> Result<()> {
        let salt = Uuid::new_v4().as_bytes().to_vec();
        let salted_password = mechanism.salted_password(password.as_bytes(), &salt, MIN_ITERATIONS.unsigned_abs());
        let upsertion = ScramCredentialUpsertion::default()
            .with_name(name.to_owned().into())
            .with_mechanism(mechanism as i8)
            .with_iterations(MIN_ITERATIONS)
            .with_salt(salt.into())
            .with_salted_password(salted_password.into());

        let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
        let response = self.shared.any_broker.call(ALTER_USERS, &request).await?;
        for result in response.results {
            SourceError::check_code(result.error_code, || format!("the creation of the user {name}"))?;
        }
        Ok(())
    }

    pub async fn create_acls(&self, acls: &[AclBinding]) -> Result<()> {
        let mut creations = Vec::new();
        for acl in acls {
            let creation = AclCreation::default()
                .with_resource_type(acl.resource_type.code())
                .with_resource_name(acl.resource_name.clone().into())
                .with_resource_pattern_type(acl.pattern_type.code())
                .with_principal(acl.principal.clone().into())
                .with_host(acl.host.clone().into())
                .with_operation(acl.operation.code())
                .with_permission_type(acl.permission.code());
            creations.push(creation);
        }

        let request = CreateAclsRequest::default().with_creations(creations);
        let response = self.shared.any_broker.call(CREATE_ACLS, &request).await?;
        for (acl, result) in acls.iter().zip(response.results) {
            SourceError::check_code(result.error_code, || format!("the creation of the ACL {acl}"))?;
        }
        Ok(())
    }

    /// Deletes the user with which this client logs in, and its ACLs.
    pub async fn delete_own_login(&self) -> Result<()> {
        match self.command(MIRROR_TAG, &MirrorRequest::DeleteOwnLogin, "the deletion of the login").await? {
            Some(_) => Ok(()),
            None => Err(SourceError::Settings("The source does not know this request.".to_owned())),
        }
    }
}
