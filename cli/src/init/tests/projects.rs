use std::process::Command;

use super::*;

const COLLECTION_FOLDER: &str = "collections/ansible_collections/lockgate/cluster";

fn project(kind: Kind, parent: &Path, version: &str) -> InitArgs {
    let name = (kind == Kind::Ansible).then(|| "orders".to_owned());
    InitArgs {
        kind,
        name,
        package: Some(package_of(parent, version, "amd64")),
        ..args(Cloud::Aws, &parent.join("project"))
    }
}

#[test]
fn ansible_project_has_the_whole_collection_and_a_secret_token() {
    let parent = tempfile::tempdir().expect("a folder");
    let folder = parent.path().join("project");
    init(project(Kind::Ansible, parent.path(), "1.0.0")).expect("written");

    let mut diff = Command::new("diff");
    diff.args(["--recursive", "--brief", "--exclude=tests", "--exclude=.*", "--exclude=__pycache__"]);
    diff.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../ansible")).arg(folder.join(COLLECTION_FOLDER));
    let compared = diff.output().expect("diff");
    assert!(compared.status.success(), "see build.rs: {}", String::from_utf8_lossy(&compared.stdout));

    let token = std::fs::metadata(folder.join("metrics.token")).expect("a token");
    assert_eq!(token.permissions().mode() & 0o777, 0o600);
    let inventory = std::fs::read_to_string(folder.join("inventory.yml")).expect("an inventory");
    assert!(inventory.contains("s3://my-bucket/orders"));
    assert!(inventory.contains("broker_log_bucket: true") && inventory.contains("broker_backup_interval_ms: 3600000"));
}

#[test]
fn webhook_for_alerts_is_a_secret_file_that_the_inventory_reads() {
    for (url, receiver) in [
        ("https://alerts.example.com/t0ken", "\n    monitoring_receiver: {webhook_configs: [{url: \"{{ lookup("),
        (
            "https://hooks.slack.com/services/t0ken",
            "\n    monitoring_receiver: {slack_configs: [{api_url: \"{{ lookup(",
        ),
    ] {
        let parent = tempfile::tempdir().expect("a folder");
        let folder = parent.path().join("project");
        let read = |file: &str| std::fs::read_to_string(folder.join(file)).expect(file);
        let notifying = |kind| init(InitArgs { alerts: Some(url.to_owned()), ..project(kind, parent.path(), "1.0.0") });

        assert!(notifying(Kind::Packer).expect_err("no monitoring").to_string().contains("--alerts applies only"));
        notifying(Kind::Ansible).expect("written");

        let inventory = read("inventory.yml");
        assert!(inventory.contains(receiver) && !inventory.contains("t0ken"), "{inventory}");
        assert_eq!(read("alerts.url"), url);
        assert!(read(".gitignore").lines().any(|line| line == "alerts.url"));
        let mode = std::fs::metadata(folder.join("alerts.url")).expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}

#[test]
fn packer_project_has_each_file_that_its_build_names() {
    let parent = tempfile::tempdir().expect("a folder");
    let folder = parent.path().join("project");
    init(project(Kind::Packer, parent.path(), "1.0.0")).expect("written");

    let build = std::fs::read_to_string(folder.join("build.pkr.hcl")).expect("a template");
    let names: Vec<_> = build.split("${path.root}/").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert!(names.contains(&"image.yml"));
    for name in names {
        assert!(name == "manifest.json" || folder.join(name).is_file(), "see build.rs: {name}");
    }
}

#[test]
fn new_package_is_used_and_own_files_stay() {
    for (kind, own_file) in [(Kind::Ansible, "inventory.yml"), (Kind::Packer, "image.auto.pkrvars.hcl")] {
        let parent = tempfile::tempdir().expect("a folder");
        let folder = parent.path().join("project");
        let uses = |version: &str| {
            let package = std::fs::read(folder.join(download::package_name(version, "amd64"))).expect("it stays");
            if kind == Kind::Ansible {
                return std::fs::read(folder.join(PACKAGE_FILE)).expect("a link") == package;
            }
            let variables = std::fs::read_to_string(folder.join("package.auto.pkrvars.hcl")).expect("variables");
            variables.contains(version) && variables.contains(&lockgate_fleet::sha256(&package))
        };
        let update = |version| init(InitArgs { update: true, ..project(kind, parent.path(), version) });
        assert!(update("1.0.0").expect_err("no project").to_string().contains("without --update"));

        init(project(kind, parent.path(), "1.0.0")).expect("written");
        std::fs::write(folder.join(own_file), "mine").expect("written");
        init(project(kind, parent.path(), "2.0.0")).expect_err("the files exist");
        assert!(uses("1.0.0"));

        init(project(Kind::Package, parent.path(), "2.0.0")).expect("written");
        assert!(uses("2.0.0") && !uses("1.0.0"));

        update("3.0.0").expect("updated");
        assert!(uses("3.0.0"));
        assert_eq!(std::fs::read_to_string(folder.join(own_file)).expect("it stays"), "mine");
    }
}

#[test]
fn package_alone_is_one_file_and_takes_no_options_of_clouds() {
    let parent = tempfile::tempdir().expect("a folder");
    let sized = InitArgs { size: Some(Size::Small), ..project(Kind::Package, parent.path(), "1.0.0") };
    assert!(init(sized).expect_err("it has no size").to_string().contains("--size applies only"));

    init(project(Kind::Package, parent.path(), "1.0.0")).expect("written");
    let files = std::fs::read_dir(parent.path().join("project")).expect("a folder");
    assert_eq!(Vec::from_iter(files.flatten().map(|file| file.file_name())), ["lockgate_1.0.0_amd64.deb"]);
}
