//! The recipes of docs/identities.md, with local issuers whose tokens have the shapes in the services' documentation.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, TopicName};
use lockgate_client::admin::{Acl, AclOperation, AclPatternType, AclPermission, AclResourceType};
use lockgate_harness::arguments::{ApiVersion, Brokers, LifetimeSeconds, Partitions};
use lockgate_harness::broker::{Broker, Options, binary};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::stdout_of;
use lockgate_harness::console::ask;
use lockgate_harness::guide::{Guide, shell};
use lockgate_harness::issuer::{AUDIENCE, Algorithm, ISSUER, Issuer, now};
use lockgate_harness::operator::Operator;
use lockgate_harness::wire::{Connection, tls_config};
use lockgate_harness::{step, until};
use serde_json::{Value, json};

use super::tokens::bearer;

const PAGE: &str = "docs/identities.md";
const MECHANISMS: &str = "mechanisms = ['OAUTHBEARER', 'SCRAM-SHA-512', 'SCRAM-SHA-256']";
const TIMEOUT: Duration = Duration::from_secs(90);
const TENANT: &str = "11111111-1111-4111-8111-111111111111";
const CLIENT: &str = "22222222-2222-4222-8222-222222222222";
const IDENTITY: &str = "33333333-3333-4333-8333-333333333333";

fn options(tables: Vec<String>) -> Options {
    Options { listener: vec![MECHANISMS.to_owned()], tables, ..Options::default() }
}

/// The sections below a heading of the page, with all of their URLs at the local issuer.
fn recipe(heading: &str, issuer: &Issuer) -> Result<String> {
    let sections = Guide::read(PAGE)?.section(&format!("### {heading}"))?.block("toml")?;
    for name in sections.lines().filter_map(|line| line.strip_prefix("issuer = ")) {
        issuer.publish_discovery(name.trim_matches('"'));
    }
    Ok(issuer.localize(&sections))
}

fn token(issuer: &Issuer, claims: &Value, changes: &Value) -> Result<String> {
    let mut claims = claims.clone();
    claims["iat"] = json!(now());
    claims["exp"] = json!(now() + 3600);
    for (name, value) in changes.as_object().context("an object")? {
        claims[name] = value.clone();
    }
    claims["iss"] = json!(issuer.localize(claims["iss"].as_str().context("no iss")?));
    claims.as_object_mut().context("an object")?.retain(|_, value| !value.is_null());
    issuer.sign(&claims)
}

fn authenticate(connection: &mut Connection, token: &str) -> Result<()> {
    let response = bearer(connection, token)?;
    ensure!(response.error_code == 0 && response.auth_bytes.is_empty(), "refused: {response:?}");
    Ok(())
}

fn log_in(broker: &Broker, token: &str) -> Result<Connection> {
    let mut connection = Connection::tls(broker.address(), tls_config(&broker.ca_path())?)?;
    authenticate(&mut connection, token).with_context(|| broker.log_tail())?;
    Ok(connection)
}

fn may_describe(connection: &mut Connection, topic: &str) -> Result<bool> {
    let topic = MetadataRequestTopic::default().with_name(Some(TopicName(topic.to_owned().into())));
    let response = connection.call(&MetadataRequest::default().with_topics(Some(vec![topic])), ApiVersion(9))?;
    Ok(response.topics[0].error_code != kafka_protocol::ResponseError::TopicAuthorizationFailed.code())
}

fn allow(operator: &Operator, principal: &str, resource_type: AclResourceType, name: &str) -> Result<()> {
    let acl = Acl {
        resource_type,
        resource_name: name.to_owned(),
        pattern_type: AclPatternType::Literal,
        principal: principal.to_owned(),
        host: "*".to_owned(),
        operation: AclOperation::Describe,
        permission: AclPermission::Allow,
    };
    Ok(operator.wait(operator.admin().create_acls(&[acl]))?.remove(0)?)
}

