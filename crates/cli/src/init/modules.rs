//! The Terraform modules that are copied into an output folder. With its own copy, the folder works on other machines, and
//! version control shows what an update changes.

use std::path::Path;

use super::{Cloud, MODULES};
use crate::failure::{CliError, CliResult};
use crate::folder::NewFile;

/// Where the packages install the modules. This program embeds the same modules, so that folder is never read.
pub(super) const MODULES_FOLDER: &str = "/usr/share/lockgate/terraform";
/// The modules that all clouds' modules use for the machines' user data.
const USER_DATA: &str = "user-data";
/// Base URL for links in the modules' pages to files that are not copied.
const SOURCES: &str = "https://github.com/lockgate/lockgate/blob/main";

/// The modules that the program contains, unless the user names another folder.
pub(super) fn read(folder: &Path, cloud: Cloud) -> CliResult<Vec<NewFile>> {
    let mut files = Vec::new();
    for module in [cloud.folder(), USER_DATA] {
        if folder == Path::new(MODULES_FOLDER) {
            for &(path, text) in MODULES {
                if Path::new(path).starts_with(module) {
                    files.push((path.to_owned(), text.to_owned()));
                }
            }
        } else {
            read_folder(folder, Path::new(module), &mut files)?;
        }
    }

    Ok(files.iter().map(|(path, text)| NewFile::new(format!("modules/{path}"), with_absolute_links(text))).collect())
}

/// Points the Markdown links that leave the modules' folder at the repository.
fn with_absolute_links(text: &str) -> String {
    text.replace("](../../../", &format!("]({SOURCES}/")).replace("](../../", &format!("]({SOURCES}/terraform/"))
}

/// Removes all module files, since Terraform would also read files that newer modules no longer have.
pub(super) fn remove(output: &Path, cloud: Cloud) -> CliResult {
    let modules = output.join("modules");
    let cloud_module = modules.join(cloud.folder());
    if !cloud_module.is_dir() {
        let reason =
            format!("There is no {} to replace; without --update a new folder is written.", cloud_module.display());
        return Err(CliError::Text(reason));
    }

    let mut files = Vec::new();
    for module in [cloud.folder(), USER_DATA].into_iter().filter(|module| modules.join(module).is_dir()) {
        read_folder(&modules, Path::new(module), &mut files)?;
    }

    for (name, _) in files {
        let file = modules.join(name);
        std::fs::remove_file(&file)
            .map_err(|error| CliError::File(format!("The file {} cannot be replaced", file.display()), error))?;
    }
    Ok(())
}

/// Adds the path and text of each file of a module to `files`, without tests and Terraform's working files. `folder` and
/// the paths are relative to `modules`.
fn read_folder(modules: &Path, folder: &Path, files: &mut Vec<(String, String)>) -> CliResult {
    let place = modules.join(folder);
    let unreadable = |error| {
        let hint = "--modules must be the folder that contains them, terraform/modules in the sources";
        CliError::File(format!("The Terraform modules cannot be read at {}; {hint}", place.display()), error)
    };
    let listing = std::fs::read_dir(&place).map_err(unreadable)?;
    let mut entries = listing.collect::<Result<Vec<_>, _>>().map_err(unreadable)?;
    entries.sort_by_key(std::fs::DirEntry::file_name);

    for entry in entries {
        let name = entry.file_name();
        let path = entry.path();
        let name = name.to_string_lossy();
        let is_template = folder.ends_with("templates") && !name.starts_with('.');
        if path.is_dir() {
            if !name.starts_with('.') && name != "tests" {
                read_folder(modules, &folder.join(&*name), files)?;
            }
        } else if name.ends_with(".tf") || name.ends_with(".py") || name == "README.md" || is_template {
            let text = std::fs::read_to_string(&path).map_err(unreadable)?;
            files.push((format!("{}/{name}", folder.display()), text));
        }
    }
    Ok(())
}
