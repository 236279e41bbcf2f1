//! The broker's packages, checked with dpkg, rpm and systemd.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use lockgate_harness::command::stdout_of;
use lockgate_harness::packages::{self, Packages};
use lockgate_interfaces::check;

/// The files in which a broker's machine may have secrets, also after an interrupted run of Ansible or `lockgate fleet`.
const SECRETS: [&str; 9] = [
    "etc/lockgate/environment",
    "etc/lockgate/environment.new",
    "etc/lockgate/files/broker.key",
    "etc/lockgate/lockgate-scheduled-copy.env",
    "etc/lockgate/secrets/.ansible_tmp",
    "etc/lockgate/secrets/broker.keytab",
    "etc/lockgate/secrets/metrics.token",
    "run/lockgate-check/environment",
    "run/lockgate-fleet/environment",
];
const OTHER_FILES: [&str; 3] = ["etc/lockgate/created", "run/lockgate/journal", "var/lib/lockgate/journal/needed"];

/// Writes the output of a program to a file.
fn output_for_file(program: &str, args: &[&str], file: &Path) -> Result<String> {
    stdout_of(Command::new(program).args(args).arg(file))
}

#[test]
fn packages_contain_service_with_safe_systemd_score() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Packages { deb, rpm } = packages::build(folder.path())?;
    let tree = folder.path().join("tree");
    stdout_of(Command::new("dpkg-deb").arg("--extract").arg(&deb).arg(&tree))?;

    let listed = output_for_file("rpm", &["--query", "--package", "--list"], &rpm)?;
    for name in [
        "usr/bin/lockgate",
        "usr/lib/systemd/system/lockgate.service",
        "usr/share/lockgate/monitoring/lockgate.rules.yml",
        "usr/share/lockgate/monitoring/dashboards/lockgate-cluster.json",
        "usr/share/man/man1/lockgate-topic-create.1.gz",
        "usr/share/bash-completion/completions/lockgate",
    ] {
        ensure!(tree.join(name).is_file(), "the deb has no {name}");
        ensure!(listed.lines().any(|line| line.trim_start_matches('/') == name), "the rpm has no {name}: {listed}");
    }

    let configs = output_for_file("rpm", &["--query", "--package", "--configfiles"], &rpm)?;
    ensure!(configs.contains("/etc/lockgate/lockgate.toml"), "an upgrade would overwrite the config");
    ensure!(
        output_for_file("dpkg-deb", &["--info"], &deb)?.contains("conffiles"),
        "an upgrade would overwrite the config"
    );

    output_for_file(
        &tree.join("usr/bin/lockgate").display().to_string(),
        &["check-config"],
        &tree.join("etc/lockgate/lockgate.toml"),
    )?;
    // With these, a program that is built on Ubuntu 24.04 would need its glibc 2.39.
    let imported = output_for_file("nm", &["--dynamic", "--undefined-only"], &tree.join("usr/bin/lockgate"))?;
    ensure!(imported.contains("posix_spawnp") && !imported.contains("pidfd_"), "{imported}");

    let unit = tree.join("usr/lib/systemd/system/lockgate.service");
    // The threshold is ten times the exposure that systemd still rates as OK.
    output_for_file("systemd-analyze", &["security", "--offline=yes", "--threshold=20", "--no-pager"], &unit)?;

    let deb_script = stdout_of(Command::new("dpkg-deb").arg("--info").arg(&deb).arg("preinst"))?;
    refuses_upgrade_with_removed_settings(&deb_script, "install", "upgrade")?;
    let rpm_script = output_for_file("rpm", &["--query", "--queryformat", "%{PREIN}", "--package"], &rpm)?;
    refuses_upgrade_with_removed_settings(&rpm_script, "1", "2")?;

    let deb_script = stdout_of(Command::new("dpkg-deb").arg("--info").arg(&deb).arg("postrm"))?;
    let rpm_script = output_for_file("rpm", &["--query", "--queryformat", "%{POSTUN}", "--package"], &rpm)?;
    for (script, action) in [(&deb_script, "remove"), (&deb_script, "upgrade"), (&rpm_script, "1")] {
        assert_eq!(files_left_by(script, action)?, [SECRETS.as_slice(), &OTHER_FILES].concat(), "{action}");
    }
    for (script, action) in [(&deb_script, "purge"), (&rpm_script, "0")] {
        assert_eq!(files_left_by(script, action)?, OTHER_FILES, "{action}");
    }

    let packed = output_for_file("dpkg-deb", &["--contents"], &deb)?;
    let packed = packed.lines().filter_map(|line| Some(line.split_whitespace().nth(5)?.trim_start_matches('.')));
    let mut found = vec![];
    for (package, files) in [("deb", packed.collect::<Vec<_>>()), ("rpm", listed.lines().collect())] {
        // Manual pages depend on the commands, and modules have their own files. Both are in other lists.
        let elsewhere = ["/usr/share/man/", "/usr/share/lockgate/terraform/"];
        let files = files
            .into_iter()
            .filter(|file| !file.ends_with('/') && !elsewhere.iter().any(|folder| file.starts_with(folder)));
        found.extend(files.map(|file| format!("{package} {file}")));
    }

    let users = std::fs::read_to_string(tree.join("usr/lib/sysusers.d/lockgate.conf"))?;
    found.extend(users.lines().map(|line| format!("user {}", line.split_whitespace().nth(1).unwrap_or_default())));
    let names = ["ExecStart=", "EnvironmentFile=", "User=", "Group=", "StateDirectory="];
    let unit = std::fs::read_to_string(unit)?;
    let settings = unit.lines().filter(|line| names.iter().any(|name| line.starts_with(name)));
    found.extend(settings.map(|line| format!("lockgate.service {line}")));
    check("packages", found);
    Ok(())
}

