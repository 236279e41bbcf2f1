//! `--update` and the files that the user has changed.

use std::fs;

use tempfile::TempDir;

use super::super::owned_files::CHECKSUMS_FILE;
use super::releases::contents;
use super::*;

const COLLECTION_FOLDER: &str = "collections/ansible_collections/lockgate/cluster";
const URL: &str = "https://git.example.com/lockgate.git";

struct Project {
    kind: Kind,
    folder: TempDir,
}

impl Project {
    fn new(kind: Kind) -> Self {
        let project = Self { kind, folder: tempfile::tempdir().expect("a folder") };
        init_with_package(InitArgs { update: false, ..project.updating() }).expect("written");
        project
    }

    fn updating(&self) -> InitArgs {
        InitArgs { kind: self.kind, name: None, update: true, ..args(Cloud::Aws, self.folder.path()) }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().expect("a folder")).expect("created");
        fs::write(self.path(name), text).expect("written");
    }

    /// Returns the error of a command that must change nothing.
    fn refusal(&self, args: InitArgs) -> String {
        let before = contents(self.folder.path());
        let refusal = init_with_package(args).expect_err("refused").to_string();
        assert_eq!(contents(self.folder.path()), before);
        refusal
    }
}

#[test]
fn update_stops_and_names_added_and_edited_files() {
    let in_collection = format!("{COLLECTION_FOLDER}/roles/broker/tasks/mine.yml");
    let manifest = format!("{COLLECTION_FOLDER}/galaxy.yml");
    for (kind, added, edited) in [
        (Kind::Aws, "modules/aws/mine.tf", "modules/user-data/broker/main.tf"),
        (Kind::Ansible, in_collection.as_str(), manifest.as_str()),
        (Kind::Packer, in_collection.as_str(), "build.pkr.hcl"),
    ] {
        let project = Project::new(kind);
        let original = project.read(edited);
        project.write(added, "mine");
        project.write(edited, "mine");

        let refusal = project.refusal(InitArgs { force: true, ..project.updating() });
        assert!(refusal.contains(&format!("added:  {added}\n")), "{refusal}");
        assert!(refusal.contains(&format!("edited: {edited}\n")), "{refusal}");
        assert_eq!(refusal.lines().count(), 4, "{refusal}");

        for name in [added, edited] {
            fs::remove_file(project.path(name)).expect("moved away");
        }
        init_with_package(project.updating()).expect("updated");
        assert_eq!(project.read(edited), original);
    }
}

#[test]
fn update_replaces_the_files_of_an_earlier_release_and_keeps_all_others() {
    let project = Project::new(Kind::Aws);
    let new_record = project.read(CHECKSUMS_FILE);
    let earlier = ["modules/aws/main.tf", "modules/aws/renamed.tf"];
    let others = ["modules/mine/main.tf", "modules/aws/.terraform/modules.json", "modules/aws/__pycache__/a.pyc"];
    for name in earlier.iter().chain(&others) {
        project.write(name, "old");
    }
    // As after an interrupted update, the record lacks the files that are new already.
    project
        .write(CHECKSUMS_FILE, &earlier.map(|name| format!("{}  {name}\n", lockgate_fleet::sha256(b"old"))).concat());

    init_with_package(project.updating()).expect("updated");
    assert_ne!(project.read(earlier[0]), "old");
    assert!(!project.path(earlier[1]).exists());
    assert_eq!(others.map(|name| project.read(name)), ["old"; 3]);
    assert_eq!(project.read(CHECKSUMS_FILE), new_record);
}

#[test]
fn project_without_a_record_is_compared_with_the_last_release() {
    let project = Project::new(Kind::Packer);
    fs::remove_file(project.path(CHECKSUMS_FILE)).expect("removed");
    project.write("build.pkr.hcl", "mine");
    assert!(project.refusal(project.updating()).contains("edited: build.pkr.hcl\n"));
}

#[test]
fn record_cannot_name_files_outside_of_the_project() {
    let project = Project::new(Kind::Aws);
    let checksum = lockgate_fleet::sha256(b"");
    for line in
        [format!("{checksum}  ../a"), format!("{checksum}  /a"), format!("{checksum}  "), "<<<<<<< HEAD".to_owned()]
    {
        project.write(CHECKSUMS_FILE, &line);
        assert!(project.refusal(project.updating()).contains("lockgate-files.sha256 is damaged"), "{line}");
    }
}

#[test]
fn copies_give_way_to_a_repository_whose_version_follows_the_release() {
    let project = Project::new(Kind::Aws);
    let with_url = || InitArgs { modules_url: Some(URL.to_owned()), ..project.updating() };
    project.write("modules/aws/mine.tf", "mine");
    assert!(project.refusal(with_url()).contains("added:  modules/aws/mine.tf"));
    fs::remove_file(project.path("modules/aws/mine.tf")).expect("moved away");

    init_with_package(with_url()).expect("converted");
    let main = project.read("main.tf");
    assert!(main.contains(&format!("\"git::{URL}//terraform/modules/aws?ref=v{VERSION}&depth=1\"")), "{main}");
    assert!(contents(&project.path("modules")).is_empty() && !project.path(CHECKSUMS_FILE).exists());

    for name in ["main.tf", "network.tf", RELEASE_FILE] {
        project.write(name, &project.read(name).replace(VERSION, "0.0.1"));
    }
    init_with_package(InitArgs { force: true, ..project.updating() }).expect("updated");
    assert_eq!(project.read("main.tf"), main);
    assert!(project.read("network.tf").contains(&format!("aws/network?ref=v{VERSION}&")));
    assert!(contents(&project.path("modules")).is_empty());

    assert!(project.refusal(InitArgs { kind: Kind::Gcp, ..project.updating() }).contains("without --update"));
    project.write("main.tf", &main.replace(&format!("aws?ref=v{VERSION}"), "aws?ref=my-fix"));
    assert!(project.refusal(project.updating()).contains("would undo your edit"));
}

#[test]
fn update_keeps_the_builders_of_a_project_unless_others_are_named() {
    let project = Project::new(Kind::Packer);
    let all_builders = ["aws", "azure", "gcp", "qemu"];
    let has_template = |name: &&str| project.path(&format!("{name}.pkr.hcl")).exists();
    let builders_with_template = || all_builders.into_iter().filter(has_template).collect::<Vec<_>>();
    assert_eq!(builders_with_template(), all_builders);

    for builders in [vec![Builder::Azure], Vec::new()] {
        init_with_package(InitArgs { builders, ..project.updating() }).expect("updated");
        assert_eq!(builders_with_template(), ["azure"]);
        assert_eq!(project.read("build.pkr.hcl").matches("\"source.").count(), 2);
    }
}
