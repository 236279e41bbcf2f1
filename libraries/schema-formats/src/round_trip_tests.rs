//! What is printed for a record is encoded as the same value again.

use prost::Message;
use prost_reflect::{DynamicMessage, Kind, MapKey, MessageDescriptor};
use rand::prelude::*;
use serde_json::{Value, json};

use crate::{Budget, Notation, Schema, SchemaType, is_same_json};

const ROUNDS: usize = 500;

fn parse(kind: SchemaType, text: &str) -> Schema {
    Schema::parse(kind, text, &[], &Budget::for_request()).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// The text of the console, and those of the command line, each with the notation in which it is read.
fn printed(schema: &Schema, bytes: &[u8]) -> [(String, Notation); 3] {
    let on_command_line = |notation| (schema.decode_text(bytes, notation).expect("it is decoded"), notation);
    let in_console = (schema.decode_readable(bytes).expect("it is decoded"), Notation::Logical);
    [in_console, on_command_line(Notation::Logical), on_command_line(Notation::Underlying)]
}

fn encoded(schema: &Schema, text: &str, notation: Notation) -> Vec<u8> {
    let result = schema.encode_text(text, None, notation);
    result.unwrap_or_else(|error| panic!("{text} with {}: {error}", schema.text())).bytes
}

fn pick<T: Clone>(random: &mut StdRng, choices: &[T]) -> T {
    choices.choose(random).expect("there are choices").clone()
}

/// Mostly texts that another type would accept too.
fn random_text(random: &mut StdRng) -> String {
    if random.random_ratio(1, 5) {
        return (0..3).map(|_| random.random::<char>()).collect();
    }
    pick(random, &["", "A", "a", "id", "12", "1.50", "NaN", "null", "map", "int", "2024-01-31", "T1", "T2"]).to_owned()
}

fn random_integer(random: &mut StdRng) -> i64 {
    let any = random.random::<i64>() >> random.random_range(0..64);
    pick(random, &[0, 1, -1, any, any, i64::MAX, i64::MIN])
}

fn random_double(random: &mut StdRng) -> f64 {
    let any = f64::from_bits(random.random::<u64>() & !(1 << 52));
    pick(random, &[0.0, 1.0, 0.5, 0.1, any, any, f64::MAX, f64::NEG_INFINITY, f64::NAN])
}

fn random_float(random: &mut StdRng) -> f32 {
    let any = f32::from_bits(random.random::<u32>() & !(1 << 23));
    pick(random, &[0.0, 1.0, 0.1, any, any, 7.038531e-26, f32::MAX, f32::INFINITY, f32::NAN])
}

/// The shortest two's complement of a number, and its digits.
fn random_unscaled(random: &mut StdRng) -> (Vec<u8>, u32) {
    let number = random_integer(random);
    let bytes = crate::decimal::shortest(&number.to_be_bytes()).to_vec();
    (bytes, number.unsigned_abs().checked_ilog10().unwrap_or(0) + 1)
}

/// Writes Avro schemas and their records without the encoder.
struct AvroWriter {
    random: StdRng,
    names: usize,
    out: Vec<u8>,
}

impl AvroWriter {
    fn schema(&mut self, depth: usize) -> Value {
        if self.random.random() {
            return self.branch(depth);
        }

        let mut branches: Vec<Value> = Vec::new();
        for _ in 0..self.random.random_range(1..7) {
            let branch = self.branch(depth);
            if branch.get("name").is_some() || branches.iter().all(|other| other["type"] != branch["type"]) {
                branches.push(branch);
            }
        }
        branches.into()
    }

    fn branch(&mut self, depth: usize) -> Value {
        self.names += 1;
        let name = format!("T{}", self.names);
        let logical = |kind, name| json!({"type": kind, "logicalType": name});
        match self.random.random_range(0..if depth == 0 { 5 } else { 10 }) {
            0..2 => {
                let kinds = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
                json!({"type": pick(&mut self.random, &kinds)})
            }
            2 => {
                let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 2});
                let times =
                    [logical("int", "date"), logical("long", "timestamp-millis"), logical("int", "time-millis")];
                pick(&mut self.random, &[&times[..], &[decimal, logical("bytes", "big-decimal")]].concat())
            }
            3 => json!({"type": "enum", "name": name, "symbols": ["A", "NaN"]}),
            4 => pick(
                &mut self.random,
                &[
                    json!({"type": "fixed", "name": name, "size": 1}),
                    json!({"type": "fixed", "name": name, "size": 16, "logicalType": "uuid"}),
                    json!({"type": "fixed", "name": name, "size": 12, "logicalType": "duration"}),
                ],
            ),
            5 => json!({"type": "array", "items": self.schema(depth - 1)}),
            6 => json!({"type": "map", "values": self.schema(depth - 1)}),
            _ => {
                let field_name = pick(&mut self.random, &["id", "id", "map", "null", name.as_str()]);
                let mut fields = vec![json!({"name": field_name, "type": self.schema(depth - 1)})];
                if self.random.random() {
                    fields.push(json!({"name": "a", "type": "int", "default": 0}));
                }
                json!({"type": "record", "name": name, "fields": fields})
            }
        }
    }

    fn number(&mut self, number: i64) {
        lockgate_common::varint::put_signed(&mut self.out, number);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as i64);
        self.out.extend(bytes);
    }

    fn value(&mut self, schema: &Value) {
        if let Some(branches) = schema.as_array() {
            let position = self.random.random_range(0..branches.len());
            self.number(position as i64);
            return self.value(&branches[position]);
        }

        let integer = random_integer(&mut self.random);
        let text = random_text(&mut self.random);
        let (unscaled, _) = random_unscaled(&mut self.random);
        let kind = schema.as_str().or(schema["type"].as_str()).expect("a type");
        match (kind, schema["logicalType"].as_str()) {
            ("null", _) => {}
            ("boolean", _) => self.out.push(integer as u8 & 1),
            ("enum", _) => self.number(integer & 1),
            ("int", _) => self.number((integer as i32).into()),
            ("long", _) => self.number(integer),
            ("float", _) => self.out.extend(random_float(&mut self.random).to_le_bytes()),
            ("double", _) => self.out.extend(random_double(&mut self.random).to_le_bytes()),
            ("bytes", Some("decimal")) => self.bytes(&unscaled),
            ("bytes", Some(_)) => {
                let mut big_decimal = vec![2 * unscaled.len() as u8];
                big_decimal.extend(unscaled);
                lockgate_common::varint::put_signed(&mut big_decimal, pick(&mut self.random, &[0, 2, -3, 30, -400]));
                self.bytes(&big_decimal);
            }
            ("bytes" | "string", _) => self.bytes(text.as_bytes()),
            ("fixed", _) => {
                for _ in 0..schema["size"].as_u64().expect("a size") {
                    self.out.push(pick(&mut self.random, b"Aa1\0\xff"));
                }
            }
            ("array", _) => {
                if self.random.random_ratio(3, 4) {
                    self.number(2);
                    self.value(&schema["items"]);
                    self.value(&schema["items"]);
                }
                self.number(0);
            }
            ("map", _) => {
                if self.random.random_ratio(3, 4) {
                    self.number(1);
                    self.bytes(text.as_bytes());
                    self.value(&schema["values"]);
                }
                self.number(0);
            }
            _ => {
                for field in schema["fields"].as_array().expect("a record") {
                    self.value(&field["type"]);
                }
            }
        }
    }
}

