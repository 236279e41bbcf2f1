//! A URL with variables of its own, beside those of another store.

use super::credentials::{SECRET, TestHome};
use super::*;

const OTHER_STORE: [(&str, &str); 5] = [
    ("AWS_ACCESS_KEY_ID", "other-key"),
    ("AWS_SECRET_ACCESS_KEY", SECRET),
    ("AWS_SESSION_TOKEN", "other-token"),
    ("AWS_REGION", "other-region"),
    ("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:1"),
];

#[tokio::test]
async fn store_gets_its_own_key_and_nothing_of_the_other_store() {
    let profile = format!("[backup]\naws_access_key_id = own\naws_secret_access_key = {SECRET}\n");
    let home = TestHome::new().file("keys", &profile);
    let file = home.path().join("keys").display().to_string();

    for own in [
        [("BACKUP_AWS_ACCESS_KEY_ID", "own"), ("BACKUP_AWS_SECRET_ACCESS_KEY", SECRET)],
        [("BACKUP_AWS_PROFILE", "backup"), ("AWS_SHARED_CREDENTIALS_FILE", &*file)],
    ] {
        let store = MockServer::store().await;
        let variables = home.variables(&[&OTHER_STORE[..], &own].concat());
        let url = format!("s3://b/p?env_prefix=BACKUP_&endpoint={}", store.address);
        let bucket = open(&url, &variables).await.expect("opened");
        assert_eq!(bucket.text("public/ca.pem").await, Ok("text".to_owned()));

        let request = store.requests().pop().expect("a request");
        assert!(request.contains("Credential=own/") && !request.contains("other-"), "{request}");
    }
}

#[tokio::test]
async fn missing_variables_are_named_and_not_taken_from_the_other_store() {
    let home = TestHome::new();
    for (own, says) in [
        (("BACKUP_AWS_ACCESS_KEY_ID", ""), "set BACKUP_AWS_ACCESS_KEY_ID"),
        (("BACKUP_AWS_ACCESS_KEY_ID", "own"), "reads BACKUP_AWS_"),
        (("BACKUP_AWS_PROFILE", "absent"), "reads BACKUP_AWS_"),
    ] {
        let variables = home.variables(&[&OTHER_STORE[..], &[own]].concat());
        let error = open("s3://b/p?env_prefix=BACKUP_&endpoint=http://127.0.0.1:1", &variables).await.expect_err(says);
        assert!(error.contains(says) && !error.contains(SECRET), "{error}");
    }
}