fn logged(broker: &Broker, text: &str) -> Result<()> {
    until(TIMEOUT, &format!("the log has {text:?}"), || broker.log_text().contains(text).then_some(()))
        .with_context(|| broker.log_tail())
}

struct Shape {
    heading: &'static str,
    claims: Value,
    /// The principals of the token, as the page names them.
    principals: &'static [&'static str],
    /// Changes of the claims that make the token one of a stranger.
    refused: Value,
}

fn person() -> Value {
    json!({
        "ver": 1, "iss": "https://acme.okta.com/oauth2/default", "aud": "api://default", "sub": "alice@acme.example",
        "cid": "0oa1lockgate", "uid": "00u1alice", "scp": ["openid", "kafka"], "groups": ["Everyone", "kafka-operators"],
    })
}

fn shapes() -> Vec<Shape> {
    let azure = |issuer: String, audience: String, version: &str| Shape {
        heading: "Azure",
        claims: json!({
            "iss": issuer, "aud": audience, "ver": version, "tid": TENANT, "oid": IDENTITY, "sub": IDENTITY,
            "idtyp": "app", "nbf": now(), "roles": ["Orders.Read"],
        }),
        principals: &["User:azure:33333333-3333-4333-8333-333333333333", "Group:azure:Orders.Read"],
        refused: json!([{"tid": CLIENT}, {"aud": "https://management.azure.com/"}, {"roles": null}, {"roles": []}]),
    };
    let github = |subject: &str, principals| Shape {
        heading: "GitHub Actions",
        claims: json!({
            "iss": "https://token.actions.githubusercontent.com", "aud": "lockgate", "sub": subject, "nbf": now() - 600,
            "repository": "acme/shop", "repository_id": "815", "repository_owner": "acme", "repository_owner_id": "4711",
            "environment": "production", "ref": "refs/heads/main",
        }),
        principals,
        refused: json!([{"repository_owner_id": "47110"}]),
    };
    vec![
        Shape {
            heading: "AWS",
            claims: json!({
                "iss": "https://a1b2c3d4-0000-4000-8000-123456789012.tokens.sts.global.api.aws", "aud": "lockgate",
                "sub": "arn:aws:iam::123456789012:role/billing", "jti": "1",
                "https://sts.amazonaws.com/": {"aws_account": "123456789012", "source_region": "eu-west-1"},
            }),
            principals: &["User:aws:arn:aws:iam::123456789012:role/billing"],
            refused: json!([{"sub": "arn:aws:iam::123456789012:user/billing"}]),
        },
        azure(format!("https://sts.windows.net/{TENANT}/"), format!("api://{CLIENT}"), "1.0"),
        azure(format!("https://login.microsoftonline.com/{TENANT}/v2.0"), CLIENT.to_owned(), "2.0"),
        Shape {
            heading: "Google Cloud",
            claims: json!({
                "iss": "https://accounts.google.com", "aud": "lockgate", "sub": "104700000000000000001",
                "azp": "104700000000000000001", "email": "billing@my-project.iam.gserviceaccount.com", "email_verified": true,
            }),
            principals: &["User:gcp:billing@my-project.iam.gserviceaccount.com"],
            refused: json!([
                {"email": "billing@not-my-project.iam.gserviceaccount.com"}, {"email_verified": false}, {"email": null},
            ]),
        },
        Shape {
            heading: "Kubernetes",
            claims: json!({
                "iss": "https://oidc.eks.eu-west-1.amazonaws.com/id/0123456789ABCDEF0123456789ABCDEF", "aud": ["lockgate"],
                "sub": "system:serviceaccount:billing:api", "nbf": now(),
                "kubernetes.io": {"namespace": "billing", "pod": {"name": "api-0"}, "serviceaccount": {"name": "api"}},
            }),
            principals: &["User:k8s:billing:api", "Group:k8s:billing"],
            refused: json!([{"kubernetes.io": {"namespace": "default"}}, {"aud": ["https://kubernetes.default.svc"]}]),
        },
        github("repo:acme/shop:environment:production", &["User:github:repo:acme/shop:environment:production"]),
        github(
            "repo:acme@4711/shop@815:environment:production",
            &["User:github:repo:acme@4711/shop@815:environment:production"],
        ),
        Shape {
            heading: "Amazon Cognito",
            claims: json!({
                "iss": "https://cognito-idp.eu-west-1.amazonaws.com/eu-west-1_EXAMPLE", "sub": "1example23456789",
                "client_id": "1example23456789", "token_use": "access", "scope": "kafka/connect", "version": 2,
            }),
            principals: &["User:cognito:1example23456789"],
            refused: json!([{"client_id": "2other", "aud": "1example23456789"}, {"token_use": "id"}]),
        },
        Shape {
            heading: "People",
            claims: person(),
            principals: &["User:people:alice@acme.example", "Group:people:kafka-operators"],
            refused: json!([{"groups": ["Everyone"]}, {"groups": null}, {"scp": ["openid"]}]),
        },
    ]
}

