//! A Kerberos realm on a loopback port: MIT's KDC, or Samba as a domain controller.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tempfile::TempDir;

use crate::broker::{Options, free_ports};
use crate::command::{Process, stdout_of};
use crate::program::workspace;
use crate::until;

pub const REALM: &str = "LOCKGATE.TEST";
/// The name of brokers, which advertise `localhost`.
pub const SERVICE: &str = "kafka/localhost";

/// Without this setting, librdkafka runs `kinit` with a keytab.
pub const WITHOUT_KINIT: &str = "sasl.kerberos.min.time.before.relogin=0\n";

/// Debian does not have these programs in the `PATH` of users.
const SBIN: &str = "/usr/sbin";
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// A KDC that runs until it is dropped. Principals are named without their realm.
pub struct Kdc {
    process: Option<Process>,
    folder: TempDir,
    realm: String,
    port: u16,
}

impl Kdc {
    /// MIT's KDC for [`REALM`], with the principal [`SERVICE`].
    pub fn start() -> Result<Self> {
        let kdc = Self::of_realm(REALM)?;
        kdc.add_principal(SERVICE)?;
        Ok(kdc)
    }

    /// MIT's KDC without principals.
    pub fn of_realm(realm: &str) -> Result<Self> {
        crate::program::needs("kerberos");
        let mut kdc = Self::configured(realm)?;
        let folder = kdc.folder.path().display();
        let port = kdc.port;
        let profile = format!(
            "[realms]\n{realm} = {{\ndatabase_name = {folder}/principals\nkey_stash_file = {folder}/stash\n\
             kdc_listen = 127.0.0.1:{port}\nkdc_tcp_listen = 127.0.0.1:{port}\n}}\n[logging]\nkdc = STDERR\n"
        );
        fs::write(kdc.file("kdc.conf"), profile)?;
        stdout_of(kdc.server_command("kdb5_util")?.args(["create", "-s", "-P", "master key"]))?;
        let mut server = kdc.server_command("krb5kdc")?;
        kdc.serve(server.arg("-n"))?;
        Ok(kdc)
    }

    /// Samba's KDC for [`REALM`], with [`SERVICE`] and the user `alice`, who is in that many groups. Needs root.
    pub fn samba(groups: usize) -> Result<Self> {
        let mut kdc = Self::configured(REALM)?;
        let mut samba = kdc.server_command("samba")?;
        let mut provision = Command::new(workspace().join("tests/kerberos/samba-domain"));
        provision.arg(kdc.folder.path()).args([REALM, &kdc.port.to_string(), &groups.to_string()]);
        stdout_of(provision.env("KRB5_CONFIG", kdc.config()))?;
        kdc.serve(samba.args(["--interactive", "--model=single", "--configfile"]).arg(kdc.file("etc/smb.conf")))?;
        Ok(kdc)
    }

    fn configured(realm: &str) -> Result<Self> {
        let [port] = free_ports();
        let kdc = Self { process: None, folder: tempfile::tempdir()?, realm: realm.to_owned(), port };
        // Clients use no DNS. They use TCP, because they would repeat a request over UDP after a second.
        let config = format!(
            "[libdefaults]\ndefault_realm = {realm}\ndns_lookup_kdc = false\ndns_lookup_realm = false\n\
             dns_canonicalize_hostname = false\nrdns = false\nqualify_shortname = \"\"\nudp_preference_limit = 1\n\
             [domain_realm]\nlocalhost = {REALM}\n{}",
            kdc.realm_section()
        );
        fs::write(kdc.config(), config)?;
        Ok(kdc)
    }

    fn realm_section(&self) -> String {
        format!("[realms]\n{} = {{\nkdc = 127.0.0.1:{}\n}}\n", self.realm, self.port)
    }

    fn server_command(&self, program: &str) -> Result<Command> {
        let program = Path::new(SBIN).join(program);
        ensure!(program.exists(), "{} is missing: scripts/requirements kerberos samba", program.display());
        let mut command = Command::new(program);
        command.env("KRB5_CONFIG", self.config()).env("KRB5_KDC_PROFILE", self.file("kdc.conf"));
        Ok(command)
    }

