//! Tokens of the clouds' identities. Each service is a mock on loopback.

use super::{MockServer, Variables};
use crate::{AwsIdentity, AwsKeySource, CloudIdentity};

async fn answering(status: &'static str, body: &'static str) -> MockServer {
    MockServer::start(move |_| (status.to_owned(), body.to_owned())).await
}

/// Checks the token, and that the only request has these parts.
async fn expect_token(identity: CloudIdentity, server: &MockServer, parts: &[&str]) {
    assert_eq!(identity.token("api://kafka").await.expect("a token").expose(), "a.b.c");
    let requests = server.requests();
    assert_eq!(requests.len(), 1);
    for part in parts {
        assert!(requests[0].contains(part), "no {part} in {}", requests[0]);
    }
}

fn aws(server: &MockServer, region: &str) -> AwsKeySource {
    let variables = Variables::from([
        ("AWS_ACCESS_KEY_ID", "ID"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        ("AWS_SESSION_TOKEN", "hunter2"),
        ("AWS_REGION", region),
        ("AWS_ENDPOINT_URL_STS", server.address.as_str()),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", server.address.as_str()),
    ]);
    AwsKeySource::new(AwsIdentity::default(), None, variables)
}

#[tokio::test]
async fn aws_token_comes_from_a_signed_request_to_sts() {
    let body = "<GetWebIdentityTokenResponse><GetWebIdentityTokenResult><WebIdentityToken>a.b.c</WebIdentityToken>\
                </GetWebIdentityTokenResult></GetWebIdentityTokenResponse>";
    let sts = answering("200 OK", body).await;
    let form =
        "Action=GetWebIdentityToken&Version=2011-06-15&Audience.member.1=api%3A%2F%2Fkafka&SigningAlgorithm=RS256";
    expect_token(CloudIdentity::Aws(aws(&sts, "eu-west-1")), &sts, &[form, "/eu-west-1/sts/aws4_request"]).await;
}

#[tokio::test]
async fn refusal_of_sts_is_shown_without_the_session_token() {
    let sts = answering("403 Forbidden", "<Code>AccessDenied</Code><Message>not for hunter2</Message>").await;
    let reason = CloudIdentity::Aws(aws(&sts, "eu-west-1")).token("kafka").await.expect_err("refused").to_string();
    assert!(reason.contains("AccessDenied") && !reason.contains("hunter2"), "{reason}");
}

#[tokio::test]
async fn aws_region_of_the_service_counts_more_than_that_of_the_environment() {
    let sts = answering("200 OK", "").await;
    assert_eq!(aws(&sts, "eu-west-1").region(Some("us-east-2")).unwrap(), "us-east-2");
    assert!(aws(&sts, "").region(None).expect_err("unknown").to_string().contains("AWS_REGION"));
    assert!(aws(&sts, "EU West").region(None).expect_err("invalid").to_string().contains("not an AWS region"));
}

#[tokio::test]
async fn google_token_comes_from_the_metadata_server_in_the_full_format() {
    let server = answering("200 OK", "a.b.c").await;
    let variables = Variables::from([("GCE_METADATA_HOST", server.address.trim_start_matches("http://"))]);
    let line =
        "GET /computeMetadata/v1/instance/service-accounts/default/identity?audience=api%3A%2F%2Fkafka&format=full ";
    expect_token(CloudIdentity::Google(variables), &server, &[line, "metadata-flavor: Google"]).await;
}

#[tokio::test]
async fn azure_token_comes_from_workload_identity_app_service_or_the_metadata_service() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), "assertion\n").expect("written");
    let file = file.path().to_str().expect("UTF-8");
    let query = "&resource=api%3A%2F%2Fkafka&client_id=app ";
    for (setting, parts) in [
        (
            ("AZURE_FEDERATED_TOKEN_FILE", file),
            ["POST /tenant/oauth2/v2.0/token ", "client_id=app&", "=assertion&scope=api%3A%2F%2Fkafka%2F.default"],
        ),
        (("IDENTITY_HEADER", "secret"), ["GET /?api-version=2019-08-01", query, "x-identity-header: secret"]),
        (
            ("IDENTITY_HEADER", ""),
            ["GET /metadata/identity/oauth2/token?api-version=2018-02-01", query, "metadata: true"],
        ),
    ] {
        let server = answering("200 OK", r#"{"access_token":"a.b.c","expires_in":"3599"}"#).await;
        let addresses = ["AZURE_AUTHORITY_HOST", "IDENTITY_ENDPOINT", "AZURE_POD_IDENTITY_AUTHORITY_HOST"];
        let addresses = addresses.map(|name| (name, server.address.as_str()));
        let variables =
            [setting, ("AZURE_CLIENT_ID", "app"), ("AZURE_TENANT_ID", "tenant")].into_iter().chain(addresses);
        expect_token(CloudIdentity::Azure(variables.collect()), &server, &parts).await;
    }
}
