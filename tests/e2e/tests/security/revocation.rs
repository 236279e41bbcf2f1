//! Revocation lists as OpenSSL writes them, and the lowest TLS version.

use anyhow::{Result, ensure};
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::guide::Prompt;

const PKI: &str = r#"
key() { openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out $1.key; }
key ca; openssl req -x509 -new -key ca.key -subj /CN=CA -out ca.pem
for name in alice bob carol; do
    key $name
    openssl req -x509 -new -key $name.key -subj /CN=$name -addext basicConstraints=critical,CA:FALSE -CA ca.pem -CAkey ca.key -out $name.pem
done
touch index; printf '[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=1\n' > ca.cnf
ca -gencrl -out crl.pem
"#;

#[test]
fn revoked_certificate_loses_its_connection_and_gets_no_new_one() -> Result<()> {
    let mut prompt =
        Prompt::new(r#"ca() { openssl ca -config ca.cnf -cert ca.pem -keyfile ca.key "$@"; }"#.to_owned())?;
    prompt.run(PKI)?;
    let [port] = free_ports();
    let folder = prompt.folder.path().display().to_string();
    let listener = format!(
        "[[listeners]]\nname = 'certificates'\nbind = '127.0.0.1:{port}'\nprotocol = 'SSL'\nclient_certificates = 'required'\n\
         client_ca_file = '{folder}/ca.pem'\nclient_crl_file = '{folder}/crl.pem'"
    );
    let broker = Broker::start(&Options {
        top: vec!["tls_min_version = 'TLSv1.3'".into()],
        tables: vec![listener],
        ..<_>::default()
    })?;
    prompt.setup += &format!(
        "\nas() {{ lockgate --bootstrap-servers 127.0.0.1:{port} --tls-ca-file {:?} --tls-client-cert-file $1.pem --tls-client-key-file $1.key whoami; }}
        connect() {{ openssl s_client -connect 127.0.0.1:{port} -cert $1.pem -key $1.key $2; }}",
        broker.ca_path()
    );
    prompt.prints("as alice", "principal User:CN=alice")?;
    prompt.fails("connect bob -tls1_2 < /dev/null", "alert")?;
    prompt.run(&format!(
        "connect alice -quiet < /dev/null & alice=$!
        until test $(grep -c 'logged in.*alice' {:?}) = 2; do sleep 0.1; done
        ca -revoke alice.pem; ca -gencrl | openssl crl -outform DER -out new; mv new crl.pem
        timeout 60 tail --pid $alice -f /dev/null",
        broker.log_path()
    ))?;
    prompt.fails("as alice", "evoked")?;
    ensure!(broker.log_text().contains("is revoked: its connection is closed"), "{}", broker.log_tail());
    // A list among the authorities counts, and one that cannot be read leaves the last one in force.
    prompt.run("ca -revoke bob.pem; ca -gencrl >> ca.pem")?;
    prompt.until("as bob 2>&1 || true", "evoked")?;
    prompt.run("echo broken > crl.pem")?;
    prompt.until(&format!("cat {:?}", broker.log_path()), "certificates cannot be reloaded")?;
    prompt.fails("as alice", "evoked")?;
    prompt.prints("as carol", "User:CN=carol").map(drop)
}