#[test]
fn removal_of_a_broker_takes_the_same_secrets_as_a_purge() -> Result<()> {
    let script = include_str!("../../../../ansible/roles/broker/files/remove_secrets.sh");
    assert_eq!(files_left_by(script, "")?, OTHER_FILES);
    Ok(())
}

/// Runs a script on a root folder with [`SECRETS`] and [`OTHER_FILES`].
fn files_left_by(script: &str, action: &str) -> Result<Vec<&'static str>> {
    let root = tempfile::tempdir()?;
    let mut files = [SECRETS.as_slice(), &OTHER_FILES].concat();
    for file in &files {
        let path = root.path().join(file);
        std::fs::create_dir_all(path.parent().context("a folder")?)?;
        std::fs::write(path, "")?;
    }

    let mut shell = Command::new("sh");
    stdout_of(shell.args(["-c", script, "-", action]).env("DPKG_ROOT", root.path()).env("root", root.path()))?;
    files.retain(|file| root.path().join(file).exists());
    Ok(files)
}

/// Runs a package's first script on a root folder, with the arguments that its package manager passes.
fn refuses_upgrade_with_removed_settings(script: &str, install: &str, upgrade: &str) -> Result<()> {
    let cases = [
        ("etc/lockgate/lockgate.toml", "cluster.journal_wait_ms = 120000", "journal_wait_ms"),
        ("etc/lockgate/lockgate.toml", "cluster = { 'accept_journal_loss'=false }", "accept_journal_loss"),
        ("etc/lockgate/lockgate.toml", "groups.alert_without_members = false", "alert_without_members"),
        ("etc/lockgate/environment", "LOCKGATE_CLUSTER__JOURNAL_WAIT_MS=1000", "LOCKGATE_CLUSTER__JOURNAL_WAIT_MS"),
        (
            "etc/systemd/system/lockgate.service.d/own.conf",
            "Environment=LOCKGATE_CLUSTER__ACCEPT_JOURNAL_LOSS=false",
            "LOCKGATE_CLUSTER__ACCEPT_JOURNAL_LOSS",
        ),
    ];
    for (file, line, name) in cases {
        let root = tempfile::tempdir()?;
        let path = root.path().join(file);
        std::fs::create_dir_all(path.parent().context("a folder")?)?;
        let run =
            |action| stdout_of(Command::new("sh").args(["-c", script, "-", action]).env("DPKG_ROOT", root.path()));

        std::fs::write(&path, format!("# {line}\n"))?;
        run(upgrade)?;

        std::fs::write(&path, format!("{line}\n"))?;
        run(install)?;
        let refusal = run(upgrade).expect_err(line).to_string();
        ensure!(refusal.contains(&format!("/{file} sets {name}, which no longer exists. Remove it")), "{refusal}");
    }
    Ok(())
}
