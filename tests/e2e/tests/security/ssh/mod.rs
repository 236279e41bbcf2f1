//! SSH connections to OpenSSH's own server.

mod config;
mod proxy_command;

use std::fs;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_harness::arguments::ExitsWith;
use lockgate_harness::command::stdout_of;
use lockgate_harness::sshd::{CLIENT_KEY, Sshd};
use lockgate_harness::until;
use lockgate_ssh::{CommandOutput, HostKeyPolicy, Secret, SshAddress, SshError, SshSession, SshSettings};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

fn address(sshd: &Sshd) -> SshAddress {
    sshd.address().parse().expect("an address")
}

/// Settings that work, independent of the user's own config.
fn settings(sshd: &Sshd) -> SshSettings {
    SshSettings {
        private_key_file: Some(sshd.private_key_file()),
        known_hosts_file: Some(sshd.known_hosts_file()),
        config_file: Some("none".into()),
        ..SshSettings::default()
    }
}

async fn connect(sshd: &Sshd) -> Result<SshSession> {
    Ok(SshSession::connect(&address(sshd), &settings(sshd)).await?)
}

/// The error of a connection that has to fail.
async fn refusal(sshd: &Sshd, settings: &SshSettings) -> Result<SshError> {
    SshSession::connect(&address(sshd), settings).await.err().context("the connection was made")
}

fn output(ExitsWith(status): ExitsWith<u32>, stdout: &str, stderr: &str) -> CommandOutput {
    CommandOutput { status: Some(status), stdout: stdout.into(), stderr: stderr.into() }
}

#[tokio::test]
async fn command_gets_input_and_returns_output_and_status() -> Result<()> {
    let sshd = Sshd::start()?;
    let session = connect(&sshd).await?;
    ensure!(session.host_key() == sshd.host_key()?);
    let found = session.run("cat; echo oops >&2; exit 3", &b"some input"[..]).await?;
    ensure!(found == output(ExitsWith(3), "some input", "oops\n"), "{found:?}");
    let found = session.run("kill -9 $$", tokio::io::empty()).await?;
    ensure!(found.status.is_none(), "{found:?}");
    // The input is larger than any buffer on the way, and the command reads none of it.
    let found = session.run("true", tokio::io::repeat(7).take(64 << 20)).await?;
    ensure!(found == output(ExitsWith(0), "", ""), "{found:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tunnel_carries_data_both_ways_and_ends_with_its_target() -> Result<()> {
    let sshd = Sshd::start()?;
    let session = connect(&sshd).await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();

    let echo = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await?;
        let (mut reader, mut writer) = stream.split();
        tokio::io::copy(&mut reader, &mut writer).await
    });

    let mut tunnel = session.open_tcp("localhost", port).await?;
    let data: Vec<u8> = (0..5_000_000_u32).map(|n| ((n * 31) >> 3) as u8).collect();
    let (mut reader, mut writer) = tokio::io::split(&mut tunnel);
    let sent = data.clone();
    let mut received = Vec::new();
    let writing = async {
        writer.write_all(&sent).await?;
        writer.shutdown().await
    };
    let (written, read) = tokio::join!(writing, reader.read_to_end(&mut received));
    written?;
    read?;

    ensure!(received == data);
    ensure!(echo.await?? == data.len() as u64);
    ensure!(sshd.tunnels() == [format!("localhost:{port}")], "{:?}", sshd.tunnels());

    let error = session.open_tcp("localhost", 1).await.err().context("nothing listens there")?;
    ensure!(matches!(error, SshError::TargetUnreachable(_)), "{error}");
    Ok(())
}

