//! Name, version, architecture and program of a `.deb` or `.rpm`, read without the tools of a distribution.
//!
//! A `.deb` is an `ar` archive, whose members `control.tar` and `data.tar` hold the description and the files. An `.rpm`
//! has headers, each with an index of numbered tags that point to values.

use std::io::{self, Read};
use std::ops::Range;

use crate::payload::{MAX_PAYLOAD_BYTES, sha256};

const DEB_MAGIC: &[u8] = b"!<arch>\n";
const RPM_MAGIC: &[u8] = &[0xED, 0xAB, 0xEE, 0xDB];
const RPM_HEADER_MAGIC: &[u8] = &[0x8E, 0xAD, 0xE8, 0x01];
const RPM_INDEX_ENTRY_BYTES: usize = 16;
const SHA256_HEX_DIGITS: usize = 64;
const ALLOW_MULTIPLE_XZ_STREAMS: bool = true;
/// The size limit of a package's description (bytes), far above any real one.
const MAX_CONTROL_BYTES: u64 = 16 << 20;
const DAMAGED_MESSAGE: &str = "the package is damaged or incomplete";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PackageFormat {
    Deb,
    Rpm,
}

#[derive(Debug, PartialEq)]
pub(crate) struct PackageDescription {
    pub format: PackageFormat,
    pub name: String,
    pub version: String,
    /// As `uname -m` prints it. `None` if the package fits all.
    pub architecture: Option<&'static str>,
}

pub(crate) fn read(content: &[u8]) -> Result<PackageDescription, String> {
    if let Some(members) = content.strip_prefix(DEB_MAGIC) {
        let control = deb_control(members).map_err(|error| format!("the package cannot be read: {error}"))?;
        let control = control.ok_or(DAMAGED_MESSAGE)?;
        deb_description(&String::from_utf8_lossy(&control))
    } else if content.starts_with(RPM_MAGIC) {
        rpm_description(content)
    } else {
        Err("is neither a .deb nor an .rpm".to_owned())
    }
}

/// The SHA-256 checksum of `/usr/bin/lockgate` in the package, if that can be read.
pub(crate) fn program_sha256(content: &[u8]) -> Option<String> {
    match content.strip_prefix(DEB_MAGIC) {
        Some(members) => deb_program_sha256(members),
        None => rpm_program_sha256(content),
    }
}

fn deb_program_sha256(members: &[u8]) -> Option<String> {
    let Ok(Some(archive)) = deb_archive(members, "data.tar") else { return None };
    let Ok(Some(program)) = read_file(archive.take(MAX_PAYLOAD_BYTES), "usr/bin/lockgate") else { return None };
    Some(sha256(&program))
}

/// Translates a package's architecture to the name that `uname -m` prints.
fn architecture(name: &str) -> Result<Option<&'static str>, String> {
    match name {
        "amd64" | "x86_64" => Ok(Some("x86_64")),
        "arm64" | "aarch64" => Ok(Some("aarch64")),
        "all" | "noarch" => Ok(None),
        other => Err(format!("the package is for {other}; brokers run on x86_64 and aarch64")),
    }
}

/// Reads the file `control`, which describes the package. `None` if it is missing.
fn deb_control(members: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let Some(archive) = deb_archive(members, "control.tar")? else { return Ok(None) };
    read_file(archive.take(MAX_CONTROL_BYTES), "control")
}

/// Finds the tar archive `wanted` among the members of an `ar` archive, and returns a reader that decompresses it.
/// Returns `None` if it is missing, or if the `ar` archive is damaged.
fn deb_archive<'a>(mut members: &'a [u8], wanted: &str) -> io::Result<Option<Box<dyn Read + 'a>>> {
    while let Some(ArMember { name, content, following_members }) = ArMember::read(members) {
        let name = String::from_utf8_lossy(name);
        let compression_suffix = name.trim_end().trim_end_matches('/').strip_prefix(wanted);
        match compression_suffix {
            Some("") => return Ok(Some(Box::new(content))),
            Some(".gz") => return Ok(Some(Box::new(flate2::read::GzDecoder::new(content)))),
            Some(".xz") => return Ok(Some(Box::new(lzma_rust2::XzReader::new(content, ALLOW_MULTIPLE_XZ_STREAMS)))),
            Some(".zst") => return Ok(Some(Box::new(zstd::Decoder::new(content)?))),
            _ => members = following_members,
        }
    }
    Ok(None)
}

/// A file in an `ar` archive.
struct ArMember<'a> {
    /// The name may end with `/`, and is padded with spaces.
    name: &'a [u8],
    content: &'a [u8],
    following_members: &'a [u8],
}

