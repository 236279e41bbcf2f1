use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

use tempfile::TempDir;
use tokio::io::AsyncWriteExt;

use super::*;
use crate::definition::FleetDefinition;
use crate::files::{CommonFiles, HostFiles};
use crate::plan::HostState;
use crate::planning::Scope;
use crate::run::Member;
use crate::simulation::run;

#[test]
fn clock_ahead_allows_for_the_round_trip() {
    let (asked_at, answered_at) = (100, 110);
    let seconds_ahead = |host_time| clock_ahead(host_time, asked_at, answered_at);
    assert_eq!(seconds_ahead(asked_at - 1), -1);
    assert_eq!([asked_at, asked_at + 5, answered_at].map(seconds_ahead), [0, 0, 0]);
    assert_eq!(seconds_ahead(answered_at + 2), 2);
}

#[test]
fn timeout_cause_removes_the_prefix() {
    for error in ["Timed out after 5 s: 2 shards move", "Timed out after 1m 30s: 2 shards move", "2 shards move"] {
        assert_eq!(super::timeout_cause(error), "2 shards move");
    }
}

#[test]
fn parse_readiness_returns_reason_of_broker_or_service() {
    let cases = [
        ("active:\n0\n0", Readiness::Ready),
        ("active:ready\n0\n7", Readiness::Ready),
        ("active:the bucket does not answer\n0\n0", Readiness::Waiting("the bucket does not answer".to_owned())),
        ("activating:\n0\n0", Readiness::Waiting("the broker is starting".to_owned())),
        ("activating:\n1\n2", Readiness::Waiting("the broker exited with status 1 and is restarting".to_owned())),
        ("activating:\n1\n5", Readiness::Failed("the broker keeps exiting, last with status 1".to_owned())),
        ("failed:\n64\n0", Readiness::Failed("the broker refuses its configuration".to_owned())),
    ];
    for (text, expected) in cases {
        assert_eq!(parse_readiness(text), expected, "{text}");
    }
}

#[test]
fn parse_log_line_accepts_text_and_bytes() {
    let line = |message: &str| format!("{{\"__REALTIME_TIMESTAMP\":\"5\",\"__CURSOR\":\"s=1\",\"MESSAGE\":{message}}}");
    let expected = LogLine { host_unix_micros: 5, text: "ab".to_owned(), cursor: "s=1".to_owned() };
    assert_eq!(parse_log_line(&line("\"ab\"")), Some(expected.clone()));
    assert_eq!(parse_log_line(&line("[97,98]")), Some(expected));
}

