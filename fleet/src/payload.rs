//! The *payload* that is installed on the hosts: the program `lockgate` itself, or a package.

use std::path::Path;
use std::process::Command;
use std::sync::{Arc, OnceLock};

use flate2::Compression;
use lockgate_common::text;
use lockgate_common::version::ProgramVersion;

use crate::glibc::GlibcVersion;
use crate::gzip;
use crate::package::{self, PackageFormat};

/// Far above the size of the program and of its packages.
pub(crate) const MAX_PAYLOAD_BYTES: u64 = 1 << 30;

/// A program or package to install, with its requirements for the host.
#[derive(Debug)]
pub(crate) struct Payload {
    pub kind: PayloadKind,
    pub version: String,
    /// The architecture as `uname -m` prints it. `None` for packages that fit all.
    pub architecture: Option<&'static str>,
    /// SHA-256 of the installed or uploaded file, in hexadecimal digits.
    pub sha256: String,
    pub size_bytes: u64,
    content: Arc<[u8]>,
    /// The first upload fills it.
    gzipped_program: Arc<OnceLock<Arc<[u8]>>>,
    /// For a package, the cached result of [`Self::program_sha256`].
    packaged_program_sha256: OnceLock<Option<String>>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PayloadKind {
    Program {
        /// The newest version of glibc whose symbols the program uses. `None` if it needs none.
        glibc: Option<GlibcVersion>,
    },
    Package {
        format: PackageFormat,
        /// Name of the file, without folders.
        name: String,
    },
}

impl Payload {
    pub(crate) fn is_package(&self) -> bool {
        matches!(self.kind, PayloadKind::Package { .. })
    }

    /// A program that exists in a simulation only.
    #[cfg(test)]
    pub(crate) fn simulated(version: &str) -> Self {
        Self {
            kind: PayloadKind::Program { glibc: Some(GlibcVersion::new(2, 34)) },
            version: version.to_owned(),
            architecture: Some("x86_64"),
            sha256: sha256(version.as_bytes()),
            size_bytes: 1 << 20,
            content: version.as_bytes().into(),
            gzipped_program: Arc::default(),
            packaged_program_sha256: OnceLock::new(),
        }
    }

    /// A script that acts as `lockgate` on a simulated system.
    #[cfg(test)]
    pub(crate) fn script(version: &str, text: &str) -> Self {
        Self { sha256: sha256(text.as_bytes()), content: text.as_bytes().into(), ..Self::simulated(version) }
    }

    pub(crate) fn content(&self) -> &[u8] {
        &self.content
    }

    /// The checksum that the installed program will have, or `None` if it cannot be read from the package. The first call
    /// may take a second to unpack the package.
    pub(crate) fn program_sha256(&self) -> Option<&str> {
        if !self.is_package() {
            return Some(&self.sha256);
        }
        self.packaged_program_sha256.get_or_init(|| package::program_sha256(&self.content)).as_deref()
    }

    /// Returns the bytes to upload: a package as it is, or a program compressed with gzip. Compressing takes about a
    /// second, so its result is cached.
    pub(crate) async fn bytes_to_upload(&self) -> Arc<[u8]> {
        if self.is_package() {
            return self.content.clone();
        }

        let content = self.content.clone();
        let gzipped_program = self.gzipped_program.clone();
        tokio::task::spawn_blocking(move || gzipped_program.get_or_init(|| pack(&content)).clone())
            .await
            .expect("packing does not panic")
    }

    pub(crate) fn package(path: &Path) -> Result<Self, String> {
        let content = read(path)?;
        let description = package::read(&content).map_err(|reason| format!("{}: {reason}", path.display()))?;
        if description.name != "lockgate" {
            return Err(format!("{} is the package {:?}, not lockgate", path.display(), description.name));
        }

        Ok(Self {
            kind: PayloadKind::Package {
                format: description.format,
                name: path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            },
            version: description.version,
            architecture: description.architecture,
            sha256: sha256(&content),
            size_bytes: content.len() as u64,
            content: content.into(),
            gzipped_program: Arc::default(),
            packaged_program_sha256: OnceLock::new(),
        })
    }