#[tokio::test]
async fn unknown_host_is_refused_with_the_line_to_add() -> Result<()> {
    let sshd = Sshd::start()?;
    fs::write(sshd.known_hosts_file(), "")?;
    let error = refusal(&sshd, &settings(&sshd)).await?;
    let line = format!("[127.0.0.1]:{} {}", sshd.port(), sshd.host_key()?);
    ensure!(matches!(&error, SshError::HostKey(message) if message.ends_with(&line)), "{error}");

    fs::write(sshd.known_hosts_file(), line)?;
    connect(&sshd).await?;

    let any = SshSettings { host_key: HostKeyPolicy::First, known_hosts_file: None, ..settings(&sshd) };
    let session = SshSession::connect(&address(&sshd), &any).await?;
    let pinned = HostKeyPolicy::Exactly(session.host_key().to_owned());
    SshSession::connect(&address(&sshd), &SshSettings { host_key: pinned, ..any }).await?;
    Ok(())
}

#[tokio::test]
async fn lost_connection_ends_commands_and_tunnels() -> Result<()> {
    let sshd = Sshd::start()?;
    let session = connect(&sshd).await?;

    let (input, _open) = tokio::io::duplex(1);
    let command = session.run("cat", input);
    let cut = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        sshd.cut();
    };

    let (ended, ()) = tokio::join!(command, cut);
    let error = ended.err().context("the command ended by itself")?;
    ensure!(matches!(error, SshError::Disconnected(_)) && session.is_closed(), "{error}");
    Ok(())
}

#[tokio::test]
async fn dropped_command_and_session_end_on_the_host() -> Result<()> {
    let sshd = Sshd::start()?;
    let session = connect(&sshd).await?;

    let ended = sshd.file("ended");
    let command = format!("cat >/dev/null; touch {}", ended.display());
    let (input, _open) = tokio::io::duplex(1);
    ensure!(tokio::time::timeout(Duration::from_secs(1), session.run(&command, input)).await.is_err());
    let timeout = Duration::from_secs(10);
    tokio::task::spawn_blocking(move || until(timeout, "the command's end", || ended.exists().then_some(()))).await??;
    ensure!(sshd.open_connections() == 1);

    drop(session);
    let closed = move || until(timeout, "the connection's end", || (sshd.open_connections() == 0).then_some(()));
    tokio::task::spawn_blocking(closed).await?
}

#[tokio::test]
async fn key_of_each_kind_and_format_logs_in() -> Result<()> {
    let sshd = Sshd::start()?;
    let passphrase = Some(Secret::new("open sesame"));
    for (kind, format) in [
        ("ed25519", "RFC4716"),
        ("ecdsa", "PEM"),
        ("ecdsa", "PKCS8"),
        ("rsa", "RFC4716"),
        ("rsa", "PEM"),
        ("rsa", "PKCS8"),
    ] {
        for passphrase in [&None, &passphrase] {
            let secret = passphrase.as_ref().map_or("", Secret::expose);
            // OpenSSL's old format is encrypted in many ways, of which only that of RSA keys is supported.
            if (kind, format) == ("ecdsa", "PEM") && !secret.is_empty() {
                continue;
            }
            let name = format!("{kind}-{format}-{}", secret.len());
            let public = sshd.make_key(&name, kind)?;
            stdout_of(
                Command::new("ssh-keygen").args(["-q", "-p", "-m", format, "-N", secret, "-f"]).arg(sshd.file(&name)),
            )?;
            fs::write(sshd.file("authorized_keys"), public)?;

            let file = SshSettings {
                private_key_file: Some(sshd.file(&name)),
                passphrase: passphrase.clone(),
                ..settings(&sshd)
            };
            SshSession::connect(&address(&sshd), &file).await.with_context(|| name.clone())?;

            let text = Secret::new(fs::read_to_string(sshd.file(&name))?.replace('\n', "\\n"));
            let text = SshSettings { private_key_file: None, private_key: Some(text), ..file };
            SshSession::connect(&address(&sshd), &text).await.with_context(|| name)?;
        }
    }
    Ok(())
}

