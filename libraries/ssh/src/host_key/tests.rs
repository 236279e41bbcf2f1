use russh::keys::key::safe_rng;
use russh::keys::ssh_key::certificate::{Builder, CertType};
use russh::keys::{PrivateKey, ssh_key};
use tempfile::TempDir;

use super::*;

/// 2001 and 2286, so that tests pass whatever the clock says.
const ALWAYS: (u64, u64) = (1_000_000_000, 9_999_999_999);

struct Fixture {
    folder: TempDir,
    config: HostConfig,
}

impl Fixture {
    fn new(port: u16, known_hosts: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("known_hosts");
        fs::write(&file, known_hosts).expect("written");
        let config = HostConfig { port, known_hosts_files: vec![file], ..HostConfig::plain("db.example.com") };
        Self { folder, config }
    }

    fn check(&self, policy: &HostKeyPolicy, presented: impl Into<PublicKeyOrCertificate>) -> Result<PublicKey, String> {
        let check = HostKeyCheck::read("db", &self.config, policy).expect("readable");
        check.check(&presented.into()).map_err(|error| error.to_string())
    }

    fn known(&self, presented: impl Into<PublicKeyOrCertificate>) -> Result<PublicKey, String> {
        self.check(&HostKeyPolicy::KnownHosts, presented)
    }
}

fn new_key(algorithm: Algorithm) -> PrivateKey {
    PrivateKey::random(&mut safe_rng(), algorithm).expect("a key")
}

/// A key and its text.
fn host_key() -> (PublicKey, String) {
    let key = new_key(Algorithm::Ed25519).public_key().clone();
    let text = key_text(&key);
    (key, text)
}

fn certificate(
    key: &PublicKey,
    authority: &PrivateKey,
    change: impl FnOnce(&mut Builder) -> ssh_key::Result<()>,
) -> Certificate {
    let mut builder =
        Builder::new_with_random_nonce(&mut safe_rng(), key.clone(), ALWAYS.0, ALWAYS.1).expect("a certificate");
    builder.cert_type(CertType::Host).expect("a type");
    change(&mut builder).expect("a valid change");
    builder.sign(authority).expect("signed")
}

#[test]
fn listed_key_is_accepted_and_another_one_names_file_and_line() {
    let (key, text) = host_key();
    let fixture = Fixture::new(22, &format!("# mine\ndb.example.com {text}\n"));
    assert_eq!(fixture.known(key.clone()), Ok(key));
    let (other, _) = host_key();
    let error = fixture.known(other.clone()).expect_err("changed");
    let place = format!("{} line 2", fixture.config.known_hosts_files[0].display());
    assert!(error.contains("has changed") && error.contains(&place) && error.contains(&fingerprint(&other)), "{error}");
}

#[test]
fn key_without_a_port_counts_only_if_none_is_listed_with_it() {
    let (with, with_text) = host_key();
    let (without, without_text) = host_key();
    let fixture = Fixture::new(2222, &format!("db.example.com {without_text}\n"));
    assert!(fixture.known(without.clone()).is_ok());
    let error = fixture.known(with.clone()).expect_err("unknown");
    assert!(error.contains("is unknown") && error.ends_with(&format!("[db.example.com]:2222 {with_text}")), "{error}");
    let both = format!("db.example.com {without_text}\n[db.example.com]:2222 {with_text}\n");
    let fixture = Fixture::new(2222, &both);
    assert!(fixture.known(with).is_ok());
    assert!(fixture.known(without).expect_err("another server").contains("has changed"));
}

#[test]
fn revoked_key_is_refused_although_it_is_listed() {
    let (key, text) = host_key();
    let fixture = Fixture::new(22, &format!("db.example.com {text}\n@revoked * {text}\n"));
    for policy in [HostKeyPolicy::KnownHosts, HostKeyPolicy::First] {
        assert!(fixture.check(&policy, key.clone()).expect_err("revoked").contains("is revoked"));
    }
}

