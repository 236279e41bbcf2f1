use super::*;
use crate::{LoginMechanism, SaslMechanism};

fn settings(text: &str) -> Settings {
    parse(text).expect("valid").settings
}

#[test]
fn parse_reads_java_properties() {
    let settings = settings(
        "# a comment\nbootstrap.servers=a:1, b:2\nsecurity.protocol=SASL_SSL\nssl.truststore.type=PEM\n\
         ssl.truststore.location=/ca.pem\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n  \
         username=\"alice\" password=\"a\\\\\"b;c\";\nacks=all\n",
    );
    assert_eq!(settings.bootstrap_servers, Some(vec!["a:1".into(), "b:2".into()]));
    assert_eq!(settings.tls.expect("tls").ca_file, Some("/ca.pem".into()));
    let sasl = settings.sasl.expect("sasl");
    assert_eq!(sasl.mechanism, Some(LoginMechanism::Password(SaslMechanism::ScramSha512)));
    assert_eq!(sasl.username.as_deref(), Some("alice"));
    assert_eq!(sasl.password.expect("password").expose(), "a\"b;c");
}

/// Written by `java.util.Properties.store` of Java 17.
#[test]
fn parse_reads_what_java_stores() {
    let settings = settings(
        "#Thu Dec 24 01:00:00 UTC 2026\r\nbootstrap.servers=a\\:1,b\\:2\r\nsecurity.protocol=SASL_PLAINTEXT\r\n\
         sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username\\=alice \
         password\\=\"\\u00E4\\\\\\\\\\=\\:\\#\\!\";\r\n",
    );
    assert_eq!(settings.bootstrap_servers, Some(vec!["a:1".into(), "b:2".into()]));
    let sasl = settings.sasl.expect("sasl");
    assert_eq!(sasl.username.as_deref(), Some("alice"));
    assert_eq!(sasl.password.expect("password").expose(), "ä\\=:#!");
}

#[test]
fn parse_reads_librdkafka_files() {
    let settings = settings(
        "metadata.broker.list=a:1\nsecurity.protocol=sasl_ssl\nssl.ca.location=/ca.pem\nsasl.mechanisms=PLAIN\n\
         sasl.username=u\nsasl.password=p=q\\:\\\nssl.certificate.location=/c.pem\nssl.key.location=/k.pem\n",
    );
    let tls = settings.tls.expect("tls");
    assert_eq!((tls.client_cert_file, tls.client_key_file), (Some("/c.pem".into()), Some("/k.pem".into())));
    assert_eq!(settings.sasl.expect("sasl").password.expect("password").expose(), "p=q\\:\\");
}

#[test]
fn parse_accepts_inline_pem_with_any_line_breaks() {
    use lockgate_common::pem;
    use lockgate_common::pem::testing::{CERTIFICATE, KEY};
    for end in ["\\n", " \\\n", "\\n\\\n    "] {
        let text = format!(
            "security.protocol=SSL\nssl.truststore.certificates={}\nssl.keystore.key={}\n",
            CERTIFICATE.trim_end().replace('\n', end),
            KEY.trim_end().replace('\n', end),
        );
        let tls = settings(&text).tls.expect("tls");
        assert_eq!(pem::certificates(&tls.ca_pem.expect("a CA")), pem::certificates(CERTIFICATE), "{text}");
        assert_eq!(pem::private_key(tls.client_key_pem.expect("a key").expose()), pem::private_key(KEY), "{text}");
    }
}

#[test]
fn load_without_trust_store_uses_system_authorities() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let ca_of = |text: &str| {
        std::fs::write(file.path(), text).expect("written");
        load(file.path()).expect("valid").settings.tls.expect("tls").ca_pem
    };
    assert_eq!(ca_of("security.protocol=SSL\n"), system_authorities());
    assert_eq!(ca_of("security.protocol=SSL\nssl.ca.location=/ca.pem\n"), None);
}

#[test]
fn parse_names_settings_without_effect() {
    let read = parse(
        "bootstrap.servers=a:1\nisolation.level=read_committed\nacks=all\nkey.deserializer=x.Y\nssl.ca.location=/ca\nMIIsecret x\n",
    )
    .expect("valid");
    assert_eq!(read.settings.isolation_level, Some(IsolationLevel::ReadCommitted));
    assert_eq!(read.unused.as_deref(), Some("acks, key.deserializer, ssl.ca.location, 1 unknown key"));
    let read = parse("security.protocol=SSL\nssl.endpoint.identification.algorithm=https\n").expect("valid");
    assert_eq!(read.unused, None);
    let read = parse("security.protocol=SSL\nssl.endpoint.identification.algorithm=\n").expect("valid");
    assert_eq!(read.unused.as_deref(), Some("ssl.endpoint.identification.algorithm"));
}

