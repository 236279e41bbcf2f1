//! Exports SCRAM users to `users.tf`. Passwords cannot be read from a broker, so a Terraform variable provides them for
//! new users.

use std::collections::BTreeSet;

use crate::admin::{ScramCredential, ScramMechanism};
use crate::{Admin, FIRST_USERS};
use lockgate_common::hcl::labels;
use lockgate_common::hcl::{HclBlock, HclExpression, is_nfc, quoted};

use super::page::{ExportFile, ExportedResource};
use crate::Result;

const FILE: &str = "users.tf";
const RESOURCE_TYPE: &str = "lockgate_user";

const PREAMBLE: &str = r#"# Passwords cannot be read from a cluster. An import needs none and leaves them as they are; a cluster where these users are
# made needs one for each: TF_VAR_user_passwords='{"alice": "..."}'. It reaches neither plan nor state.
variable "user_passwords" {
  description = "Passwords of the users, by name"
  type        = map(string)
  default     = {}
  sensitive   = true
  ephemeral   = true
}
"#;

/// The credentials in one Terraform resource: those of a user with the same number of iterations.
struct UserCredentials {
    user: String,
    mechanisms: BTreeSet<ScramMechanism>,
    iterations: i32,
    has_previous_password: bool,
    /// Otherwise the resource has one mechanism, which its label and import id name.
    is_whole_user: bool,
}

pub async fn export_users(admin: &Admin) -> Result<ExportFile> {
    let mut export = ExportFile::new(FILE, "the users that log in with a SCRAM password");
    let response = admin.describe_users(None).await;
    let Some(mut users) = export.value_or_note("the users", response)? else { return Ok(export) };
    // Mirrors create and delete their logins themselves.
    users.retain(|user, _| !lockgate_common::names::is_mirror_login(user));

    let is_lockgate = admin.is_lockgate().await?;
    let (built_in_users, users): (Vec<_>, Vec<_>) =
        users.into_iter().partition(|(user, _)| is_lockgate && FIRST_USERS.contains(&user.as_str()));
    if !built_in_users.is_empty() {
        let names = built_in_users.into_iter().map(|(user, _)| user).collect::<Vec<_>>().join(" and ");
        export.left_out.push(format!(
            "{names}: the cluster creates and needs these users itself, and Terraform would delete them along with this file."
        ));
    }

    let mut readable_users = Vec::new();
    for (user, credentials) in users {
        // Without permission, Apache Kafka returns one error without a user name.
        let what = if user.is_empty() { "the users".to_owned() } else { format!("the user {user:?}") };
        if let Some(credentials) = export.value_or_note(&what, credentials)? {
            readable_users.push((user, credentials));
        }
    }
    add_users(&mut export, readable_users);
    Ok(export)
}

fn add_users(export: &mut ExportFile, users: Vec<(String, Vec<ScramCredential>)>) {
    export.preamble = Some(PREAMBLE);
    let mut resources = Vec::new();
    for (user, credentials) in users {
        if is_nfc(&user) {
            resources.extend(group_credentials(&user, &credentials));
        } else {
            export.left_out.push(format!("the user {user:?}: Terraform would change the name (NFC)."));
        }
    }

    let label_texts: Vec<_> = resources.iter().map(label_text).collect();
    let unique_labels = labels(&label_texts);
    for (credentials, label) in resources.into_iter().zip(unique_labels) {
        let id = import_id(&credentials);
        let block = HclBlock::resource(RESOURCE_TYPE, &label, attributes(credentials));
        export.blocks.push(ExportedResource { kind: RESOURCE_TYPE, label, id, block });
    }
}

impl UserCredentials {
    fn whole_user(user: &str, credentials: &[ScramCredential], iterations: i32) -> Self {
        let mechanisms = credentials.iter().map(|credential| credential.mechanism).collect();
        let has_previous_password = credentials.iter().any(|credential| credential.has_previous_password);
        Self { user: user.to_owned(), mechanisms, iterations, has_previous_password, is_whole_user: true }
    }

    fn one_mechanism(user: &str, credential: ScramCredential) -> Self {
        Self { is_whole_user: false, ..Self::whole_user(user, &[credential], credential.iterations) }
    }
}