    fn serve(&mut self, command: &mut Command) -> Result<()> {
        let log = File::create(self.file("output"))?;
        // Samba ends when its input is closed, and so does not outlive a killed test.
        self.process = Some(Process(command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log).spawn()?));
        until(START_TIMEOUT, "the KDC listens", || TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).ok())
            .with_context(|| fs::read_to_string(self.file("output")).unwrap_or_default())?;
        Ok(())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The `krb5.conf` of clients.
    pub fn config(&self) -> PathBuf {
        self.file("krb5.conf")
    }

    pub fn keytab(&self, principal: &str) -> PathBuf {
        self.file(&format!("{}.keytab", principal.replace('/', "_")))
    }

    pub fn cache(&self, principal: &str) -> PathBuf {
        self.file(&format!("{}.cache", principal.replace('/', "_")))
    }

    fn kadmin(&self, arguments: &[&str]) -> Result<()> {
        stdout_of(self.server_command("kadmin.local")?.args(arguments)).map(drop)
    }

    /// Returns the keytab of the new principal.
    pub fn add_principal(&self, principal: &str) -> Result<PathBuf> {
        self.kadmin(&["add_principal", "-randkey", principal])?;
        self.change_key(principal, "aes256-cts-hmac-sha1-96")
    }

    /// Gives the principal one key of the next version, and returns its keytab, which has no other key.
    pub fn change_key(&self, principal: &str, encryption_type: &str) -> Result<PathBuf> {
        let new = self.file("new.keytab");
        self.kadmin(&["ktadd", "-k", &new.to_string_lossy(), "-e", encryption_type, principal])?;
        fs::rename(new, self.keytab(principal))?;
        Ok(self.keytab(principal))
    }

    /// The encryption type of the session keys in tickets for [`SERVICE`].
    pub fn use_session_keys(&self, encryption_type: &str) -> Result<()> {
        self.kadmin(&["set_string", SERVICE, "session_enctypes", encryption_type])
    }

    /// Lets the users of another realm get tickets for the services of this one.
    pub fn trust(&self, other: &Self) -> Result<()> {
        let principal = format!("krbtgt/{}@{}", self.realm, other.realm);
        for kdc in [self, other] {
            kdc.kadmin(&["add_principal", "-pw", "shared key", &principal])?;
        }
        Ok(fs::write(other.config(), fs::read_to_string(other.config())? + &self.realm_section())?)
    }

    /// Variables with which clients find the realm, and the principal's ticket cache.
    pub fn environment(&self, principal: &str) -> Vec<(&'static str, String)> {
        let config = self.config().display().to_string();
        vec![
            ("JAVA_TOOL_OPTIONS", format!("-Djava.security.krb5.conf={config}")),
            ("KRB5_CONFIG", config),
            ("KRB5CCNAME", format!("FILE:{}", self.cache(principal).display())),
        ]
    }

    /// Replaces the principal's ticket cache, and returns it.
    pub fn login(&self, principal: &str) -> Result<PathBuf> {
        self.kinit(principal, &[])
    }

    /// Logs in with a ticket for [`SERVICE`] that ended an hour ago. The cache claims a later end, so that clients send it.
    pub fn login_expired(&self, principal: &str) -> Result<()> {
        // The service's name, and type and length of the session key. Then come the key, and three times: login, start and end.
        const BEFORE_KEY: &[u8] = b"localhost\0\x12\0\0\0\x20";
        let path = self.kinit(principal, &["-l", "-1h", "-S", SERVICE])?;
        let mut cache = fs::read(&path)?;
        let found = cache.windows(BEFORE_KEY.len()).position(|bytes| bytes == BEFORE_KEY);
        let times = found.context("the cache has no ticket for the service")? + BEFORE_KEY.len() + 32;
        let login = u32::from_be_bytes(cache[times..times + 4].try_into()?);
        cache[times + 8..times + 12].copy_from_slice(&(login + 3600).to_be_bytes());
        Ok(fs::write(path, cache)?)
    }

    fn kinit(&self, principal: &str, arguments: &[&str]) -> Result<PathBuf> {
        let mut kinit = Command::new("kinit");
        kinit.envs(self.environment(principal)).arg("-kt").arg(self.keytab(principal));
        stdout_of(kinit.args(arguments).arg(principal))?;
        Ok(self.cache(principal))
    }

    /// The first message of a login at a broker, as MIT's library makes it from the principal's ticket cache.
    pub fn token(&self, principal: &str) -> Result<Vec<u8>> {
        const PROGRAM: &str = "import base64, gssapi\n\
            name = gssapi.Name('kafka@localhost', gssapi.NameType.hostbased_service)\n\
            context = gssapi.SecurityContext(name=name, mech=gssapi.MechType.kerberos, usage='initiate')\n\
            print(base64.b64encode(context.step()).decode())";
        let token =
            stdout_of(Command::new("/usr/bin/python3").envs(self.environment(principal)).args(["-c", PROGRAM]))?;
        Ok(STANDARD.decode(token.trim())?)
    }

    /// A config file with which kcat uses the ticket cache.
    pub fn kcat_config(servers: &str, ca: &Path) -> String {
        let ca = ca.display();
        format!(
            "bootstrap.servers={servers}\nssl.ca.location={ca}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=GSSAPI\n{WITHOUT_KINIT}"
        )
    }

    /// A broker that accepts tickets for [`SERVICE`], and passwords.
    pub fn broker_options(&self) -> Options {
        Options {
            listener: vec![r#"mechanisms = ["GSSAPI", "SCRAM-SHA-256", "SCRAM-SHA-512"]"#.to_owned()],
            tables: vec![format!("\n[kerberos]\nkeytab = {:?}", self.keytab(SERVICE))],
            ..Options::default()
        }
    }
}