/// Runs scripts on this machine.
pub(super) struct LocalShell(&'static str);

impl LocalShell {
    pub(super) async fn run(
        &self,
        script: &str,
        mut input: impl AsyncRead + Send + Unpin,
    ) -> Result<CommandOutput, SshError> {
        let mut command = tokio::process::Command::new(self.0);
        command.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("a shell");
        let mut stdin = child.stdin.take().expect("standard input");
        let send = async move {
            // A script may end before it has read everything.
            let _ = tokio::io::copy(&mut input, &mut stdin).await;
            drop(stdin);
            std::future::pending().await
        };
        let output = tokio::select! {
            output = child.wait_with_output() => output.expect("a script that ends"),
            () = send => unreachable!("it waits for the script"),
        };
        let status = output.status.code().map(i32::cast_unsigned);
        Ok(CommandOutput { status, stdout: output.stdout, stderr: output.stderr })
    }
}

const FIRST_PORT: &str = "proc/sys/net/ipv4/ip_unprivileged_port_start";

/// A root folder, and tools that act on it instead of this machine.
struct SimulatedSystem {
    folder: TempDir,
    shell: &'static str,
}

impl SimulatedSystem {
    /// Tools without an effect.
    const UNUSED: [&str; 5] = ["apt-get", "chown", "dpkg-query", "systemd-sysusers", "systemd-tmpfiles"];

    fn new(shell: &'static str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        for name in ["usr/bin", "var/cache", "run/systemd/system", "proc/sys/net/ipv4", "tools"] {
            std::fs::create_dir_all(folder.path().join(name)).expect("a folder");
        }
        // The tests use ports that nothing on this machine has.
        std::fs::write(folder.path().join(FIRST_PORT), "0\n").expect("a setting");
        let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/ssh_host/system");
        for name in ["journalctl", "readlink", "stat", "systemctl", "systemd-run"] {
            std::os::unix::fs::symlink(tools.join(name), folder.path().join("tools").join(name)).expect("a tool");
        }
        for name in Self::UNUSED {
            std::os::unix::fs::symlink(tools.join("nothing"), folder.path().join("tools").join(name)).expect("a tool");
        }
        Self { folder, shell }
    }

    fn host(&self) -> SshHost {
        let address = "simulated".parse().expect("an address");
        let host = SshHost::new(address, SshSettings::default(), "file:///a".to_owned(), DEFAULT_DATA.to_owned());
        let root = self.folder.path().display();
        let connection = Arc::new(Connection::Shell(LocalShell(self.shell)));
        let setup = format!("export root={root} PATH={root}/tools:$PATH");
        SshHost { setup, connection: Mutex::new(Some(connection)), ..host }
    }

    fn members(&self, definition: &FleetDefinition) -> BTreeMap<String, Member> {
        let common = CommonFiles { environment: [("KEY".to_owned(), "a b".into())].into(), ..CommonFiles::default() };
        let files = HostFiles::new(definition, "a", &common);
        [("a".to_owned(), Member { name: "a".to_owned(), host: Arc::new(self.host()), files })].into()
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.folder.path().join(path);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        std::fs::write(path, text).expect("a file");
    }

    fn read(&self, path: &str) -> String {
        let path = self.folder.path().join(path);
        std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    /// All files except those of the simulation itself.
    fn files(&self) -> Vec<String> {
        let list = "find . -type f ! -path './tools/*' ! -path './systemd/*' ! -path './proc/*' ! -name lockgate-fleet.lock | sort";
        let output = std::process::Command::new("sh").args(["-c", list]).current_dir(&self.folder).output();
        String::from_utf8(output.expect("a list").stdout).expect("names").lines().map(str::to_owned).collect()
    }
}

fn program(version: &str) -> Payload {
    Payload::script(version, &include_str!("system/lockgate").replace("VERSION", version))
}

fn shells() -> Vec<&'static str> {
    let is_installed = |shell: &&str| std::process::Command::new(shell).args(["-c", "true"]).status().is_ok();
    ["sh", "dash", "bash"].into_iter().filter(is_installed).collect()
}

fn definition(config: &str) -> FleetDefinition {
    toml::from_str(&format!("port = 1\nhttp_port = 2\nhosts.a.address = \"10.0.0.1\"\n[config]\n{config}"))
        .expect("a definition")
}

#[tokio::test]
async fn scripts_install_change_and_stop_a_broker_in_every_shell() {
    for shell in shells() {
        let system = SimulatedSystem::new(shell);
        let first = definition("");
        let members = system.members(&first);
        let plan = run(&members, &first).apply(&program("1.0.0"), Scope::Everything).await.expect("an installation");
        assert_eq!(plan.hosts["a"].state, HostState::New, "{shell}");
        let files = [
            "./etc/lockgate/created",
            "./etc/lockgate/environment",
            "./etc/lockgate/lockgate.toml",
            "./etc/needrestart/conf.d/lockgate.conf",
            "./etc/systemd/system/lockgate.service.d/create-once.conf",
            "./usr/bin/lockgate",
            "./usr/lib/systemd/system/lockgate.service",
            "./usr/lib/sysusers.d/lockgate.conf",
            "./usr/lib/tmpfiles.d/lockgate.conf",
        ];
        assert_eq!(system.files(), files, "{shell}");
        assert_eq!(system.read("etc/lockgate/environment"), "KEY=\"a b\"\n");
        let plan = run(&members, &first).apply(&program("1.0.0"), Scope::Everything).await.expect("a second run");
        assert!(plan.is_empty(), "{shell}: {plan:?}");

        let refused = definition("refused = true");
        let members = system.members(&refused);
        let error = run(&members, &refused).apply(&program("1.1.0"), Scope::Everything).await.expect_err("a typo");
        let expected = "a: /etc/lockgate/lockgate.toml: `refused` is not a setting";
        assert_eq!(error.to_string().replace(&system.folder.path().display().to_string(), ""), expected, "{shell}");
        assert!(system.read("usr/bin/lockgate").contains("1.0.0") && system.read("systemd/InvocationID") == "1\n");

        let changed = definition("default_partitions = 3");
        let members = system.members(&changed);
        let plan = run(&members, &changed).apply(&program("1.1.0"), Scope::Everything).await.expect("an upgrade");
        assert!(plan.hosts["a"].restart && plan.hosts["a"].changes.len() == 2, "{shell}: {plan:?}");
        assert_eq!(system.read("systemd/InvocationID"), "2\n", "{shell}");
        assert!(run(&members, &changed).preview(&program("1.1.0")).await.expect("a plan").is_empty(), "{shell}");
        assert_eq!(run(&members, &changed).status().await["a"].version.as_deref(), Some("1.1.0"));

        run(&members, &changed).restart().await.expect("a restart");
        run(&members, &changed).stop().await.expect("a stop");
        assert_eq!(run(&members, &changed).status().await["a"].state, HostState::Stopped, "{shell}");
        let log = members["a"].host.log(2, None).await.expect("a log");
        assert_eq!(log.iter().map(|line| line.text.as_str()).collect::<Vec<_>>(), ["line one", "line two"]);
    }
}