#[test]
fn parse_refuses_unsafe_and_unreadable_settings() {
    for (text, reason) in [
        ("enable.ssl.certificate.verification=false", "always verified"),
        ("security.protocol=KERBEROS", "KERBEROS"),
        ("security.protocol=SSL\nssl.truststore.location=/x.jks", "keytool -list -rfc"),
        ("nonsense", "line 1"),
        ("security.protocol=SASL_SSL\nsasl.mechanism=NTLM", "NTLM"),
        ("security.protocol=SASL_SSL\nsasl.jaas.config=X required password=\"hunter2", "closing quote"),
    ] {
        let error = parse(text).expect_err(text);
        assert!(error.contains(reason) && !error.contains("hunter2"), "{text}: {error}");
    }
}

#[test]
fn parse_of_damaged_file_never_shows_the_password() {
    use rand::RngExt;
    const SECRET: &str = "hunter2";
    let mut random = lockgate_seed::rng(3);
    let password = [SECRET; 6].join(" .=\\u");
    for file in [
        format!("security.protocol=SASL_SSL\nsasl.jaas.config=X required username=\"a\" password=\"{password}\";\n"),
        format!("security.protocol=SASL_SSL\nsasl.username=a\nsasl.password={password}\nssl.key.password={SECRET}\n"),
    ] {
        for _ in 0..2000 {
            let mut text: Vec<char> = file.chars().collect();
            for _ in 0..random.random_range(1..4) {
                let at = random.random_range(0..text.len());
                match random.random_range(0..4) {
                    0 => drop(text.remove(at)),
                    1 => text.insert(at, ['\n', '=', '"', '\\', ';', ' '][random.random_range(0..6)]),
                    2 => text.insert(at, random.random()),
                    _ => text.truncate(at.max(1)),
                }
            }
            let text: String = text.into_iter().collect();
            // Where the damage makes the password's end a user name, that is one.
            let shown = match parse(&text) {
                Ok(read) => format!("{:?}", read.unused),
                Err(error) => error,
            };
            assert!(!shown.to_lowercase().contains(SECRET), "{text}: {shown}");
        }
    }
}

#[test]
fn parse_reads_tokens_kerberos_and_msk() {
    let read = |mechanism: &str, lines: &str| {
        let read = parse(&format!("security.protocol=SASL_SSL\nsasl.mechanism={mechanism}\n{lines}")).expect("valid");
        assert_eq!(read.unused, None);
        (read.settings.sasl.expect("sasl"), read.settings.aws)
    };
    let url = "sasl.oauthbearer.token.endpoint.url";
    let java = "sasl.jaas.config=M required clientId=a clientSecret=b scope=c extension_d=e;";
    let librdkafka = "sasl.oauthbearer.client.id=a\nsasl.oauthbearer.client.secret=b\nsasl.oauthbearer.scope=c\n\
                      sasl.oauthbearer.extensions=d=e";
    for lines in [java, librdkafka] {
        let (sasl, _) = read("OAUTHBEARER", &format!("{url}=https://idp.example\n{lines}"));
        assert_eq!((sasl.username, sasl.password, sasl.scope), (Some("a".into()), Some("b".into()), Some("c".into())));
        assert_eq!((sasl.token_endpoint.as_deref(), &*sasl.extensions["d"]), (Some("https://idp.example"), "e"));
    }
    assert_eq!(read("OAUTHBEARER", &format!("{url}=file:///run/token")).0.token_file, Some("/run/token".into()));
    let java = "sasl.jaas.config=M required useKeyTab=true keyTab=\"/k\" principal=\"a@R\";";
    for lines in [java, "sasl.kerberos.keytab=/k\nsasl.kerberos.principal=a@R"] {
        let (sasl, _) = read("GSSAPI", &format!("sasl.kerberos.service.name=s\n{lines}"));
        assert_eq!((sasl.username, sasl.service_name), (Some("a@R".into()), Some("s".into())));
        assert_eq!(sasl.keytab_file, Some("/k".into()));
    }
    let (_, aws) = read("AWS_MSK_IAM", "sasl.jaas.config=M required awsProfileName=p awsRoleArn=\"arn:r\";");
    assert_eq!((aws.profile, aws.role.map(|role| role.arn)), (Some("p".into()), Some("arn:r".into())));
}