#[tokio::test]
async fn refused_login_lists_keys_and_methods_but_no_secret() -> Result<()> {
    let sshd = Sshd::configured("PasswordAuthentication yes")?;
    sshd.make_key("other", "ed25519")?;
    let other = SshSettings { private_key_file: Some(sshd.file("other")), ..settings(&sshd) };
    let error = refusal(&sshd, &other).await?;
    let text = error.to_string();
    ensure!(matches!(error, SshError::Login(_)), "{text}");
    for part in
        [sshd.file("other").display().to_string(), "(SHA256:".to_owned(), "accepts: publickey, password".to_owned()]
    {
        ensure!(text.contains(&part), "{text}");
    }

    stdout_of(Command::new("ssh-keygen").args(["-q", "-p", "-N", "open sesame", "-f"]).arg(sshd.file("other")))?;
    let error = refusal(&sshd, &other).await?;
    ensure!(matches!(&error, SshError::Settings(text) if text.contains("set its passphrase")), "{error}");

    let wrong = SshSettings { passphrase: Some(Secret::new("hunter2")), ..other };
    let error = refusal(&sshd, &wrong).await?.to_string();
    ensure!(error.contains("the passphrase is wrong") && !error.contains("hunter2"), "{error}");
    Ok(())
}

/// An SSH agent with a key that exists nowhere else.
struct Agent(Child);

