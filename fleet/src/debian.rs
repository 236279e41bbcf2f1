//! A `.deb` made of the program itself, for machines that install the broker at their first start.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::Path;

use flate2::Compression;
use tar::{Builder, EntryType, Header};

use crate::files::{EmbeddedFile, NEEDRESTART, SERVICE_FILES};
use crate::glibc::GlibcVersion;
use crate::gzip;
use crate::payload::{Payload, PayloadKind};

const DEFAULT_CONFIG: EmbeddedFile =
    EmbeddedFile { path: "/etc/lockgate/lockgate.toml", text: include_str!("../../packaging/lockgate.toml") };
const PROGRAM: &str = "/usr/bin/lockgate";
const MAINTAINER_SCRIPTS: [EmbeddedFile; 4] = [
    EmbeddedFile { path: "preinst", text: include_str!("../../packaging/preinst") },
    EmbeddedFile { path: "postinst", text: include_str!("../../packaging/deb/postinst") },
    EmbeddedFile { path: "prerm", text: include_str!("../../packaging/deb/prerm") },
    EmbeddedFile { path: "postrm", text: include_str!("../../packaging/postrm") },
];

macro_rules! monitoring_files {
    ($($name:literal),* $(,)?) => {
        &[$(EmbeddedFile {
            path: concat!("/usr/share/lockgate/monitoring/", $name),
            text: include_str!(concat!("../../ansible/roles/monitoring/files/", $name)),
        }),*]
    };
}

/// Alerts and dashboards, which the Terraform modules' monitoring machine takes from the package.
const MONITORING: &[EmbeddedFile] = monitoring_files![
    "dashboards/lockgate-clients.json",
    "dashboards/lockgate-cluster.json",
    "dashboards/lockgate-groups.json",
    "dashboards/lockgate-hosts.json",
    "dashboards/lockgate-namespaces.json",
    "dashboards/lockgate-topics.json",
    "follow_ca.py",
    "grafana/dashboards.yml",
    "grafana/datasources.yml",
    "grafana/service.conf",
    "lockgate.rules.yml",
];

/// Builds the `.deb`. Unlike the packages of `make dist`, it has no manuals and no completions.
pub(crate) fn package(program: &Payload) -> io::Result<Vec<u8>> {
    let mut data = Archive::default();
    let text_files = SERVICE_FILES.into_iter().chain([NEEDRESTART, DEFAULT_CONFIG]).chain(MONITORING.iter().copied());
    for EmbeddedFile { path, text } in text_files {
        data.add(path, 0o644, text.as_bytes())?;
    }
    data.add(PROGRAM, 0o755, program.content())?;

    let mut control = Archive::default();
    control.add("/control", 0o644, control_file(program).as_bytes())?;
    control.add("/conffiles", 0o644, include_bytes!("../../packaging/deb/conffiles"))?;
    for EmbeddedFile { path, text } in MAINTAINER_SCRIPTS {
        control.add(&format!("/{path}"), 0o755, text.as_bytes())?;
    }

    // A `.deb` is an `ar` archive with these three members.
    let mut package = b"!<arch>\n".to_vec();
    append_member(&mut package, "debian-binary", b"2.0\n")?;
    append_member(&mut package, "control.tar.gz", &control.finish()?)?;
    append_member(&mut package, "data.tar.gz", &data.finish()?)?;
    Ok(package)
}

/// The member is padded to an even length.
fn append_member(package: &mut Vec<u8>, name: &str, content: &[u8]) -> io::Result<()> {
    // The header consists of text fields of fixed width.
    let time = 0;
    let root_id = 0;
    let octal_mode = "100644";
    let size = content.len();
    writeln!(package, "{name:<16}{time:<12}{root_id:<6}{root_id:<6}{octal_mode:<8}{size:<10}`")?;

    package.extend_from_slice(content);
    if content.len() % 2 == 1 {
        package.push(b'\n');
    }
    Ok(())
}