#[test]
fn one_broker_follows_all_recipes() -> Result<()> {
    let aws = Issuer::signing_with(Algorithm::Es384)?;
    let others = Issuer::signing_with(Algorithm::Rs256)?;
    let issuer_of = |heading: &str| if heading == "AWS" { &aws } else { &others };
    let page = Guide::read(PAGE)?;
    let shapes = shapes();
    let mut headings: Vec<_> = shapes.iter().map(|shape| shape.heading).collect();
    headings.dedup();
    assert_eq!(headings.len(), page.blocks("toml").len(), "each recipe has a test");

    step("start a broker with all recipes");
    let mut tables: Vec<_> =
        headings.iter().map(|heading| recipe(heading, issuer_of(heading))).collect::<Result<_>>()?;
    // An issuer without a discovery document must not affect the others.
    let broken = "issuer = 'https://broken.example'\naudiences = ['a']\nrequired_claims = ['any']\nprefix = 'broken:'";
    tables.push(format!("[[issuers]]\n{}", others.localize(broken)));
    let broker = Broker::start(&options(tables))?;
    logged(&broker, "broken.example/.well-known/openid-configuration cannot be fetched: HTTP status 404")?;

    step("log in with the tokens of each recipe");
    let operator = Operator::of(&broker)?;
    for (index, shape) in shapes.iter().enumerate() {
        let issuer = issuer_of(shape.heading);
        let valid = token(issuer, &shape.claims, &json!({}))?;
        // On a slow machine, the first read of the keys may time out.
        let mut connection =
            until(TIMEOUT, shape.heading, || log_in(&broker, &valid).ok()).context(broker.log_tail())?;
        for (number, principal) in shape.principals.iter().enumerate() {
            assert!(page.text().contains(&format!("`{principal}`")), "{principal}");
            let topic = format!("topic-{index}-{number}");
            assert!(!may_describe(&mut connection, &topic)?);
            allow(&operator, principal, AclResourceType::Topic, &topic)?;
            assert!(may_describe(&mut connection, &topic)?, "{principal}");
        }

        for changes in shape.refused.as_array().context("a list")? {
            let response = bearer(&mut log_in(&broker, &valid)?, &token(issuer, &shape.claims, changes)?)?;
            assert!(response.auth_bytes.starts_with(b"{"), "{}: {changes} is accepted", shape.heading);
        }
    }
    logged(&broker, "the token's claim sub is missing or does not match required_claims")?;

    let unknown = Issuer::start()?;
    unknown.publish_discovery("https://unknown.example");
    assert!(log_in(&broker, &token(&unknown, &person(), &json!({"iss": "https://unknown.example"}))?).is_err());
    assert_eq!(unknown.requests(), 0, "keys are fetched only for configured issuers");
    Ok(())
}

