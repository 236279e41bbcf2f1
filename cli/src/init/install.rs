//! `lockgate provider install`: puts the provider where Terraform finds it, for one folder or for the user.
//!
//! An installation chooses the lock, finds a program with one of its hashes, writes that program to the mirror, and
//! updates the lock file.
//!
//! | arguments | mirror | lock file |
//! | --- | --- | --- |
//! | none, or a folder | `terraform.d/plugins` in that folder | read and updated |
//! | `--user` and a folder | `~/.terraform.d/plugins` | read and updated |
//! | `--user` alone | `~/.terraform.d/plugins` | not used |

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::{Args, Subcommand};
use lockgate_fleet::sha256;
use serde::Serialize;
use serde_json::json;

use super::binaries::Sources;
use super::download::{Download, program_name, static_name};
use super::lock_file::Lock;
use super::provider::{FolderProvider, LOCK_FILE, MIRROR_FOLDER, ProviderAddress};
use super::release::{RELEASE_FILE, Release, VERSION, own_platform};
use super::terraformrc;
use crate::failure::{CliError, CliResult};
use crate::folder::{NewFile, OutputFolder};
use crate::output::{Output, warn};

#[derive(Debug, Subcommand)]
pub enum ProviderCommand {
    /// Install the provider for a folder, or for the user
    ///
    /// If the folder's .terraform.lock.hcl names the provider, only a program with one of its hashes is installed. Otherwise
    /// the hashes are added to it. Unless this program uses glibc, it prefers the static program of a release.
    Install(InstallArgs),
}

#[derive(Debug, Args)]
pub struct InstallArgs {
    /// Folder with the Terraform configuration; by default the current one, and with --user none
    pub(super) folder: Option<PathBuf>,
    /// Install in ~/.terraform.d instead of the folder, as terraform -chdir, Terragrunt and Atlantis need
    #[arg(long)]
    pub(super) user: bool,
    /// Folder with the files of a release, for the hashes of all platforms; by default this program is the provider
    #[arg(long, value_name = "FOLDER")]
    pub(super) release: Option<PathBuf>,
    /// Change the lock file to this version; if it has this version, add the hashes
    #[arg(long)]
    pub(super) update: bool,
}

#[derive(Serialize)]
pub(super) struct Installed {
    version: String,
    file: PathBuf,
    lock_changed: bool,
}

pub(crate) fn run(ProviderCommand::Install(args): ProviderCommand, output: Output) -> CliResult {
    let installed = install(&args)?;
    let mut line = format!("Installed the provider as {}.", installed.file.display());
    if installed.lock_changed {
        line += &format!(" Commit {LOCK_FILE}.");
    }
    output.print_line(&installed, &line)
}

pub(super) fn install(args: &InstallArgs) -> CliResult<Installed> {
    let folder = args.folder.as_deref().unwrap_or(Path::new("."));
    require_folder(folder)?;
    if let Some(release) = &args.release {
        require_folder(release)?;
    }

    if args.user && args.folder.is_none() {
        install_without_configuration(args, folder)
    } else {
        install_for_configuration(args, folder)
    }
}

/// For `--user` without a folder. No lock file is read or written.
fn install_without_configuration(args: &InstallArgs, current_folder: &Path) -> CliResult<Installed> {
    if args.update {
        return Err(CliError::Usage("with --user, --update needs the folder of the lock file".to_owned()));
    }

    let address = ProviderAddress::Local;
    let program = &std::env::current_exe()?;
    let sources = Sources { program, package: None, release: args.release.as_deref(), output: current_folder, address };
    let lock = lock_of_this_version(&sources)?;
    let content = find_program(&sources, &lock)?;

    let mirror = Mirror::of_user()?;
    let file = mirror.add_program(&sources, &lock.version, content)?;

    warn_of_unlocked_programs(&sources, &lock);
    mirror.warn_if_hidden(&sources);
    Ok(Installed { version: lock.version, file, lock_changed: false })
}