#[test]
fn printed_avro_gives_the_same_bytes() {
    let mut writer = AvroWriter { random: lockgate_seed::rng(1), names: 0, out: Vec::new() };
    for _ in 0..ROUNDS {
        writer.names = 0;
        let description = writer.schema(3);
        let schema = parse(SchemaType::Avro, &description.to_string());
        for _ in 0..8 {
            writer.value(&description);
            let bytes = std::mem::take(&mut writer.out);
            for (text, notation) in printed(&schema, &bytes) {
                assert_eq!(encoded(&schema, &text, notation), bytes, "{text} with {description}");
            }
        }
    }
}

const PROTO: &str = r#"
    syntax = "proto3";
    package shop;
    import "confluent/type/decimal.proto";
    import "google/type/decimal.proto";
    import "google/type/date.proto";
    import "google/type/timeofday.proto";
    import "google/protobuf/any.proto";
    import "google/protobuf/timestamp.proto";
    import "google/protobuf/wrappers.proto";
    message Created { int64 id = 1; }
    message Deleted { int64 id = 1; }
    message Order {
        enum State { NEW = 0; PAID = 1; }
        uint64 big_number = 1;
        repeated float floats = 2;
        repeated double doubles = 3;
        oneof note { string text = 4; bytes data = 5; Deleted refund = 16; }
        optional State state = 6;
        map<string, confluent.type.Decimal> prices = 7;
        google.type.Decimal total = 8;
        google.type.Date day = 9;
        google.type.TimeOfDay time = 10;
        google.protobuf.Timestamp at = 11;
        google.protobuf.FloatValue weight = 12;
        google.protobuf.Int64Value count = 13;
        repeated google.protobuf.Any details = 14;
        Order previous = 15;
    }"#;

