//! Folders that name their release: `--release`, `--restore` and `--update`.

use std::collections::BTreeMap;
use std::fs;

use lockgate_fleet::sha256;
use tempfile::TempDir;

use super::super::provider::LOCK_FILE;
use super::super::release::own_platform;
use super::*;

/// A platform on which no test runs.
const OTHER_PLATFORM: &str = "plan9_arm64";

/// Files of a release, which differ from those of every other call.
fn download() -> TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    let mut files = ["amd64", "arm64"].map(|architecture| package_of(folder.path(), VERSION, architecture)).to_vec();
    for platform in [&own_platform(), OTHER_PLATFORM] {
        let path = folder.path().join(download::program_name(VERSION, platform));
        fs::write(&path, path.display().to_string()).expect("written");
        files.push(path);
    }
    let line = |path: &PathBuf| {
        format!("{}  {}\n", sha256(&fs::read(path).expect("read")), path.file_name().expect("a name").display())
    };
    fs::write(list(&folder), files.iter().map(line).collect::<String>()).expect("written");
    folder
}

fn list(download: &TempDir) -> PathBuf {
    download.path().join(format!("lockgate_{VERSION}_SHA256SUMS"))
}

fn program(download: &TempDir) -> PathBuf {
    download.path().join(download::program_name(VERSION, &own_platform()))
}

fn deb(download: &TempDir, architecture: &str) -> PathBuf {
    download.path().join(download::package_name(VERSION, architecture))
}

/// Returns the warnings, or the error.
fn run(program: &Path, args: InitArgs) -> Result<String, String> {
    let mut warnings = Vec::new();
    write(&args, program, &mut warnings).map(|_| warnings.join("\n")).map_err(|error| error.to_string())
}

fn with(download: &TempDir, args: InitArgs) -> InitArgs {
    InitArgs { release: Some(download.path().to_owned()), ..args }
}

fn updating(folder: &TempDir) -> InitArgs {
    InitArgs { update: true, ..args(Cloud::Aws, folder.path()) }
}

fn restoring(folder: &TempDir) -> InitArgs {
    InitArgs { restore: true, ..args(Cloud::Aws, folder.path()) }
}

fn new_folder(download: &TempDir) -> TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    assert_eq!(run(&program(download), with(download, args(Cloud::Aws, folder.path()))), Ok(String::new()));
    folder
}

/// Removes the files that a clone lacks.
fn remove_binaries(folder: &TempDir) {
    binaries::remove(folder.path(), ProviderAddress::of(folder.path())).expect("removed");
}

/// The checksums of all files.
pub(super) fn contents(folder: &Path) -> BTreeMap<PathBuf, String> {
    let paths = fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    let of = |path: PathBuf| match fs::read(&path) {
        Ok(content) => [(path, sha256(&content))].into(),
        Err(_) => contents(&path),
    };
    paths.flat_map(of).collect()
}

fn named(folder: &TempDir) -> Release {
    Release::read(folder.path()).expect("valid").expect("it names a release")
}

#[test]
fn architecture_selects_package_and_machines_and_update_keeps_it() {
    let download = download();
    let folder = tempfile::tempdir().expect("a folder");
    let arm =
        InitArgs { architecture: Some(ARM64.to_owned()), size: Some(Size::Small), ..args(Cloud::Aws, folder.path()) };
    for args in [arm, updating(&folder)] {
        assert_eq!(run(&program(&download), with(&download, args)), Ok(String::new()));
        assert_eq!(named(&folder).package.expect("a package").architecture, ARM64);
    }
    assert!(fs::read_to_string(folder.path().join("README.md")).expect("a page").contains("t4g.micro"));
}

#[test]
fn new_folder_names_all_platforms_without_their_files() {
    let download = download();
    fs::remove_file(download.path().join(download::program_name(VERSION, OTHER_PLATFORM))).expect("removed");
    let folder = new_folder(&download);
    let release = named(&folder);
    assert_eq!(release.version, VERSION);
    assert_eq!(release.package.expect("a package").sha256, sha256(&fs::read(deb(&download, "amd64")).expect("read")));
    assert!(release.programs.contains_key(OTHER_PLATFORM));
    let read = |file: &str| fs::read_to_string(folder.path().join(file)).expect(file);
    assert_eq!(read(LOCK_FILE).matches("\"h1:").count(), 2);
    assert!(!read(".gitignore").contains(".lock") && !read(".gitignore").contains("release"));
}