fn install_for_configuration(args: &InstallArgs, folder: &Path) -> CliResult<Installed> {
    // A configuration that already names the provider keeps its address.
    let address = FolderProvider::of(folder).address;
    let program = &std::env::current_exe()?;
    let sources = Sources { program, package: None, release: args.release.as_deref(), output: folder, address };

    let old_lock = address.read_lock(folder)?;
    // `lockgate init` records the checksums of a folder's programs in a release file. Other folders have none.
    let folder_release = Release::read(folder)?;
    let mut lock = choose_lock(&sources, folder_release.as_ref(), old_lock.as_ref(), args.update)?;
    let content = find_program(&sources, &lock)?;
    if let Some(old_lock) = &old_lock {
        keep_hashes_of_same_version(&mut lock, old_lock);
    }

    let mirror = if args.user { Mirror::of_user()? } else { Mirror::InFolder };
    let file = mirror.add_program(&sources, &lock.version, content)?;

    let lock_changed = old_lock.as_ref() != Some(&lock);
    if lock_changed {
        write_lock(folder, address, &lock)?;
    }

    warn_of_unlocked_programs(&sources, &lock);
    if let Some(old_lock) = &old_lock {
        warn_of_lost_hashes(&lock, old_lock);
    }
    mirror.warn_if_hidden(&sources);
    Ok(Installed { version: lock.version, file, lock_changed })
}

fn write_lock(folder: &Path, address: ProviderAddress, lock: &Lock) -> CliResult {
    let lock_file = address.file_with_lock(folder, lock)?;
    OutputFolder::overwriting(folder).write_file(&lock_file)?;
    Ok(())
}

fn warn_of_lost_hashes(lock: &Lock, old_lock: &Lock) {
    if lock.hashes.len() < old_lock.hashes.len() {
        warn(vec![format!("{LOCK_FILE} has fewer hashes than before; --release adds those of all platforms.")]);
    }
}

/// The hashes that the lock file already has stay valid, unless the version changes.
fn keep_hashes_of_same_version(lock: &mut Lock, old_lock: &Lock) {
    if old_lock.version == lock.version {
        lock.hashes.extend(old_lock.hashes.iter().cloned());
    }
}

/// One of Terraform's filesystem mirrors: a folder of providers, by address, version and platform.
enum Mirror {
    /// [`MIRROR_FOLDER`] in the configuration's folder.
    InFolder,
    InHome(PathBuf),
}

impl Mirror {
    fn of_user() -> CliResult<Self> {
        let home = std::env::home_dir().ok_or_else(|| CliError::Text("--user needs the variable HOME.".to_owned()))?;
        Ok(Self::InHome(home.join(".terraform.d/plugins")))
    }

    /// Writes the program for this platform to `<mirror>/<address>/<version>/<platform>/`, and returns its path.
    fn add_program(&self, sources: &Sources, version: &str, content: Vec<u8>) -> CliResult<PathBuf> {
        let mirror_folder = match self {
            Self::InFolder => sources.output.join(MIRROR_FOLDER),
            Self::InHome(path) => path.clone(),
        };
        let provider_folder = mirror_folder.join(sources.address.as_str());
        let file = mirror_folder.join(sources.address.in_mirror(version, &own_platform()));

        write_program(&provider_folder, &file, content)?;
        if matches!(self, Self::InHome(_)) {
            write_index(&provider_folder, version)?;
        }
        Ok(file)
    }

    /// Warns if Terraform's CLI configuration makes Terraform ignore this mirror.
    fn warn_if_hidden(&self, sources: &Sources) {
        let configs = terraformrc::files(|name| std::env::var_os(name));
        let path = match self {
            Self::InFolder => Path::new(MIRROR_FOLDER),
            Self::InHome(path) => path.as_path(),
        };
        if let Some(warning) = terraformrc::mirror_warning(&configs, sources.output, path, sources.address) {
            eprintln!("lockgate: warning: {warning}");
        }
    }
}

/// Warns if `--release` lists programs whose hashes the lock lacks.
fn warn_of_unlocked_programs(sources: &Sources, lock: &Lock) {
    let Some(release_folder) = sources.release else { return };
    let Ok(download) = Download::read(release_folder) else { return };

    let has_all_programs = download.programs().values().flatten().all(|checksum| lock.accepts_program(checksum));
    if !has_all_programs {
        warn(vec![format!("{LOCK_FILE} lacks programs of release {VERSION}; --update adds them.")]);
    }
}

fn require_folder(path: &Path) -> CliResult {
    if !path.is_dir() {
        return Err(CliError::Text(format!("{} is not a folder.", path.display())));
    }
    Ok(())
}