#[test]
fn check_config_accepts_the_recipes_and_warns_of_oauthbearer_with_a_public_issuer() -> Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    let recipes = Guide::read(PAGE)?.blocks("toml").concat();
    let public = "[oauthbearer]\njwks = 'keys.json'\nissuer = 'https://accounts.google.com'\naudiences = ['other']\n";
    for (more, warns) in [("", false), (public, true)] {
        std::fs::write(&file, format!("[[listeners]]\n{MECHANISMS}\n{recipes}{more}"))?;
        let output = Command::new(binary("lockgate")?).arg("check-config").arg(file.path()).output()?;
        assert!(output.status.success(), "{output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stderr).contains("everyone can log in"), warns, "{output:?}");
    }
    Ok(())
}

#[test]
fn groups_apply_on_all_brokers_and_change_with_each_authentication() -> Result<()> {
    let issuer = Issuer::start()?;
    let cluster = Cluster::start(Brokers(2), &options(vec![recipe("People", &issuer)?]))?;
    let group = "Group:people:kafka-operators";
    let operator = Operator::of(&cluster.brokers[0])?;
    operator.create_topic("orders", Partitions(1), &[])?;

    // A slow cluster may need longer for the activation than one request waits.
    until(TIMEOUT, "groups are active", || allow(&operator, group, AclResourceType::Cluster, "kafka-cluster").ok())?;

    let folder = tempfile::tempdir()?;
    let command = Guide::read(PAGE)?.section("## Groups")?.block("sh")?;
    let run = |command: &str| {
        shell(folder.path(), &format!("export LOCKGATE_CLUSTER=file://{}\n{command}", cluster.bucket().display()))
    };
    until(TIMEOUT, "the page's command succeeds", || run(&command).ok())?;
    let refusal = run(&format!("{} --deny", command.trim())).expect_err("a Deny for a group");
    assert!(refusal.to_string().contains("can only allow"), "{refusal}");

    let member = token(&issuer, &person(), &json!({}))?;
    let former = token(&issuer, &person(), &json!({"groups": "kafka-guests"}))?;
    for broker in &cluster.brokers {
        let mut connection = until(TIMEOUT, "a login", || log_in(broker, &member).ok())?;
        until(TIMEOUT, "the ACL applies", || may_describe(&mut connection, "orders").ok()?.then_some(()))?;

        let request = json!({"Page": {"is_post": false, "path": "topic-access", "fields": {"topic": "orders"}}});
        let page = ask(&mut connection, &request)?.to_string();
        for part in
            ["Members of <bdi>Group:people:kafka-operators", "Allow Read on this topic", "Your token has: <bdi>Group:"]
        {
            assert!(page.contains(part), "{part}: {page}");
        }
        let row = page.split("Members of").nth(1).and_then(|rest| rest.split("</tr>").next()).context("a row")?;
        assert_eq!(row.matches(">yes<").count(), 2, "Read and Describe: {row}");

        authenticate(&mut connection, &former)?;
        assert!(!may_describe(&mut connection, "orders")?);
    }
    Ok(())
}