#[test]
fn new_folder_refuses_incomplete_or_damaged_download() {
    let other = download();
    let folder = tempfile::tempdir().expect("a folder");
    let refuses = |damage: &dyn Fn(&TempDir) -> std::io::Result<()>, expected: &str| {
        let download = download();
        damage(&download).expect("damaged");
        let refusal = run(&program(&other), with(&download, args(Cloud::Aws, folder.path()))).expect_err(expected);
        assert!(refusal.contains(expected) && contents(folder.path()).is_empty(), "{refusal}");
    };
    refuses(&|download| fs::remove_file(list(download)), "the version of this program");
    refuses(&|download| fs::write(list(download), "<html> Not found"), "not a list of checksums");
    refuses(&|download| fs::remove_file(deb(download, "amd64")), "Download it, or pass");
    refuses(&|download| fs::copy(deb(&other, "amd64"), deb(download, "amd64")).map(drop), "does not have the checksum");
    refuses(&|download| fs::write(program(download), "cut"), "does not have the release's checksum");
}

#[test]
fn restore_gives_the_same_files_from_a_release_or_a_colleague() {
    let other = download();
    let download = download();
    let folder = new_folder(&download);
    let colleague = new_folder(&download);
    let before = contents(folder.path());
    for source in [&download, &colleague] {
        remove_binaries(&folder);
        assert_eq!(run(&program(&other), with(source, restoring(&folder))), Ok(String::new()));
        assert_eq!(contents(folder.path()), before);
    }
    // It also checks files that were copied into the folder.
    assert_eq!(run(&program(&other), restoring(&folder)), Ok(String::new()));
    assert_eq!(contents(folder.path()), before);
}

#[test]
fn restore_needs_only_the_program_of_a_build_from_source() {
    let build = tempfile::tempdir().expect("a folder");
    let folder = tempfile::tempdir().expect("a folder");
    let source = format!("int puts(const char *); int main(void) {{ return puts(\"lockgate {VERSION}\") < 0; }}");
    fs::write(build.path().join("main.c"), source).expect("written");
    let linked = std::process::Command::new("cc").current_dir(build.path()).arg("main.c").status();
    assert!(linked.expect("a C compiler").success());
    let program = build.path().join("a.out");
    assert_eq!(run(&program, args(Cloud::Aws, folder.path())), Ok(String::new()));
    let before = contents(folder.path());
    assert!(before.contains_key(&folder.path().join(PACKAGE_FILE)));
    remove_binaries(&folder);
    assert_eq!(run(&program, restoring(&folder)), Ok(String::new()));
    assert_eq!(contents(folder.path()), before);
}

#[test]
fn clone_refuses_other_files_and_stays_unchanged() {
    let other = download();
    let download = download();
    let folder = new_folder(&download);
    remove_binaries(&folder);
    let before = contents(folder.path());
    let refusal = run(&program(&other), with(&other, restoring(&folder))).expect_err("another build");
    for expected in [&download::package_name(VERSION, "amd64"), &own_platform(), "--release"] {
        assert!(refusal.contains(expected), "{refusal}");
    }
    let refusal = run(&program(&other), with(&other, updating(&folder))).expect_err("another build");
    assert!(refusal.contains("replace every broker") && refusal.contains("--restore"), "{refusal}");
    assert_eq!(contents(folder.path()), before);

    run(&program(&other), with(&other, InitArgs { force: true, ..updating(&folder) })).expect("forced");
    assert_eq!(named(&folder), named(&new_folder(&other)));
}

