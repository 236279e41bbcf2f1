//! The layout of a release, checked with terraform, sha256sum and gpg.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::ErrorCount;
use lockgate_harness::broker::binary;
use lockgate_harness::program::workspace;
use lockgate_harness::terraform::Terraform;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Runs a command in a folder. Fails if the command fails.
fn run(folder: &Path, program: &str, args: &[&str], variables: &[(&str, &str)]) -> Result<String> {
    let mut command = Command::new(program);
    command.args(args).current_dir(folder).envs(variables.iter().copied());
    let output = command.output().with_context(|| program.to_owned())?;
    let text = |octets: &[u8]| String::from_utf8_lossy(octets).into_owned();
    ensure!(output.status.success(), "{program} {args:?}: {}{}", text(&output.stdout), text(&output.stderr));
    Ok(text(&output.stdout))
}

/// The registry's name of this platform.
fn platform() -> String {
    let arch = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!("{}_{arch}", std::env::consts::OS)
}

fn zip_name() -> String {
    format!("terraform-provider-lockgate_{VERSION}_{}.zip", platform())
}

fn sums_name() -> String {
    format!("terraform-provider-lockgate_{VERSION}_SHA256SUMS")
}

/// A release in its own folder, from the binary that the other tests use. A static build takes too long, so a small
/// program that is linked with `option` stands in for it, and starts that binary.
fn release_with(option: &str, variables: &[(&str, &str)]) -> Result<tempfile::TempDir> {
    let folder = tempfile::tempdir()?;
    let provider = binary("terraform-provider-lockgate")?;
    let source =
        format!("#include <unistd.h>\nint main(int count, char **words) {{ return execv({provider:?}, words); }}");
    std::fs::write(folder.path().join("main.c"), source)?;
    run(folder.path(), "cc", &[option, "-s", "-o", &platform(), "main.c"], &[])?;

    let dist = folder.path().join("dist");
    let built = provider.parent().context("the program has no parent folder")?;
    let paths = [("DIST", dist.as_path()), ("LOCKGATE_BIN", built), ("STATIC", folder.path())];
    let places = paths.map(|(name, path)| (name, path.to_str().unwrap_or_default()));
    let unset = [("GPG_KEY", ""), ("PROVIDER_REPOSITORY", "")];
    run(workspace(), "scripts/dist", &[], &[&places[..], &unset[..], variables].concat())?;
    Ok(folder)
}

fn release(variables: &[(&str, &str)]) -> Result<tempfile::TempDir> {
    release_with("-static", variables)
}