impl<'a> ArMember<'a> {
    /// Reads the first of `members`. Returns `None` at the end of the archive, and if the member is damaged.
    fn read(members: &'a [u8]) -> Option<Self> {
        const HEADER_BYTES: usize = 60;
        const NAME_FIELD: Range<usize> = 0..16;
        const SIZE_FIELD: Range<usize> = 48..58;

        let (header, after_header) = members.split_at_checked(HEADER_BYTES)?;
        let size_text = std::str::from_utf8(&header[SIZE_FIELD]).ok()?;
        let size: usize = size_text.trim().parse().ok()?;
        let (content, after_content) = after_header.split_at_checked(size)?;

        // Each member is padded to an even length.
        let padding_bytes = content.len() % 2;
        let following_members = after_content.get(padding_bytes..).unwrap_or_default();
        Some(Self { name: &header[NAME_FIELD], content, following_members })
    }
}

fn read_file(archive: impl Read, path: &str) -> io::Result<Option<Vec<u8>>> {
    for entry in tar::Archive::new(archive).entries()? {
        let mut entry = entry?;
        if entry.path()?.ends_with(path) {
            let mut content = Vec::new();
            entry.read_to_end(&mut content)?;
            return Ok(Some(content));
        }
    }
    Ok(None)
}

fn deb_description(control: &str) -> Result<PackageDescription, String> {
    let field = |name: &str| {
        let value = control.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.map(|value| value.trim().to_owned()).ok_or_else(|| format!("the package has no field {name}"))
    };
    Ok(PackageDescription {
        format: PackageFormat::Deb,
        name: field("Package")?,
        version: field("Version")?,
        architecture: architecture(&field("Architecture")?)?,
    })
}

/// Finds the main header, which describes the package. Before it come a preamble of fixed size, called the lead, and a
/// header of signatures that is padded to a multiple of 8 bytes.
fn rpm_header(content: &[u8]) -> Option<RpmHeader<'_>> {
    const LEAD_BYTES: usize = 96;
    let signatures = RpmHeader::read(content.get(LEAD_BYTES..)?)?;
    let main_header_start = LEAD_BYTES + signatures.size.next_multiple_of(8);
    RpmHeader::read(content.get(main_header_start..)?)
}

/// Looks up the checksum of `/usr/bin/lockgate` in the main header. That header has three parallel lists with an entry
/// for each file: its checksum, its name, and the index of its folder in a fourth list.
fn rpm_program_sha256(content: &[u8]) -> Option<String> {
    const CHECKSUMS: u32 = 1035;
    const FOLDER_NUMBERS: u32 = 1116;
    const NAMES: u32 = 1117;
    const FOLDERS: u32 = 1118;

    let header = rpm_header(content)?;
    let wanted_folder = header.texts(FOLDERS)?.position(|folder| folder == b"/usr/bin/")?;
    let folder_numbers = header.list(FOLDER_NUMBERS)?;
    let files = header.texts(NAMES)?.zip(header.texts(CHECKSUMS)?);

    for (index, (name, checksum)) in files.enumerate() {
        if name != b"lockgate" {
            continue;
        }
        let folder = folder_numbers.nth_number(index)? as usize;
        // The length tells SHA-256 from the MD5 checksums that old releases of rpmbuild write.
        if folder == wanted_folder && checksum.len() == SHA256_HEX_DIGITS {
            return Some(String::from_utf8_lossy(checksum).into_owned());
        }
    }
    None
}

fn rpm_description(content: &[u8]) -> Result<PackageDescription, String> {
    const NAME: u32 = 1000;
    const VERSION: u32 = 1001;
    const ARCHITECTURE: u32 = 1022;

    let header = rpm_header(content).ok_or(DAMAGED_MESSAGE)?;
    let name = header.text(NAME).ok_or(DAMAGED_MESSAGE)?;
    let version = header.text(VERSION).ok_or(DAMAGED_MESSAGE)?;
    let machine = header.text(ARCHITECTURE).ok_or(DAMAGED_MESSAGE)?;
    Ok(PackageDescription { format: PackageFormat::Rpm, name, version, architecture: architecture(&machine)? })
}

struct RpmHeader<'a> {
    /// Tag, type, offset and count of each value, 16 bytes together.
    index: &'a [u8],
    values: &'a [u8],
    /// The size of the whole header (bytes).
    size: usize,
}

/// The values of one tag in an [`RpmHeader`].
struct TagValues<'a> {
    /// The bytes from the first value to the end of the header. The index does not say where a tag's values end.
    bytes: &'a [u8],
    count: usize,
}

impl TagValues<'_> {
    /// One value of a tag that holds numbers of 32 bits.
    fn nth_number(&self, index: usize) -> Option<u32> {
        big_endian_u32(self.bytes, index * size_of::<u32>())
    }
}

impl<'a> RpmHeader<'a> {
    fn read(content: &'a [u8]) -> Option<Self> {
        // The fixed part has four numbers: the magic, a reserved one, the count of entries and the size of the values.
        const FIXED_PART_BYTES: usize = 16;
        const ENTRY_COUNT_AT: usize = 8;
        const VALUES_SIZE_AT: usize = 12;

        if !content.starts_with(RPM_HEADER_MAGIC) {
            return None;
        }
        let entry_count = usize::try_from(big_endian_u32(content, ENTRY_COUNT_AT)?).ok()?;
        let values_size = usize::try_from(big_endian_u32(content, VALUES_SIZE_AT)?).ok()?;

        let index_size = entry_count.checked_mul(RPM_INDEX_ENTRY_BYTES)?;
        let size = index_size.checked_add(values_size)?.checked_add(FIXED_PART_BYTES)?;
        let (index, values) = content.get(FIXED_PART_BYTES..size)?.split_at(index_size);
        Some(Self { index, values, size })
    }