#[test]
fn console_signs_on_with_an_issuer_and_previews_acls_of_groups() -> Result<()> {
    let issuer = Issuer::start()?;
    let cookies = tempfile::NamedTempFile::new()?;
    let section = format!(
        "[[issuers]]\nissuer = {ISSUER:?}\njwks = {:?}\naudiences = [{AUDIENCE:?}]\nrequired_claims = ['any']\nprefix = 'sso:'\n\
         allowed_super_users = ['User:sso:app']\nconsole_client_id = 'console'\n\
         console_authorization_url = 'http://localhost/authorize'\nconsole_token_url = {:?}",
        issuer.keys_url(),
        issuer.token_url()
    );
    let top = vec!["super_users = ['User:admin', 'User:sso:app']".to_owned()];
    let broker = Broker::start(&Options { top, ..options(vec![section]) })?;

    let origin = format!("http://{}", broker.http_address());
    let browse = |path: &str, arguments: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--location",
            "--header",
            &format!("Origin: {origin}"),
            &format!("{origin}/console/{path}"),
        ]);
        stdout_of(curl.args(arguments).arg("--cookie").arg(cookies.path()).arg("--cookie-jar").arg(cookies.path()))
    };

    step("sign on");
    assert!(browse("login", &[])?.contains("Use single sign-on"));
    let token = issuer.sign(&issuer.claims(LifetimeSeconds(3600)))?;
    let mut connection = until(TIMEOUT, "the keys are read", || log_in(&broker, &token).ok())?;
    let start = browse("oauth-start", &["--data", ""])?;
    let state = start.split("state=").nth(1).and_then(|rest| rest.split('&').next()).context(start.clone())?;
    let overview = browse("oauth", &["--data", &format!("code=1&state={state}")])?;
    assert!(overview.contains("sso:app"), "{overview}");

    let fields = json!({
        "kind": "create-acl", "preview": "1", "principal": "Group:sso:ops", "permission": "Allow", "operation": "Read",
        "type": "Topic", "name": "orders", "pattern": "Literal",
    });
    let preview = ask(&mut connection, &json!({"Page": {"is_post": false, "path": "change", "fields": fields}}))?;
    assert!(preview.to_string().contains("for Group:sso:ops from"), "{preview}");
    Ok(())
}

#[test]
fn pods_token_goes_only_to_configured_urls_and_unreadable_keys_have_a_metric() -> Result<()> {
    let issuer = Issuer::start()?;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, "the-pods-token\n")?;
    issuer.publish_discovery("https://api");
    let section = format!(
        "[[issuers]]\nissuer = 'https://api'\nbearer_token_file = {:?}\naudiences = ['a']\nrequired_claims = ['any']\n\
         prefix = 'k8s:'\nrefresh_seconds = 1",
        file.path()
    );
    let broker = Broker::start(&options(vec![issuer.localize(&section)]))?;

    step("log in");
    let claims = json!({"iss": "https://api", "aud": "a", "sub": "app"});
    log_in(&broker, &token(&issuer, &claims, &json!({}))?)?;
    let mut sent = issuer.authorizations();
    sent.dedup();
    assert_eq!(sent, [("/api/.well-known/openid-configuration".to_owned(), "Bearer the-pods-token".to_owned())]);

    step("log in with another audience");
    assert!(log_in(&broker, &token(&issuer, &claims, &json!({"aud": "b"}))?).is_err());
    logged(&broker, r#"the token is for another audience: aud is "b", expected ["a"]"#)?;

    step("take the issuer down");
    assert!(!broker.metrics()?.contains("lockgate_token_keys_left_seconds"));
    issuer.set_down(true);
    until(TIMEOUT, "the metric", || broker.metrics().ok()?.contains("lockgate_token_keys_left_seconds{").then_some(()))
}

#[test]
fn client_secret_works_with_issuers_that_decode_it_and_with_those_that_do_not() -> Result<()> {
    use base64::Engine;
    let issuer = Issuer::start()?;
    let broker = Broker::start(&options(issuer.settings()))?;
    let servers = broker.bootstrap();
    let ca = broker.ca_path();
    let url = issuer.token_url();

    for expected in ["app:a+b%c", "app:a%2Bb%25c"] {
        issuer.require_client(format!("Basic {}", base64::prelude::BASE64_STANDARD.encode(expected)));
        let login = format!("--tls-ca-file {ca:?} --sasl-token-endpoint {url} --sasl-username app");
        let output = shell(
            broker.data(),
            &format!("LOCKGATE_SASL_PASSWORD=a+b%c lockgate --bootstrap-servers {servers} {login} whoami"),
        )?;
        assert!(output.contains("User:app"), "{output}");
    }
    Ok(())
}
