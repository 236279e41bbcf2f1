//! Generates the registry's documentation in `docs/` from the provider's schemas and from `examples/`, both in the layout of
//! terraform-plugin-docs, and checks that it is up to date. `make docs` updates it.

mod examples;
mod function;
mod page;
mod schema;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use lockgate_tfplugin::{Attribute, AttributeShape, Provider, Schema};
use terraform_provider_lockgate::provider::LockgateProvider;

use examples::Folder;

const WRITE: &str = "make docs";

/// Folders below `docs/` with generated pages only. `docs/guides` is written by hand.
const GENERATED_FOLDERS: [&str; 4] = ["resources", "ephemeral-resources", "data-sources", "functions"];

fn provider_folder() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// `topic` for `lockgate_topic`: the registry leaves the provider's name out of paths.
fn short(type_name: &str) -> &str {
    type_name.split_once('_').map_or(type_name, |(_, rest)| rest)
}

/// Every schema with a name for messages.
fn schemas() -> Vec<(String, Schema)> {
    let provider = LockgateProvider::default();
    let resources = provider.resources().into_iter().map(|r| (r.type_name().to_owned(), r.schema()));
    let data_sources = provider.data_sources().into_iter().map(|d| (format!("data.{}", d.type_name()), d.schema()));
    [("provider".to_owned(), provider.schema())].into_iter().chain(resources).chain(data_sources).collect()
}

/// All pages: their paths below `docs/`, and their text.
fn pages() -> BTreeMap<PathBuf, String> {
    let provider = LockgateProvider::default();
    let folder = |kind: &str, name: &str| Folder::read(&provider_folder().join("examples").join(kind).join(name));
    let mut pages = BTreeMap::new();
    let index = page::provider(&provider.schema(), &folder("provider", ""));
    pages.insert(PathBuf::from("index.md"), index);
    for resource in provider.resources() {
        let name = resource.type_name();
        let text = page::resource(name, &resource.schema(), &folder("resources", name));
        pages.insert(Path::new("resources").join(short(name)).with_extension("md"), text);
    }
    for (title, kind, all) in [
        ("Data Source", "data-sources", provider.data_sources()),
        ("Ephemeral Resource", "ephemeral-resources", provider.ephemeral_resources()),
    ] {
        for source in all {
            let name = source.type_name();
            let text = page::data_source(title, name, &source.schema(), &folder(kind, name));
            pages.insert(Path::new(kind).join(short(name)).with_extension("md"), text);
        }
    }
    for function in provider.functions() {
        let name = function.name();
        let text = function::page(name, &function.signature(), &folder("functions", name));
        pages.insert(Path::new("functions").join(name).with_extension("md"), text);
    }
    pages
}

/// The pages in the generated folders.
fn existing_pages() -> BTreeSet<PathBuf> {
    let mut found = BTreeSet::new();
    for kind in GENERATED_FOLDERS {
        let Ok(entries) = std::fs::read_dir(provider_folder().join("docs").join(kind)) else { continue };
        found.extend(entries.map(|entry| Path::new(kind).join(entry.expect("a readable folder").file_name())));
    }
    found
}

#[test]
fn pages_match_schemas_and_examples() {
    let docs = provider_folder().join("docs");
    let pages = pages();
    let obsolete: Vec<_> = existing_pages().into_iter().filter(|path| !pages.contains_key(path)).collect();
    if std::env::var_os("LOCKGATE_WRITE_DOCS").is_some() {
        for path in &obsolete {
            std::fs::remove_file(docs.join(path)).expect("an old page can be removed");
        }
        for (path, text) in &pages {
            let path = docs.join(path);
            std::fs::create_dir_all(path.parent().expect("a page has a parent folder")).expect("docs can be written");
            std::fs::write(path, text).expect("docs can be written");
        }
        return;
    }
    assert!(obsolete.is_empty(), "provider/docs has obsolete pages: {obsolete:?}; run {WRITE}");
    for (path, text) in &pages {
        let found = std::fs::read_to_string(docs.join(path)).unwrap_or_default();
        assert!(found == *text, "provider/docs/{} is out of date; run {WRITE}", path.display());
    }
}

#[test]
fn every_type_has_an_example_and_every_resource_an_import() {
    let provider = LockgateProvider::default();
    let examples = provider_folder().join("examples");
    let mut wanted = vec!["provider/provider.tf".to_owned()];
    for resource in provider.resources() {
        let files = ["resource.tf", "import.sh", "import-by-string-id.tf"];
        wanted.extend(files.map(|file| format!("resources/{}/{file}", resource.type_name())));
    }
    wanted.extend(provider.data_sources().iter().map(|d| format!("data-sources/{}/data-source.tf", d.type_name())));
    wanted.extend(provider.functions().iter().map(|f| format!("functions/{}/function.tf", f.name())));
    let missing: Vec<_> = wanted.iter().filter(|path| !examples.join(path).is_file()).collect();
    assert!(missing.is_empty(), "provider/examples lacks {missing:?}");
}

#[test]
fn every_attribute_has_a_description_with_its_default() {
    fn check_attributes(place: &str, attributes: &[Attribute], problems: &mut Vec<String>) {
        for attribute in attributes {
            let place = format!("{place}.{}", attribute.name());
            let text = attribute.description();
            if text.len() < 10 || !text.ends_with('.') {
                problems.push(format!("{place}: {text:?} is not a sentence"));
            }
            if attribute.default_value().is_some() && !text.contains("Default `") {
                problems.push(format!("{place}: its default is not named"));
            }
            if let AttributeShape::Nested(_, nested) = attribute.shape() {
                check_attributes(&place, nested, problems);
            }
        }
    }
    let mut problems = Vec::new();
    for (place, schema) in schemas() {
        check_attributes(&place, schema.attributes(), &mut problems);
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
