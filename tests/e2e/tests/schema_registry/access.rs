//! Passwords, ACLs, the audit log, and the validation of records.

use std::io::Read;
use std::process::Command;

use anyhow::Result;
use kafka_protocol::messages::DescribeAclsRequest;
use lockgate_harness::arguments::{ApiVersion, BrokerIndex, Brokers, LifetimeSeconds, PartitionIndex, Partitions};
use lockgate_harness::authority::Authority;
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::command::stdout_of;
use lockgate_harness::issuer::Issuer;
use lockgate_harness::requests::{ACKS_ALL, PRODUCE, produce_request, produced};
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, Login};
use lockgate_schema_formats::framing::frame;
use serde_json::json;

use super::fixture::{Fixture, TIMEOUT, assert_fails};

#[test]
fn broken_body_is_a_bad_request_and_only_a_long_one_is_too_large() -> Result<()> {
    let [port] = free_ports();
    let tables = vec![format!("[schema_registry]\nenabled = true\nbind = '127.0.0.1:{port}'\nprotocol = 'PLAINTEXT'")];
    let _broker = Broker::start(&Options { tables, ..Options::default() })?;

    let too_long = (5 << 20) + 1;
    for (chunks, status) in
        [("no length\r\n".to_owned(), 400), (format!("{too_long:x}\r\n{}", " ".repeat(too_long)), 413)]
    {
        let mut connection = Connection::plain(([127, 0, 0, 1], port).into())?;
        let head =
            "PUT /config HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked";
        connection.send_raw(format!("{head}\r\n\r\n{chunks}").as_bytes())?;

        let mut status_line = [0; 12];
        connection.socket().read_exact(&mut status_line)?;
        assert_eq!(String::from_utf8_lossy(&status_line), format!("HTTP/1.1 {status}"));
    }
    Ok(())
}

#[test]
fn access_follows_acls_of_topics_and_subjects() -> Result<()> {
    let fixture = Fixture::start(Brokers(1), "")?;
    let app = fixture.client(BrokerIndex(0), fixture.user("app")?)?;
    assert_fails(
        fixture.client(BrokerIndex(0), Login { user: "app".into(), password: "wrong".into() })?.get("/subjects"),
        "401",
    );
    let secret = fixture.admin(BrokerIndex(0))?.register("secret", "Secret")?;
    assert_fails(app.register("orders-value", "Order"), "needs Write on Subject 'orders-value' or Topic 'orders'");

    for acl in ["--topic orders", "--subject shared. --prefixed", "--subject orders-key --deny"] {
        fixture.lockgate(&format!("acl create --principal User:app --operation Write {acl}"))?;
    }
    app.register("orders-value", "Order")?;
    app.register("shared.Money", "Money")?;
    assert_eq!(app.get("/subjects")?, json!(["orders-value", "shared.Money"]));
    assert_fails(app.register("orders-key", "Key"), "40301");
    assert_fails(app.get(&format!("/schemas/ids/{secret}")), "40301");
    assert_fails(app.send("DELETE /subjects/orders-value", &json!({})), "needs Delete");
    assert_fails(app.send("PUT /config", &json!({"compatibility": "NONE"})), "needs AlterConfigs on Cluster");

    let broker = &fixture.cluster.brokers[0];
    let any = DescribeAclsRequest::default()
        .with_resource_type_filter(1)
        .with_pattern_type_filter(1)
        .with_operation(1)
        .with_permission_type(1);
    let any = any.with_resource_name_filter(None).with_principal_filter(None).with_host_filter(None);
    let for_kafka_tools = Connection::plain(broker.plaintext_address())?.call(&any, ApiVersion(3))?.resources;
    assert_eq!(for_kafka_tools.iter().map(|resource| resource.resource_name.as_str()).collect::<Vec<_>>(), ["orders"]);
    assert!(fixture.lockgate("acl list")?.contains("shared."));

    for entry in ["authentication failed", "Subject:secret", "/subjects/shared.Money/versions"] {
        until(TIMEOUT, entry, || broker.log_text().contains(entry).then_some(()))?;
    }
    let metrics = broker.metrics()?;
    assert!(
        metrics.contains("lockgate_schema_registry_subjects 3")
            && metrics.contains("_requests_total{status=\"401\"} 1")
    );

    fixture.lockgate("user delete app --yes")?;
    assert_fails(app.get("/subjects"), "401");
    Ok(())
}

#[test]
fn validated_topic_takes_only_its_own_schemas() -> Result<()> {
    const INVALID_RECORD: i16 = 87;
    let fixture = Fixture::start(Brokers(1), "")?;
    fixture.operator.create_topic("orders", Partitions(1), &[("confluent.value.schema.validation", "true")])?;
    let admin = fixture.admin(BrokerIndex(0))?;
    let [own, other] =
        [admin.register("orders-value", "Order")?, admin.register("other", "Other")?].map(|id| frame(id as i32, &[]));

    let mut connection = Connection::plain(fixture.cluster.brokers[0].plaintext_address())?;
    let mut send = |second: &[u8]| {
        let batch = Batch::of([own.clone(), second.to_vec()]).encode().freeze();
        produced(&connection.call(&produce_request("orders", PartitionIndex(0), ACKS_ALL, batch), PRODUCE)?)
    };

    for refused in [&other[..], &frame(99, &[]), b"text", b""] {
        assert_eq!(send(refused)?.0, INVALID_RECORD);
    }
    assert_eq!(send(&own)?, (0, 0));

    fixture.lockgate("config set --topic orders confluent.value.subject.name.strategy=io.confluent.kafka.serializers.subject.RecordNameStrategy")?;
    assert_eq!(send(&other)?, (0, 2));
    Ok(())
}

/// Starts a registry with these settings, and returns a function that tries a change with options of curl.
fn change_with_curl(settings: &str) -> Result<impl Fn(&[&str]) -> Result<String> + use<>> {
    let [port] = free_ports();
    let tables = vec![format!("[schema_registry]\nenabled = true\nbind = '127.0.0.1:{port}'\n{settings}")];
    let broker = Broker::start(&Options { tables, ..Options::default() })?;
    Ok(move |options: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--request", "DELETE", &format!("https://localhost:{port}/config"), "--cacert"]);
        stdout_of(curl.arg(broker.ca_path()).args(options))
    })
}

#[test]
fn tokens_and_certificates_name_the_principal() -> Result<()> {
    let issuer = Issuer::start()?;
    let change = change_with_curl(&format!("mechanisms = ['OAUTHBEARER']\n{}", issuer.settings().join("\n")))?;
    let token = issuer.sign(&issuer.claims(LifetimeSeconds(300)))?;
    until(TIMEOUT, "the token determines the principal", || {
        change(&["--oauth2-bearer", &token]).ok()?.find("User:app")
    })?;
    assert!(change(&["--oauth2-bearer", &issuer.forged()?])?.contains("401"));

    let authority = Authority::new()?;
    let client = authority.client("billing")?;
    let file = authority.certificate_path();
    let change =
        change_with_curl(&format!("protocol = 'SSL'\nclient_certificates = 'required'\nclient_ca_file = {file:?}"))?;
    let options = ["--cert", &client.store.to_string_lossy()];
    until(TIMEOUT, "the certificate determines the principal", || change(&options).ok()?.find("User:CN=billing"))?;
    assert!(change(&[]).is_err());
    Ok(())
}