#[tokio::test]
async fn upgrade_deletes_removed_settings_from_generated_files_and_names_those_in_others() {
    const DROP_IN: &str = "etc/systemd/system/lockgate.service.d/own.conf";
    for shell in shells() {
        let system = SimulatedSystem::new(shell);
        let earlier =
            definition("cluster.journal_wait_ms = 120000\ncluster.shards = 2\ngroups.alert_without_members = false");
        run(&system.members(&earlier), &earlier).apply(&program("0.5.0"), Scope::Everything).await.expect("a broker");
        system.write("etc/lockgate/environment", "KEY=\"a b\"\nLOCKGATE_CLUSTER__ACCEPT_JOURNAL_LOSS=\"false\"\n");
        system.write(DROP_IN, "[Service]\nEnvironment=LOCKGATE_CLUSTER__JOURNAL_WAIT_MS=1000\n");

        let current = definition("cluster.shards = 2");
        let members = system.members(&current);
        let run = run(&members, &current);
        let error = run.apply(&program("0.6.0"), Scope::Version).await.expect_err("the user's own file").to_string();
        let expected = format!("a: /{DROP_IN} sets LOCKGATE_CLUSTER__JOURNAL_WAIT_MS, which no longer exists");
        assert!(error.starts_with(&expected) && error.lines().count() == 1, "{shell}: {error}");
        assert!(system.read("etc/lockgate/lockgate.toml").contains("journal_wait_ms"), "{shell}");

        system.write(DROP_IN, "[Service]\n#Environment=LOCKGATE_CLUSTER__JOURNAL_WAIT_MS=1000\n");
        run.apply(&program("0.6.0"), Scope::Version).await.expect("an upgrade");
        let plan = run.preview(&program("0.6.0")).await.expect("a plan");
        assert!(plan.is_empty(), "{shell}: {plan:?}");
    }
}

#[tokio::test]
async fn inspect_finds_the_marker_in_the_journal_folder_that_the_settings_name() {
    let cases = [
        ("", "", "var/lib/lockgate/journal"),
        ("data = \"/srv/k\\u00e4fka \\\"1\\\"\" # a \"comment\"", "", "srv/käfka \"1\"/journal"),
        ("data = '/srv/a'\njournal_folder='/srv/b'", "", "srv/b"),
        ("journal_folder = '/srv/b'", "LOCKGATE_JOURNAL_FOLDER=\"/srv/c\"", "srv/c"),
        ("data = '/srv/a'", "LOCKGATE_DATA=/srv/d", "srv/d/journal"),
    ];
    for shell in shells() {
        for (config, environment, folder) in cases {
            let system = SimulatedSystem::new(shell);
            system.write("etc/lockgate/lockgate.toml", config);
            system.write("etc/lockgate/environment", environment);
            let has_marker = async || system.host().inspect().await.expect("an inspection").has_needed_journal;
            assert!(!has_marker().await, "{shell}: {folder}");
            system.write(&format!("{folder}/needed"), "");
            assert!(has_marker().await, "{shell}: {folder}");
        }
    }
}