fn choose_lock(
    sources: &Sources,
    folder_release: Option<&Release>,
    old_lock: Option<&Lock>,
    update: bool,
) -> CliResult<Lock> {
    if update {
        if folder_release.is_some() {
            let path = sources.output.join(RELEASE_FILE);
            let advice = "Change it with `lockgate init --update`";
            return Err(CliError::Text(format!("{} names the folder's release. {advice}.", path.display())));
        }
        lock_of_this_version(sources)
    } else if let Some(old_lock) = old_lock {
        Ok(old_lock.clone())
    } else if let Some(release) = folder_release {
        Ok(Lock::of(release))
    } else {
        lock_of_this_version(sources)
    }
}

/// A lock for the programs that `--release` lists. If none is for this platform, the running program is added.
fn lock_of_this_version(sources: &Sources) -> CliResult<Lock> {
    Ok(Lock::of(&sources.release_without_package()?))
}

fn find_program(sources: &Sources, lock: &Lock) -> CliResult<Vec<u8>> {
    let platform = own_platform();
    sources.find_program(&lock.version, &platform, |content| lock.accepts_program(&sha256(content))).ok_or_else(|| {
        CliError::Text(format!(
            "No program here has a hash that is in {}. Pass a folder with {} or its static variant as --release, or change \
             the lock file with --update.",
            sources.output.join(LOCK_FILE).display(),
            program_name(&lock.version, &platform),
        ))
    })
}

/// Stages the program in `provider_folder`, checks that it starts, and renames it to `file`. The rename is atomic,
/// which matters because Terraform may be running the old program.
fn write_program(provider_folder: &Path, file: &Path, content: Vec<u8>) -> CliResult {
    let output = OutputFolder::overwriting(provider_folder);
    output.write(".gitignore", "*\n")?;

    let staged_file = NewFile::executable(format!("new-{:x}", rand::random::<u64>()), content);
    let result = stage_and_move(&output, &staged_file, file);
    if result.is_err() {
        let _ = fs::remove_file(provider_folder.join(&staged_file.name));
    }
    result
}

/// The steps of [`write_program`] after whose failure the staged file has to be removed.
fn stage_and_move(output: &OutputFolder, staged_file: &NewFile, target: &Path) -> CliResult {
    let staged_path = output.path().join(&staged_file.name);
    output.write_file(staged_file)?;
    check_start(&staged_path)?;
    move_alone(&staged_path, target)
        .map_err(|error| CliError::File(format!("{} cannot be written", target.display()), error))
}

/// Writes the JSON indexes of a network mirror, which Terragrunt's provider cache needs. Terragrunt then links to the
/// installed program, so the archive that the index names does not have to exist.
fn write_index(provider_folder: &Path, version: &str) -> CliResult {
    let output = OutputFolder::overwriting(provider_folder);
    let archives = json!({"archives": {own_platform(): {"url": "unused.zip"}}});
    output.write(&format!("{version}.json"), &archives.to_string())?;

    // Each installed version has a folder that is named after it.
    let mut index = json!({"versions": {}});
    for entry in fs::read_dir(provider_folder)? {
        let name = entry?.file_name();
        if let Ok(version) = semver::Version::parse(&name.to_string_lossy()) {
            index["versions"][version.to_string()] = json!({});
        }
    }
    output.write("index.json", &index.to_string())
}

fn check_start(program: &Path) -> CliResult {
    let reason = match Command::new(program).arg("--version").output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => format!("{}; {}", output.status, String::from_utf8_lossy(&output.stderr).trim()),
        // The volume may be mounted with noexec. The program cannot be tested then, so it is accepted.
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => return Ok(()),
        Err(error) => error.to_string(),
    };

    Err(CliError::Text(format!(
        "The provider does not start on this machine: {reason}. Without glibc, --release needs {}, and the lock file its \
         hash, which --update adds.",
        static_name("VERSION", &own_platform())
    )))
}

/// Moves `staged` to `file`, and deletes all other files in its folder, because Terraform's hash covers the whole
/// folder.
fn move_alone(staged: &Path, file: &Path) -> std::io::Result<()> {
    let folder = file.parent().expect("it is in a mirror");
    // Replace a symbolic link by a real folder, so that no files outside the mirror are deleted below.
    if folder.is_symlink() {
        fs::remove_file(folder)?;
    }
    fs::create_dir_all(folder)?;

    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path != file {
            fs::remove_file(path)?;
        }
    }
    fs::rename(staged, file)
}
