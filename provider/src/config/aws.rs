//! The attribute `aws` of the provider block.

use lockgate_client::bucket::{AwsIdentity, AwsRole};
use lockgate_tfplugin::{Attribute, AttributePath, Diagnostic, Field, model};

use super::optional_text;

model! {
    pub(crate) struct AwsConfig {
        profile: Field<String>,
        role_arn: Field<String>,
        external_id: Field<String>,
        session_name: Field<String>,
    }
}

pub(super) fn attribute() -> Attribute {
    let attributes = vec![
        optional_text("profile", "Name of a profile in `~/.aws/config` or `~/.aws/credentials`."),
        optional_text(
            "role_arn",
            "ARN of a role to assume, with the credentials of `profile` or else with the standard ones.",
        ),
        optional_text("external_id", "External id, if the role's trust policy requires one."),
        optional_text("session_name", "Name of the role's session. Default `lockgate`."),
    ];
    Attribute::nested(
        "aws",
        attributes,
        "Profile and role for a `cluster` in S3, and for a login with `AWS_MSK_IAM` or the cloud identity `aws`. Repeat those of \
         your `aws` provider here, since one provider cannot read the block of another. For a `cluster` they are used if there \
         are no standard credentials, or if the bucket refuses those.",
    )
}

impl AwsConfig {
    pub(super) fn identity(&self) -> AwsIdentity {
        let role = non_empty(&self.role_arn).map(|arn| AwsRole {
            arn,
            external_id: non_empty(&self.external_id),
            session_name: non_empty(&self.session_name),
        });
        AwsIdentity { profile: non_empty(&self.profile), role }
    }

    pub(super) fn errors(&self) -> Vec<Diagnostic> {
        let mut errors = Vec::new();
        if let Some(arn) = non_empty(&self.role_arn) {
            let is_role_arn = arn.starts_with("arn:") && arn.contains(":role/");
            if !is_role_arn {
                errors.push(invalid(
                    "role_arn",
                    "It must be the ARN of a role, such as arn:aws:iam::123456789012:role/deploy.",
                ));
            }
        } else if !matches!(self.role_arn, Field::Unknown) {
            for (name, field) in [("external_id", &self.external_id), ("session_name", &self.session_name)] {
                if non_empty(field).is_some() {
                    errors.push(invalid(name, "It needs aws.role_arn."));
                }
            }
        }
        errors
    }
}

fn invalid(name: &str, problem: &str) -> Diagnostic {
    let path = AttributePath::root("aws").attribute(name);
    Diagnostic::error(format!("Invalid {path}"), problem).at(path)
}

/// The field's text, if it is known and not empty. Terraform's `aws` provider also treats an empty text as not set, so
/// both providers can be given the same variable.
fn non_empty(field: &Field<String>) -> Option<String> {
    field.known().filter(|text| !text.is_empty()).cloned()
}