#[tokio::test]
async fn apply_keeps_the_journal_folder_of_a_stopped_broker_with_the_marker() {
    let system = SimulatedSystem::new("sh");
    let first = definition("");
    let members = system.members(&first);
    run(&members, &first).apply(&program("1.0.0"), Scope::Everything).await.expect("a broker");
    run(&members, &first).stop().await.expect("a stop");
    system.write("var/lib/lockgate/journal/needed", "");

    let moved = definition("journal_folder = '/var/lib/lockgate/other'");
    let members = system.members(&moved);
    let error = run(&members, &moved).apply(&program("1.0.0"), Scope::Everything).await.expect_err("it has records");
    assert!(error.to_string().starts_with("a: /var/lib/lockgate/journal may have records"), "{error}");

    let members = system.members(&first);
    run(&members, &first).apply(&program("1.0.0"), Scope::Everything).await.expect("a start");
    let members = system.members(&moved);
    run(&members, &moved).apply(&program("1.0.0"), Scope::Everything).await.expect("the broker is ready");
}

#[tokio::test]
async fn lock_names_other_holder_and_ends_with_it() {
    for shell in shells() {
        let system = SimulatedSystem::new(shell);
        let lock = system.host().lock("alice on laptop").await.expect("a free host");
        let error = system.host().lock("bob on server").await.expect_err("another run").to_string();
        assert!(error.starts_with("is in use by alice on laptop since 20"), "{shell}: {error}");
        drop(lock);
        system.host().lock("bob on server").await.expect("a free host again");
    }
}

#[tokio::test]
async fn upload_that_was_killed_before_its_chmod_becomes_executable() {
    let system = SimulatedSystem::new("sh");
    let payload = program("1.0.0");
    let staged_path = "usr/bin/.lockgate-new";
    system.write(staged_path, str::from_utf8(payload.content()).expect("a script"));

    system.host().upload(&payload, &|_| panic!("it is not sent again")).await.expect("an upload");

    let metadata = std::fs::metadata(system.folder.path().join(staged_path)).expect("the staged program");
    assert_eq!(metadata.permissions().mode() & 0o777, 0o755);
}

#[tokio::test]
async fn upload_that_arrives_damaged_is_refused() {
    let system = SimulatedSystem::new("sh");
    let mut payload = program("1.0.0");
    payload.sha256 = "0".repeat(64);
    let error = system.host().upload(&payload, &|_| ()).await.expect_err("a wrong checksum").to_string();
    assert!(error.contains("is incomplete"), "{error}");
    assert_eq!(system.files(), Vec::<String>::new());
}

#[test]
fn failure_is_not_hidden_by_warnings_of_sudo() {
    let warning = "sudo: unable to resolve host kafka-1: Name or service not known\n";
    let message = |stdout: &str, stderr: &str| {
        let output =
            CommandOutput { status: Some(1), stdout: stdout.into(), stderr: format!("{warning}{stderr}").into() };
        SimulatedSystem::new("sh").host().failure(&script_output(output)).to_string()
    };
    assert_eq!(message("lockgate-output\n", "mv: no space left\n"), "mv: no space left");
    assert_eq!(message("lockgate-output\n", "sudo: unable to send audit message\nlockgate: no bucket\n"), "no bucket");
    assert_eq!(message("lockgate-output\nprinted\n", ""), "printed");
    assert_eq!(message("lockgate-output\n", ""), "a step failed with exit status 1 and no message");
    let refused = message("", "sudo: a password is required\n");
    assert!(
        refused.contains("refuses them (sudo: a password is required)") && refused.contains("NOPASSWD"),
        "{refused}"
    );
    let refused = message("", "sudo: sorry, you must have a tty to run sudo\n");
    assert!(refused.contains("!requiretty") && !refused.contains("NOPASSWD"), "{refused}");
}