fn random_message(random: &mut StdRng, descriptor: &MessageDescriptor) -> DynamicMessage {
    use prost_reflect::Value::{Bytes, I32, I64, List, Map, String, U32};

    let mut message = DynamicMessage::new(descriptor.clone());
    match descriptor.full_name() {
        "confluent.type.Decimal" => {
            let (unscaled, digits) = random_unscaled(random);
            message.set_field_by_name("value", Bytes(unscaled.into()));
            message.set_field_by_name("precision", U32(pick(random, &[digits, digits, 1])));
            message.set_field_by_name("scale", I32(pick(random, &[0, 2, -3, 30, -400])));
        }
        "google.type.Decimal" => {
            message.set_field_by_name("value", String(pick(random, &["1.50", "-0.01", "12e3", "", "x"]).into()));
        }
        "google.protobuf.Timestamp" => {
            message.set_field_by_name("seconds", I64(random.random::<i32>().into()));
            message.set_field_by_name("nanos", I32(random.random_range(0..1_000_000_000)));
        }
        "google.protobuf.Any" => {
            let name = pick(random, &["shop.Deleted", "google.type.Date", "google.protobuf.Int64Value", "shop.Order"]);
            let inner = descriptor.parent_pool().get_message_by_name(name).expect("it is imported");
            let url = pick(random, &[format!("example.com/types/{name}"), "example.com/Unknown".to_owned()]);
            message.set_field_by_name("type_url", String(url));
            message.set_field_by_name("value", Bytes(random_message(random, &inner).encode_to_vec().into()));
        }
        _ => {
            for field in descriptor.fields() {
                if random.random_ratio(2, 5) {
                    continue;
                }
                let value = match field.kind() {
                    Kind::Message(entry) if field.is_map() => {
                        let price = random_value(random, &entry.map_entry_value_field().kind());
                        Map([(MapKey::String(random_text(random)), price)].into())
                    }
                    kind if field.is_list() => List(vec![random_value(random, &kind)]),
                    kind => random_value(random, &kind),
                };
                message.set_field(&field, value);
            }
        }
    }
    message
}

