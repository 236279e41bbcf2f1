//! Blocks of Terraform modules and Packer templates, as `terraform fmt` and `packer fmt` lay them out.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use regex::Regex;

/// Modules that only other modules of this repository use. Their variables may change, but the addresses of their
/// resources are in users' states.
const INNER: [&str; 3] = ["/inputs", "/monitoring", "user-data/"];

/// Every folder with variables below this one, except tests.
pub(crate) fn modules(top: &Path) -> Result<Vec<String>> {
    let mut found = Vec::new();
    let mut folders = vec![top.to_owned()];
    while let Some(path) = folders.pop() {
        if path.join("variables.tf").is_file() {
            let name = path.strip_prefix(top)?.display().to_string();
            let inner = INNER.iter().any(|inner| name.contains(inner));
            found.extend(folder(&name, &path)?.into_iter().filter(|entry| !inner || entry.contains(" resource ")));
        }
        let below =
            std::fs::read_dir(&path)?.collect::<std::io::Result<Vec<_>>>()?.into_iter().map(|entry| entry.path());
        folders.extend(below.filter(|path| path.is_dir() && !path.ends_with("tests") && !hidden(path)));
    }
    Ok(found)
}

fn hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.'))
}

/// The blocks of one folder's files.
pub(crate) fn folder(owner: &str, path: &Path) -> Result<Vec<String>> {
    let block = Regex::new(r#"(?ms)^(\w+) ("[^{]*")? ?\{\n(.*?)^\}"#)?;
    let mut found = vec![owner.to_owned()];
    let mut files: Vec<PathBuf> = std::fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    files.retain(|path| path.extension().is_some_and(|end| end == "tf" || end == "hcl"));

    // Objects have their types in an inner module, so that unknown keys can be refused.
    let types_file = path.join("inputs/variables.tf");
    let types = if types_file.is_file() { std::fs::read_to_string(types_file)? } else { String::new() };

    for file in files {
        let text = std::fs::read_to_string(&file)?;
        for captures in block.captures_iter(&text) {
            let kind = &captures[1];
            let body = &captures[3];
            let labels = captures.get(2).map_or("", |labels| labels.as_str()).trim();
            let name = labels.replace("\" \"", ".").replace('"', "");
            match kind {
                "variable" => {
                    let typed = block.captures_iter(&types).find(|typed| typed[2].trim() == labels);
                    let kind = value(typed.as_ref().map_or(body, |typed| &typed[3]), "type");
                    let kind = kind.with_context(|| format!("{name} in {} has no type", file.display()))?;
                    variable(owner, &name, body, &kind, &mut found)?;
                }
                "output" => found.push(format!("{owner} output {name}")),
                // Without `moved` or `removed`, a changed address destroys the existing resource.
                "resource" => found.push(format!("{owner} resource {name}")),
                "module" => found.push(format!("{owner} resource module.{name}")),
                "moved" | "removed" => found.extend(value(body, "from").map(|from| format!("{owner} resource {from}"))),
                "source" => found.push(format!("{owner} source {name}")),
                _ => {}
            }
        }
    }
    ensure!(found.len() > 1, "{} has no blocks", path.display());
    Ok(found)
}

fn variable(owner: &str, name: &str, body: &str, kind: &str, found: &mut Vec<String>) -> Result<()> {
    let place = format!("{owner}.{name}");
    match value(body, "default") {
        Some(default) => found.push(format!("{place} defaults to {default}")),
        None => found.push(format!("{owner} requires {name}")),
    }
    shape(&place, kind, found);
    let choices = Regex::new(&format!(r"contains\(\[([^\]]*)\], var\.{name}\)"))?;
    for choice in
        choices.captures_iter(body).flat_map(|captures| captures[1].split(", ").map(str::to_owned).collect::<Vec<_>>())
    {
        found.push(format!("{place} accepts {choice}"));
    }
    found.push(place);
    Ok(())
}

/// The value of an argument, on one line.
fn value(body: &str, name: &str) -> Option<String> {
    let start = body.lines().position(|line| {
        line.trim_start().strip_prefix(name).is_some_and(|rest| rest.trim_start().starts_with("= "))
    })?;
    let lines: Vec<&str> = body.lines().skip(start).collect();
    let indent = |line: &str| line.len() - line.trim_start().len();
    let opens = lines[0].ends_with(['{', '(', '[']);
    let end = lines.iter().skip(1).position(|line| opens && indent(line) <= indent(lines[0])).map_or(0, |at| at + 1);
    let value: Vec<&str> = lines[..=end].iter().map(|line| line.trim()).collect();
    Some(value.join("\n").split_once("= ")?.1.to_owned())
}

/// The type of a variable. The attributes of an object are listed one by one, because new ones may be added.
fn shape(place: &str, kind: &str, found: &mut Vec<String>) {
    for collection in ["list", "set", "map"] {
        if let Some(inner) = kind.strip_prefix(collection).and_then(|rest| rest.strip_prefix("(object(")) {
            found.push(format!("{place} has the type {collection}"));
            return shape(&format!("{place}[]"), &format!("object({}", inner.trim_end_matches(')')), found);
        }
    }

    let Some(attributes) = kind.strip_prefix("object({").map(|rest| rest.trim_end_matches([')', '}', ' ', '\n']))
    else {
        return found.push(format!("{place} has the type {}", kind.replace('\n', " ")));
    };
    found.push(place.to_owned());

    let mut depth = 0;
    let parts = attributes.split(|c: char| {
        depth += i32::from("([{".contains(c)) - i32::from(")]}".contains(c));
        depth == 0 && (c == ',' || c == '\n')
    });
    for (name, kind) in parts.filter_map(|part| part.split_once('=')).map(|(name, kind)| (name.trim(), kind.trim())) {
        let inner = format!("{place}.{name}");
        found.push(inner.clone());
        // The closing brackets of the last attribute may have gone with those of the object.
        match kind.strip_prefix("optional(") {
            None => {
                found.push(format!("{place} requires {name}"));
                found.push(format!("{inner} has the type {kind}"));
            }
            Some(optional) => {
                let (kind, default) =
                    optional.trim_end_matches(')').split_once(", ").unwrap_or((optional.trim_end_matches(')'), "null"));
                found.push(format!("{inner} has the type {kind}"));
                found.push(format!("{inner} defaults to {default}"));
            }
        }
    }
}
