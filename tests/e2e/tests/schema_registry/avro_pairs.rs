//! Compares our answers on generated pairs of Avro schemas with what Apache Avro's Java library reads.
//!
//! `LOCKGATE_AVRO_PAIRS` sets the number of pairs.

use std::process::Command;

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use lockgate_harness::command::stdout_of;
use lockgate_harness::program::installed;
use lockgate_schema_formats::{Budget, Notation, Schema, SchemaType};
use rand::prelude::*;
use serde_json::{Map, Value, json};

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
/// There are few names, so that aliases and unions often refer to the same one.
const TYPE_NAMES: [&str; 8] = ["a.X", "b.X", "a.Y", "b.Y", "a.Größe", "db.2024_orders.X", "a.Z", "c.Z"];
const FIELD_NAMES: [&str; 4] = ["f", "g", "h", "länge"];

fn pick(random: &mut StdRng, texts: &[&str]) -> Value {
    json!(texts.choose(random))
}

fn any_default(random: &mut StdRng) -> Value {
    let defaults =
        json!([null, null, true, 1, 1.5, 3_000_000_000u64, "A", "", [], [1], {}, {"f": 1}, {"f": null, "g": "A"}]);
    defaults[random.random_range(0..13)].clone()
}

fn any_field(random: &mut StdRng, depth: u32) -> Value {
    let mut field = json!({"name": pick(random, &FIELD_NAMES), "type": any_type(random, depth)});
    if random.random_bool(0.4) {
        field["default"] = any_default(random);
    }
    field
}