fn random_value(random: &mut StdRng, kind: &Kind) -> prost_reflect::Value {
    use prost_reflect::Value::{Bytes, EnumNumber, F32, F64, I32, I64, Message, String, U64};

    match kind {
        Kind::Message(descriptor) => Message(random_message(random, descriptor)),
        Kind::Enum(_) => EnumNumber(random.random_range(0..3)),
        Kind::Int32 => I32(random.random_range(-1..26)),
        Kind::Int64 => I64(random_integer(random)),
        Kind::Uint64 => U64(random_integer(random) as u64),
        Kind::Float => F32(random_float(random)),
        Kind::Double => F64(random_double(random)),
        Kind::String => String(random_text(random)),
        _ => Bytes(random_text(random).into()),
    }
}

#[test]
fn printed_protobuf_gives_the_same_bytes() {
    let mut random = lockgate_seed::rng(2);
    let schema = parse(SchemaType::Protobuf, PROTO);
    let crate::Format::Protobuf(protobuf) = &schema.0 else { unreachable!("it was parsed as Protobuf") };
    for _ in 0..ROUNDS {
        let name = pick(&mut random, &["Created", "Deleted", "Order", "Order", "Order"]);
        let descriptor = protobuf.message(Some(name)).expect("the schema has it");
        let mut bytes = schema.encode_text("{}", Some(name), Notation::Logical).expect("valid").bytes;
        bytes.extend(random_message(&mut random, &descriptor).encode_to_vec());
        for (text, notation) in printed(&schema, &bytes) {
            assert_eq!(encoded(&schema, &text, notation), bytes, "{text}");
        }
    }
}

#[test]
fn protobuf_names_each_message_but_the_first() {
    let schema = parse(SchemaType::Protobuf, PROTO);
    let shown = |text, name| schema.decode_readable(&schema.encode_text(text, name, Notation::Logical)?.bytes);
    let deleted = r#"{"@type":"shop.Deleted","id":5}"#;
    assert_eq!(shown(r#"{"id":5}"#, None).as_deref(), Ok(r#"{"id":5}"#));
    assert_eq!(shown(r#"{"id":5}"#, Some("Deleted")).as_deref(), Ok(deleted));
    assert_eq!(shown(deleted, Some("Deleted")).as_deref(), Ok(deleted));
    assert!(shown(deleted, Some("Created")).is_err_and(|error| error.to_string().contains("shop.Created")));

    let both = schema.encode_text(r#"{"text":"a","refund":{}}"#, Some("Order"), Notation::Logical);
    assert!(both.is_err_and(|error| error.to_string().contains("oneof 'note'")));
    for field in [r#""day":"2024-13-01""#, r#""time":"9:00""#, r#""total":"many""#, r#""floats":[1e39]"#] {
        let result = schema.encode_text(&format!("{{{field}}}"), Some("Order"), Notation::Logical);
        assert!(result.is_err_and(|error| field[1..].starts_with(&error.to_string()[..3])), "{field}");
    }
}

fn random_json(random: &mut StdRng, depth: usize) -> String {
    match random.random_range(0..if depth == 0 { 3 } else { 5 }) {
        0 => Value::from(random_text(random)).to_string(),
        1 => format!("{}.{}0e{}", random_integer(random), random.random::<u64>(), random.random_range(-99..99)),
        2 => pick(random, &["null", "true", "-0", "18446744073709551617"]).to_owned(),
        3 => format!("[ {}, {} ]", random_json(random, depth - 1), random_json(random, depth - 1)),
        _ => {
            let key = Value::from(random_text(random));
            format!("{{\"z\": {},\n{key}: {}}}", random_json(random, depth - 1), random_json(random, depth - 1))
        }
    }
}

#[test]
fn printed_json_gives_the_same_value() {
    let mut random = lockgate_seed::rng(3);
    let schema = parse(SchemaType::Json, "{}");
    for _ in 0..ROUNDS {
        let stored = random_json(&mut random, 3);
        for (text, notation) in printed(&schema, stored.as_bytes()) {
            let again = String::from_utf8(encoded(&schema, &text, notation)).expect("JSON is text");
            assert!(is_same_json(&again, &stored), "{stored} became {again}");
        }
    }
}
