//! The names `admin` and `terraform` belong to their passwords.

use anyhow::{Result, ensure};
use lockgate_harness::authority::Authority;
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::guide::Prompt;
use lockgate_harness::issuer::Issuer;
use serde_json::json;

const ALLOWED: &str = "allowed_super_users = ['User:terraform']";

#[test]
fn token_or_certificate_is_a_first_user_only_if_allowed() -> Result<()> {
    let issuer = Issuer::start()?;
    let authority = Authority::new()?;
    let [port, registry_port] = free_ports();
    let certificates = format!(
        "protocol = 'SSL'\nclient_certificates = 'required'\nclient_ca_file = {:?}\n\
         principal_mapping_rules = ['RULE:^CN=(.*)$/$1/']\n{ALLOWED}",
        authority.certificate_path()
    );
    let broker = Broker::start(&Options {
        listener: vec!["mechanisms = ['SCRAM-SHA-512', 'OAUTHBEARER']".to_owned()],
        tables: vec![
            format!("{}\n{ALLOWED}", issuer.settings().join("\n")),
            format!("[[listeners]]\nname = 'certificates'\nbind = '127.0.0.1:{port}'\n{certificates}"),
            format!("[schema_registry]\nenabled = true\nbind = '127.0.0.1:{registry_port}'\n{certificates}"),
        ],
        ..Options::default()
    })?;

    let prompt = Prompt::new(format!(
        "ca={:?}; pki={:?}
        token() {{ lockgate --bootstrap-servers {} --tls-ca-file $ca --sasl-token-file $1 whoami; }}
        certificate() {{ lockgate --bootstrap-servers 127.0.0.1:{port} --tls-ca-file $ca \
            --tls-client-cert-file $pki/$1.pem --tls-client-key-file $pki/$1.pem whoami; }}
        registry() {{ curl -s --noproxy '*' --cacert $ca --cert $pki/$1.pem https://localhost:{registry_port}/subjects || echo refused; }}",
        broker.ca_path(),
        authority.folder(),
        broker.bootstrap()
    ))?;
    for name in ["admin", "terraform"] {
        authority.client(name)?;
        std::fs::write(prompt.folder.path().join(name), issuer.with("sub", json!(name))?)?;
    }

    for login in ["token", "certificate"] {
        prompt.until(&format!("{login} terraform"), "User:terraform super user yes")?;
        ensure!(prompt.run(&format!("{login} admin")).is_err(), "the {login} of admin is accepted");
    }
    prompt.prints("registry terraform", "[]")?;
    prompt.prints("registry admin", "refused")?;

    for setting in ["oauthbearer.allowed_super_users", "the listener's allowed_super_users"] {
        let reason = format!("User:admin needs its password, unless it is in {setting}");
        prompt.until(&format!("cat {:?}", broker.log_path()), &reason)?;
    }
    Ok(())
}