fn any_type(random: &mut StdRng, depth: u32) -> Value {
    let name = pick(random, &TYPE_NAMES);
    match random.random_range(0..if depth == 0 { 7 } else { 16 }) {
        0..=2 => pick(random, &PRIMITIVES),
        3 => json!({"type": "enum", "name": name, "symbols": ["A", pick(random, &["B", "C"])]}),
        4 => json!({"type": "fixed", "name": name, "size": random.random_range(2..4)}),
        5 => json!({"type": "fixed", "name": name, "size": 2, "logicalType": "decimal", "precision": 4, "scale": 2}),
        6 => json!({"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}),
        7 => json!({"type": "array", "items": any_type(random, depth - 1)}),
        8 => json!({"type": "map", "values": any_type(random, depth - 1)}),
        9 => json!(["null", name]),
        10..=12 => (0..random.random_range(1..4)).map(|_| any_type(random, depth - 1)).collect(),
        _ => {
            let fields: Value = (0..random.random_range(0..3)).map(|_| any_field(random, depth - 1)).collect();
            json!({"type": "record", "name": name, "fields": fields})
        }
    }
}

/// Changes a type or one of its parts.
fn change(random: &mut StdRng, schema: &mut Value) {
    let key = ["fields", "items", "values"].into_iter().find(|key| schema.get(key).is_some());
    let has_fields = key == Some("fields");
    if random.random_bool(0.75) {
        match key.map_or(&*schema, |key| &schema[key]).as_array().map(Vec::len) {
            Some(length) if has_fields || key.is_none() => {
                let list = if has_fields { &mut schema["fields"] } else { schema };
                return change_list(random, list.as_array_mut().expect("an array"), length, has_fields);
            }
            _ => {}
        }
        if let Some(key) = key {
            return change(random, &mut schema[key]);
        }
    }
    match (random.random_range(0..8), schema.get("name").cloned()) {
        (0 | 1, Some(_)) => schema["name"] = pick(random, &TYPE_NAMES),
        (2, Some(old)) => {
            schema["name"] = pick(random, &TYPE_NAMES);
            schema["aliases"] = json!([old]);
        }
        (3, Some(_)) => schema["aliases"] = json!([pick(random, &TYPE_NAMES)]),
        (4, Some(_)) if schema["type"] == "fixed" => schema["size"] = json!(random.random_range(2..4)),
        (4, Some(_)) if schema["type"] == "enum" => {
            schema["symbols"] = json!(["A"]);
            schema["default"] = json!("A");
        }
        (5, _) => *schema = json!([any_type(random, 1), schema]),
        (6, _) => *schema = json!([schema, "null"]),
        _ => *schema = any_type(random, 0),
    }
}

/// Changes the fields of a record or the branches of a union.
fn change_list(random: &mut StdRng, list: &mut Vec<Value>, length: usize, has_fields: bool) {
    let index = random.random_range(0..length.max(1));
    match (if length == 0 { 0 } else { random.random_range(0..10) }, has_fields) {
        (0 | 1, true) => {
            let mut field = any_field(random, 2);
            field["default"] = any_default(random);
            list.insert(index, field);
        }
        (0 | 1, false) => list.insert(index, any_type(random, 2)),
        (2, _) if has_fields || length > 1 => drop(list.remove(index)),
        (3, _) => list.reverse(),
        (4, true) => {
            let old = std::mem::replace(&mut list[index]["name"], pick(random, &FIELD_NAMES));
            list[index]["aliases"] = json!([old]);
        }
        (5, true) => list[index]["aliases"] = json!([pick(random, &FIELD_NAMES)]),
        (_, true) => change(random, &mut list[index]["type"]),
        (_, false) => change(random, &mut list[index]),
    }
}

/// Java gets the text that a registry stores. `None` for a schema that is invalid, or whose records could be endless.
fn parse(schema: &Value) -> Option<Schema> {
    let schema = Schema::parse(SchemaType::Avro, &schema.to_string(), &[], &Budget::for_request()).ok()?;
    let mut pending = vec![serde_json::from_str::<Value>(schema.text()).ok()?];
    let mut is_finite = true;
    // A type may be named only in a union that has null.
    while let Some(part) = pending.pop() {
        let is_name = |part: &Value| part.as_str().is_some_and(|name| !PRIMITIVES.contains(&name));
        match part {
            Value::Array(branches) if branches.contains(&json!("null")) => {
                pending.extend(branches.into_iter().filter(|branch| !is_name(branch)))
            }
            Value::Array(parts) => pending.extend(parts),
            Value::Object(object) if has_text_for_number(&object) => return None,
            Value::Object(mut object) => {
                let is_field =
                    !object["type"].as_str().is_some_and(|kind| "record enum fixed array map".contains(kind));
                pending.extend(["fields", "items", "values"].into_iter().filter_map(|key| object.remove(key)));
                pending.extend(object.remove("type").filter(|_| is_field));
            }
            name => is_finite &= !is_name(&name),
        }
    }
    is_finite.then_some(schema)
}

/// Java does not parse a schema with such a field.
fn has_text_for_number(field: &Map<String, Value>) -> bool {
    matches!(field["type"].as_str(), Some("float" | "double")) && field.get("default").is_some_and(Value::is_string)
}

fn pairs(count: usize, seed: u64) -> Vec<(Schema, Schema)> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut pairs = Vec::new();
    while pairs.len() < count {
        let fields: Value = (0..random.random_range(1..3)).map(|_| any_field(&mut random, 3)).collect();
        let old = json!({"type": "record", "name": "a.Root", "fields": fields});
        let mut new = old.clone();
        for _ in 0..random.random_range(1..4) {
            change(&mut random, &mut new);
        }
        let (reader, writer) = if random.random_bool(0.7) { (&new, &old) } else { (&old, &new) };
        pairs.extend(parse(reader).and_then(|reader| Some((reader, parse(writer)?))));
    }
    pairs
}

fn setting(name: &str, default: u64) -> Result<u64> {
    std::env::var(name).map_or(Ok(default), |text| Ok(text.parse()?))
}

#[test]
fn java_reads_the_records_of_compatible_pairs() -> Result<()> {
    let pairs = pairs(setting("LOCKGATE_AVRO_PAIRS", 2_000)? as usize, lockgate_seed::seed());
    let lines =
        pairs.iter().map(|(reader, writer)| format!("{}\n", json!({"reader": reader.text(), "writer": writer.text()})));
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, lines.collect::<String>())?;

    let classes = format!("{0}/classes:{0}/lib/*", installed("serializers/java")?.display());
    let mut java = Command::new("java");
    java.args(["-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", &classes, "AvroPairs"])
        .arg(file.path());
    let answers = stdout_of(&mut java)?;
    ensure!(answers.lines().count() == pairs.len(), "Java has not answered for all pairs");

    let mut wrong = Vec::new();
    let mut compatible = 0;
    let mut missed_by_avro = 0;
    for ((reader, writer), answer) in pairs.iter().zip(answers.lines()) {
        let answer: Value = serde_json::from_str(answer)?;
        let problems = reader.reading_problems(writer, &Budget::for_request())?;
        let is_read = answer["failure"].is_null();
        let is_accepted = answer["accepted"] == true;
        let is_wrong = if problems.is_empty() { !is_read } else { is_read && is_accepted };

        if problems.is_empty() {
            compatible += 1;
        }
        if is_accepted && !is_read {
            missed_by_avro += 1;
        }
        if is_wrong {
            wrong.push(format!(
                "reader {}\nwriter {}\nours {problems:?}\nJava {answer}\n",
                reader.text(),
                writer.text()
            ));
        }
        check_record(writer, &STANDARD.decode(answer["record"].as_str().unwrap_or_default())?)?;
    }

    wrong.sort_by_key(String::len);
    ensure!(wrong.is_empty(), "{} wrong answers, such as\n{}", wrong.len(), wrong[..wrong.len().min(8)].join("\n"));
    ensure!(
        compatible > pairs.len() / 4 && missed_by_avro > pairs.len() / 20,
        "{compatible} and {missed_by_avro} pairs"
    );
    Ok(())
}

/// A record of Java is the same after decoding and encoding.
fn check_record(schema: &Schema, bytes: &[u8]) -> Result<()> {
    let text = schema.decode_text(bytes, Notation::Logical)?;
    let again = schema.encode_text(&text, None, Notation::Logical)?.bytes;
    ensure!(again == bytes, "{text} changed with {}", schema.text());
    Ok(())
}
