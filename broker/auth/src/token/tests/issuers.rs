//! Several issuers, each with its own keys and names.

use super::*;
use crate::limits::MAX_TOKEN_GROUPS;

/// An issuer whose only key is in a file. All have the same key id.
struct TestIssuer {
    signer: Signer,
    settings: IssuerSettings,
    _keys: NamedTempFile,
}

impl TestIssuer {
    fn new(name: &str, changes: Value) -> Self {
        let signer = Signer::ec(&ECDSA_P256_SHA256_FIXED_SIGNING);
        let keys = NamedTempFile::new().expect("a file");
        std::fs::write(keys.path(), set(&[signer.jwk("k")]).to_string()).expect("written");
        let mut settings = json!({
            "issuer": name, "jwks": keys.path(), "audiences": ["lockgate"], "required_claims": ["any"],
            "prefix": format!("{name}:"),
        });
        for (key, value) in changes.as_object().expect("an object") {
            settings[key] = value.clone();
        }
        Self { signer, settings: serde_json::from_value(settings).expect("settings"), _keys: keys }
    }

    /// The principal and groups of a token with changed claims, or why it is refused.
    async fn log_in(&self, verifier: &TokenVerifier, mut changes: Value) -> String {
        if changes.get("iss").is_none() {
            changes["iss"] = json!(self.settings.issuer);
        }
        match verifier.verify(&self.signer.with(changes)).await {
            Ok(TokenIdentity { principal, .. }) => {
                format!("{principal} {}", principal.groups().join(" ")).trim().into()
            }
            Err(error) => without_values(&error.reason),
        }
    }
}

async fn verifier(oauthbearer: Option<&TestIssuer>, issuers: &[&TestIssuer]) -> Arc<TokenVerifier> {
    let oauthbearer = oauthbearer.map(|issuer| issuer.settings.common()).unwrap_or_default();
    let sections: Vec<_> = issuers.iter().map(|issuer| issuer.settings.clone()).collect();
    let super_users = ["User:admin", "User:a:root", "User:a:ops"].map(str::to_owned);
    let opened = TokenVerifier::open(&oauthbearer, &sections, &super_users, Arc::new(ManualClock::at(NOW_MS))).await;
    opened.expect("valid").expect("an issuer")
}

#[tokio::test]
async fn no_verifier_exists_without_an_issuer() {
    let opened = TokenVerifier::open(&OauthBearerSettings::default(), &[], &[], Arc::new(ManualClock::at(0))).await;
    assert!(opened.expect("valid").is_none());
}

#[tokio::test]
async fn issuer_and_audience_select_the_keys_and_the_prefix() {
    let a = TestIssuer::new("a", json!({}));
    let b = TestIssuer::new("b", json!({}));
    let people = TestIssuer::new("a", json!({"audiences": ["people"], "prefix": "people:"}));
    let verifier = verifier(None, &[&a, &b, &people]).await;
    assert_eq!(a.log_in(&verifier, json!({})).await, "User:a:app");
    assert_eq!(b.log_in(&verifier, json!({})).await, "User:b:app");
    assert_eq!(people.log_in(&verifier, json!({"aud": "people"})).await, "User:people:app");
    assert_eq!(a.log_in(&verifier, json!({"aud": "other"})).await, "the token is for another audience");
    assert_eq!(b.log_in(&verifier, json!({"iss": "a"})).await, "the token's signature is not its issuer's");
    for other in [json!("c"), json!("a/"), json!(["a"]), Value::Null] {
        assert_eq!(a.log_in(&verifier, json!({"iss": other})).await, "the token's iss is not a configured issuer");
    }
}

#[tokio::test]
async fn refusal_names_the_required_claim_and_the_prefixed_user() {
    let a = TestIssuer::new("a", json!({"required_claims": ["team=billing"]}));
    let verifier = verifier(None, &[&a]).await;
    assert_eq!(a.log_in(&verifier, json!({"team": "billing"})).await, "User:a:app");
    let refused = verifier.verify(&a.signer.with(json!({"iss": "a", "team": "sales"}))).await.expect_err("accepted");
    assert!(
        refused.reason.starts_with("the token's claim team is missing or does not match required_claims: team is ")
    );
    assert!(refused.reason.ends_with(r#", expected ["billing"]"#), "{}", refused.reason);
    assert_eq!(refused.claimed.as_deref(), Some("a:app"));
}

#[tokio::test]
async fn super_users_are_refused_unless_allowed() {
    let a = TestIssuer::new("a", json!({"allowed_super_users": ["User:a:ops"]}));
    let mapped = TestIssuer::new("b", json!({"prefix": "", "principal_mapping_rules": ["RULE:(.*)@example/$1/L"]}));
    let trusted = TestIssuer::new("c", json!({}));
    let verifier = verifier(Some(&trusted), &[&a, &mapped]).await;
    let refusal = "the token's name is in super_users, but not in the issuer's allowed_super_users";
    for (issuer, name, outcome) in [
        (&a, "ops", "User:a:ops"),
        (&a, "root", refusal),
        (&a, "admin", "User:a:admin"),
        (&a, "", "no rule in principal_mapping_rules matches the token's name"),
        (&mapped, "Alice@example", "User:alice"),
        (&mapped, "Admin@example", refusal),
        (&mapped, "alice@other", "no rule in principal_mapping_rules matches the token's name"),
        (&mapped, "a:app@example", "the token's name begins with the prefix of another issuer"),
        (&mapped, "*@example", "the principal's name is one that has a meaning of its own"),
        (&trusted, "admin", "User:admin needs its password, unless it is in oauthbearer.allowed_super_users"),
        (&trusted, "a:root", "User:a:root"),
    ] {
        assert_eq!(issuer.log_in(&verifier, json!({"sub": name})).await, outcome, "{name}");
    }
}

#[tokio::test]
async fn groups_come_from_the_configured_claim_with_the_prefix() {
    let a = TestIssuer::new("a", json!({"groups_claim": "/realm/roles"}));
    let b = TestIssuer::new("b", json!({}));
    let verifier = verifier(None, &[&a, &b]).await;
    for (roles, outcome) in [
        (json!(["ops", "dev team", "ops"]), "User:a:app Group:a:dev team Group:a:ops"),
        (json!("ops"), "User:a:app Group:a:ops"),
        (json!([7, "a\nb", "x".repeat(1024), {"ops": true}]), "User:a:app"),
        (Value::Null, "User:a:app"),
        (json!(vec!["ops"; MAX_TOKEN_GROUPS]), "User:a:app Group:a:ops"),
        (json!(vec!["ops"; MAX_TOKEN_GROUPS + 1]), "the token has more than 1024 groups"),
    ] {
        assert_eq!(a.log_in(&verifier, json!({"realm": {"roles": roles}})).await, outcome);
    }
    assert_eq!(b.log_in(&verifier, json!({"groups": ["ops"], "realm": {"roles": ["ops"]}})).await, "User:b:app");
}
