//! `produce` and `consume` with schemas, and with files as people save them.

use anyhow::Result;
use lockgate_harness::arguments::{BrokerIndex, Brokers};
use lockgate_harness::command::stdout_of;
use serde_json::json;

use super::fixture::{Fixture, assert_fails};

#[test]
fn produce_and_consume_keep_the_data() -> Result<()> {
    let fixture = Fixture::start(Brokers(1), "")?;
    let fields = json!([
        {"name": "größe", "type": ["null", "float", "long"], "default": null},
        {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
        {"name": "day", "type": {"type": "int", "logicalType": "date"}, "default": 0},
    ]);
    let avro = json!({"type": "record", "name": "Order", "namespace": "db.2024_orders", "fields": fields});

    let admin = fixture.admin(BrokerIndex(0))?;
    admin.send("POST /subjects/avro-value/versions", &json!({"schema": avro.to_string()}))?;
    admin.send(
        "POST /subjects/json-value/versions",
        &json!({"schemaType": "JSON", "schema": "{\"type\":\"number\"}"}),
    )?;
    for topic in ["avro", "json", "plain"] {
        fixture.lockgate(&format!("topic create {topic} --partitions 1"))?;
    }

    let file = tempfile::NamedTempFile::new()?;
    let produce = |args: &str, bytes: &[u8]| {
        std::fs::write(&file, bytes)?;
        stdout_of(fixture.command()?.arg("produce").args(args.split(' ')).arg("--file").arg(file.path()))
    };

    produce("json --value-schema json-value", b"\n12345678901234567.89\r\n \r\n")?;
    assert_eq!(fixture.lockgate("consume json -b -e --decode")?, "12345678901234567.89\n");

    let plain = "avro --value-schema avro-value";
    let logical = "avro --value-schema avro-value --logical-types";
    assert_fails(
        produce(plain, b"\n{\"price\":\"12.34\"}"),
        "Line 2: the value does not match its schema: $.price exceeds",
    );
    produce(plain, r#"{"größe":16777217,"price":19.99}"#.as_bytes())?;
    produce(logical, br#"{"price":"0.5","day":"2024-01-31"}"#)?;

    let printed = [r#"{"day":0,"größe":16777217,"price":"\u0007Ï"}"#, r#"{"day":19753,"größe":null,"price":"2"}"#, ""];
    assert_eq!(fixture.lockgate("consume avro -b -e --decode")?, printed.join("\n"));
    let printed = [
        r#"{"day":"1970-01-01","größe":16777217,"price":19.99}"#,
        r#"{"day":"2024-01-31","größe":null,"price":0.50}"#,
        "",
    ];
    assert_eq!(fixture.lockgate("consume avro -b -e --decode --logical-types")?, printed.join("\n"));

    let lines = "\u{feff}{\"value\":\"ä\",\"headers\":{\"b\":\"1\",\"a\":\"2\"}}\r\n\r\n{\"value\":\"\"}\r\n\r\n";
    produce("plain --json-lines", lines.as_bytes())?;
    produce("plain --json-lines", &lines.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())?;
    assert_eq!(fixture.lockgate("consume plain -b -e -f %v[%h]")?, "ä[b=1,a=2][]".repeat(2));
    Ok(())
}