impl Agent {
    fn start(sshd: &Sshd, key: &str) -> Result<Self> {
        let socket = sshd.file("agent");
        let agent = Self(Command::new("ssh-agent").arg("-D").arg("-a").arg(&socket).stdout(Stdio::null()).spawn()?);
        until(Duration::from_secs(60), "the agent answers", || UnixStream::connect(&socket).ok())?;
        stdout_of(Command::new("ssh-add").arg("-q").arg(sshd.file(key)).env("SSH_AUTH_SOCK", &socket))?;
        fs::remove_file(sshd.file(key))?;
        Ok(agent)
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Settings that leave everything to an SSH config, in which `DIR` stands for the fixture's folder.
fn configured(sshd: &Sshd, config: &str) -> Result<SshSettings> {
    let file = sshd.file("config");
    let defaults = "Host *\nIdentityAgent none\nIdentityFile DIR/client\nUserKnownHostsFile DIR/known_hosts\nGlobalKnownHostsFile none\n";
    let folder = file.parent().context("a folder")?.display().to_string();
    fs::write(&file, format!("{config}\n{defaults}").replace("DIR", &folder))?;
    Ok(SshSettings { config_file: Some(file), ..SshSettings::default() })
}

#[tokio::test]
async fn key_of_the_agent_logs_in() -> Result<()> {
    let sshd = Sshd::start()?;
    let _agent = Agent::start(&sshd, CLIENT_KEY)?;
    SshSession::connect(&address(&sshd), &configured(&sshd, "IdentityAgent DIR/agent")?).await?;

    let error = refusal(&sshd, &configured(&sshd, "")?).await?;
    ensure!(error.to_string().contains("no key to try"), "{error}");

    // The public key is enough to choose one of the agent's, and another one excludes it.
    let only = "IdentitiesOnly yes\nIdentityAgent DIR/agent";
    SshSession::connect(&address(&sshd), &configured(&sshd, only)?).await?;

    sshd.make_key("other", "ed25519")?;
    fs::remove_file(sshd.file("client.pub"))?;
    let error = refusal(&sshd, &configured(&sshd, &format!("{only}\nIdentityFile DIR/other"))?).await?.to_string();
    ensure!(error.contains("other (SHA256:") && !error.contains("of the agent"), "{error}");
    Ok(())
}

/// Has the fixture's `authority` sign a user's key, for ever unless the options say otherwise.
fn certify(sshd: &Sshd, key: &str, options: &[&str]) -> Result<()> {
    let mut command = Command::new("ssh-keygen");
    command.args(["-q", "-I", "test", "-n", sshd.user()]).args(options).arg("-s").arg(sshd.file("authority"));
    stdout_of(command.arg(sshd.file(&format!("{key}.pub")))).map(drop)
}

#[tokio::test]
async fn certificate_in_a_file_logs_in_with_its_key_in_the_agent() -> Result<()> {
    for kind in ["ed25519", "rsa"] {
        let sshd = Sshd::configured("TrustedUserCAKeys DIR/authority.pub")?;
        sshd.make_key("authority", "ed25519")?;
        sshd.make_key("user", kind)?;
        let key = Secret::new(fs::read_to_string(sshd.file("user"))?);

        // The agent gets the key before there is a certificate, which `ssh-add` would add too.
        let _agent = Agent::start(&sshd, "user")?;
        fs::write(sshd.file("authorized_keys"), "")?;
        certify(&sshd, "user", &["-V", "-2d:-1d"])?;
        fs::rename(sshd.file("user-cert.pub"), sshd.file("old"))?;
        certify(&sshd, "user", &[])?;

        let with_agent = |lines: &str| configured(&sshd, &format!("IdentityAgent DIR/agent\n{lines}"));
        for lines in [
            "CertificateFile DIR/old\nCertificateFile DIR/user-cert.pub",
            "IdentityFile DIR/user\nIdentitiesOnly yes",
            "IdentityFile DIR/user-cert.pub\nIdentitiesOnly yes",
        ] {
            SshSession::connect(&address(&sshd), &with_agent(lines)?).await.context(lines)?;
        }

        let error =
            refusal(&sshd, &with_agent("CertificateFile DIR/old\nCertificateFile DIR/user.pub")?).await?.to_string();
        ensure!(error.contains("old (expired)") && error.contains("user.pub is not a valid certificate"), "{error}");

        let without_agent = configured(&sshd, "CertificateFile DIR/user-cert.pub")?;
        let error = refusal(&sshd, &without_agent).await?.to_string();
        ensure!(error.contains("user-cert.pub has no usable private key"), "{error}");
        SshSession::connect(&address(&sshd), &SshSettings { private_key: Some(key), ..without_agent }).await?;
    }
    Ok(())
}

#[tokio::test]
async fn certificates_prove_host_and_user() -> Result<()> {
    let sshd = Sshd::configured("HostCertificate DIR/host-cert.pub\nTrustedUserCAKeys DIR/authority.pub")?;
    let authority = sshd.make_key("authority", "ed25519")?;
    let sign = |kind: &[&str], name: &str| {
        let mut command = Command::new("ssh-keygen");
        command.args(["-q", "-I", "test", "-V", "-1d:+1d"]).args(kind).arg("-s").arg(sshd.file("authority"));
        stdout_of(command.arg(sshd.file(name)))
    };

    sign(&["-h", "-n", "127.0.0.1"], "host.pub")?;
    sign(&["-n", sshd.user()], "client.pub")?;
    fs::write(sshd.file("authorized_keys"), "")?;
    fs::write(sshd.known_hosts_file(), format!("@cert-authority [127.0.0.1]:* {authority}"))?;
    let session = connect(&sshd).await?;
    ensure!(session.host_key() == sshd.host_key()?);

    sign(&["-h", "-n", "db.example.com"], "host.pub")?;
    let error = refusal(&sshd, &settings(&sshd)).await?;
    ensure!(matches!(&error, SshError::HostKey(text) if text.contains("it is for db.example.com")), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_share_one_connection_to_jump_host() -> Result<()> {
    let jump = Sshd::start()?;
    let target = Sshd::start()?;
    fs::copy(jump.private_key_file(), target.private_key_file())?;
    fs::copy(jump.file("authorized_keys"), target.file("authorized_keys"))?;
    let known = fs::read_to_string(jump.known_hosts_file())? + &fs::read_to_string(target.known_hosts_file())?;
    fs::write(target.known_hosts_file(), &known)?;

    let config = format!(
        "Host db*\nHostName 127.0.0.1\nPort {}\nProxyJump bastion\nHost bastion\nHostName 127.0.0.1\nPort {}\n",
        target.port(),
        jump.port()
    );
    let settings = configured(&target, &config)?;

    let sessions = (0..30).map(|n| {
        let address = format!("db{n}").parse::<SshAddress>();
        let settings = settings.clone();
        tokio::spawn(async move {
            let session = SshSession::connect(&address.map_err(SshError::Other)?, &settings).await?;
            session.run("echo here", tokio::io::empty()).await
        })
    });
    for session in sessions.collect::<Vec<_>>() {
        let found = session.await??;
        ensure!(found == output(ExitsWith(0), "here\n", ""), "{found:?}");
    }
    ensure!((jump.connections(), target.connections()) == (1, 30), "{} {}", jump.connections(), target.connections());

    // A jump host that the settings name is used too, and its host key is checked.
    let named = SshSettings { jump_hosts: Some(vec![address(&jump)]), ..self::settings(&target) };
    SshSession::connect(&address(&target), &named).await?;
    fs::write(target.known_hosts_file(), known.lines().last().context("a line")?)?;
    let error = refusal(&target, &SshSettings { host_key: HostKeyPolicy::First, ..named }).await?;
    ensure!(matches!(&error, SshError::HostKey(text) if text.contains(&jump.address())), "{error}");
    let error = refusal(&target, &configured(&target, "Host *\nProxyJump 127.0.0.1:1")?).await?;
    ensure!(matches!(&error, SshError::Settings(text) if text.contains("loop")), "{error}");
    Ok(())
}

#[tokio::test]
async fn new_host_key_is_added_if_the_config_says_accept_new() -> Result<()> {
    let sshd = Sshd::start()?;
    fs::remove_file(sshd.known_hosts_file())?;
    SshSession::connect(&address(&sshd), &configured(&sshd, "StrictHostKeyChecking accept-new")?).await?;
    SshSession::connect(&address(&sshd), &configured(&sshd, "")?).await?;
    Ok(())
}

#[tokio::test]
async fn server_that_forbids_forwarding_is_named() -> Result<()> {
    let sshd = Sshd::configured("AllowTcpForwarding no")?;
    let error = connect(&sshd).await?.open_tcp("localhost", sshd.port()).await.err().context("forwarded")?;
    ensure!(matches!(&error, SshError::ForwardingRefused(text) if text.contains("AllowTcpForwarding")), "{error}");
    Ok(())
}

#[tokio::test]
async fn server_that_allows_few_algorithms_is_usable() -> Result<()> {
    // These algorithms remain on a server that allows only approved ones.
    let sshd = Sshd::configured(
        "KexAlgorithms ecdh-sha2-nistp384\nCiphers aes128-gcm@openssh.com\nHostKey DIR/rsa\nHostKeyAlgorithms rsa-sha2-256",
    )?;
    sshd.make_key("rsa", "rsa")?;
    let any = SshSettings { host_key: HostKeyPolicy::First, ..settings(&sshd) };
    let session = SshSession::connect(&address(&sshd), &any).await?;
    ensure!(
        session.host_key().starts_with("ssh-rsa ")
            && fs::read_to_string(sshd.file("rsa.pub"))?.starts_with(session.host_key())
    );
    Ok(())
}

#[tokio::test]
async fn more_commands_than_the_server_allows_wait_for_each_other() -> Result<()> {
    for most in [2, 10] {
        let sshd = Sshd::configured(&format!("MaxSessions {most}"))?;
        let session = Arc::new(connect(&sshd).await?);
        let commands = (0..25).map(|n| {
            let session = session.clone();
            tokio::spawn(async move { session.run(&format!("sleep 0.05; echo {n}"), tokio::io::empty()).await })
        });
        for (n, command) in commands.collect::<Vec<_>>().into_iter().enumerate() {
            ensure!(command.await?? == output(ExitsWith(0), &format!("{n}\n"), ""));
        }
    }
    Ok(())
}

/// One command keeps running while the others run, like the command that holds the lock of `lockgate fleet`.
#[tokio::test]
async fn server_with_one_session_for_each_connection_gets_a_second_connection() -> Result<()> {
    let sshd = Sshd::configured("MaxSessions 1")?;
    let session = connect(&sshd).await?;
    for _ in 0..3 {
        ensure!(session.run("echo alone", tokio::io::empty()).await? == output(ExitsWith(0), "alone\n", ""));
    }
    ensure!(sshd.connections() == 1, "{} connections", sshd.connections());

    let (input, mut signs) = tokio::io::duplex(1);
    let others = async {
        signs.write_all(b"..").await?;
        for _ in 0..3 {
            ensure!(session.run("echo beside", tokio::io::empty()).await? == output(ExitsWith(0), "beside\n", ""));
        }
        ensure!(sshd.connections() == 2 && !session.is_closed(), "{} connections", sshd.connections());
        // Kills the server's process of the second connection.
        ensure!(session.run("kill -9 $PPID", tokio::io::empty()).await.is_err());
        drop(signs);
        Ok(())
    };

    let (held, others) = tokio::join!(session.run("cat", input), others);
    others?;
    ensure!(held? == output(ExitsWith(0), "..", "") && session.is_closed());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tunnel_that_nobody_reads_does_not_stop_others() -> Result<()> {
    const BYTES: usize = 20 << 20;
    let sshd = Sshd::start()?;
    let session = connect(&sshd).await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    let sending = tokio::spawn(async move { listener.accept().await?.0.write_all(&vec![1; BYTES]).await });
    let mut unread = session.open_tcp("127.0.0.1", port).await?;
    sending.await??;

    // A command that does not read its input must not block the session either.
    let idle = session.run("sleep 20", tokio::io::repeat(7));
    tokio::select! {
        ended = idle => anyhow::bail!("{ended:?}"),
        found = async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            session.run("echo here", tokio::io::empty()).await
        } => ensure!(found? == output(ExitsWith(0), "here\n", "")),
    }

    let mut received = Vec::new();
    unread.read_to_end(&mut received).await?;
    ensure!(received.len() == BYTES);
    Ok(())
}

#[tokio::test]
async fn unresponsive_host_times_out() -> Result<()> {
    let [port] = lockgate_harness::broker::free_ports();
    let silent = TcpListener::bind(("127.0.0.1", port)).await?;
    let address = SshAddress { user: None, host: "127.0.0.1".to_owned(), port: Some(port) };
    let settings = SshSettings {
        config_file: Some("none".into()),
        connect_timeout: Some(Duration::from_millis(300)),
        ..SshSettings::default()
    };
    let error = SshSession::connect(&address, &settings).await.err().context("connected")?;
    ensure!(error.is_transient() && error.to_string().contains("timed out after 0 s"), "{error}");
    drop(silent);
    let error = SshSession::connect(&address, &settings).await.err().context("connected")?;
    ensure!(error.is_transient() && error.to_string().contains("refused"), "{error}");
    Ok(())
}

#[tokio::test]
async fn keep_alive_detects_dead_connection() -> Result<()> {
    let sshd = Sshd::start()?;
    let config =
        format!("Host silent\nHostName 127.0.0.1\nPort {}\nServerAliveInterval 1\nServerAliveCountMax 1", sshd.port());
    let session =
        SshSession::connect(&"silent".parse().map_err(anyhow::Error::msg)?, &configured(&sshd, &config)?).await?;

    // The server's process stops, as on a machine without power, and its connection stays open.
    let pid = session.run("echo $PPID", tokio::io::empty()).await?.stdout;
    let pid = Pid::from_raw(String::from_utf8(pid)?.trim().parse()?).context("a process")?;
    kill_process(pid, Signal::STOP)?;
    let ended = tokio::time::timeout(Duration::from_secs(15), session.run("true", tokio::io::empty())).await;
    kill_process(pid, Signal::KILL)?;

    let error = ended?.err().context("the server was stopped")?;
    ensure!(matches!(error, SshError::Disconnected(_)), "{error}");
    Ok(())
}
