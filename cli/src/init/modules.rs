//! The Terraform modules that are copied into an output folder. With its own copy, the folder works on other machines,
//! and version control shows what an update changes.

use std::path::Path;

use super::{Cloud, MODULES, owned_files};
use crate::failure::{CliError, CliResult};
use crate::folder::NewFile;

/// Where the packages install the modules. This program embeds the same modules, so that folder is never read.
pub(super) const MODULES_FOLDER: &str = "/usr/share/lockgate/terraform";
const USER_DATA_MODULE: &str = "user-data";
/// For links in the modules' pages to files that are not copied.
const SOURCES_BASE_URL: &str = "https://github.com/lockgate/lockgate/blob/main";
const PRESETS_MODULE: &str = "presets";

struct ModuleFile {
    /// Relative to the folder of all modules.
    path: String,
    text: String,
}

/// The folders below `modules/` that a cloud needs.
pub(super) fn module_names(cloud: Cloud) -> [&'static str; 3] {
    [cloud.folder(), PRESETS_MODULE, USER_DATA_MODULE]
}

/// Reads the modules that a cloud needs from `folder`. For [`MODULES_FOLDER`], it takes the embedded ones instead.
pub(super) fn read(folder: &Path, cloud: Cloud) -> CliResult<Vec<NewFile>> {
    let mut files = Vec::new();
    for module in module_names(cloud) {
        if folder == Path::new(MODULES_FOLDER) {
            for &(path, text) in MODULES {
                if Path::new(path).starts_with(module) {
                    files.push(ModuleFile { path: path.to_owned(), text: text.to_owned() });
                }
            }
        } else {
            read_folder(folder, Path::new(module), &mut files)?;
        }
    }

    let copies =
        files.iter().map(|file| NewFile::new(format!("modules/{}", file.path), with_absolute_links(&file.text)));
    Ok(copies.collect())
}

/// Points the Markdown links that leave the modules' folder at the repository.
fn with_absolute_links(text: &str) -> String {
    text.replace("](../../../", &format!("]({SOURCES_BASE_URL}/"))
        .replace("](../../", &format!("]({SOURCES_BASE_URL}/terraform/"))
}

pub(super) fn require_in(output: &Path, cloud: Cloud) -> CliResult {
    let cloud_module = output.join("modules").join(cloud.folder());
    if !cloud_module.is_dir() {
        let reason =
            format!("There is no {} to replace; without --update a new folder is written.", cloud_module.display());
        return Err(CliError::Text(reason));
    }
    Ok(())
}

/// Removes the copies, before `new_files` replace them. Fails if the user has changed them.
pub(super) fn remove(output: &Path, cloud: Cloud, new_files: &[NewFile]) -> CliResult {
    let folders = module_names(cloud).map(|module| format!("modules/{module}"));
    owned_files::remove(output, &folders, new_files)
}

/// Adds the files below `folder`, which is relative to `modules`, to `files`. Tests and Terraform's working files are
/// left out.
fn read_folder(modules: &Path, folder: &Path, files: &mut Vec<ModuleFile>) -> CliResult {
    let full_path = modules.join(folder);
    let read_error = |error| {
        let hint = "--modules must be the folder that contains them, terraform/modules in the sources";
        CliError::File(format!("The Terraform modules cannot be read at {}; {hint}", full_path.display()), error)
    };
    let listing = std::fs::read_dir(&full_path).map_err(read_error)?;
    let mut entries = listing.collect::<Result<Vec<_>, _>>().map_err(read_error)?;
    entries.sort_by_key(std::fs::DirEntry::file_name);

    for entry in entries {
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = entry.path();
        if path.is_dir() {
            if !name.starts_with('.') && name != "tests" {
                read_folder(modules, &folder.join(&name), files)?;
            }
        } else if is_module_file(folder, &name) {
            let text = std::fs::read_to_string(&path).map_err(read_error)?;
            files.push(ModuleFile { path: format!("{}/{name}", folder.display()), text });
        }
    }
    Ok(())
}

fn is_module_file(folder: &Path, name: &str) -> bool {
    let is_template = folder.ends_with("templates") && !name.starts_with('.');
    name.ends_with(".tf") || name.ends_with(".py") || name.ends_with(".json") || name == "README.md" || is_template
}