    /// Reads a program `lockgate` for Linux, and asks it for its version.
    pub(crate) fn program(path: &Path) -> Result<Self, String> {
        let content = read(path)?;
        let architecture = elf_architecture(&content).ok_or_else(|| {
            format!(
                "{} is not a program for Linux on x86_64 or aarch64, so it cannot be installed on the hosts. Set `package` to a \
                 package of Lockgate",
                path.display()
            )
        })?;

        Ok(Self {
            kind: PayloadKind::Program { glibc: needed_glibc(&content) },
            version: version_of(path)?,
            architecture: Some(architecture),
            sha256: sha256(&content),
            size_bytes: content.len() as u64,
            content: content.into(),
            gzipped_program: Arc::default(),
            packaged_program_sha256: OnceLock::new(),
        })
    }
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, String> {
    text::read_up_to(path, MAX_PAYLOAD_BYTES).map_err(|error| format!("{}: {error}", path.display()))
}

fn version_of(program: &Path) -> Result<String, String> {
    let failed = |reason: String| format!("{} --version failed: {reason}", program.display());
    let output = command(program).arg("--version").output().map_err(|error| failed(error.to_string()))?;

    let printed = String::from_utf8_lossy(&output.stdout);
    match ProgramVersion::parse(&printed) {
        Some(parsed) if output.status.success() => Ok(parsed.version.to_owned()),
        _ => Err(failed(format!("unexpected output {:?}", printed.trim()))),
    }
}

/// Creates a command that runs exactly this file. A relative path gets `./`, so that it is not looked up in PATH.
pub(crate) fn command(program: &Path) -> Command {
    Command::new(if program.is_relative() { Path::new(".").join(program) } else { program.to_owned() })
}

/// The SHA-256 checksum, in hexadecimal digits.
pub fn sha256(content: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, content))
}

fn pack(program: &[u8]) -> Arc<[u8]> {
    gzip::compress(program, Compression::fast()).expect("writing to a Vec cannot fail").into()
}

/// The architecture of a little-endian ELF file with 64 bits, if brokers run on it.
pub(crate) fn elf_architecture(program: &[u8]) -> Option<&'static str> {
    const ELF_64_BIT_LITTLE_ENDIAN: &[u8] = b"\x7fELF\x02\x01";
    // The position of the header field `e_machine`, and two of its values.
    const MACHINE_AT: usize = 18;
    const EM_X86_64: u16 = 0x3E;
    const EM_AARCH64: u16 = 0xB7;

    if !program.starts_with(ELF_64_BIT_LITTLE_ENDIAN) {
        return None;
    }
    match u16::from_le_bytes(*program.get(MACHINE_AT..)?.first_chunk()?) {
        EM_X86_64 => Some("x86_64"),
        EM_AARCH64 => Some("aarch64"),
        _ => None,
    }
}

/// Returns the newest glibc that the program's symbols need. It searches for version names such as `GLIBC_2.34`, which
/// are NUL-delimited strings in the program's string table.
fn needed_glibc(program: &[u8]) -> Option<GlibcVersion> {
    const NAME: &[u8] = b"\0GLIBC_";
    let versions = memchr::memmem::find_iter(program, NAME).filter_map(|start| {
        let name = program[start + NAME.len()..].split(|byte| *byte == 0).next()?;
        GlibcVersion::parse(std::str::from_utf8(name).ok()?)
    });
    versions.max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needed_glibc_returns_newest_whole_version_name() {
        let program = b"text GLIBC_2.99 \0GLIBC_2.2.5\0GLIBC_2.34\0GLIBC_2.9\0GLIBC_PRIVATE\0";
        assert_eq!(needed_glibc(program), Some(GlibcVersion::new(2, 34)));
        assert_eq!(needed_glibc(b"static"), None);
    }

    #[test]
    fn elf_architecture_of_running_program_is_that_of_this_machine() {
        let program = std::fs::read(std::env::current_exe().expect("a path")).expect("this program");
        assert_eq!(elf_architecture(&program), Some(std::env::consts::ARCH));
        assert_eq!(elf_architecture(b"#!/bin/sh"), None);
    }

    #[test]
    fn program_that_is_a_script_is_refused_with_advice() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("lockgate");
        std::fs::write(&path, "#!/bin/sh\necho lockgate 0.1.0, and enough text for a header").expect("a file");
        assert!(Payload::program(&path).expect_err("a script").contains("Set `package`"));
    }
}