/// Groups a user's credentials by resource. Each mechanism gets its own resource if their iterations differ, or if the
/// user's name looks like the import id of a single mechanism, such as `alice|SCRAM-SHA-256`.
fn group_credentials(user: &str, credentials: &[ScramCredential]) -> Vec<UserCredentials> {
    let Some(first) = credentials.first() else { return Vec::new() };
    let has_same_iterations = credentials.iter().all(|other| other.iterations == first.iterations);
    let is_ambiguous = user.rsplit_once('|').is_some_and(|(_, suffix)| suffix.parse::<ScramMechanism>().is_ok());
    if has_same_iterations && !is_ambiguous {
        return vec![UserCredentials::whole_user(user, credentials, first.iterations)];
    }

    let mut sorted = credentials.to_vec();
    sorted.sort_by_key(|credential| credential.mechanism);
    sorted.into_iter().map(|credential| UserCredentials::one_mechanism(user, credential)).collect()
}

fn mechanisms(credentials: &UserCredentials) -> Vec<String> {
    credentials.mechanisms.iter().map(|mechanism| mechanism.name().to_owned()).collect()
}

fn label_text(credentials: &UserCredentials) -> String {
    let user = &credentials.user;
    if credentials.is_whole_user { user.clone() } else { format!("{user} {}", mechanisms(credentials).join(" ")) }
}

fn import_id(credentials: &UserCredentials) -> String {
    let user = &credentials.user;
    if credentials.is_whole_user { user.clone() } else { format!("{user}|{}", mechanisms(credentials).join("|")) }
}

fn attributes(credentials: UserCredentials) -> Vec<(&'static str, HclExpression)> {
    let mut attributes = vec![
        ("username", HclExpression::Text(credentials.user.clone())),
        ("mechanisms", HclExpression::Texts(mechanisms(&credentials))),
        ("iterations", HclExpression::Bare(credentials.iterations.to_string())),
        (
            "password_wo",
            HclExpression::Bare(format!("lookup(var.user_passwords, {}, null)", quoted(&credentials.user))),
        ),
    ];
    // Without it, the first apply would remove the previous password.
    if credentials.has_previous_password {
        attributes.push(("keep_previous_password", HclExpression::Bare("true".to_owned())));
    }
    attributes
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHA_256: ScramCredential =
        ScramCredential { mechanism: ScramMechanism::Sha256, iterations: 4096, has_previous_password: false };
    const SHA_512: ScramCredential = ScramCredential { mechanism: ScramMechanism::Sha512, ..SHA_256 };

    fn filled(users: &[(&str, &[ScramCredential])]) -> ExportFile {
        let mut page = ExportFile::new(FILE, "users");
        add_users(
            &mut page,
            users.iter().map(|(user, credentials)| ((*user).to_owned(), credentials.to_vec())).collect(),
        );
        page
    }

    fn ids(page: &ExportFile) -> Vec<(&str, &str)> {
        page.blocks.iter().map(|exported| (exported.label.as_str(), exported.id.as_str())).collect()
    }

    #[test]
    fn export_writes_one_resource_without_password() {
        let page = filled(&[("alice", &[SHA_512, SHA_256])]);
        let wanted = r#"resource "lockgate_user" "alice" {
  username    = "alice"
  mechanisms  = ["SCRAM-SHA-256", "SCRAM-SHA-512"]
  iterations  = 4096
  password_wo = lookup(var.user_passwords, "alice", null)
}
"#;
        assert_eq!(page.blocks[0].block.to_string(), wanted);
        assert_eq!(ids(&page), [("alice", "alice")]);
    }

    #[test]
    fn export_separates_mechanisms_with_different_iterations_or_ambiguous_names() {
        let more = ScramCredential { iterations: 8192, ..SHA_512 };
        let page = filled(&[("a", &[SHA_256, more]), ("b|SCRAM-SHA-256", &[SHA_512]), ("c|d", &[SHA_512])]);
        let wanted = [
            ("a_SCRAM_SHA_256", "a|SCRAM-SHA-256"),
            ("a_SCRAM_SHA_512", "a|SCRAM-SHA-512"),
            ("b_SCRAM_SHA_256_SCRAM_SHA_512", "b|SCRAM-SHA-256|SCRAM-SHA-512"),
            ("c_d", "c|d"),
        ];
        assert_eq!(ids(&page), wanted);
    }

    #[test]
    fn export_keeps_a_previous_password() {
        let page = filled(&[("alice", &[ScramCredential { has_previous_password: true, ..SHA_512 }])]);
        assert!(page.blocks[0].block.to_string().contains("keep_previous_password = true"));
    }

    #[test]
    fn export_reports_name_that_is_not_nfc() {
        let page = filled(&[("e\u{301}", &[SHA_512])]);
        assert!(page.blocks.is_empty() && page.left_out[0].contains("NFC"));
    }
}
