//! Revocation lists as OpenSSL writes them, and the lowest TLS version.

use anyhow::{Result, ensure};
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::guide::Prompt;
use lockgate_harness::step;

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

fn listener(prompt: &Prompt, port: u16) -> String {
    let folder = prompt.folder.path().display().to_string();
    format!(
        "[[listeners]]\nname = 'certificates'\nbind = '127.0.0.1:{port}'\nprotocol = 'SSL'\nclient_certificates = 'required'\n\
         client_ca_file = '{folder}/ca.pem'\nclient_crl_file = '{folder}/crl.pem'"
    )
}

#[test]
fn revoked_certificate_loses_its_connection_and_gets_no_new_one() -> Result<()> {
    let mut prompt = Prompt::new(FUNCTIONS.to_owned())?;
    prompt.run(PKI)?;
    let [port] = free_ports();
    let broker = Broker::start(&Options {
        top: vec!["tls_min_version = 'TLSv1.3'".into()],
        tables: vec![listener(&prompt, port)],
        ..<_>::default()
    })?;
    prompt.setup += &format!(
        "\nas() {{ lockgate --bootstrap-servers 127.0.0.1:{port} --tls-ca-file {:?} --tls-client-cert-file $1.pem --tls-client-key-file $1.key whoami; }}
        connect() {{ openssl s_client -connect 127.0.0.1:{port} -cert $1.pem -key $1.key $2; }}",
        broker.ca_path()
    );

    step("log in with a valid certificate");
    prompt.prints("as alice", "principal User:CN=alice")?;
    prompt.fails("connect bob -tls1_2 < /dev/null", "alert")?;

    step("revoke it while it is connected");
    prompt.run(&format!(
        "connect alice -quiet < /dev/null & alice=$!
        until test $(grep -c 'logged in.*alice' {:?}) = 2; do sleep 0.1; done
        ca -revoke alice.pem; ca -gencrl | openssl crl -outform DER -out new; mv new crl.pem
        timeout 60 tail --pid $alice -f /dev/null",
        broker.log_path()
    ))?;
    prompt.fails("as alice", "is revoked: get a new certificate")?;
    ensure!(broker.log_text().contains("is revoked: its connection is closed"), "{}", broker.log_tail());

    step("revoke another one in the authorities' file");
    // A list among the authorities counts, and one that cannot be read leaves the last one in force.
    prompt.run("ca -revoke bob.pem; ca -gencrl >> ca.pem")?;
    prompt.until("as bob 2>&1 || true", "evoked")?;

    step("damage the list");
    prompt.run("echo broken > crl.pem")?;
    prompt.until(&format!("cat {:?}", broker.log_path()), "certificates cannot be reloaded")?;
    prompt.until(
        &format!("lockgate --cluster 'file://{}' cluster status", broker.data().display()),
        "crl.pem cannot be used",
    )?;
    prompt.fails("as alice", "evoked")?;
    prompt.prints("as carol", "User:CN=carol").map(drop)
}

/// `issue NAME ISSUER IS_CA` creates a certificate. `list CA REVOKED [OPTIONS]` prints a list that has only this certificate.
const FUNCTIONS: &str = r#"
issue() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $1.key -subj /CN=$1 -out $1.pem \
        -addext basicConstraints=critical,CA:$3 -CA $2.pem -CAkey $2.key
}
ca() { openssl ca -config ca.cnf -cert ca.pem -keyfile ca.key "$@"; }
list() { : > index; ca -cert $1.pem -keyfile $1.key -revoke $2.pem >&2; ca -cert $1.pem -keyfile $1.key -gencrl ${3:-}; }
der() { openssl crl -outform DER; }
"#;

/// Starts a broker after the commands. Checks that it refuses alice and accepts bob, and returns its lines about lists.
fn warnings_with_alice_revoked(commands: &str) -> Result<String> {
    let prompt = Prompt::new(FUNCTIONS.to_owned())?;
    prompt.run(&format!("{PKI}{commands}"))?;
    let [port] = free_ports();
    let tables = vec![listener(&prompt, port)];
    let broker = Broker::start(&Options { tables, ..Options::default() })?;
    let whoami = |name: &str| {
        let files = format!(
            "--tls-ca-file {:?} --tls-client-cert-file {name}.pem --tls-client-key-file {name}.key",
            broker.ca_path()
        );
        format!("lockgate --bootstrap-servers 127.0.0.1:{port} {files} whoami")
    };
    prompt.fails(&whoami("alice"), "evoked")?;
    prompt.prints(&whoami("bob"), "User:CN=bob")?;
    Ok(broker.log_text().lines().filter(|line| line.contains("revocation list")).collect())
}

#[test]
fn issuer_may_differ_in_case_spaces_and_string_type() -> Result<()> {
    let warnings = warnings_with_alice_revoked(
        r"printf '[req]\ndistinguished_name=name\nstring_mask=MASK:0x800\n[name]\n' > bmp.cnf; cp ca.key renewed.key
        openssl req -config bmp.cnf -x509 -new -key ca.key -subj '/CN= ca ' -out renewed.pem
        list renewed alice > crl.pem",
    )?;
    ensure!(warnings.is_empty(), "{warnings}");
    Ok(())
}

#[test]
fn all_lists_in_a_der_file_count() -> Result<()> {
    let warnings = warnings_with_alice_revoked("(list ca carol | der; list ca alice | der; echo rest) > crl.pem")?;
    ensure!(warnings.contains("the end of the file is no list"), "{warnings}");
    Ok(())
}

#[test]
fn revoked_authority_revokes_all_below_it() -> Result<()> {
    let commands = "issue first ca TRUE; issue second first TRUE; issue third second TRUE; issue alice third FALSE
        list ca first > crl.pem; cat third.pem second.pem first.pem >> ca.pem";
    warnings_with_alice_revoked(commands).map(drop)
}

#[test]
fn lists_that_cannot_be_applied_get_warnings() -> Result<()> {
    let warnings = warnings_with_alice_revoked(
        r"printf '[indirect]\nissuingDistributionPoint=critical,indirectCRL:TRUE\n[delta]\n2.5.29.27=critical,ASN1:INTEGER:1\n' >> ca.cnf
        list ca carol '-crlexts indirect' > crl.pem; list ca carol '-crlexts delta' >> crl.pem; list carol bob >> crl.pem
        list ca alice '-crl_lastupdate 20200101000000Z -crl_nextupdate 20200102000000Z' >> crl.pem",
    )?;
    for warning in ["has expired", "is indirect", "is a delta", "matches no CA"] {
        ensure!(warnings.matches(warning).count() == 1, "{warning}: {warnings}");
    }
    Ok(())
}
