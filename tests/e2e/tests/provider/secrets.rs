//! A write-only password: only the broker stores it, as a credential.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD};
use lockgate_harness::arguments::PasswordVersion;
use lockgate_harness::wire::{Connection, Login, tls_config};

use super::fixture::ProviderFixture;

const FIRST: &str = "first-secret-0f6d1c";
const SECOND: &str = "second-secret-93b2aa";
/// A public value, which shows that the search works.
const CANARY: &str = "planted-secret-5e21c7";

fn config(version: impl Into<PasswordVersion>) -> String {
    let PasswordVersion(version) = version.into();
    format!(
        r#"
variable "password" {{
  type      = string
  sensitive = true
  ephemeral = true
}}

resource "lockgate_user" "it" {{
  username            = "alice"
  mechanisms          = ["SCRAM-SHA-256"]
  password_wo         = var.password
  password_wo_version = {version}
}}

resource "terraform_data" "planted" {{
  input = {CANARY:?}
}}
"#
    )
}

/// Every file below a folder, with the unpacked content of plan files.
fn files(folder: &Path, found: &mut Vec<PathBuf>) -> Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        // The provider's binary, which is linked here.
        if path.is_symlink() {
            continue;
        }
        if path.is_dir() {
            files(&path, found)?;
        } else if path.extension().is_some_and(|extension| extension == "tfplan") {
            let unpacked = path.with_extension("unpacked");
            let status = Command::new("python3").args(["-m", "zipfile", "-e"]).args([&path, &unpacked]).status()?;
            ensure!(status.success(), "{} is not a plan file", path.display());
            files(&unpacked, found)?;
        } else {
            found.push(path);
        }
    }
    Ok(())
}

/// Files that hold a text, plain or as base64 at any offset within three bytes.
fn holders(folder: &Path, secret: &str) -> Result<Vec<PathBuf>> {
    let mut forms = vec![secret.as_bytes().to_vec()];
    for skipped in 0..3 {
        let padded = [&b"\0\0"[..skipped], secret.as_bytes()].concat();
        for engine in [BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD] {
            let text = engine.encode(&padded);
            // The first and last characters also encode bits of the neighbouring bytes.
            forms.push(text.as_bytes()[if skipped > 0 { 4 } else { 0 }..text.len() - 1].to_vec());
        }
    }
    let mut all = Vec::new();
    files(folder, &mut all)?;
    let holds = |bytes: &[u8]| forms.iter().any(|form| bytes.windows(form.len()).any(|window| window == &form[..]));
    let mut holders = Vec::new();
    for path in all {
        if holds(&std::fs::read(&path)?) {
            holders.push(path);
        }
    }
    Ok(holders)
}

fn login(fixture: &ProviderFixture, password: &str) -> Result<Connection> {
    let login = Login { user: "alice".to_owned(), password: password.to_owned() };
    Connection::login(fixture.broker().address(), tls_config(&fixture.broker().ca_path())?, &login)
}

#[test]
fn write_only_password_is_in_no_file_and_changes_with_version() -> Result<()> {
    let mut fixture = ProviderFixture::new()?;
    fixture.traces("trace.log");

    for (version, password) in [(1, FIRST), (2, SECOND)] {
        fixture.set("TF_VAR_password", password);
        fixture.configure(&config(version))?;
        fixture.run(&["plan", "-out=it.tfplan"])?.succeeded()?;
        fixture.run(&["apply", "it.tfplan"])?.succeeded()?;
        fixture.run(&["plan", "-refresh-only"])?.succeeded()?;
        login(&fixture, password).with_context(|| format!("with the password of version {version}"))?;
    }

    ensure!(login(&fixture, FIRST).is_err(), "the old password is still accepted");
    fixture.configure(&config(PasswordVersion(2)))?;
    fixture.plans_nothing()?;

    let canary = holders(fixture.path(), CANARY)?;
    for expected in ["terraform.tfstate", "tfplan", "trace.log"] {
        let found = canary.iter().any(|path| path.file_name().is_some_and(|name| name == expected));
        ensure!(found, "the search misses the canary in {expected}: {canary:?}");
    }
    for secret in [FIRST, SECOND] {
        let found = holders(fixture.path(), secret)?;
        ensure!(found.is_empty(), "{secret} is in {found:?}");
    }
    Ok(())
}
