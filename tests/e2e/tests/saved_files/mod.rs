//! The files that the command line and the provider read, in the forms in which editors and shells save them. The files of
//! `produce`, SSH and `fleet` are covered by the tests of those commands.

mod too_large;

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use lockgate_harness::broker::{Broker, Options, binary};
use lockgate_harness::command::stdout_of;
use lockgate_harness::operator::admin_login;
use lockgate_harness::terraform::Terraform;
use lockgate_harness::wire::{Connection, Login, tls_config};

const PASSWORD: &str = "größe 1";

/// These files are copied from the broker's data folder, so that the copy can be used as a cluster URL.
const CLUSTER_FILES: [&str; 5] =
    ["public/ca.pem", "public/cluster.json", "admin/admin.json", "admin/terraform.json", "admin/client.properties"];

/// The text in each form, with the form's name.
fn forms(text: &str) -> [(&'static str, Vec<u8>); 6] {
    let text = text.trim_end();
    let windows = format!("{text}\n").replace('\n', "\r\n");
    let marked = format!("\u{feff}{windows}");
    [
        ("unended", text.into()),
        ("blank-lines", format!("{text}\n\n\n").into()),
        ("crlf", format!("{windows}\r\n").into()),
        ("utf16-le", marked.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        ("utf16-be", marked.encode_utf16().flat_map(u16::to_be_bytes).collect()),
        ("bom", marked.into()),
    ]
}

/// Writes all files into a folder for each form.
fn save_files(broker: &Broker, root: &Path) -> Result<()> {
    let client = rcgen::generate_simple_self_signed(["client".to_owned()])?;
    let mut files = vec![
        ("admin.password", admin_login(broker)?.password),
        ("new.password", PASSWORD.to_owned()),
        ("client.pem", client.cert.pem()),
        ("client.key", client.signing_key.serialize_pem()),
        ("lockgate.toml", fs::read_to_string(broker.config_path())?),
        ("order.avsc", "{\n  \"type\": \"string\"\n}".to_owned()),
        (
            "topics.json",
            r#"[{"name": "listed", "config": {}, "state": "present", "deletion_protection": false}]"#.to_owned(),
        ),
    ];
    for name in CLUSTER_FILES {
        files.push((name, fs::read_to_string(broker.data().join(name))?));
    }
    for (name, text) in files {
        for (form, bytes) in forms(&text) {
            let path = root.join(form).join(name);
            fs::create_dir_all(path.parent().context("no folder")?)?;
            fs::write(path, bytes)?;
        }
    }
    Ok(())
}

fn run_commands(broker: &Broker, folder: &Path, form: &str) -> Result<()> {
    let program = binary("lockgate")?;
    let lockgate = |words: &str| {
        let mut command = Command::new(&program);
        command.current_dir(folder).args(words.split_whitespace());
        command
    };
    let cluster = format!("--cluster file://{}", folder.display());
    let flags = format!(
        "--bootstrap-servers {} --tls-ca-file public/ca.pem --tls-client-cert-file client.pem --tls-client-key-file client.key \
         --sasl-username admin --sasl-password-file admin.password",
        broker.bootstrap()
    );

    stdout_of(&mut lockgate(&format!(
        "{flags} user create file-{form} --mechanism SCRAM-SHA-256 --password-file new.password"
    )))?;
    let piped = format!("--properties admin/client.properties user create piped-{form} --mechanism SCRAM-SHA-256");
    stdout_of(lockgate(&piped).stdin(File::open(folder.join("new.password"))?))?;
    for user in [format!("file-{form}"), format!("piped-{form}")] {
        let login = Login { user, password: PASSWORD.to_owned() };
        Connection::login(broker.address(), tls_config(&broker.ca_path())?, &login)?;
    }

    let apply = format!("{cluster} apply topics --dry-run");
    let report = stdout_of(lockgate(&apply).stdin(File::open(folder.join("topics.json"))?))?;
    ensure!(report.contains("listed"), "{report}");
    stdout_of(&mut lockgate("check-config lockgate.toml"))?;

    stdout_of(&mut lockgate(&format!("{cluster} schema register orders-value order.avsc")))?;
    let latest = stdout_of(&mut lockgate(&format!("{cluster} --json schema get orders-value")))?;
    ensure!(serde_json::from_str::<serde_json::Value>(&latest)?["version"] == 1, "{latest}");

    // Only the broker can refuse the certificate, after the command has read it.
    let refused = lockgate(&format!("{cluster} cluster rotate-ca begin --certificate client.pem")).output()?;
    let reason = String::from_utf8_lossy(&refused.stderr);
    ensure!(reason.contains("request") && !reason.contains("certificate file"), "{reason}");
    Ok(())
}

/// Reads the cluster through a provider with files, and through one with a cluster URL.
fn providers(broker: &Broker, folder: &Path, form: &str) -> Result<String> {
    let folder = folder.display();
    let servers = broker.bootstrap();
    let password = admin_login(broker)?.password;
    Ok(format!(
        r#"
provider "lockgate" {{
  alias             = "files-{form}"
  bootstrap_servers = ["{servers}"]
  tls               = {{ ca_file = "{folder}/public/ca.pem", client_cert_file = "{folder}/client.pem", client_key_file = "{folder}/client.key" }}
  sasl              = {{ username = "admin", password = "{password}" }}
}}

provider "lockgate" {{
  alias   = "url-{form}"
  cluster = "file://{folder}"
}}

data "lockgate_cluster" "files-{form}" {{ provider = lockgate.files-{form} }}
data "lockgate_cluster" "url-{form}" {{ provider = lockgate.url-{form} }}
"#
    ))
}

#[test]
fn files_are_read_in_every_encoding_and_with_any_line_ends() -> Result<()> {
    let tables = vec!["[schema_registry]\nenabled = true\nbind = '127.0.0.1:0'".to_owned()];
    let broker = Broker::start(&Options { tables, ..Options::default() })?;
    let root = tempfile::tempdir()?;
    save_files(&broker, root.path())?;

    let mut config = String::new();
    for (form, _) in forms("") {
        let folder = root.path().join(form);
        run_commands(&broker, &folder, form).context(form)?;
        config += &providers(&broker, &folder, form)?;
    }

    let plan = Terraform::new(&config)?.run(&["plan"])?.succeeded()?;
    ensure!(plan.text.matches("Read complete").count() == 2 * forms("").len(), "{}", plan.text);

    let der = root.path().join("ca.cer");
    fs::write(&der, rcgen::generate_simple_self_signed(["ca".to_owned()])?.cert.der())?;
    let mut list = Command::new(binary("lockgate")?);
    let refused =
        list.args(["topic", "list", "--bootstrap-servers", &broker.bootstrap(), "--tls-ca-file"]).arg(der).output()?;
    let reason = String::from_utf8_lossy(&refused.stderr);
    ensure!(reason.contains("ca.cer") && reason.contains("openssl x509 -inform DER"), "{reason}");
    Ok(())
}
