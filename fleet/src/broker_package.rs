//! A package of the broker for machines that install it at their first start.

use std::path::Path;
use std::sync::Arc;

use crate::debian;
use crate::glibc::GlibcVersion;
use crate::package::PackageFormat;
use crate::payload::{self, Payload, PayloadKind};

/// The version in Ubuntu 24.04, which the Terraform modules start.
const OLDEST_IMAGE_GLIBC: GlibcVersion = GlibcVersion::new(2, 39);
/// The version in EL 9.
const OLDEST_HOST_GLIBC: GlibcVersion = GlibcVersion::new(2, 34);
/// Paths of the dynamic loader in the stock images, for x86-64 and ARM.
const IMAGE_LOADERS: [&str; 2] = ["/lib64/ld-linux-x86-64.so.2", "/lib/ld-linux-aarch64.so.1"];

/// A `.deb` of the broker.
pub struct BrokerPackage {
    pub content: Arc<[u8]>,
    pub version: String,
    pub is_arm: bool,
    /// Only [`Self::of_program`] determines it.
    glibc: Option<GlibcVersion>,
}

impl BrokerPackage {
    pub fn read(path: &Path) -> Result<Self, String> {
        let package = Payload::package(path)?;
        if !matches!(package.kind, PayloadKind::Package { format: PackageFormat::Deb, .. }) {
            return Err(format!("{} is not a .deb, which the cloud's stock image needs", path.display()));
        }

        Ok(Self {
            content: package.content().into(),
            is_arm: package.architecture == Some("aarch64"),
            version: package.version,
            glibc: None,
        })
    }

    /// Makes a package of the program `lockgate` at this path.
    pub fn of_program(path: &Path) -> Result<Self, String> {
        check_system(&payload::read(path)?).map_err(|reason| format!("{} {reason}", path.display()))?;
        let program = Payload::program(path)?;
        let PayloadKind::Program { glibc } = program.kind else { unreachable!("it was read as a program") };

        if let Some(needed) = glibc
            && needed > OLDEST_IMAGE_GLIBC
        {
            return Err(format!(
                "{} needs glibc {needed}, but the cloud's stock image has {OLDEST_IMAGE_GLIBC}. Use a \
                 Lockgate package that was built for that image",
                path.display()
            ));
        }

        let content =
            debian::package(&program).map_err(|error| format!("{} cannot be packed: {error}", path.display()))?;
        Ok(Self {
            content: content.into(),
            is_arm: program.architecture == Some("aarch64"),
            version: program.version,
            glibc,
        })
    }

    /// A warning if some of the supported hosts cannot run the packed program.
    pub fn glibc_warning(&self) -> Option<String> {
        let needed = self.glibc.filter(|needed| *needed > OLDEST_HOST_GLIBC)?;
        Some(format!(
            "this program needs glibc {needed}, while Ubuntu 22.04 has 2.35 and Debian 12 has 2.36. For hosts with an \
             older one, build a package with `make portable`, and pass it with --package."
        ))
    }
}

/// Fails for a program that cannot start on the stock images, such as one from macOS, NixOS or Alpine.
fn check_system(program: &[u8]) -> Result<(), String> {
    if payload::elf_architecture(program).is_none() {
        return Err("is not a program for Linux on x86-64 or ARM, which the machines run".to_owned());
    }
    match loader(program).map(String::from_utf8_lossy) {
        Some(loader) if !IMAGE_LOADERS.contains(&&*loader) => {
            Err(format!("needs the loader {loader:?}, which the cloud's stock image does not have"))
        }
        _ => Ok(()),
    }
}

/// Returns the path of the dynamic loader that a 64-bit little-endian ELF file names in its program headers, or `None`
/// if the program is linked statically.
fn loader(program: &[u8]) -> Option<&[u8]> {
    // The type of the program header that names the loader. Each header starts with its type.
    const PT_INTERP: [u8; 4] = [3, 0, 0, 0];
    const HEADER_BYTES: usize = 56;
    // Positions in the file's header (`e_phoff`, `e_phnum`), and in a program header (`p_offset`).
    const HEADERS_OFFSET_AT: usize = 32;
    const HEADER_COUNT_AT: usize = 56;
    const CONTENT_OFFSET_AT: usize = 8;

    let count_bytes = program.get(HEADER_COUNT_AT..)?.first_chunk()?;
    let count = u16::from_le_bytes(*count_bytes);
    let headers_start = read_offset(program, HEADERS_OFFSET_AT)?;
    let (headers, _) = program.get(headers_start..)?.as_chunks::<HEADER_BYTES>();
    let header = headers.iter().take(count.into()).find(|header| header.starts_with(&PT_INTERP))?;

    // The path ends with a NUL byte.
    let path_start = read_offset(header, CONTENT_OFFSET_AT)?;
    program.get(path_start..)?.split(|byte| *byte == 0).next()
}

fn read_offset(bytes: &[u8], position: usize) -> Option<usize> {
    let offset = u64::from_le_bytes(*bytes.get(position..)?.first_chunk()?);
    usize::try_from(offset).ok()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use rand::RngExt;

    use super::*;

    /// Links a program that answers `--version`.
    fn link(folder: &Path, option: &str) -> std::path::PathBuf {
        let source = "int puts(const char *); int main(void) { return puts(\"lockgate 1.2.3\") < 0; }";
        std::fs::write(folder.join("main.c"), source).expect("written");
        let linked = Command::new("cc").current_dir(folder).args([option, "-o", "lockgate", "main.c"]).status();
        assert!(linked.expect("a C compiler").success());
        folder.join("lockgate")
    }

    #[test]
    fn of_program_refuses_loaders_of_nixos_and_alpine() {
        let folder = tempfile::tempdir().expect("a folder");
        for loader in ["/nix/store/abc-glibc-2.39/lib/ld-linux-x86-64.so.2", "/lib/ld-musl-x86_64.so.1"] {
            let program = link(folder.path(), &format!("-Wl,--dynamic-linker={loader}"));
            let refusal = BrokerPackage::of_program(&program).err().expect("it would not start");
            assert!(refusal.contains(loader) && refusal.contains("stock image"), "{refusal}");
        }
        for option in ["-static", "-pie"] {
            assert_eq!(BrokerPackage::of_program(&link(folder.path(), option)).expect(option).version, "1.2.3");
        }
    }

    #[test]
    fn check_system_refuses_program_of_macos() {
        let mach_o = [&[0xCF, 0xFA, 0xED, 0xFE, 0x0C, 0, 0, 1][..], &[0; 100]].concat();
        assert!(check_system(&mach_o).expect_err("not for Linux").contains("not a program for Linux"));
    }

    #[test]
    fn loader_of_damaged_program_is_a_part_of_it_or_none() {
        let folder = tempfile::tempdir().expect("a folder");
        let program = std::fs::read(link(folder.path(), "-pie")).expect("a program");
        assert!(loader(&program).is_some());
        for seed in 0..2_000 {
            let mut random = lockgate_seed::rng(seed);
            let mut damaged = program[..random.random_range(1..1_024)].to_vec();
            let place = random.random_range(0..damaged.len().min(256));
            damaged[place] = random.random();
            assert!(loader(&damaged).is_none_or(|name| !name.contains(&0)), "seed {seed}");
        }
    }
}
