//! Keywords of ssh_config(5) and SSH's files, compared with what `ssh` makes of them.

use super::*;

/// Connects with a config, and checks that `ssh` succeeds or fails as well.
async fn connect_as_ssh(sshd: &Sshd, config: &str) -> Result<Result<SshSession, SshError>> {
    let settings = configured(sshd, config)?;
    let mut ssh = Command::new("ssh");
    ssh.arg("-F").arg(sshd.file("config")).args(["-o", "BatchMode=yes", "-p", &sshd.port().to_string()]);
    let theirs = ssh.args(["127.0.0.1", "true"]).output()?;
    let ours = SshSession::connect(&address(sshd), &settings).await;
    ensure!(ours.is_ok() == theirs.status.success(), "{config}\n{ours:?}\n{theirs:?}");
    Ok(ours)
}

#[tokio::test]
async fn host_key_is_known_or_revoked_as_for_ssh() -> Result<()> {
    let sshd = Sshd::start()?;
    sshd.make_key("other", "ed25519")?;
    for key in ["host", "other"] {
        let list = sshd.file(&format!("{key}.krl"));
        stdout_of(Command::new("ssh-keygen").arg("-kf").arg(list).arg(sshd.file(&format!("{key}.pub"))))?;
    }
    fs::copy(sshd.known_hosts_file(), sshd.file("known hosts"))?;
    let unknown = "UserKnownHostsFile /dev/null";
    for (config, error) in [
        ("UserKnownHostsFile DIR/missing \"DIR/known hosts\"".to_owned(), None),
        (unknown.to_owned(), Some("name that as UserKnownHostsFile")),
        (format!("{unknown}\nNoHostAuthenticationForLocalhost yes"), None),
        (format!("{unknown}\nNoHostAuthenticationForLocalhost yes\n{}", Sshd::PROXY_COMMAND), Some("is unknown")),
        (format!("{unknown}\nKnownHostsCommand /bin/cat \"DIR/known hosts\""), None),
        (format!("{unknown}\nKnownHostsCommand /bin/echo %H %t %K"), None),
        ("KnownHostsCommand /bin/cat DIR/missing".to_owned(), Some("missing: No such file")),
        ("RevokedHostKeys DIR/other.pub".to_owned(), None),
        ("RevokedHostKeys DIR/other.krl".to_owned(), None),
        ("RevokedHostKeys DIR/host.pub".to_owned(), Some("is revoked")),
        ("RevokedHostKeys DIR/host.krl".to_owned(), Some("is revoked")),
        ("RevokedHostKeys DIR/missing".to_owned(), Some("cannot be read")),
    ] {
        let found = connect_as_ssh(&sshd, &config).await?.err().map(|error| error.to_string());
        ensure!(found.is_some() == error.is_some(), "{config}: {found:?}");
        ensure!(found.as_ref().zip(error).is_none_or(|(found, part)| found.contains(part)), "{config}: {found:?}");
    }
    Ok(())
}

#[tokio::test]
async fn local_address_and_tokens_of_a_key_file_are_those_of_ssh() -> Result<()> {
    let sshd = Sshd::start()?;
    let name = "%C-%i-%L-%l-%u";
    let mut ssh = Command::new("ssh");
    ssh.args(["-G", "-F", "none", "-S", name, "-p", &sshd.port().to_string(), "127.0.0.1"]);
    let config = stdout_of(&mut ssh)?;
    let expanded = config.lines().find_map(|line| line.strip_prefix("controlpath ")).context("a path")?;
    fs::rename(sshd.private_key_file(), sshd.file(expanded))?;

    let session = connect_as_ssh(&sshd, &format!("IdentityFile DIR/{name}\nBindAddress 127.0.0.2")).await??;
    let client = String::from_utf8(session.run("echo $SSH_CLIENT", tokio::io::empty()).await?.stdout)?;
    ensure!(client.starts_with("127.0.0.2 "), "{client}");
    Ok(())
}

#[tokio::test]
async fn files_are_read_as_editors_save_them() -> Result<()> {
    let sshd = Sshd::configured("TrustedUserCAKeys DIR/authority.pub")?;
    sshd.make_key("authority", "ed25519")?;
    certify(&sshd, CLIENT_KEY, &[])?;
    fs::write(sshd.file("authorized_keys"), "")?;

    let files = [CLIENT_KEY, "client-cert.pub", "known_hosts"].map(|name| sshd.file(name));
    let texts = files.iter().map(fs::read_to_string).collect::<Result<Vec<_>, _>>()?;
    let forms: [fn(&str) -> Vec<u8>; 4] = [
        |text| text.trim_end().into(),
        |text| format!("\u{feff}{text}\n\n").replace('\n', "\r\n").into(),
        |text| format!("\u{feff}{text}").replace('\n', "\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];

    for (number, form) in forms.into_iter().enumerate() {
        for (file, text) in files.iter().zip(&texts) {
            fs::write(file, form(text))?;
        }
        SshSession::connect(&address(&sshd), &configured(&sshd, "Port 22\r\n")?).await.context(number)?;
    }

    // The SSH config is read by OpenSSH itself, which refuses these encodings.
    let settings = configured(&sshd, "")?;
    for form in &forms[1..] {
        fs::write(sshd.file("config"), form("Host db\n"))?;
        let error = refusal(&sshd, &settings).await?.to_string();
        ensure!(error.contains("line 1") && error.contains("without a byte order mark"), "{error}");
    }
    Ok(())
}
