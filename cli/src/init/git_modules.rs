//! `--modules-url`: a project that refers to Lockgate's modules in a Git repository instead of having a copy.
//!
//! Terraform allows no variable in a module's `source`. So an update changes the version in the project's own `.tf` files.

use std::fs;
use std::path::Path;

use super::Cloud;
use super::modules::module_names;
use super::release::VERSION;
use crate::failure::{CliError, CliResult};
use crate::folder::NewFile;

const SCHEMES: [&str; 4] = ["https://", "ssh://", "file:///", "git@"];

/// A module's `source` whose version the user has changed.
#[derive(Debug, PartialEq)]
pub(super) struct EditedSource(String);

#[derive(Clone, Copy)]
pub(super) enum ModuleOrigin<'a> {
    /// The project's folder `modules`.
    Copies,
    /// The tag of a release in a repository.
    Git { url: &'a str, version: &'a str },
}

impl ModuleOrigin<'_> {
    /// What precedes a module's path in its `source`.
    fn prefix(self) -> String {
        match self {
            Self::Copies => "./modules/".to_owned(),
            Self::Git { url, .. } => format!("git::{url}//terraform/modules/"),
        }
    }

    /// What follows the path. With `depth=1`, Terraform does not clone the history.
    fn suffix(self) -> String {
        match self {
            Self::Copies => String::new(),
            Self::Git { version, .. } => format!("?ref=v{version}&depth=1"),
        }
    }

    fn source(self, module: &str) -> String {
        format!("{}{module}{}", self.prefix(), self.suffix())
    }
}

/// Checks the URL of a repository, which is written into files that are committed. The reason does not repeat it.
pub(super) fn check_url(url: &str) -> Result<(), &'static str> {
    let Some(rest) = SCHEMES.iter().find_map(|scheme| url.strip_prefix(scheme)) else {
        return Err("must begin with https://, ssh://, git@ or file:///");
    };

    let authority = rest.split('/').next().unwrap_or_default();
    if let Some((user, _)) = authority.rsplit_once('@')
        && (url.starts_with("https://") || user.contains(':'))
    {
        return Err("must not contain credentials; give them to Git's credential helper");
    }

    let has_valid_characters = rest.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:/@~+%".contains(&byte));
    if rest.is_empty() || !has_valid_characters || rest.contains("//") || rest.ends_with('/') {
        return Err(
            "must be the URL of a repository without a folder or a version, such as https://git.example.com/lockgate.git",
        );
    }
    Ok(())
}

/// Points the `source` of each of Lockgate's modules in a `.tf` file at this version in the repository.
pub(super) fn with_git_sources(
    text: &str,
    cloud: Cloud,
    old: ModuleOrigin<'_>,
    url: &str,
) -> Result<String, EditedSource> {
    let new = ModuleOrigin::Git { url, version: VERSION };
    let old_prefix = old.prefix();

    let mut new_text = String::new();
    for line in text.split_inclusive('\n') {
        let source = source_in(line).unwrap_or_default();
        let Some(module) = lockgate_module(source, &old_prefix, cloud) else {
            new_text += line;
            continue;
        };

        // An interrupted update leaves files that have the new version already.
        let new_source = new.source(module);
        if source != old.source(module) && source != new_source {
            return Err(EditedSource(source.to_owned()));
        }
        new_text += &line.replacen(source, &new_source, 1);
    }
    Ok(new_text)
}

pub(super) fn updated_files(project: &Path, cloud: Cloud, old: ModuleOrigin<'_>, url: &str) -> CliResult<Vec<NewFile>> {
    let mut files = Vec::new();
    for TerraformFile { name, text } in terraform_files(project)? {
        let new_text = with_git_sources(&text, cloud, old, url).map_err(|EditedSource(source)| {
            CliError::Text(format!(
                "The update would undo your edit of the source {source} in {}, so nothing was changed. Let it end with \
                 {} again, and repeat the command.",
                project.join(&name).display(),
                old.suffix()
            ))
        })?;
        if new_text != text {
            files.push(NewFile::new(name, new_text));
        }
    }
    Ok(files)
}