#[test]
fn required_key_is_the_only_one_accepted() {
    let (key, text) = host_key();
    let fixture = Fixture::new(22, "");
    let policy = HostKeyPolicy::Exactly(format!(" {text} root@db\n"));
    assert_eq!(fixture.check(&policy, key.clone()), Ok(key));
    assert!(fixture.check(&policy, host_key().0).expect_err("another").contains("is required"));
    let wrong = HostKeyPolicy::Exactly("AAAA".to_owned());
    assert!(matches!(HostKeyCheck::read("db", &fixture.config, &wrong), Err(SshError::Settings(_))));
}

#[test]
fn additional_key_is_accepted_beside_listed_ones() {
    let (listed, listed_text) = host_key();
    let (additional, text) = host_key();
    let fixture = Fixture::new(22, &format!("db.example.com {listed_text}\n"));
    let policy = HostKeyPolicy::KnownHostsOr(format!("{text} root@jump\n"));
    assert_eq!(fixture.check(&policy, listed.clone()), Ok(listed));
    assert_eq!(fixture.check(&policy, additional.clone()), Ok(additional));
    assert!(fixture.check(&policy, host_key().0).expect_err("a third key").contains("has changed"));
}

#[test]
fn algorithms_of_known_keys_are_asked_for_first() {
    let rsa = "ssh-rsa AAAAB3NzaC1yc2EAAAADAQABAAAAgQC9wXPEHmS3GuYdWulzljY4C2IMln0AfxT79qtRMchnEczJMk0f14OTjtIk1HGSIeBlz57td5K2EdjDNl8FVaPWKm4BXZYgqRxmH3MfpwxJlFCLRTyY0L0IAser1AFARJo7SMVS5HJHgSeWdfg65uNx+XnniKz/fIUE7z+1MeGYhQ==";
    let fixture = Fixture::new(22, &format!("db.example.com {rsa}\n"));
    let check = HostKeyCheck::read("db", &fixture.config, &HostKeyPolicy::KnownHosts).expect("readable");
    let rsa = |hash| Algorithm::Rsa { hash: Some(hash) };
    assert_eq!(check.algorithms()[..3], [rsa(HashAlg::Sha512), rsa(HashAlg::Sha256), Algorithm::Ed25519]);
    assert_eq!(check.algorithms().len(), ALGORITHMS.len());
    assert_eq!(check.certificate_algorithms(), []);
}

