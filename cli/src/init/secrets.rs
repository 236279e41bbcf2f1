//! Secrets of a new cluster: the key for its jump host, and the password of its first user.

use lockgate_client::SshKeyPair;
use rand::RngExt;
use rand::distr::Alphanumeric;

use super::binaries::PACKAGE_FILE;
use crate::failure::{CliError, CliResult};
use crate::folder::NewFile;

const PRIVATE_KEY_FILE: &str = "ssh_key";
const PUBLIC_KEY_FILE: &str = "ssh_key.pub";
/// Terraform loads `*.auto.tfvars` automatically.
const SECRET_VARIABLES_FILE: &str = "secrets.auto.tfvars";
/// Long enough that a random password cannot be guessed, even if no key derivation slows the guessing down.
const PASSWORD_LENGTH: usize = 32;

pub(super) fn password() -> String {
    rand::rng().sample_iter(Alphanumeric).take(PASSWORD_LENGTH).map(char::from).collect()
}

pub(super) fn files(cluster: &str) -> CliResult<Vec<NewFile>> {
    let keys = SshKeyPair::generate(cluster).map_err(|error| CliError::Text(format!("{error}.")))?;
    let password = password();
    let variables = format!("# Not for version control.\norders_password = \"{password}\"\n");
    // Git ignores secrets, state and binaries. After a clone, `--restore` adds the binaries again.
    let ignored = [
        PRIVATE_KEY_FILE,
        SECRET_VARIABLES_FILE,
        "*.secrets.tfvars",
        PACKAGE_FILE,
        "terraform.d/",
        ".terraform/",
        "*.tfstate",
        "*.tfstate.*",
    ];

    Ok(vec![
        NewFile::secret(PRIVATE_KEY_FILE, keys.private_key.expose()),
        NewFile::new(PUBLIC_KEY_FILE, format!("{}\n", keys.public_key.trim_end())),
        NewFile::secret(SECRET_VARIABLES_FILE, &variables),
        NewFile::new(".gitignore", ignored.map(|name| format!("{name}\n")).concat()),
    ])
}
