//! What Terraform and the machines run: the provider, and the broker's package.

use std::path::Path;

use lockgate_fleet::BrokerPackage;

use crate::failure::{CliError, CliResult};
use crate::folder::NewFile;

pub(super) const PACKAGE: &str = "lockgate.deb";
/// Terraform looks for providers there before it asks the registry.
const PROVIDERS: &str = "terraform.d/plugins/registry.terraform.io/lockgate/lockgate";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The package that the user names, or one that is made of the program.
pub(super) fn package(path: Option<&Path>, program: &Path) -> CliResult<BrokerPackage> {
    let package = match path {
        Some(path) => BrokerPackage::read(path),
        None => BrokerPackage::of_program(program)
            .inspect(|_| crate::warn_of_development_build())
            .map_err(|reason| format!("{reason}. Pass a Lockgate .deb for Linux with --package")),
    };
    package.map_err(|reason| CliError::Text(format!("{reason}.")))
}

/// The program itself, which is also the provider.
pub(super) fn provider(program: &Path) -> CliResult<NewFile> {
    let content = std::fs::read(program)
        .map_err(|error| CliError::File(format!("The program {} cannot be read", program.display()), error))?;
    let name = format!("{PROVIDERS}/{VERSION}/{}/terraform-provider-lockgate_v{VERSION}", platform());
    Ok(NewFile::executable(name, content))
}

/// This machine's system and processor as Terraform names them.
fn platform() -> String {
    let system = if std::env::consts::OS == "macos" { "darwin" } else { std::env::consts::OS };
    let processor = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!("{system}_{processor}")
}

/// Removes the package and the provider of an earlier run.
pub(super) fn remove(output: &Path) -> CliResult {
    let package = output.join(PACKAGE);
    let providers = output.join(PROVIDERS);
    let failed = |path: &Path, error| CliError::File(format!("{} cannot be replaced", path.display()), error);
    if package.exists() {
        std::fs::remove_file(&package).map_err(|error| failed(&package, error))?;
    }
    if providers.exists() {
        std::fs::remove_dir_all(&providers).map_err(|error| failed(&providers, error))?;
    }
    Ok(())
}
