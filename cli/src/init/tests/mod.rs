use std::os::unix::fs::PermissionsExt;

use super::binaries::PACKAGE_FILE;
use super::release::{RELEASE_FILE, Release, VERSION};
use super::*;

mod changed_files;
mod projects;
mod releases;

fn args(cloud: Cloud, output: &Path) -> InitArgs {
    InitArgs {
        kind: Kind::from_str(cloud.folder(), false).expect("each cloud is a kind"),
        output: output.to_owned(),
        name: Some("orders".to_owned()),
        region: None,
        project: None,
        network: None,
        subnets: Vec::new(),
        size: None,
        alerts: None,
        package: None,
        release: None,
        architecture: None,
        modules: MODULES_FOLDER.into(),
        modules_url: None,
        builders: Vec::new(),
        update: false,
        force: false,
        restore: false,
    }
}

/// Runs the command with a small file as the program, which cannot be packed.
fn init(args: InitArgs) -> CliResult {
    let program = tempfile::NamedTempFile::new().expect("a file");
    write(&args, program.path(), &mut Vec::new()).map(drop)
}

/// Runs the command with a package.
fn init_with_package(args: InitArgs) -> CliResult {
    let folder = tempfile::tempdir().expect("a temporary folder");
    init(InitArgs { package: Some(package_of(folder.path(), VERSION, AMD64)), ..args })
}

fn package(folder: &Path) -> PathBuf {
    package_of(folder, "1.2.3", "arm64")
}

/// A package with nothing but its description.
fn package_of(folder: &Path, version: &str, architecture: &str) -> PathBuf {
    let tree = folder.join("tree/DEBIAN");
    std::fs::create_dir_all(&tree).expect("a folder");
    let control = format!(
        "Package: lockgate\nVersion: {version}\nArchitecture: {architecture}\nMaintainer: a\nDescription: {}\n",
        folder.display()
    );
    std::fs::write(tree.join("control"), control).expect("written");
    let file = folder.join(download::package_name(version, architecture));
    let built = std::process::Command::new("dpkg-deb").arg("--build").arg(folder.join("tree")).arg(&file).output();
    assert!(built.expect("dpkg-deb").status.success());
    file
}

#[test]
fn size_is_the_default_of_its_variable_and_has_costs() {
    let render = |cloud, size, architecture| {
        let parent = tempfile::tempdir().expect("a temporary folder");
        let folder = parent.path().join("out");
        let package = package_of(parent.path(), "1.2.3", architecture);
        init(InitArgs { size, package: Some(package), ..args(cloud, &folder) }).expect("written");
        ["main.tf", "variables.tf", "README.md"]
            .map(|file| std::fs::read_to_string(folder.join(file)).expect(file))
            .concat()
    };
    let small = render(Cloud::Aws, Some(Size::Small), "arm64");
    for text in [r#"default     = "small""#, "three t4g.micro", "| **total** | **73** |", "about 5 MiB/s of them"] {
        assert!(small.contains(text), "{text}");
    }
    for cloud in Cloud::value_variants() {
        for size in Size::value_variants().iter().copied().map(Some).chain([None]) {
            let text = render(*cloud, size, "amd64");
            assert!(!text.contains(r#""Standard_B2a"#), "new subscriptions have no quota for Basv2");
            assert_eq!(text.contains("## Size and cost"), size.is_some());
            assert_eq!(text.contains("MiB/s of them"), size.is_some() && *cloud != Cloud::Gcp);
        }
    }
}

#[test]
fn init_writes_complete_configuration_for_each_cloud() {
    let parent = tempfile::tempdir().expect("a temporary folder");
    for cloud in Cloud::value_variants() {
        let folder = parent.path().join(cloud.folder());
        init_with_package(args(*cloud, &folder)).expect("written");
        let read = |file: &str| std::fs::read_to_string(folder.join(file)).expect(file);
        let main = read("main.tf");
        assert!(read("variables.tf").contains("default     = \"orders\"") && !main.contains("orders"));
        assert!(main.contains(&format!("./modules/{}", cloud.folder())), "{main}");
        assert!(!folder.join("terraform.tfvars").exists());
        assert!(read("README.md").starts_with("# orders"));
        assert!(read(&format!("modules/{}/main.tf", cloud.folder())).contains("../user-data/broker"));
        assert!(!read(&format!("modules/{}/README.md", cloud.folder())).contains("](../"), "dead links");
        assert!(folder.join("modules/user-data/broker/main.tf").exists());
        assert!(!folder.join("modules/user-data/broker/tests").exists());
        for secret in ["ssh_key", "secrets.auto.tfvars"] {
            let mode = std::fs::metadata(folder.join(secret)).expect(secret).permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{secret}");
            assert!(read(".gitignore").contains(secret));
        }
    }
}

#[test]
fn address_for_alerts_turns_the_monitoring_on() {
    let monitoring = r#"monitoring = { email = "ops@example.com" }"#;
    for cloud in [Cloud::Aws, Cloud::Azure, Cloud::Gcp] {
        let parent = tempfile::tempdir().expect("a temporary folder");
        let folder = parent.path().join("events");
        let notifying =
            |address: &str| init_with_package(InitArgs { alerts: Some(address.to_owned()), ..args(cloud, &folder) });

        let refusal = notifying("https://example.com/secret").expect_err("it would reach the state").to_string();
        assert!(refusal.contains("email address") && !refusal.contains("secret") && !folder.exists(), "{refusal}");

        notifying("ops@example.com").expect("written");
        for file in ["terraform.tfvars", "README.md"] {
            assert!(std::fs::read_to_string(folder.join(file)).expect(file).contains(monitoring), "{cloud:?} {file}");
        }
    }
}

#[test]
fn readme_has_the_steps_that_only_its_cloud_needs() {
    let steps = [
        (Cloud::Aws, "does not support creating load balancers"),
        (Cloud::Azure, "entered the passcode"),
        (Cloud::Azure, "The alarm `orders-repairs`"),
        (Cloud::Gcp, "the destroy needs `gcloud auth login`"),
    ];
    for cloud in Cloud::value_variants() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        init_with_package(args(*cloud, folder.path())).expect("written");

        let readme = std::fs::read_to_string(folder.path().join("README.md")).expect("readable");
        for (cloud_of_step, step) in steps {
            assert_eq!(readme.contains(step), cloud_of_step == *cloud, "{cloud:?}: {step}");
        }
    }
}

#[test]
fn init_copies_the_templates_of_the_modules() {
    let sources = concat!(env!("CARGO_MANIFEST_DIR"), "/../terraform/modules");
    for modules in [MODULES_FOLDER, sources] {
        let folder = tempfile::tempdir().expect("a temporary folder");
        init_with_package(InitArgs { modules: modules.into(), ..args(Cloud::Aws, folder.path()) }).expect("written");

        for template in
            ["presets/sizes.json", "aws/templates/credentials.sh", "user-data/broker/templates/permit.sh.tftpl"]
        {
            assert!(folder.path().join("modules").join(template).exists(), "{template} from {modules}");
        }
    }
}

#[test]
fn init_needs_package() {
    let parent = tempfile::tempdir().expect("a temporary folder");
    let folder = parent.path().join("events");
    let with_region = InitArgs { region: Some("eu-central-1".to_owned()), ..args(Cloud::Aws, &folder) };
    let refusal = init(args(Cloud::Aws, &folder)).expect_err("the program cannot be packed").to_string();
    assert!(refusal.contains("--package") && !folder.exists(), "{refusal}");
    let package = package(parent.path());
    init(InitArgs { package: Some(package.clone()), ..with_region }).expect("written");
    let read = |file: &str| std::fs::read(folder.join(file)).expect(file);
    assert_eq!(read(PACKAGE_FILE), std::fs::read(package).expect("the package"));
    assert!(String::from_utf8(read("variables.tf")).expect("a text").contains("\"eu-central-1\""));
}

#[test]
fn init_refuses_project_outside_google() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let project = InitArgs { project: Some("acme".to_owned()), ..args(Cloud::Azure, folder.path()) };
    assert!(init(project).expect_err("Azure has none").to_string().contains("--project"));
}