fn control_file(program: &Payload) -> String {
    let PayloadKind::Program { glibc } = program.kind else { panic!("the payload must be a program, not a package") };
    // A program that needs no glibc gets a minimum version that every system satisfies.
    let needed_glibc = glibc.unwrap_or(GlibcVersion::new(2, 0));
    let architecture = if program.architecture == Some("aarch64") { "arm64" } else { "amd64" };
    let size_kib = program.size_bytes.div_ceil(1024);

    include_str!("../../packaging/deb/control")
        .replace("@VERSION@", &program.version)
        .replace("@GLIBC@", &needed_glibc.to_string())
        .replace("@SIZE@", &size_kib.to_string())
        .replace("@ARCHITECTURE@", architecture)
}

/// Builds a reproducible `.tar.gz`: the same files always give the same bytes.
struct Archive {
    tar: Builder<Vec<u8>>,
    folders: BTreeSet<String>,
}

impl Default for Archive {
    fn default() -> Self {
        Self { tar: Builder::new(Vec::new()), folders: BTreeSet::new() }
    }
}

impl Archive {
    /// Adds a file, after those of its parent folders that the archive does not have yet.
    fn add(&mut self, path: &str, mode: u32, content: &[u8]) -> io::Result<()> {
        let folders: Vec<_> = Path::new(path).ancestors().skip(1).map(|folder| folder.display().to_string()).collect();
        for folder in folders.into_iter().rev().filter(|folder| folder != "/") {
            let is_new = self.folders.insert(folder.clone());
            if is_new {
                self.append(&format!(".{folder}/"), EntryType::Directory, 0o755, &[])?;
            }
        }
        self.append(&format!(".{path}"), EntryType::Regular, mode, content)
    }

    fn append(&mut self, path: &str, kind: EntryType, mode: u32, content: &[u8]) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_size(content.len() as u64);
        self.tar.append_data(&mut header, path, content)
    }

    fn finish(self) -> io::Result<Vec<u8>> {
        // A development build is several times as large, and compresses slowly.
        let level = if cfg!(debug_assertions) { Compression::fast() } else { Compression::default() };
        gzip::compress(&self.tar.into_inner()?, level)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::package::{PackageDescription, PackageFormat};

    #[test]
    fn package_is_read_by_dpkg_and_by_the_reader_of_packages() {
        let program = Payload::script("1.2.3", "#!/bin/sh\n");
        let content = package(&program).expect("packed");
        assert_eq!(content, package(&program).expect("packed"), "the checksum changes");
        let expected = PackageDescription {
            format: PackageFormat::Deb,
            name: "lockgate".to_owned(),
            version: "1.2.3".to_owned(),
            architecture: Some("x86_64"),
        };
        assert_eq!(crate::package::read(&content), Ok(expected));
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("lockgate.deb");
        std::fs::write(&file, content).expect("written");
        let Ok(unpacked) = Command::new("dpkg-deb").arg("--raw-extract").arg(&file).arg(folder.path()).output() else {
            return println!("SKIPPED: needs dpkg-deb");
        };
        assert!(unpacked.status.success(), "{}", String::from_utf8_lossy(&unpacked.stderr));
        let read = |path: &str| std::fs::read_to_string(folder.path().join(path)).expect(path);
        assert_eq!(read("usr/bin/lockgate"), "#!/bin/sh\n");
        assert_eq!(read("DEBIAN/preinst"), include_str!("../../packaging/preinst"));
        assert!(read("DEBIAN/control").contains("Depends: libc6 (>= 2.34),"));
        assert!(read("usr/lib/systemd/system/lockgate.service").contains("ExecStart=/usr/bin/lockgate serve"));
        for conffile in read("DEBIAN/conffiles").lines() {
            assert!(!read(&conffile[1..]).is_empty());
        }
        let role = concat!(env!("CARGO_MANIFEST_DIR"), "/../ansible/roles/monitoring/files");
        let packed = folder.path().join("usr/share/lockgate/monitoring");
        let compared = Command::new("diff").args(["--recursive", "--brief", role]).arg(packed).output().expect("diff");
        assert!(compared.status.success(), "add to MONITORING: {}", String::from_utf8_lossy(&compared.stdout));
    }
}
