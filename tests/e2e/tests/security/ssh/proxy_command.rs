//! Hosts behind a `ProxyCommand`.

use std::path::Path;

use lockgate_harness::arguments::ExitsWith;
use lockgate_harness::broker::binary;
use lockgate_harness::fleet_file::FleetFile;
use rustix::process::test_kill_process;
use serde_json::Value;

use super::*;

/// Time limit for a process to start or end, on a loaded machine.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(20);

/// A name that only the proxy knows.
fn instance(sshd: &Sshd) -> Result<SshAddress> {
    fs::write(sshd.known_hosts_file(), format!("i-0abc {}", sshd.host_key()?))?;
    "i-0abc".parse().map_err(anyhow::Error::msg)
}

/// The process that has written its id to the fixture's file `pid`.
fn proxy_process(sshd: &Sshd) -> Result<Pid> {
    until(PROCESS_TIMEOUT, "the proxy's start", || {
        Pid::from_raw(fs::read_to_string(sshd.file("pid")).ok()?.trim().parse().ok()?)
    })
}

#[tokio::test]
async fn proxy_gets_its_tokens_and_ends_with_the_connection() -> Result<()> {
    let sshd = Sshd::start()?;
    // This proxy keeps running after the end of its input, and ignores SIGHUP.
    let script = "trap '' HUP; cd \"${0%/*}\"; echo $$ >pid; printf '%s|' \"$@\" >arguments; echo Starting session; echo note >&2\n\
                  /usr/sbin/sshd -i -f sshd_config -E log; exec sleep 60";
    fs::write(sshd.file("proxy"), script)?;
    instance(&sshd)?;
    let settings = configured(&sshd, "HostName i-0abc\nProxyCommand sh DIR/proxy %r@%h 'port = %p' \"%n\" 5%%")?;

    let session = SshSession::connect(&"db".parse().map_err(anyhow::Error::msg)?, &settings).await?;
    let data = vec![7; 1 << 20];
    ensure!(session.run("cat", &data[..]).await?.stdout == data && session.host_name().is_none());
    let arguments = fs::read_to_string(sshd.file("arguments"))?;
    ensure!(arguments == format!("{}@i-0abc|port = 22|db|5%|", sshd.user()), "{arguments}");

    let proxy = proxy_process(&sshd)?;
    ensure!(test_kill_process(proxy).is_ok());
    drop(session);
    tokio::task::spawn_blocking(move || until(PROCESS_TIMEOUT, "the proxy's end", || test_kill_process(proxy).err()))
        .await??;

    // Jump hosts in the settings replace the `ProxyCommand`, even if their list is empty.
    let settings = SshSettings {
        jump_hosts: Some(Vec::new()),
        host_key: HostKeyPolicy::First,
        ..configured(&sshd, "ProxyCommand false")?
    };
    ensure!(SshSession::connect(&address(&sshd), &settings).await?.host_name() == Some("127.0.0.1"));
    Ok(())
}

#[test]
fn proxy_ends_when_the_program_is_killed() -> Result<()> {
    let sshd = Sshd::start()?;
    let script = "cd \"${0%/*}\"; trap 'touch ended; exit' HUP; echo $$ >pid; for n in $(seq 300); do sleep 0.1; done";
    fs::write(sshd.file("proxy"), script)?;

    let mut command = Command::new(binary("lockgate")?);
    command.env("PATH", sshd.path_with_config("ProxyCommand sh DIR/proxy")?);
    let mut program =
        command.args(["--ssh", &sshd.address(), "--bootstrap-servers", "127.0.0.1:1", "topic", "list"]).spawn()?;
    let started = proxy_process(&sshd);
    // Gives the program time to begin watching the proxy that it has just started.
    std::thread::sleep(Duration::from_millis(500));

    program.kill()?;
    program.wait()?;
    started?;
    until(PROCESS_TIMEOUT, "the proxy's end", || sshd.file("ended").exists().then_some(()))
}

#[tokio::test]
async fn error_of_a_proxy_has_its_messages_but_not_its_command() -> Result<()> {
    let sshd = Sshd::start()?;
    for (lines, expected, is_transient) in [
        (
            "ProxyCommand sh -c 'seq 9999 >&2; echo Token expired >&2; exit 254' hunter2",
            ["(exit status 254)", "9999 Token expired"],
            true,
        ),
        ("ProxyCommand DIR/missing hunter2", ["(exit status 127)", "missing"], false),
        (
            "ConnectTimeout 1\nProxyCommand sh -c 'echo Log in >&2; exec sleep 60' hunter2",
            ["timed out after 1 s", "Log in"],
            true,
        ),
        ("ProxyUseFdpass yes\nProxyCommand sh -c 'echo refused >&2' hunter2", ["returned no socket", "refused"], true),
        ("ProxyCommand true %y hunter2", ["ProxyCommand", "%y is not a known token"], false),
    ] {
        let error = refusal(&sshd, &configured(&sshd, lines)?).await?;
        let text = error.to_string();
        ensure!(expected.iter().all(|part| text.contains(part)) && error.is_transient() == is_transient, "{error:?}");
        ensure!(!text.contains("hunter2") && text.len() < 3_000, "{text}");
    }
    Ok(())
}

#[tokio::test]
async fn proxy_may_return_a_socket_and_lead_to_a_jump_host() -> Result<()> {
    let sshd = Sshd::start()?;
    let script = format!(
        "import socket\nconnection = socket.create_connection(('127.0.0.1', {}))\n\
         socket.send_fds(socket.socket(fileno=1), [b'x'], [connection.fileno()])",
        sshd.port()
    );
    fs::write(sshd.file("proxy.py"), script)?;
    instance(&sshd)?;
    let config = "Host i-0abc\nProxyUseFdpass yes\nProxyCommand python3 DIR/proxy.py\nHost 127.0.0.1\nHostKeyAlias i-0abc\nProxyJump %r@i-0abc";
    let session = SshSession::connect(&address(&sshd), &configured(&sshd, config)?).await?;
    ensure!(session.run("echo here", tokio::io::empty()).await? == output(ExitsWith(0), "here\n", ""));
    ensure!(sshd.tunnels() == [format!("127.0.0.1:{}", sshd.port())], "{:?}", sshd.tunnels());
    Ok(())
}

#[test]
fn fleet_inspects_a_host_behind_a_proxy_with_tcsh_and_one_session() -> Result<()> {
    if Path::new("/run/systemd/system").exists() {
        println!("SKIPPED: this machine runs systemd, so a broker could be installed");
        return Ok(());
    }
    // The commands run in tcsh, as they would with that login shell, but the account is not changed.
    let sshd = Sshd::configured("MaxSessions 1\nForceCommand exec tcsh -c \"$SSH_ORIGINAL_COMMAND\"")?;
    let folder = tempfile::tempdir()?;
    let fleet =
        FleetFile::with_text(folder.path(), &format!("[hosts.{}]\nadvertised = \"10.0.0.1\"\n", instance(&sshd)?))?;
    let output =
        fleet.command(&["status", "--json"]).env("PATH", sshd.path_with_config(Sshd::PROXY_COMMAND)?).output()?;
    let status: Value = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
    ensure!(status["hosts"]["i-0abc"]["state"] == "new", "{status}");
    Ok(())
}
