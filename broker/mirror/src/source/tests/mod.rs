mod logins;
mod nonsense;
mod requests;
mod settings;

use lockgate_extensions::{MirrorSasl, MirrorSecrets, MirrorSource};

use super::{NamedCredentials, Result, Source};

const PASSWORD: &str = "hunter2";

fn sasl(mechanism: &str) -> MirrorSasl {
    MirrorSasl { mechanism: mechanism.to_owned(), username: "mirror".to_owned(), ..MirrorSasl::default() }
}

fn password() -> MirrorSecrets {
    MirrorSecrets { password: Some(PASSWORD.into()), client_key: None }
}

fn open(settings: &MirrorSource, secrets: &MirrorSecrets) -> Result<Source> {
    Source::new(settings, secrets, &NamedCredentials::new(), None)
}

/// A self-signed certificate for 127.0.0.1 and its key, as PEM text.
fn certificate(name: &str) -> (String, String) {
    let key = rcgen::KeyPair::generate().expect("a key");
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    (params.self_signed(&key).expect("signed").pem(), key.serialize_pem())
}