    fn list(&self, tag: u32) -> Option<TagValues<'a>> {
        // Positions in an entry of the index.
        const TAG_AT: usize = 0;
        const OFFSET_AT: usize = 8;
        const COUNT_AT: usize = 12;

        let (entries, _) = self.index.as_chunks::<RPM_INDEX_ENTRY_BYTES>();
        let entry = entries.iter().find(|&entry| big_endian_u32(entry, TAG_AT) == Some(tag))?;
        let offset = usize::try_from(big_endian_u32(entry, OFFSET_AT)?).ok()?;
        let count = usize::try_from(big_endian_u32(entry, COUNT_AT)?).ok()?;
        Some(TagValues { bytes: self.values.get(offset..)?, count })
    }

    /// The values of a tag that holds NUL-terminated strings.
    fn texts(&self, tag: u32) -> Option<impl Iterator<Item = &'a [u8]>> {
        let TagValues { bytes, count } = self.list(tag)?;
        Some(bytes.split(|byte| *byte == 0).take(count))
    }

    fn text(&self, tag: u32) -> Option<String> {
        Some(String::from_utf8_lossy(self.texts(tag)?.next()?).into_owned())
    }
}

fn big_endian_u32(content: &[u8], start: usize) -> Option<u32> {
    let bytes = content.get(start..)?.first_chunk()?;
    Some(u32::from_be_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;

    use super::*;

    fn run(folder: &Path, script: &str) -> bool {
        Command::new("sh").current_dir(folder).args(["-ec", script]).status().is_ok_and(|ran| ran.success())
    }

    #[test]
    fn read_deb_with_each_compression_returns_its_fields() {
        let folder = tempfile::tempdir().expect("a folder");
        let build = "mkdir -p tree/DEBIAN tree/usr/bin tree/etc/lockgate; echo program >tree/usr/bin/lockgate
            printf 'Package: lockgate\\nVersion: 1.2.3\\nArchitecture: arm64\\nMaintainer: a\\nDescription: b\\n' >tree/DEBIAN/control";
        if !run(folder.path(), &format!("{build}; dpkg-deb --version >/dev/null")) {
            return println!("SKIPPED: needs dpkg-deb");
        }
        for compression in ["xz", "gzip", "none"] {
            assert!(run(
                folder.path(),
                &format!("dpkg-deb --root-owner-group -Z{compression} --build tree a.deb >/dev/null")
            ));
            let content = std::fs::read(folder.path().join("a.deb")).expect("a package");
            let expected = PackageDescription {
                format: PackageFormat::Deb,
                name: "lockgate".to_owned(),
                version: "1.2.3".to_owned(),
                architecture: Some("aarch64"),
            };
            assert_eq!(read(&content), Ok(expected), "{compression}");
            assert_eq!(program_sha256(&content), Some(sha256(b"program\n")));
            for length in 0..content.len() {
                let _ = program_sha256(&content[..length]);
                let _ = read(&content[..length]);
            }
        }
    }

    #[test]
    fn read_rpm_returns_its_fields() {
        let folder = tempfile::tempdir().expect("a folder");
        let spec = "printf 'Name: lockgate\\nVersion: 1.2.3\\nRelease: 1\\nSummary: a\\nLicense: b\\nBuildArch: noarch\\n\
                    %%description\\n%%install\\nmkdir -p %%{buildroot}/etc %%{buildroot}/usr/bin\\n\
                    echo other >%%{buildroot}/etc/lockgate; echo program >%%{buildroot}/usr/bin/lockgate\\n\
                    %%files\\n/etc/lockgate\\n/usr/bin/lockgate\\n' >a.spec";
        if !run(
            folder.path(),
            &format!("{spec}; rpmbuild --quiet -bb a.spec --define \"_topdir $PWD\" --define \"_rpmdir $PWD\""),
        ) {
            return println!("SKIPPED: needs rpmbuild");
        }
        let content = std::fs::read(folder.path().join("noarch/lockgate-1.2.3-1.noarch.rpm")).expect("a package");
        let expected = PackageDescription {
            format: PackageFormat::Rpm,
            name: "lockgate".to_owned(),
            version: "1.2.3".to_owned(),
            architecture: None,
        };
        assert_eq!(read(&content), Ok(expected));
        assert_eq!(program_sha256(&content), Some(sha256(b"program\n")));
        for length in 0..content.len() {
            let _ = program_sha256(&content[..length]);
            let _ = read(&content[..length]);
        }
    }

    #[test]
    fn read_other_file_is_refused() {
        assert_eq!(read(b"hello"), Err("is neither a .deb nor an .rpm".to_owned()));
    }
}