#[test]
fn init_writes_nothing_if_file_exists_or_modules_are_missing() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    std::fs::write(folder.path().join("variables.tf"), "mine").expect("written");
    let refusal = init_with_package(args(Cloud::Aws, folder.path())).expect_err("it is there").to_string();
    assert!(refusal.contains("already contains variables.tf"), "{refusal}");
    let nowhere = InitArgs { modules: "/nowhere".into(), ..args(Cloud::Aws, folder.path()) };
    let refusal = init(nowhere).expect_err("no modules").to_string();
    assert!(refusal.contains("/nowhere/aws") && refusal.contains("--modules"), "{refusal}");
    assert_eq!(std::fs::read_dir(folder.path()).expect("readable").count(), 1);
}

#[test]
fn update_replaces_what_comes_from_lockgate() {
    let parent = tempfile::tempdir().expect("a temporary folder");
    let folder = parent.path().join("orders");
    init_with_package(args(Cloud::Gcp, &folder)).expect("written");
    let file = |name: &str| folder.join(name);
    let write = |name: &str, text: &str| {
        std::fs::create_dir_all(file(name).parent().expect("a folder")).expect("made");
        std::fs::write(file(name), text).expect("written");
    };
    write("kafka.tf", "mine");
    write("main.tf", "without a journal");
    write(PACKAGE_FILE, "old");
    let old_provider = "terraform.d/plugins/lockgate.invalid/lockgate/lockgate/0.0.1/linux_amd64/provider";
    write(old_provider, "old");
    std::fs::remove_file(file("backend.tf")).expect("removed");
    init(InitArgs { package: Some(package(parent.path())), update: true, force: true, ..args(Cloud::Gcp, &folder) })
        .expect("written");
    let read = |name: &str| std::fs::read(file(name)).expect(name);
    assert_eq!(read("kafka.tf"), b"mine");
    assert_eq!(read("main.tf"), b"without a journal");
    assert_ne!(read(PACKAGE_FILE), b"old");
    assert!(!file(old_provider).exists());
    assert!(!file("backend.tf").exists(), "a removed file came back");
}

#[test]
fn update_refuses_folder_without_modules() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let update = InitArgs { update: true, ..args(Cloud::Azure, folder.path()) };
    let refusal = init(update).expect_err("it is empty").to_string();
    assert!(refusal.contains("modules/azure") && refusal.contains("without --update"), "{refusal}");
    assert_eq!(std::fs::read_dir(folder.path()).expect("readable").count(), 0);
}

#[test]
fn parse_cluster_name_follows_rule_of_modules() {
    for name in ["ev", "events-2", "a2345678901234567890"] {
        assert_eq!(parse_cluster_name(name).as_deref(), Ok(name));
    }
    for name in ["", "e", "Events", "events-", "-events", "2events", "a_b", "a23456789012345678901"] {
        assert!(parse_cluster_name(name).is_err(), "{name}");
    }
}

#[test]
fn parse_id_refuses_what_would_end_a_text_in_terraform() {
    for id in ["eu-central-1", "example.com:acme", "/subscriptions/1/resourceGroups/a_b"] {
        assert_eq!(parse_id(id).as_deref(), Ok(id));
    }
    for id in ["", "a\"", "${a}", "a b", "a\n"] {
        assert!(parse_id(id).is_err(), "{id}");
    }
}
