use super::*;
use crate::files::CommonFiles;
use crate::glibc::GlibcVersion;
use crate::inspection::{FileState, ServiceState};
use crate::payload::PayloadKind;

const DATA_HAS_EXISTED: bool = true;

fn wanted() -> HostFiles {
    let definition = toml::from_str("hosts.a = {}").expect("a definition");
    HostFiles::new(&definition, "a", &CommonFiles::default())
}

/// A host with a running broker, as it has to be.
fn running() -> Inspection {
    let state = |file: &HostFile| FileState {
        sha256: file.sha256().expect("content"),
        permissions: file.permissions.to_owned(),
        modified: "2026-01-01 00:00:00".to_owned(),
    };
    let mut found = Inspection {
        architecture: "x86_64".to_owned(),
        glibc: Some(GlibcVersion::new(2, 36)),
        has_systemd: true,
        package_format: Some(PackageFormat::Deb),
        version: Some("1.0.0".to_owned()),
        free_bytes_by_folder: ["/usr/bin", "/var/cache"].map(|folder| (folder.to_owned(), 1 << 40)).into(),
        listening_ports: [9093, 9644].into(),
        service: ServiceState {
            is_enabled: true,
            is_active: true,
            has_process: true,
            started: "2026-01-01 00:00:01".to_owned(),
            ..ServiceState::default()
        },
        ..Inspection::default()
    };
    let config = &wanted().files[0];
    found.config = config.content.as_ref().map(|content| content.expose().to_owned());
    let creation_files = wanted().creation.files(&found, DATA_HAS_EXISTED);
    let files = service_files(&found).into_iter().chain([config.clone()]).chain(creation_files);
    found.files = files.map(|file| (file.path.to_string(), state(&file))).collect();
    found
        .files
        .insert(PROGRAM.to_owned(), FileState { sha256: Payload::simulated("1.0.0").sha256, ..FileState::default() });
    found
}

fn plan(version: &str, change: impl FnOnce(&mut Inspection)) -> Result<HostWork, Vec<String>> {
    let mut found = running();
    change(&mut found);
    plan_host(&wanted(), &Payload::simulated(version), &found, Scope::Everything, DATA_HAS_EXISTED)
}

#[test]
fn plan_host_without_difference_is_empty() {
    let work = plan("1.0.0", |_| {}).expect("a plan");
    assert!(work.plan.changes.is_empty() && !work.plan.restart && work.files.is_empty() && !work.install, "{work:?}");
}

#[test]
fn plan_host_with_reformatted_config_is_empty() {
    let work = plan("1.0.0", |found| {
        let config = found.config.as_ref().expect("a config").parse::<Table>().expect("TOML");
        found.config = Some(config.to_string());
    });
    assert_eq!(work.expect("a plan").plan.changes, []);
}

#[test]
fn plan_host_shows_changed_setting_and_restarts() {
    let work = plan("1.0.0", |found| {
        found.config = found.config.as_ref().map(|text| text.replace("127.0.0.1:9644", "127.0.0.1:1"));
        found.listening_ports = [9093, 1].into();
    });
    let work = work.expect("a plan");
    let from = Some("\"127.0.0.1:1\"".to_owned());
    let to = Some("\"127.0.0.1:9644\"".to_owned());
    assert_eq!(work.plan.changes, [Change::Setting { name: "http.bind".to_owned(), from, to }]);
    assert!(work.plan.restart && work.files.len() == 1);
}

#[test]
fn plan_host_names_single_setting_of_listener() {
    let work = plan("1.0.0", |found| {
        found.config = found.config.as_ref().map(|text| text.replace("SASL_SSL", "SSL"));
    });
    let from = Some("\"SSL\"".to_owned());
    let to = Some("\"SASL_SSL\"".to_owned());
    let change = Change::Setting { name: "listeners.0.protocol".to_owned(), from, to };
    assert_eq!(work.expect("a plan").plan.changes, [change]);
}

