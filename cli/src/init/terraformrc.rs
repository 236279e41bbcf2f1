//! Terraform's CLI configuration. With a `provider_installation` block in it, Terraform ignores a folder's
//! `terraform.d/`. Such a block hides every filesystem mirror that it does not list.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use lockgate_common::text;

use super::provider::{MIRROR_FOLDER, ProviderAddress};

pub(super) fn files(environment_variable: impl Fn(&str) -> Option<OsString>) -> Vec<PathBuf> {
    let path = |name| environment_variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    if let Some(file) = path("TF_CLI_CONFIG_FILE").or_else(|| path("TERRAFORM_CONFIG")) {
        return vec![file];
    }

    let Some(home) = path("HOME") else { return Vec::new() };
    let mut files = vec![home.join(".terraformrc")];
    if let Ok(entries) = std::fs::read_dir(home.join(".terraform.d")) {
        for entry in entries.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.ends_with(".tfrc") || name.ends_with(".tfrc.json") {
                files.push(entry.path());
            }
        }
    }
    files
}

/// Returns a warning with the remedy if one of the files hides the folder's mirror. The warning does not quote the
/// files, since they may contain tokens.
pub(super) fn warning(files: &[PathBuf], folder: &Path, address: ProviderAddress) -> Option<String> {
    mirror_warning(files, folder, Path::new(MIRROR_FOLDER), address)
}

/// Like [`warning`], for the mirror at `path`, which may be relative to the folder.
pub(super) fn mirror_warning(
    files: &[PathBuf],
    folder: &Path,
    path: &Path,
    address: ProviderAddress,
) -> Option<String> {
    let mirror = folder.join(path).canonicalize().ok()?;
    let file = files.iter().find(|file| hides_mirror(file, folder, &mirror))?;

    let hidden = if path.is_absolute() { "~/.terraform.d/" } else { "the folder's terraform.d/" };
    let address = address.as_str();
    // The file is in version 1 of HCL, whose strings have JSON's escapes and no templates.
    let path = serde_json::Value::from(path.to_string_lossy());
    Some(format!(
        r#"the provider_installation block in {} hides {hidden}, so `terraform init` will not find the provider. Add this to the block:

  filesystem_mirror {{
    path    = {path}
    include = ["{address}"]
  }}

and `exclude = ["{address}"]` to its `direct` and `network_mirror` blocks."#,
        file.display()
    ))
}

/// Whether the file has a `provider_installation` block, but no quoted path that leads to `mirror`.
fn hides_mirror(file: &Path, folder: &Path, mirror: &Path) -> bool {
    let Ok(text) = text::read(file) else { return false };
    let lines: Vec<&str> =
        text.lines().map(str::trim_start).filter(|line| !line.starts_with('#') && !line.starts_with("//")).collect();
    if !lines.iter().any(|line| line.contains("provider_installation")) {
        return false;
    }

    // Every second part of a line is between quotes.
    let mut quoted_texts = lines.iter().flat_map(|line| line.split('"').skip(1).step_by(2));
    // Terraform resolves a relative path in its working folder.
    let lists_mirror = quoted_texts.any(|text| folder.join(text).canonicalize().is_ok_and(|path| path == mirror));
    !lists_mirror
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_those_in_the_home_folder_unless_a_variable_names_one() {
        let home = tempfile::tempdir().expect("a folder");
        let home = home.path();
        std::fs::create_dir(home.join(".terraform.d")).expect("made");
        for name in ["a.tfrc", "checkpoint_cache"] {
            std::fs::write(home.join(".terraform.d").join(name), "").expect("written");
        }
        let with =
            |environment_variable: &str, value: &str| {
                files(|name| {
                    if name == "HOME" {
                        Some(home.into())
                    } else {
                        (name == environment_variable).then(|| value.into())
                    }
                })
            };
        assert_eq!(with("TF_CLI_CONFIG_FILE", ""), [home.join(".terraformrc"), home.join(".terraform.d/a.tfrc")]);
        assert_eq!(with("TF_CLI_CONFIG_FILE", "a"), [Path::new("a")]);
        assert_eq!(with("TERRAFORM_CONFIG", "b"), [Path::new("b")]);
    }

    #[test]
    fn warning_is_given_for_a_block_without_the_mirror_of_the_folder() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("rc");
        let folder = folder.path();
        std::fs::create_dir_all(folder.join(MIRROR_FOLDER)).expect("made");
        let check = |text: &str| {
            std::fs::write(&file, text).expect("written");
            warning(&[folder.join("missing"), file.clone()], folder, ProviderAddress::Local)
        };
        let block = |path: &str| format!("provider_installation {{\n  filesystem_mirror {{ path = \"{path}\" }}\n}}\n");
        let token = "credentials \"a.example\" { token = \"secret\" }\n";
        let given =
            check(&format!("{token}{}# \"{MIRROR_FOLDER}\"", block("/other/terraform.d/plugins"))).expect("hidden");
        assert!(given.contains(&file.display().to_string()) && !given.contains("secret"), "{given}");
        assert!(check(r#"{"provider_installation": {"direct": {}}}"#).is_some());
        let absolute = folder.join(MIRROR_FOLDER).display().to_string();
        for harmless in [token, "# provider_installation {", &block(MIRROR_FOLDER), &block(&absolute)] {
            assert_eq!(check(harmless), None, "{harmless}");
        }
    }
}