#[test]
fn update_with_the_same_release_changes_nothing() {
    let download = download();
    let folder = new_folder(&download);
    let before = contents(folder.path());
    assert_eq!(run(&program(&download), updating(&folder)), Ok(String::new()));
    assert_eq!(contents(folder.path()), before);
    remove_binaries(&folder);
    assert_eq!(run(&program(&download), with(&download, updating(&folder))), Ok(String::new()));
    assert_eq!(contents(folder.path()), before);
}

#[test]
fn update_with_the_same_package_adds_own_build() {
    let own = download();
    let download = download();
    let folder = new_folder(&download);
    let before = named(&folder);
    remove_binaries(&folder);
    run(&program(&own), InitArgs { package: Some(deb(&download, "amd64")), ..updating(&folder) }).expect("added");
    let after = named(&folder);
    assert!(after.has_same_brokers(&before));
    assert_eq!(after.programs[&own_platform()].len(), 2);
    assert_eq!(after.programs[OTHER_PLATFORM], before.programs[OTHER_PLATFORM]);
}

#[test]
fn update_takes_the_package_for_the_folders_machines() {
    let next = download();
    let download = download();
    let folder = tempfile::tempdir().expect("a folder");
    let arm = InitArgs { package: Some(deb(&download, "arm64")), ..args(Cloud::Aws, folder.path()) };
    run(&program(&download), arm).expect("written");
    assert_eq!(run(&program(&next), with(&next, updating(&folder))), Ok(String::new()));
    assert_eq!(fs::read(folder.path().join(PACKAGE_FILE)).expect("read"), fs::read(deb(&next, "arm64")).expect("read"));
}

#[test]
fn update_warns_of_older_version_and_other_processor() {
    let download = download();
    let old = tempfile::tempdir().expect("a folder");
    let package = package_of(old.path(), "0.0.1", "arm64");
    for names_release in [true, false] {
        let folder = new_folder(&download);
        if !names_release {
            fs::remove_file(folder.path().join(RELEASE_FILE)).expect("removed");
        }
        let update = InitArgs { package: Some(package.clone()), ..updating(&folder) };
        let warnings = run(&program(&download), update).expect("both can be intended");
        for expected in ["0.0.1, is older", "is for arm64", "machine_type", "the same release"] {
            assert!(warnings.contains(expected), "{warnings}");
        }
        assert_eq!(warnings.contains(OTHER_PLATFORM), names_release, "{warnings}");
    }
}

#[test]
fn folder_without_release_is_updated_only_with_the_local_provider_address() {
    let download = download();
    let folder = new_folder(&download);
    let file = |name: &str| folder.path().join(name);
    remove_binaries(&folder);
    for name in [RELEASE_FILE, LOCK_FILE] {
        fs::remove_file(file(name)).expect("removed");
    }
    let versions = fs::read_to_string(file("versions.tf")).expect("read");
    fs::write(file("versions.tf"), versions.replace("lockgate.invalid/", "")).expect("written");
    let before = contents(folder.path());

    let refusal = run(&program(&download), restoring(&folder)).expect_err("no release");
    assert!(refusal.contains("names no release"), "{refusal}");
    let update = || run(&program(&download), with(&download, updating(&folder)));
    let refusal = update().expect_err("the registry's address");
    assert!(refusal.contains("terraform state replace-provider"), "{refusal}");
    assert_eq!(contents(folder.path()), before);

    fs::write(file("versions.tf"), versions).expect("written");
    assert!(update().expect("updated").contains("replaces all of them"));
    for name in [RELEASE_FILE, LOCK_FILE, &ProviderAddress::Local.folder()] {
        assert!(file(name).exists(), "{name}");
    }
}

#[test]
fn damaged_release_file_is_refused() {
    let download = download();
    let folder = new_folder(&download);
    let path = folder.path().join(RELEASE_FILE);
    let text = fs::read_to_string(&path).expect("read");
    for damaged in ["<<<<<<< HEAD".to_owned(), text.replace(VERSION, "../1"), text.replace(OTHER_PLATFORM, "../a_b")] {
        fs::write(&path, damaged).expect("written");
        let refusal = run(&program(&download), restoring(&folder)).expect_err("damaged");
        assert!(refusal.contains("is damaged") && refusal.contains(RELEASE_FILE), "{refusal}");
    }
}