#[test]
fn plan_host_removes_forgotten_environment_and_corrects_permissions() {
    let work = plan("1.0.0", |found| {
        found.files.insert(files::ENVIRONMENT.to_owned(), FileState::default());
        found.files.get_mut(CONFIG).expect("a config").permissions = "666 root root".to_owned();
    });
    let work = work.expect("a plan");
    let changes = [CONFIG, files::ENVIRONMENT].map(|path| Change::File { path: path.to_owned() });
    assert_eq!(work.plan.changes, changes);
    assert_eq!(work.files[1].content, None);
}

#[test]
fn plan_host_restarts_process_that_is_outdated() {
    let is_restarted = |change: fn(&mut Inspection)| plan("1.0.0", change).expect("a plan").plan.restart;
    assert!(is_restarted(|found| found.service.runs_replaced_program = true));
    assert!(is_restarted(|found| found.service.started = "2025-01-01 00:00:01".to_owned()));
    assert!(!is_restarted(|found| found.service.is_enabled = false));
}

#[test]
fn plan_host_reports_all_problems_at_once() {
    let problems = plan("1.1.0", |found| {
        found.architecture = "aarch64".to_owned();
        found.glibc = Some(GlibcVersion::new(2, 31));
        found.has_systemd = false;
        found.clock_ahead_seconds = -61;
        found.free_bytes_by_folder.clear();
        found.service.has_process = false;
    });
    let problems = problems.expect_err("an unfit host");
    let expected = [
        "does not run systemd",
        "61 s behind",
        "program is for x86_64",
        "needs glibc 2.34, but the machine has 2.31",
        "17 MiB are needed",
        "port 9644 (http.bind) is already in use",
        "port 9093 (listeners.0.bind)",
    ];
    assert_eq!(problems.len(), expected.len(), "{problems:#?}");
    for (problem, expected) in problems.iter().zip(expected) {
        assert!(problem.contains(expected), "{problem}");
    }
}

#[test]
fn version_change_installs_a_package_with_another_build_of_the_same_version() {
    let packaged = Inspection { package_version: Some("1.0.0".to_owned()), ..running() };
    let file = tempfile::NamedTempFile::new().expect("a file");
    for (program, is_other) in [(Payload::simulated("1.0.0"), false), (Payload::script("1.0.0", "rebuilt"), true)] {
        std::fs::write(&file, crate::debian::package(&program).expect("packed")).expect("written");
        let package = Payload::package(file.path()).expect("a package");
        assert_eq!(version_change(&package, &packaged).expect("allowed").is_some(), is_other);
        assert_eq!(keeps_other_build(&program, &packaged), is_other);
    }
}

#[test]
fn version_change_depends_on_how_the_program_came() {
    let package = |version: &str| {
        let mut package = Payload::simulated(version);
        package.kind = PayloadKind::Package { format: PackageFormat::Deb, name: "a.deb".to_owned() };
        package
    };
    let uploaded = running();
    let packaged = Inspection { package_version: Some("1.0.0".to_owned()), ..running() };
    let to = |payload: &Payload, found: &Inspection| match version_change(payload, found) {
        Ok(Some(Change::Version { to, .. })) => to,
        other => format!("{other:?}"),
    };
    assert_eq!(version_change(&Payload::simulated("1.0.0"), &uploaded), Ok(None));
    assert_eq!(version_change(&Payload::simulated("1.0.0"), &packaged), Ok(None));
    assert_eq!(version_change(&package("1.0.0"), &packaged), Ok(None));
    assert_eq!(to(&Payload::simulated("1.1.0"), &uploaded), "1.1.0");
    assert_eq!(to(&package("1.1.0"), &packaged), "1.1.0");
    assert_eq!(to(&package("1.0.0"), &uploaded), "1.0.0 (package)");
    let mut rebuilt = Payload::simulated("1.0.0");
    rebuilt.sha256 = "0123456789".to_owned();
    assert_eq!(to(&rebuilt, &uploaded), "1.0.0 (build 01234567)");
    assert!(to(&Payload::simulated("1.1.0"), &packaged).contains("set `package`"));
    assert!(to(&Payload::simulated("0.9.0"), &uploaded).contains("downgrades are not supported"));
}
