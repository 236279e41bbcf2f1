//! Credentials from each source, as the store receives them.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::*;

/// A word that is in every secret of these tests, and must be in no error.
pub(super) const SECRET: &str = "hunter2";

/// A home folder with scripts in place of the clouds' commands.
pub(super) struct TestHome(tempfile::TempDir);

impl TestHome {
    pub(super) fn new() -> Self {
        Self(tempfile::tempdir().expect("a folder"))
    }

    pub(super) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(super) fn file(self, name: &str, text: &str) -> Self {
        let path = self.path().join(name);
        std::fs::create_dir_all(path.parent().expect("below the home")).expect("made");
        std::fs::write(path, text).expect("written");
        self
    }

    pub(super) fn command(self, name: &str, script: &str) -> Self {
        let home = self.file(&format!("bin/{name}"), &format!("#!/bin/sh\n{script}\n"));
        let mode = std::fs::Permissions::from_mode(0o755);
        std::fs::set_permissions(home.path().join("bin").join(name), mode).expect("made a program");
        home
    }

    /// Hides this machine's own credentials.
    pub(super) fn variables(&self, more: &[(&str, &str)]) -> Variables {
        let home = self.path().display().to_string();
        let path = format!("{}/bin", self.path().display());
        let usual = [("HOME", &*home), ("PATH", &*path), ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:1")];
        let azure = ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://127.0.0.1:1");
        let google = ("GCE_METADATA_HOST", "127.0.0.1:1");
        usual.iter().chain([&azure, &google]).chain(more).copied().collect()
    }
}

/// The request that a store receives.
async fn store_request(url: &str, variables: &Variables) -> String {
    let store = MockServer::store().await;
    let bucket =
        open(&format!("{url}?endpoint={}", store.address), variables).await.unwrap_or_else(|error| panic!("{error}"));
    assert!(!format!("{bucket:?}").contains(SECRET));
    assert_eq!(bucket.text("public/ca.pem").await, Ok("text".to_owned()));
    store.requests().pop().expect("a request")
}

async fn open_error(url: &str, variables: &Variables) -> String {
    let error = open(&format!("{url}?endpoint=http://127.0.0.1:1"), variables).await.expect_err("no credentials");
    assert!(!error.contains(SECRET), "{error}");
    error
}

const PRINTED: &str = r#"{"Version": 1, "AccessKeyId": "AKPRINTED", "SecretAccessKey": "hunter2", "SessionToken": "session",
 "Expiration": "2999-01-01T00:00:00+00:00"}"#;

#[tokio::test]
async fn s3_uses_keys_of_environment_or_profile() {
    let keys = [("AWS_ACCESS_KEY_ID", "AKENV"), ("AWS_SECRET_ACCESS_KEY", SECRET)];
    let home = TestHome::new()
        .file(".aws/credentials", "[default]\naws_access_key_id = AKFILE\naws_secret_access_key = hunter2\n");
    assert!(store_request("s3://b/p", &home.variables(&keys)).await.contains("Credential=AKENV/"));
    assert!(store_request("s3://b/p", &home.variables(&[])).await.contains("Credential=AKFILE/"));
}

#[tokio::test]
async fn s3_with_endpoint_signs_for_region_of_environment_or_profile() {
    let keys = [("AWS_ACCESS_KEY_ID", "AKENV"), ("AWS_SECRET_ACCESS_KEY", SECRET)];
    let home = TestHome::new().file(".aws/config", "[profile default]\nregion = garage\n[profile b]\nregion = fra1\n");
    for (variable, region) in [
        (("AWS_PROFILE", ""), "garage"),
        (("AWS_PROFILE", "b"), "fra1"),
        (("AWS_REGION", "eu-west-1"), "eu-west-1"),
        (("AWS_PROFILE", "absent"), "us-east-1"),
    ] {
        let request = store_request("s3://b/p", &home.variables(&[keys[0], keys[1], variable])).await;
        assert!(request.contains(&format!("/{region}/s3/aws4_request")), "{request}");
    }
}

#[tokio::test]
async fn s3_uses_credential_process() {
    let home = TestHome::new().command("keys", &format!("echo '{PRINTED}'")).file(
        ".aws/config",
        "[profile tool]\ncredential_process = keys --account 1\n[profile odd]\ncredential_process = echo hunter2\n\
              [profile bad]\ncredential_process = echo hunter2 >&2; exit 3\n",
    );
    let with = |profile| {
        home.variables(&[("AWS_PROFILE", profile), ("PATH", &format!("{}/bin:/usr/bin:/bin", home.path().display()))])
    };
    let request = store_request("s3://b/p", &with("tool")).await;
    assert!(
        request.contains("Credential=AKPRINTED/") && request.contains("x-amz-security-token: session"),
        "{request}"
    );
    let odd = open_error("s3://b/p", &with("odd")).await;
    assert!(odd.contains("\"odd\"") && odd.contains("line 1"), "{odd}");
    let bad = open_error("s3://b/p", &with("bad")).await;
    assert!(bad.contains("exit status: 3"), "{bad}");
}

