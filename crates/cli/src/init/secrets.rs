//! Secrets of a new cluster: the key for its jump host, and the password of its first user.

use lockgate_client::SshKeyPair;
use rand::Rng;
use rand::distr::Alphanumeric;

use super::binaries::PACKAGE;
use crate::failure::{CliError, CliResult};
use crate::folder::NewFile;

const PRIVATE_KEY: &str = "ssh_key";
pub(super) const PUBLIC_KEY: &str = "ssh_key.pub";
/// The file with secret variables, which Terraform reads without being told.
const VARIABLES: &str = "secrets.auto.tfvars";
/// This length cannot be guessed, even without the broker's key derivation.
const PASSWORD_LENGTH: usize = 32;

pub(super) fn password() -> String {
    rand::rng().sample_iter(Alphanumeric).take(PASSWORD_LENGTH).map(char::from).collect()
}

pub(super) fn files(cluster: &str) -> CliResult<Vec<NewFile>> {
    let keys = SshKeyPair::generate(cluster).map_err(|error| CliError::Text(format!("{error}.")))?;
    let password = password();
    let variables = format!("# Not for version control.\norders_password = \"{password}\"\n");
    // The binaries are added again with --restore.
    let ignored = [PRIVATE_KEY, VARIABLES, PACKAGE, "terraform.d/", ".terraform/", "*.tfstate", "*.tfstate.*"];

    Ok(vec![
        NewFile::secret(PRIVATE_KEY, keys.private_key.expose()),
        NewFile::new(PUBLIC_KEY, format!("{}\n", keys.public_key.trim_end())),
        NewFile::secret(VARIABLES, &variables),
        NewFile::new(".gitignore", ignored.map(|name| format!("{name}\n")).concat()),
    ])
}