fn names(folder: &Path) -> Result<BTreeSet<String>> {
    let entries = std::fs::read_dir(folder).with_context(|| folder.display().to_string())?;
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

#[test]
fn release_has_files_for_registry_with_correct_checksums() -> Result<()> {
    let folder = release(&[])?;
    let release = folder.path().join("dist/release");
    let registry = folder.path().join("dist/registry");

    let manifest = format!("terraform-provider-lockgate_{VERSION}_manifest.json");
    let wanted = BTreeSet::from([zip_name(), manifest.clone(), sums_name()]);
    ensure!(names(&release)? == wanted, "{:?} instead of {wanted:?}", names(&release)?);

    run(&release, "sha256sum", &["--check", "--strict", &sums_name()], &[])?;
    let sums = std::fs::read_to_string(release.join(sums_name()))?;
    let summed: BTreeSet<_> = sums.lines().filter_map(|line| line.split_whitespace().nth(1)).collect();
    ensure!(summed == BTreeSet::from([zip_name().as_str(), manifest.as_str()]), "{sums}");

    let manifest: serde_json::Value = serde_json::from_str(&std::fs::read_to_string(release.join(manifest))?)?;
    ensure!(manifest["version"] == 1 && manifest["metadata"]["protocol_versions"][0] == "6.0", "{manifest}");
    let packed = run(&release, "unzip", &["-Z1", &zip_name()], &[])?;
    ensure!(packed.lines().collect::<Vec<_>>() == [&format!("terraform-provider-lockgate_v{VERSION}"), "LICENSE"]);

    for wanted in ["docs/index.md", "docs/resources/topic.md", "examples/provider/provider.tf"] {
        ensure!(registry.join(wanted).is_file(), "registry/{wanted} is missing");
    }
    ensure!(registry.join("terraform-registry-manifest.json").is_file());

    let again = self::release(&[])?;
    let zip = |folder: &tempfile::TempDir| std::fs::read(folder.path().join("dist/release").join(zip_name()));
    ensure!(zip(&folder)? == zip(&again)?, "the zip is not reproducible");
    check_download(&folder.path().join("dist"))
}

#[test]
fn zip_has_the_static_program_and_examples_have_the_registrys_source() -> Result<()> {
    let folder = release(&[("PROVIDER_REPOSITORY", "Acme/terraform-provider-lockgate")])?;
    run(folder.path(), "unzip", &["-q", &format!("dist/release/{}", zip_name())], &[])?;
    run(folder.path(), "cmp", &[&format!("terraform-provider-lockgate_v{VERSION}"), &platform()], &[])?;

    let registry = folder.path().join("dist/registry");
    let sources = run(&registry, "grep", &["-rhoE", r#"source += "[^"]*/lockgate"|lockgate\.invalid"#, "."], &[])?;
    ensure!(sources.lines().all(|line| line.ends_with(r#"= "acme/lockgate""#)), "{sources}");

    let dynamic = release_with("-pie", &[]);
    ensure!(dynamic.is_err_and(|error| error.to_string().contains("needs a C library")));
    let missing = release(&[("STATIC", "target/nowhere")]);
    ensure!(missing.is_err_and(|error| error.to_string().contains("is missing. Build it with scripts/static")));
    let misnamed = release(&[("PROVIDER_REPOSITORY", "acme/lockgate")]);
    ensure!(misnamed.is_err_and(|error| error.to_string().contains("must be OWNER/terraform-provider-lockgate")));
    Ok(())
}

#[test]
fn steps_for_a_release_name_each_setting_of_its_workflow() -> Result<()> {
    let steps = std::fs::read_to_string(workspace().join("CONTRIBUTING.md"))?;
    let settings =
        run(workspace(), "grep", &["-oE", r"(secrets|vars)\.[A-Z_]+", ".github/workflows/release.yml"], &[])?;
    for setting in settings.lines() {
        let named = setting.replace("secrets.", "secret `").replace("vars.", "variable `") + "`";
        ensure!(steps.contains(&named), "CONTRIBUTING.md lacks the {named}");
    }
    Ok(())
}

/// Links a small program with this option, and packs it. Compressing the real one takes a minute.
fn pack_small_program(dist: &Path, option: &str) -> Result<String> {
    let built = tempfile::tempdir()?;
    std::fs::write(built.path().join("main.c"), "int main(void) { return 0; }")?;
    run(built.path(), "cc", &[option, "-o", "lockgate", "main.c"], &[])?;
    let manual = binary("examples/manual")?;
    let paths = [("DIST", dist), ("LOCKGATE_BIN", built.path()), ("LOCKGATE_MANUAL", &manual)];
    let variables = paths.map(|(name, path)| (name, path.to_str().unwrap_or_default()));
    run(workspace(), "scripts/package", &[], &variables)
}

/// The remaining steps of `make dist` write a folder that `lockgate init --release` accepts.
fn check_download(dist: &Path) -> Result<()> {
    pack_small_program(dist, "-static")?;
    run(
        workspace(),
        "scripts/download",
        &[],
        &[("DIST", dist.to_str().context("path is not UTF-8")?), ("GPG_KEY", "")],
    )?;
    let download = dist.join("download");
    let sums = format!("lockgate_{VERSION}_SHA256SUMS");
    let program = format!("lockgate_{VERSION}_{}", platform());
    let mut wanted = names(&dist.join("packages"))?;
    ensure!(wanted.len() == 2, "{wanted:?} instead of a deb and an rpm");
    wanted.extend([program.clone(), format!("{program}_static")]);
    let checked = run(&download, "sha256sum", &["--check", "--strict", &sums], &[])?;
    ensure!(checked.lines().map(|line| line.replace(": OK", "")).collect::<BTreeSet<_>>() == wanted, "{checked}");

    let program = download.join(program);
    let init = ["init", "aws", "--region", "eu-central-1", "--release", "download", "--output", "events"];
    run(dist, program.to_str().context("path is not UTF-8")?, &init, &[])?;
    let named: serde_json::Value = serde_json::from_slice(&std::fs::read(dist.join("events/lockgate-release.json"))?)?;
    let sums = std::fs::read_to_string(download.join(sums))?;
    for checksum in [&named["package"]["sha256"], &named["programs"][platform()][0], &named["programs"][platform()][1]]
    {
        ensure!(checksum.as_str().is_some_and(|checksum| sums.contains(checksum)), "{named} is not in {sums}");
    }
    Ok(())
}

#[test]
fn program_with_loader_of_nixos_is_not_packed() -> Result<()> {
    let dist = tempfile::tempdir()?;
    let packed = pack_small_program(dist.path(), "-Wl,--dynamic-linker=/nix/store/glibc/lib/ld-linux-x86-64.so.2");
    ensure!(packed.is_err_and(|error| error.to_string().contains("needs the loader /nix/store")));
    ensure!(names(dist.path())?.is_empty());
    Ok(())
}

#[test]
fn terraform_installs_release_from_packed_and_unpacked_mirror() -> Result<()> {
    let folder = release(&[])?;
    let zip = folder.path().join("dist/release").join(zip_name());
    let provider = "registry.terraform.io/lockgate/lockgate";

    let mirror = |name: &str, below: &str| -> Result<(PathBuf, PathBuf)> {
        let mirror = folder.path().join(name);
        let place = mirror.join(provider).join(below);
        std::fs::create_dir_all(&place)?;
        Ok((mirror, place))
    };

    let (packed, place) = mirror("packed", "")?;
    std::fs::copy(&zip, place.join(zip_name()))?;
    let (unpacked, place) = mirror("unpacked", &format!("{VERSION}/{}", platform()))?;
    run(&place, "unzip", &["-q", zip.to_str().context("path is not UTF-8")?], &[])?;

    for mirror in [packed, unpacked] {
        let terraform = Terraform::with_mirror(&mirror, "resource \"lockgate_topic\" \"t\" {\n  name = \"t\"\n}\n")?;
        terraform.run(&["init"])?.succeeded()?.includes(&format!("Installed lockgate/lockgate v{VERSION}"))?;
        terraform.run(&["version"])?.succeeded()?.includes(&format!("provider {provider} v{VERSION}"))?;
        // The provider starts and validates a configuration.
        terraform.run(&["validate"])?.succeeded()?.includes("Success! The configuration is valid.")?;
        terraform.write("main.tf", "resource \"lockgate_topic\" \"t\" {\n  name = \"no spaces\"\n}\n")?;
        terraform.run(&["validate"])?.refused(ErrorCount(1), "A topic name has only letters")?;
    }
    Ok(())
}

#[test]
fn checksums_are_signed_with_given_key() -> Result<()> {
    let home = tempfile::Builder::new().prefix("lg-gpg-").tempdir()?;
    let gpg = [("GNUPGHOME", home.path().to_str().context("path is not UTF-8")?)];
    // The registry accepts RSA keys, but not gpg's default, which is an elliptic curve.
    let key = ["--batch", "--passphrase", "", "--quick-generate-key", "release@lockgate.example", "rsa2048", "sign"];
    run(home.path(), "gpg", &key, &gpg)?;

    let folder = release(&[gpg[0], ("GPG_KEY", "release@lockgate.example")])?;
    let release = folder.path().join("dist/release");
    let signature = format!("{}.sig", sums_name());
    let verify = || run(&release, "gpg", &["--batch", "--verify", &signature, &sums_name()], &gpg);
    verify()?;

    std::fs::write(release.join(sums_name()), "forged")?;
    let forged = verify();
    run(home.path(), "gpgconf", &["--kill", "all"], &gpg)?;
    ensure!(forged.is_err(), "the signature does not depend on the checksums");
    Ok(())
}
