//! Generates the tables of the files that `lockgate init` writes.

use std::error::Error;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

struct Table {
    name: &'static str,
    folder: &'static str,
    has_file: fn(&str) -> bool,
}

const TABLES: [Table; 4] = [
    Table { name: "MODULES", folder: "../terraform/modules", has_file: is_for_terraform },
    Table { name: "TEMPLATES", folder: "src/init", has_file: is_for_terraform },
    Table { name: "COLLECTION", folder: "../ansible", has_file: is_for_ansible },
    Table { name: "PACKER", folder: "../packer", has_file: is_for_packer },
];

fn is_for_terraform(name: &str) -> bool {
    name.ends_with(".tf") || name.ends_with(".py") || name.ends_with(".json") || name == "README.md"
}

fn is_for_ansible(name: &str) -> bool {
    let extension = name.rsplit('.').next().unwrap_or_default();
    ["conf", "j2", "json", "md", "properties", "py", "service", "sh", "yml"].contains(&extension)
}

fn is_for_packer(name: &str) -> bool {
    name.ends_with(".pkr.hcl")
        || ["base", "check", "check-base", "clean", "image.yml", "restrict-ssh", "ssm-agent"].contains(&name)
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut code = String::new();
    for table in TABLES {
        println!("cargo:rerun-if-changed={}", table.folder);
        let root = fs::canonicalize(table.folder)?;
        let mut files = Vec::new();
        find_files(&root, &table, &mut files)?;
        files.sort();

        writeln!(code, "pub(super) static {}: &[(&str, &str)] = &[", table.name)?;
        for file in files {
            let relative = file.strip_prefix(&root)?.display().to_string();
            writeln!(code, "    ({relative:?}, include_str!({:?})),", file.display().to_string())?;
        }
        writeln!(code, "];")?;
    }
    fs::write(PathBuf::from(env::var("OUT_DIR")?).join("embedded_files.rs"), code)?;
    Ok(())
}

/// Leaves out tests, links to other folders, and hidden files.
fn find_files(folder: &Path, table: &Table, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || name == "tests" {
            continue;
        }

        if entry.file_type()?.is_dir() {
            find_files(&entry.path(), table, files)?;
        } else if (table.has_file)(&name) || folder.ends_with("templates") {
            files.push(entry.path());
        }
    }
    Ok(())
}