/// Single sign-on and assumed roles.
#[tokio::test]
async fn s3_uses_aws_command() {
    let config = "[profile sso]\nsso_session = work\nsso_account_id = 1\n[profile role]\nrole_arn = arn:aws:iam::1:role/x\nsource_profile = sso\n";
    let script = format!(
        "case \"$*\" in\n'configure export-credentials --format process --profile role') echo '{PRINTED}';;\n\
                          *) echo 'Error when retrieving token from sso: Token has expired' >&2; exit 255;;\nesac"
    );
    let home = TestHome::new().file(".aws/config", config).command("aws", &script);
    let request = store_request("s3://b/p", &home.variables(&[("AWS_PROFILE", "role")])).await;
    assert!(request.contains("Credential=AKPRINTED/"), "{request}");
    let expired = open_error("s3://b/p", &home.variables(&[("AWS_PROFILE", "sso")])).await;
    assert!(expired.contains("Token has expired") && expired.contains("AWS_ACCESS_KEY_ID (not set)"), "{expired}");
    let old = "echo 'aws: error: argument subcommand: Invalid choice, valid choices are:' >&2; exit 2";
    let old = TestHome::new().file(".aws/config", config).command("aws", old);
    let old = open_error("s3://b/p", &old.variables(&[("AWS_PROFILE", "sso")])).await;
    assert!(old.contains("version 2"), "{old}");
    let without = TestHome::new().file(".aws/config", config);
    let without = open_error("s3://b/p", &without.variables(&[("AWS_PROFILE", "sso")])).await;
    assert!(without.contains("not installed"), "{without}");
}

#[tokio::test]
async fn s3_uses_web_identity() {
    let credentials = "<SessionToken>session</SessionToken><SecretAccessKey>hunter2</SecretAccessKey>\
                       <AccessKeyId>AKWEB</AccessKeyId><Expiration>2999-01-01T00:00:00Z</Expiration>";
    let body = format!(
        "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>{credentials}</Credentials>\
         </AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"
    );
    let service = MockServer::start(move |_| ("200 OK".to_owned(), body.clone())).await;
    let home = TestHome::new().file("token", "a.b.c");
    let token = home.path().join("token").display().to_string();
    let variables = home.variables(&[
        ("AWS_WEB_IDENTITY_TOKEN_FILE", &token),
        ("AWS_ROLE_ARN", "arn:aws:iam::1:role/x"),
        ("AWS_ENDPOINT_URL_STS", &service.address),
    ]);
    assert!(store_request("s3://b/p", &variables).await.contains("Credential=AKWEB/"));
    assert!(service.requests()[0].contains("a.b.c"));
}

#[tokio::test]
async fn s3_uses_instance_identity_or_fails() {
    let service = MockServer::start(|request| {
        let body = match request.split(' ').nth(1) {
            Some("/latest/api/token") => "metadata-token",
            Some("/latest/meta-data/iam/security-credentials/") => "broker",
            _ => r#"{"AccessKeyId": "AKINST", "SecretAccessKey": "hunter2", "Token": "t", "Expiration": "2999-01-01T00:00:00Z"}"#,
        };
        ("200 OK".to_owned(), body.to_owned())
    })
    .await;
    let home = TestHome::new().file(".aws/config", "[default]\nregion = eu-west-1\n");
    let endpoint = ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*service.address);
    assert!(store_request("s3://b/p", &home.variables(&[endpoint])).await.contains("Credential=AKINST/"));
    let error = open_error("s3://b/p", &home.variables(&[])).await;
    for place in
        ["AWS_ACCESS_KEY_ID (not set)", "the profile \"default\"", "metadata service (no answer", "AWS_PROFILE"]
    {
        assert!(error.contains(place), "{place} in {error}");
    }
    let without = MockServer::start(|_| ("403 Forbidden".to_owned(), String::new())).await;
    let none = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*without.address)];
    let none = open_error("s3://b/p", &home.variables(&none)).await;
    assert!(none.contains("metadata service (it returned 403 Forbidden)"), "{none}");
    let off = open_error("s3://b/p", &home.variables(&[endpoint, ("AWS_EC2_METADATA_DISABLED", "true")])).await;
    assert!(off.contains("disabled by"), "{off}");
}