/// Fails unless the project calls the cloud's module from one of these origins.
pub(super) fn require_in(project: &Path, cloud: Cloud, origins: [ModuleOrigin<'_>; 2]) -> CliResult {
    let prefixes = origins.map(ModuleOrigin::prefix);
    for file in terraform_files(project)? {
        for source in file.text.lines().filter_map(source_in) {
            if prefixes.iter().any(|prefix| lockgate_module(source, prefix, cloud) == Some(cloud.folder())) {
                return Ok(());
            }
        }
    }
    Err(CliError::Text(format!(
        "No .tf file in {} has a module with the source {}; without --update a new folder is written.",
        project.display(),
        origins[0].source(cloud.folder())
    )))
}

/// The value in a line `source = "..."`.
pub(super) fn source_in(line: &str) -> Option<&str> {
    let assignment = line.trim_start().strip_prefix("source")?;
    let quoted = assignment.trim_start().strip_prefix('=')?.trim_start();
    let (source, _) = quoted.strip_prefix('"')?.split_once('"')?;
    Some(source)
}

/// The path of the module, such as `aws/network`. `None` for a module of the user's own.
fn lockgate_module<'a>(source: &'a str, prefix: &str, cloud: Cloud) -> Option<&'a str> {
    let module = source.strip_prefix(prefix)?.split('?').next()?;
    let top_folder = module.split('/').next()?;
    module_names(cloud).contains(&top_folder).then_some(module)
}

struct TerraformFile {
    name: String,
    text: String,
}

fn terraform_files(project: &Path) -> CliResult<Vec<TerraformFile>> {
    let cannot_read = |path: &Path, error| CliError::File(format!("{} cannot be read", path.display()), error);

    let mut files = Vec::new();
    for entry in fs::read_dir(project).map_err(|error| cannot_read(project, error))? {
        let entry = entry.map_err(|error| cannot_read(project, error))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // Terraform ignores hidden files, such as the locks of editors.
        if name.ends_with(".tf") && !name.starts_with('.') {
            let text = fs::read_to_string(entry.path()).map_err(|error| cannot_read(&entry.path(), error))?;
            files.push(TerraformFile { name, text });
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    const URL: &str = "https://git.example.com/lockgate.git";

    #[test]
    fn url_has_no_credentials_and_cannot_end_a_text_in_terraform() {
        for url in [URL, "ssh://git@example.com:2222/a/b", "git@example.com:a/b.git", "file:///srv/lockgate"] {
            assert_eq!(check_url(url), Ok(()), "{url}");
        }
        for url in [
            "",
            "lockgate",
            "https://",
            "http://example.com/a",
            "https://token@example.com/a",
            "ssh://git:password@example.com/a",
            "https://example.com/a/",
            "https://example.com/a//terraform",
            "https://example.com/a?ref=main",
            "https://example.com/${a}",
            "https://example.com/%{a}",
            "https://example.com/a\"",
        ] {
            assert!(check_url(url).is_err(), "{url}");
        }
    }

    #[test]
    fn only_the_sources_of_lockgates_modules_change() {
        let others = "  source = \"./modules/aws-extras\"\n  # source = \"./modules/aws\"\n  source = \"hashicorp/aws\"\n\
                      source = \"git::https://git.example.com/mine.git//terraform/modules/aws?ref=v1.0.0\"";
        let file = |source: &str| format!("  source  = \"{source}\" # mine\r\n{others}");
        let old = ModuleOrigin::Git { url: URL, version: "0.0.1" };
        let new = file(&format!("git::{URL}//terraform/modules/aws/network?ref=v{VERSION}&depth=1"));

        for origin in [ModuleOrigin::Copies, old] {
            let text = file(&origin.source("aws/network"));
            assert_eq!(with_git_sources(&text, Cloud::Aws, origin, URL).as_ref(), Ok(&new));
            assert_eq!(with_git_sources(&new, Cloud::Aws, origin, URL).as_ref(), Ok(&new));
        }

        let pinned = format!("git::{URL}//terraform/modules/aws?ref=my-fix");
        assert_eq!(with_git_sources(&file(&pinned), Cloud::Aws, old, URL), Err(EditedSource(pinned)));
    }
}