#[test]
fn certificate_of_a_listed_authority_is_checked_in_every_respect() {
    let authority = new_key(Algorithm::Ed25519);
    let (key, _) = host_key();
    let listed = format!("@cert-authority *.example.com {}\n", key_text(authority.public_key()));
    let fixture = Fixture::new(22, &listed);
    for name in ["db.example.com", "*.example.com"] {
        let named = certificate(&key, &authority, |builder| builder.valid_principal(name).map(drop));
        assert_eq!(fixture.known(named), Ok(key.clone()), "{name}");
    }
    let any_host = |builder: &mut Builder| builder.all_principals_valid().map(drop);
    assert!(fixture.known(certificate(&key, &authority, any_host)).is_ok());

    let other = certificate(&key, &authority, |builder| builder.valid_principal("web.example.com").map(drop));
    assert!(fixture.known(other).expect_err("another host").contains("it is for web.example.com"));
    let option = |builder: &mut Builder| {
        builder.all_principals_valid()?;
        builder.critical_option("unknown", "").map(drop)
    };
    assert!(fixture.known(certificate(&key, &authority, option)).expect_err("an option").contains("options"));
    for (kind, until, expected) in
        [(CertType::User, ALWAYS.1, "for users"), (CertType::Host, ALWAYS.0 + 1, "has expired")]
    {
        let mut builder =
            Builder::new_with_random_nonce(&mut safe_rng(), key.clone(), ALWAYS.0, until).expect("a certificate");
        builder.cert_type(kind).expect("a type").all_principals_valid().expect("any");
        let error = fixture.known(builder.sign(&authority).expect("signed")).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn certificate_of_an_unknown_authority_counts_as_its_plain_key() {
    let authority = new_key(Algorithm::Ed25519);
    let (key, text) = host_key();
    let signed = || certificate(&key, &authority, |builder| builder.all_principals_valid().map(drop));
    assert!(Fixture::new(22, "").known(signed()).expect_err("unknown").contains("is unknown"));
    assert!(Fixture::new(22, &format!("db.example.com {text}\n")).known(signed()).is_ok());
    let revoked = format!("db.example.com {text}\n@revoked * {}\n", key_text(authority.public_key()));
    assert!(Fixture::new(22, &revoked).known(signed()).expect_err("revoked").contains("is revoked"));
}

#[test]
fn new_key_is_added_only_if_the_config_says_so() {
    for (new_host_keys, accepted) in
        [(NewHostKeys::Refuse, false), (NewHostKeys::AcceptAll, false), (NewHostKeys::Add, true)]
    {
        for hash_known_hosts in [false, true] {
            let (key, _) = host_key();
            let (_, other) = host_key();
            // The last line has no end.
            let mut fixture = Fixture::new(2222, &format!("other {other}"));
            fixture.config = HostConfig { new_host_keys, hash_known_hosts, ..fixture.config };
            assert_eq!(fixture.known(key.clone()).is_ok(), accepted);
            fixture.config.new_host_keys = NewHostKeys::Refuse;
            assert_eq!(fixture.known(key).is_ok(), accepted);
            let text = fs::read_to_string(&fixture.config.known_hosts_files[0]).expect("readable");
            assert_eq!(text.lines().count(), if accepted { 2 } else { 1 }, "{text}");
            assert_eq!(text.contains("db.example.com"), accepted && !hash_known_hosts, "{text}");
        }
    }
    let mut fixture = Fixture::new(22, "");
    fixture.config.known_hosts_files = vec![fixture.folder.path().join("new/known_hosts")];
    fixture.config.new_host_keys = NewHostKeys::Add;
    let (key, _) = host_key();
    assert!(fixture.known(key.clone()).is_ok() && fixture.known(key).is_ok());
    assert!(fixture.known(host_key().0).expect_err("changed").contains("has changed"));
}

#[test]
fn file_is_read_and_extended_in_the_encoding_that_it_was_saved_in() {
    let (key, text) = host_key();
    let (new, _) = host_key();
    let content = format!("\u{feff}db.example.com {text}\r\n");
    let utf16 = |unit: fn(u16) -> [u8; 2]| content.encode_utf16().flat_map(unit).collect::<Vec<_>>();
    let joined = [b"# J\xf6rg\n", content.as_bytes()].concat();
    for bytes in [content.clone().into_bytes(), joined, utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        let mut fixture = Fixture::new(2222, "");
        fs::write(&fixture.config.known_hosts_files[0], bytes).expect("written");
        assert_eq!(fixture.known(key.clone()), Ok(key.clone()));
        for new_host_keys in [NewHostKeys::Add, NewHostKeys::Refuse] {
            fixture.config.new_host_keys = new_host_keys;
            assert_eq!(fixture.known(new.clone()), Ok(new.clone()));
        }
    }
    let policy = HostKeyPolicy::Exactly(format!("\u{feff}{text}\r\n"));
    assert_eq!(Fixture::new(22, "").check(&policy, key.clone()), Ok(key));
}

#[test]
fn certificate_is_asked_for_if_the_key_is_set_and_an_authority_is_listed() {
    let (_, text) = host_key();
    let fixture = Fixture::new(22, &format!("@cert-authority * {}\n", host_key().1));
    let asked = |policy| HostKeyCheck::read("db", &fixture.config, &policy).expect("readable").certificate_algorithms();
    assert_eq!(asked(HostKeyPolicy::Exactly(text)), [Algorithm::Ed25519]);
    assert_eq!(asked(HostKeyPolicy::First), ALGORITHMS);
}