#[tokio::test]
async fn azure_uses_az_command() {
    let printed = r#"{"accessToken": "hunter2", "expires_on": 32472144000, "tokenType": "Bearer"}"#;
    let script = format!("case \"$*\" in\n*'--resource https://storage.azure.com/'*) echo '{printed}';;\nesac");
    let home = TestHome::new().command("az", &script);
    assert!(store_request("az://acc/box/p", &home.variables(&[])).await.contains("authorization: Bearer hunter2"));
    let home = TestHome::new().command("az", "echo \"ERROR: Please run 'az login' to setup account.\" >&2; exit 1");
    let error = open_error("az://acc/box/p", &home.variables(&[])).await;
    assert!(error.contains("Please run 'az login'") && error.contains("metadata service (no answer"), "{error}");
}

#[tokio::test]
async fn azure_uses_workload_or_machine_identity() {
    let token = |_: &str| ("200 OK".to_owned(), r#"{"access_token": "hunter2", "expires_in": 3600}"#.to_owned());
    let service = MockServer::start(token).await;
    let home = TestHome::new().file("token", "a.b.c");
    let file = home.path().join("token").display().to_string();
    let variables = home.variables(&[
        ("AZURE_CLIENT_ID", "client"),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_FEDERATED_TOKEN_FILE", &file),
        ("AZURE_AUTHORITY_HOST", &service.address),
    ]);
    assert!(store_request("az://acc/box/p", &variables).await.contains("authorization: Bearer hunter2"));
    assert!(service.requests()[0].contains("a.b.c"));

    let token =
        |_: &str| ("200 OK".to_owned(), r#"{"access_token": "hunter2", "expires_on": "32472144000"}"#.to_owned());
    let service = MockServer::start(token).await;
    let variables = home.variables(&[("AZURE_POD_IDENTITY_AUTHORITY_HOST", &service.address)]);
    assert!(store_request("az://acc/box/p", &variables).await.contains("authorization: Bearer hunter2"));
    assert!(service.requests().iter().any(|request| request.starts_with("GET /metadata/identity/oauth2/token?")));
}

#[tokio::test]
async fn google_uses_application_default_credentials() {
    const FILE: &str = ".config/gcloud/application_default_credentials.json";
    let federated = r#"{"type": "external_account", "audience": "x"}"#;
    let script = "test \"$*\" = 'auth application-default print-access-token' && echo hunter2";
    let home = TestHome::new().file(FILE, federated).command("gcloud", script);
    assert!(store_request("gs://b/p", &home.variables(&[])).await.contains("authorization: Bearer hunter2"));

    let home = TestHome::new().file(FILE, federated);
    let error = open_error("gs://b/p", &home.variables(&[])).await;
    assert!(error.contains("external_account") && error.contains("not installed"), "{error}");

    let user =
        r#"{"type": "authorized_user", "client_id": "i", "client_secret": "hunter2", "refresh_token": "hunter2"}"#;
    let home = TestHome::new().file("key.json", user);
    let file = home.path().join("key.json").display().to_string();
    let variables = home.variables(&[("GOOGLE_APPLICATION_CREDENTIALS", &file)]);
    open("gs://b/p", &variables).await.expect("object_store knows this kind");
}

#[tokio::test]
async fn google_without_credentials_fails() {
    let error = open_error("gs://b/p", &TestHome::new().variables(&[])).await;
    assert!(error.contains("gcloud auth application-default login") && error.contains("metadata service"), "{error}");
}

#[tokio::test]
async fn google_errors_hide_the_service_accounts_key() {
    use lockgate_common::pem::testing::{KEY, reformatted};
    let secret = KEY.lines().nth(1).expect("a line");
    // object_store shows bytes as numbers.
    let numbers = secret.as_bytes()[..8].iter().map(u8::to_string).collect::<Vec<_>>().join(", ");
    for text in reformatted(KEY) {
        for key in [text.clone(), text.replacen("-----END", "----", 1), text.replace('M', "!")] {
            let account = serde_json::json!({
                "type": "service_account", "private_key": key, "private_key_id": "i", "client_email": "e"
            });
            let home = TestHome::new().file("key.json", &account.to_string());
            let file = home.path().join("key.json").display().to_string();
            for variable in [
                ("GOOGLE_SERVICE_ACCOUNT_KEY", &*account.to_string()),
                ("GOOGLE_SERVICE_ACCOUNT", &file),
                ("GOOGLE_APPLICATION_CREDENTIALS", &file),
            ] {
                // Google's keys are RSA, and this one is not.
                let error = open_error("gs://b/p", &home.variables(&[variable])).await;
                assert!(!error.contains(&secret[..8]) && !error.contains(&numbers), "{}: {error}", variable.0);
            }
        }
    }
}
