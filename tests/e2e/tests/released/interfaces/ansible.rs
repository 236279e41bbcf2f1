//! Playbooks, groups and variables of the Ansible collection: those in the roles' argument specs, and those in
//! `docs/ansible.md` and in the inventory of a new project.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use lockgate_harness::program::workspace;
use regex::Regex;

/// All names that an inventory or a command line may use.
pub(crate) fn collection(top: &Path) -> Result<Vec<String>> {
    let mut found = Vec::new();
    let hosts = Regex::new(r"(?m)^  hosts: (lockgate_(?:brokers|monitoring))$")?;
    let tags = Regex::new(r"tags: \[(\w+)\]")?;
    let named = Regex::new(r"\b(?:broker|hardening|monitoring)_\w+")?;
    let mut page = std::fs::read_to_string(workspace().join("docs/ansible.md"))?;
    page += &std::fs::read_to_string(workspace().join("cli/src/init/projects/inventory.yml"))?;
    let documented: Vec<&str> = named.find_iter(&page).map(|name| name.as_str()).collect();

    for file in files(&top.join("playbooks"))?.into_iter().filter(|path| path.is_file()) {
        let text = std::fs::read_to_string(&file)?;
        let name = file.file_stem().context("a playbook has a name")?.to_string_lossy().into_owned();
        found.extend(hosts.captures_iter(&text).map(|group| format!("playbook {name} uses the group {}", &group[1])));
        found.extend(tags.captures_iter(&text).map(|tag| format!("playbook {name} has the tag {}", &tag[1])));
        found.push(format!("playbook {name}"));
    }

    for role in files(&top.join("roles"))? {
        let name = role.file_name().context("a role has a name")?.to_string_lossy().into_owned();
        let specs = std::fs::read_to_string(role.join("meta/argument_specs.yml"))?;
        options(&format!("role {name}"), &specs, &mut found);
    }

    let mut code = String::new();
    let mut folders = vec![top.to_owned()];
    while let Some(folder) = folders.pop() {
        for path in files(&folder)? {
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|end| end == "yml" || end == "j2") {
                code += &std::fs::read_to_string(&path)?;
            }
        }
    }
    let used: Vec<&str> = named.find_iter(&code).map(|name| name.as_str()).collect();
    found.extend(documented.iter().filter(|name| used.contains(name)).map(|name| format!("variable {name}")));
    ensure!(found.len() > 50, "{found:?}");
    Ok(found)
}

fn files(folder: &Path) -> Result<Vec<std::path::PathBuf>> {
    let entries = std::fs::read_dir(folder).with_context(|| folder.display().to_string())?;
    entries.map(|entry| Ok(entry?.path())).collect()
}

/// The options of a role's entry points, by their indentation: `argument_specs:`, entry point, `options:`, option, its facts.
fn options(role: &str, specs: &str, found: &mut Vec<String>) {
    let mut owner = String::new();
    let mut option = String::new();
    for line in specs.lines() {
        let indent = line.len() - line.trim_start().len();
        let Some((key, value)) = line.trim().split_once(':') else { continue };
        let value = value.trim();
        match indent {
            2 => {
                owner = format!("{role} tasks {key}");
                found.push(owner.clone());
            }
            6 => {
                option = format!("{owner}.{key}");
                found.push(option.clone());
            }
            8 if key == "required" && value == "true" => {
                found.push(format!("{owner} requires {}", option.rsplit('.').next().unwrap_or_default()));
            }
            8 if key == "choices" => {
                let choices = value.trim_matches(['[', ']']).split(", ");
                found.extend(choices.map(|choice| format!("{option} accepts {choice}")));
            }
            8 if ["type", "default", "elements"].contains(&key) => {
                found.push(format!("{option} has the {key} {value}"))
            }
            _ => {}
        }
    }
}