#[tokio::test]
async fn report_has_names_of_variables_and_no_line_of_their_values() {
    let system = SimulatedSystem::new("sh");
    let key = "-----BEGIN PRIVATE KEY-----\nMIIEhunter2\nhunter2=inside\nAhunter2==\n-----END PRIVATE KEY-----";
    system.write("etc/lockgate/environment", &format!("KEY=\"{key}\"\nBhunter2==\nOTHER=\"hunter2\"\n"));
    let report: BTreeMap<_, _> =
        system.host().report().await.expect("a report").into_iter().map(|file| (file.name, file.content)).collect();
    assert_eq!(String::from_utf8_lossy(&report["environment-names.txt"]), "KEY\nOTHER\n");
    assert!(report.values().all(|content| !String::from_utf8_lossy(content).contains("hunter2")));
}

#[tokio::test]
async fn inspect_reports_what_restricts_the_service() {
    let system = SimulatedSystem::new("sh");
    system.write(FIRST_PORT, "80\n");
    system.write(
        "etc/systemd/system/lockgate.service.d/own.conf",
        "[Service]\n#User=a\nProtectHome = no\nEnvironment=A=b\n",
    );
    system.write("home/a/file", "");
    let root = system.folder.path();
    std::os::unix::fs::symlink("home/a", root.join("srv")).expect("a link");
    for (folder, mode) in [("home", 0o755), ("home/a", 0o750)] {
        std::fs::set_permissions(root.join(folder), std::fs::Permissions::from_mode(mode)).expect("a folder");
    }
    let host = SshHost { data_folder: "/srv/data".to_owned(), ..system.host() };
    let expected = crate::inspection::SandboxState {
        has_own_unit: false,
        overrides: ["Environment", "ProtectHome"].map(str::to_owned).into(),
        first_unprivileged_port: 80,
        resolved_data_folder: Some("/home/a/data".to_owned()),
        closed_folder: Some("/home/a".to_owned()),
    };
    assert_eq!(host.inspect().await.expect("an inspection").sandbox, expected);
}

#[tokio::test]
async fn probe_tells_listeners_and_closed_ports_apart() {
    let bind = async || tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let greeter = bind().await;
    let silent = bind().await;
    // The socket is bound, so that no other test gets the port.
    let closed = tokio::net::TcpSocket::new_v4().expect("a socket");
    closed.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let ports =
        [("a", greeter.local_addr(), true), ("b", silent.local_addr(), false), ("c", closed.local_addr(), true)];
    let targets = ports.map(|(name, address, sends_greeting)| {
        let port = address.expect("an address").port();
        ProbeTarget { name: name.to_owned(), host: "127.0.0.1".to_owned(), port, sends_greeting }
    });
    let greeting = tokio::spawn(async move {
        while let Ok((mut stream, _)) = greeter.accept().await {
            stream.write_all(b"kafka-1\n").await.expect("a connection");
        }
    });
    for shell in shells() {
        let system = SimulatedSystem::new(shell);
        let results: Vec<_> = system.host().probe(&targets).await.expect("results").into_values().collect();
        let connected = |greeting: &str| ProbeResult::Connected { greeting: greeting.to_owned() };
        assert_eq!(results, [connected("kafka-1"), connected(""), ProbeResult::Refused], "{shell}");
    }
    greeting.abort();
}

#[test]
fn parse_probe_returns_the_reason_without_the_words_of_bash() {
    let failed = |reason: &str| Some(("a".to_owned(), ProbeResult::Failed(reason.to_owned())));
    assert_eq!(parse_probe("a 124 "), failed("timed out after 5 s"));
    assert_eq!(parse_probe("a 1 bash: line 1: kafka: Name or service not known"), failed("name or service not known"));
}

#[tokio::test]
async fn resolve_leaves_out_the_name_of_the_machine_itself() {
    let own = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let system = SimulatedSystem::new("sh");
    system.write("tools/getent", "#!/bin/sh\nprintf '%s\\n' '10.0.0.1 STREAM a' '10.0.0.1 DGRAM' 'fd00::1 STREAM'\n");
    let tool = system.folder.path().join("tools/getent");
    std::fs::set_permissions(tool, std::fs::Permissions::from_mode(0o755)).expect("a tool");
    let found = system.host().resolve(&[&own, "kafka.example"]).await.expect("addresses");
    let addresses = ["10.0.0.1", "fd00::1"].map(|address| address.parse().expect("an address"));
    assert_eq!(found, BTreeMap::from([("kafka.example".to_owned(), addresses.to_vec())]));
}
