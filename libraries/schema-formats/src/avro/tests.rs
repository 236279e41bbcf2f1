use rand::prelude::*;
use serde_json::{Value, json};

use crate::Notation::{self, Logical, Underlying};
use crate::{Budget, MAX_SCHEMA_BYTES, ReferencedText, Schema, SchemaError, SchemaType};

fn try_parse(text: &str) -> Result<Schema, SchemaError> {
    Schema::parse(SchemaType::Avro, text, &[], &Budget::for_request())
}

fn parse(schema: impl ToString) -> Schema {
    let text = schema.to_string();
    try_parse(&text).unwrap_or_else(|error| panic!("{text:.500}: {error}"))
}

fn record(name: &str, fields: Value) -> Value {
    json!({"type": "record", "name": name, "fields": fields})
}

fn decimal(precision: u32, scale: u32) -> Value {
    json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})
}

fn fixed_decimal(size: u32) -> Value {
    json!({"type": "fixed", "name": "D", "size": size, "logicalType": "decimal", "precision": 4, "scale": 2})
}

fn problems(reader: &Value, writer: &Value) -> String {
    let problems = parse(reader).reading_problems(&parse(writer), &Budget::for_request()).expect("within the budget");
    problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

#[test]
fn decimal_keeps_its_underlying_type() {
    let expected = "D: the writer's type decimal(4, 2) in D of 4 bytes cannot be read as decimal(4, 2) in D of 8 bytes";
    assert_eq!(problems(&fixed_decimal(8), &fixed_decimal(4)), expected);
    assert_ne!(problems(&decimal(4, 2), &fixed_decimal(4)), "");
    assert_ne!(problems(&fixed_decimal(4), &decimal(4, 2)), "");
    assert_ne!(problems(&json!(["string", decimal(4, 3)]), &decimal(4, 2)), "");
    assert_eq!(problems(&json!({"type": "fixed", "name": "D", "size": 4}), &fixed_decimal(4)), "");
    assert_eq!(problems(&json!("bytes"), &decimal(4, 2)), "");
}

#[test]
fn new_field_needs_a_default_that_java_can_use() {
    let symbols = json!({"type": "enum", "name": "E", "symbols": ["A"]});
    let inner = record("I", json!([{"name": "n", "type": "int"}]));
    let cases = [
        (json!("string"), json!(null), false),
        (json!("int"), json!("1"), false),
        (json!("int"), json!(1.5), true),
        (json!("double"), json!("NaN"), true),
        (json!(["null", "string"]), json!(1), false),
        (json!(["string", "null"]), json!(null), true),
        (json!([symbols, "null"]), json!(null), false),
        (symbols.clone(), json!("B"), false),
        (symbols, json!("A"), true),
        (inner.clone(), json!({}), false),
        (inner, json!({"n": 1}), true),
        (json!({"type": "array", "items": "int"}), json!([1, null]), false),
        (json!("R"), json!({}), false),
    ];
    for (kind, default, is_usable) in cases {
        let reader = record("R", json!([{"name": "a", "type": kind, "default": default}]));
        let found = problems(&reader, &record("R", json!([])));
        let is_reported =
            found.starts_with("R.a: the writer lacks this field, and the reader's default is not a valid");
        assert!(if is_usable { found.is_empty() } else { is_reported }, "{reader}: {found}");
        // A stored schema with such a default can get new versions.
        let mut next = reader.clone();
        next["fields"].as_array_mut().expect("fields").push(json!({"name": "b", "type": "int", "default": 0}));
        assert_eq!(problems(&next, &reader) + &problems(&reader, &next), "");
    }
}

#[test]
fn aliases_and_unions_are_resolved_as_in_java() {
    let field = |name, aliases: &[&str]| json!({"name": name, "type": "int", "aliases": aliases});
    let symbols = |name, aliases: &[&str]| json!({"type": "enum", "name": name, "symbols": ["A"], "aliases": aliases});
    let cases = [
        (
            record("R", json!([field("a", &["b"])])),
            record("R", json!([field("a", &[]), field("b", &[])])),
            "two fields",
        ),
        (
            record("n.R", json!([field("a", &["b"])])),
            record("o.R", json!([field("b", &[])])),
            "n.R.a: the writer lacks",
        ),
        (
            json!(["int", "null", symbols("n.E", &[])]),
            json!(["null", symbols("o.E", &[])]),
            "lacks the writer's type o.E",
        ),
        (json!(["int", "null", symbols("n.E", &["o.E"])]), json!(["null", symbols("o.E", &[])]), ""),
        (json!(["null", symbols("n.E", &[])]), json!(["null", symbols("o.E", &[])]), ""),
    ];
    for (reader, writer, expected) in cases {
        let found = problems(&reader, &writer);
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{reader}: {found}");
    }
}

#[test]
fn what_java_accepts_is_accepted() {
    let fixed = r#"{"type":"fixed","name":"F","size":1}"#;
    let fields = |first: &str, second: &str| {
        format!(
            r#"{{"type":"record","name":"R","fields":[{{"name":"a","type":{first}}},{{"name":"b","type":{second}}}]}}"#
        )
    };
    let unchanged = [
        r#"{"type":"record","name":"Maß","namespace":"db.2024_orders","fields":[{"name":"größe","type":"int"}]}"#,
        r#"{"type":"enum","name":"E","namespace":"my-db","symbols":["GRÜN","数"],"default":null,"aliases":["old name"]}"#,
        r#"{"type":"fixed","name":"F","doc":null,"size":1,"logicalType":7}"#,
    ];
    let cases = [
        ("\u{feff}/* a \" */ [\r\n\"int\" // b\r\n]\r\n// c".to_owned(), "[\"int\"]".to_owned()),
        (fields("\"F\"", fixed), fields(fixed, "\"F\"")),
        (fields(fixed, fixed), fields(fixed, "\"F\"")),
    ];
    for (text, stored) in cases.into_iter().chain(unchanged.map(|text| (text.to_owned(), text.to_owned()))) {
        let schema = parse(text);
        assert_eq!((schema.text(), schema.validate(&Budget::for_request())), (stored.as_str(), Ok(())));
    }
    assert_eq!(parse(unchanged[0]).encode(&json!({"größe": 1}), None), Ok(vec![2]));
    let refused = [
        (fields(fixed, &fixed.replace('1', "2")), "defined twice"),
        (fields("[\"int\",\"int\"]", fixed), "contains int twice, in field a"),
        (fields("[[]]", fixed), "contains another union"),
        (fields(fixed, "\"G\""), "\"G\" is neither defined"),
        (fields(fixed, "\"F\"").replace("\"b\"", "\"a\""), "has the field a twice"),
        (r#"{"type":"enum","name":"E","symbols":["A"],"default":"B"}"#.to_owned(), "not among its symbols"),
    ];
    for (text, reason) in refused {
        assert!(try_parse(&text).is_err_and(|error| error.to_string().contains(reason)), "{text}");
    }
}

#[test]
fn names_are_checked_only_in_new_schemas() {
    let stored = record("R", json!([{"name": "my-field", "type": "int"}]));
    let error = parse(&stored).validate(&Budget::for_request()).expect_err("an invalid name");
    assert!(error.to_string().starts_with("record R has the invalid name \"my-field\""), "{error}");
    let references = [ReferencedText { name: "R".into(), text: format!("\u{feff}// stored\n{stored}") }];
    let user = Schema::parse(SchemaType::Avro, "[\"R\"]", &references, &Budget::for_request()).expect("valid");
    assert_eq!((user.text(), user.validate(&Budget::for_request())), ("[\"R\"]", Ok(())));
}

#[test]
fn stored_text_does_not_change() {
    let text = r#"{"z":1.50,"aliases":["n.A","o.B"],"name":"n.R","type":"error","doc":"\u00e4\n","fields":[
        {"x":{"b":1e2,"a":[]},"order":"ascending","default":1.10,"type":{"scale":0,"type":"bytes","name":"i"},"name":"a"},
        {"aliases":["c"],"order":"ignore","type":{"p":1,"values":{"type":"n.R"},"type":"map"},"name":"b"},
        {"name":"e","type":{"default":"A","symbols":["A"],"type":"enum","name":"E","namespace":""}}]}"#;
    let stored = concat!(
        r#"{"type":"error","name":"R","namespace":"n","doc":"ä\n","fields":["#,
        r#"{"name":"a","type":{"type":"bytes","scale":0},"default":1.1,"x":{"a":[],"b":100.0}},"#,
        r#"{"name":"b","type":{"type":"map","values":"R","p":1},"order":"ignore","aliases":["c"]},"#,
        r#"{"name":"e","type":{"type":"enum","name":"E","namespace":"","symbols":["A"],"default":"A"}}],"#,
        r#""z":1.5,"aliases":["A","o.B"]}"#
    );
    assert_eq!(parse(text).text(), stored);
}

/// As many items as fit into a schema of `bytes`.
fn list(bytes: usize, item: impl Fn(usize) -> String) -> String {
    let mut length = 1_500;
    let items = (0..).map(item).take_while(|item| {
        length += item.len() + 1;
        length < bytes
    });
    format!("[{}]", items.collect::<Vec<_>>().join(","))
}

#[test]
fn largest_schemas_take_linear_work_and_memory() {
    let records = |namespace: &str| {
        list(MAX_SCHEMA_BYTES, |index| {
            format!(r#"{{"type":"record","name":"{namespace}{index}.R","fields":[{{"name":"a","type":"int"}}]}}"#)
        })
    };
    let chain = |last: &str| {
        let fields = list(MAX_SCHEMA_BYTES, |index| {
            let inner = if index == 0 { last.to_owned() } else { format!("R{}", index - 1) };
            format!(
                r#"{{"name":"f{index}","type":{{"type":"record","name":"R{index}","fields":[{{"name":"a","type":["null","{inner}"]}}]}}}}"#
            )
        });
        format!(r#"{{"type":"record","name":"Chain","fields":{fields}}}"#)
    };
    let aliased = |doc: &str| {
        let fields = list(MAX_SCHEMA_BYTES / 2, |index| format!(r#"{{"name":"f{index}","type":"int"}}"#));
        let aliases = list(MAX_SCHEMA_BYTES / 2, |index| format!("\"A{index}\""));
        format!(r#"{{"type":"record","name":"R","doc":"{doc}","aliases":{aliases},"fields":{fields}}}"#)
    };
    let pairs = [(records("a"), records("b")), (chain("bytes"), chain("string")), (aliased("a"), aliased("b"))];
    for (reader, writer) in pairs {
        let budget = Budget::with_limits(6 * MAX_SCHEMA_BYTES, 128 << 20);
        let [reader, writer] = [reader, writer]
            .map(|text| Schema::parse(SchemaType::Avro, &text, &[], &budget).expect("within the budget"));
        assert_eq!(reader.reading_problems(&writer, &budget), Ok(Vec::new()));
    }
}

#[test]
fn budget_ends_parsers_and_comparisons() {
    let union = |name: &str, field: &str| {
        let branch = |index| record(&format!("{name}{index}.R"), json!([{"name": "a", "type": field}]));
        (0..300).map(branch).collect::<Value>()
    };
    let text = union("a", "int").to_string();
    let parsed = |budget| Schema::parse(SchemaType::Avro, &text, &[], &budget).err();
    assert_eq!(parsed(Budget::with_limits(1_000, usize::MAX)), Some(SchemaError::TooMuchWork { steps: 1_000 }));
    assert_eq!(parsed(Budget::with_limits(usize::MAX, 50_000)), Some(SchemaError::TooMuchMemory { bytes: 50_000 }));
    // Java tries each of the reader's records for each of the writer's, because only the first one fits.
    let mut reader = union("a", "string");
    reader[0]["fields"][0]["type"] = json!("int");
    let reader = parse(reader);
    let writer = parse(union("b", "int"));
    let compared = |budget| reader.reading_problems(&writer, &budget);
    assert_eq!(compared(Budget::for_request()), Ok(Vec::new()));
    assert_eq!(compared(Budget::with_limits(100_000, usize::MAX)), Err(SchemaError::TooMuchWork { steps: 100_000 }));
    assert_eq!(compared(Budget::with_limits(usize::MAX, 1 << 20)), Err(SchemaError::TooMuchMemory { bytes: 1 << 20 }));
}

#[test]
fn long_chains_of_names_get_an_error() {
    let link = |index: usize| {
        let inner = if index == 0 { "int".to_owned() } else { format!("R{}", index - 1) };
        json!({"name": format!("f{index}"), "type": record(&format!("R{index}"), json!([{"name": "a", "type": inner}]))})
    };
    let root = |namespace: &str, last: Value| {
        let fields = (0..6_000).map(link).chain([json!({"name": "last", "type": last})]);
        let fields: Value = fields.collect();
        parse(json!({"type": "record", "name": "Root", "namespace": namespace, "fields": fields}))
    };
    let reader = root("a", json!(["null", "R5999"]));
    let writer = root("b", json!("R5999"));
    let error = reader.reading_problems(&writer, &Budget::for_request()).expect_err("too deep");
    assert!(error.to_string().contains("more than 5000 levels"), "{error}");
}

fn encode(schema: &Value, text: &str, notation: Notation) -> Result<Vec<u8>, String> {
    parse(schema).encode_text(text, None, notation).map(|record| record.bytes).map_err(|error| error.to_string())
}

#[test]
fn union_takes_the_branch_that_holds_the_value() {
    let number = |name, kind| record(name, json!([{"name": "n", "type": kind}]));
    let cases = [
        (json!(["null", "float", "long"]), "16777217", 2),
        (json!(["null", "float", "long"]), "16777216", 1),
        (json!(["float", "long"]), "123456790", 1),
        (json!(["double", "long"]), "9007199254740993", 1),
        (json!(["float", "double"]), "0.5", 0),
        (json!(["float", "double"]), "0.1", 1),
        (json!(["float", "double"]), "1e39", 1),
        (json!(["float", "double"]), r#"{"float":0.1}"#, 0),
        (json!(["double", decimal(20, 2)]), "12345678901234567.89", 1),
        (json!([decimal(20, 2), "string"]), "\"12.34\"", 1),
        (json!(["double", "string"]), "\"nan\"", 1),
        (json!([number("F", "float"), number("L", "long")]), r#"{"n":16777217}"#, 1),
    ];
    for (union, text, branch) in cases {
        assert_eq!(encode(&union, text, Underlying).map(|bytes| bytes[0] / 2), Ok(branch), "{text} in {union}");
    }
}

#[test]
fn branch_is_named_where_its_value_would_not_find_it() {
    let event = |name, field| record(name, json!([{"name": field, "type": "int"}]));
    let events = json!([event("Created", "id"), event("Deleted", "id"), event("Paid", "sum"), "int", "long"]);
    for (text, branch) in [
        (r#"{"Created":{"id":5}}"#, 0),
        (r#"{"Deleted":{"id":5}}"#, 1),
        (r#"{"sum":5}"#, 2),
        ("5", 3),
        (r#"{"long":5}"#, 4),
    ] {
        assert_eq!(encode(&events, text, Logical), Ok(vec![2 * branch, 10]));
        assert_eq!(parse(&events).decode_readable(&[2 * branch, 10]).as_deref(), Ok(text));
    }

    let refusal = r#"$ fits both Created and Deleted; name one, as in {"Deleted": ...}"#;
    assert_eq!(encode(&events, r#"{"id":5}"#, Logical), Err(refusal.to_owned()));
    let with_default = record("R", json!([{"name": "event", "type": events, "default": {"id": 5}}]));
    assert_eq!(encode(&with_default, "{}", Logical), Ok(vec![0, 10]));
}

#[test]
fn decimal_is_a_number_or_the_string_of_its_bytes() {
    assert_eq!(encode(&decimal(9, 2), "19.99", Underlying), Ok(vec![4, 0x07, 0xcf]));
    assert_eq!(encode(&decimal(9, 2), r#""\u0007Ï""#, Underlying), Ok(vec![4, 0x07, 0xcf]));
    assert_eq!(encode(&decimal(9, 2), "\"19.99\"", Logical), Ok(vec![4, 0x07, 0xcf]));
    assert_eq!(encode(&fixed_decimal(3), "-0.01", Underlying), Ok(vec![0xff; 3]));
    assert_eq!(parse(decimal(9, 2)).decode_text(&[4, 0x07, 0xcf], Underlying).as_deref(), Ok(r#""\u0007Ï""#));
    let refused = [
        (decimal(9, 2), "\"12.34\"", "$ exceeds the precision of decimal(9, 2)"),
        (decimal(9, 2), "1.234", "$ does not fit decimal(9, 2)"),
        (decimal(9, 2), "12345678", "$ does not fit decimal(9, 2)"),
        (fixed_decimal(1), "1.28", "$ does not fit into 1 bytes"),
        (json!("float"), "1e39", "$ is not a valid float"),
    ];
    for (schema, text, reason) in refused {
        assert!(encode(&schema, text, Underlying).is_err_and(|error| error.starts_with(reason)), "{text}");
    }
}

#[test]
fn doubtful_values_get_a_warning() {
    let warning = |schema, text| parse(schema).encode_text(text, None, Underlying).expect("valid").warning;
    assert!(warning(decimal(20, 2), "\"12.34\"").is_some_and(|warning| warning.contains("not as its digits")));
    assert!(warning(json!(["null", "float"]), "16777217").is_some_and(|warning| warning.contains("is rounded")));
    assert_eq!(warning(json!(["float", "long"]), "16777217").or(warning(json!("float"), "0.1")), None);
}

#[test]
fn logical_types_are_read_and_printed_as_people_write_them() {
    let logical = |name, kind| json!({"type": kind, "logicalType": name});
    let fixed = |name, size| json!({"type": "fixed", "name": "F", "size": size, "logicalType": name});
    let cases = [
        (decimal(9, 2), "19.99", r#""\u0007Ï""#),
        (decimal(19, 2), "12345678901234567.89", r#""\u0011\"\u0010\u00f4}\u00e9\u0081\u0015""#),
        (fixed_decimal(2), "-0.50", r#""ÿÎ""#),
        (logical("big-decimal", "bytes"), "1.10", r#""\u0002n\u0004""#),
        (logical("date", "int"), "\"1969-12-31\"", "-1"),
        (logical("time-millis", "int"), "\"01:00:00.005\"", "3600005"),
        (logical("time-micros", "long"), "-1", "-1"),
        (logical("timestamp-millis", "long"), "\"2024-01-31T12:30:00.250Z\"", "1706704200250"),
        (logical("timestamp-micros", "long"), "9223372036854775807", "9223372036854775807"),
        (logical("local-timestamp-nanos", "long"), "\"1969-12-31T23:59:59.999999999\"", "-1"),
        (fixed("uuid", 16), "\"61616161-6262-6363-6464-656565656565\"", "\"aaaabbccddeeeeee\""),
        (
            fixed("duration", 12),
            "\"P97M0DT0.098S\"",
            r#""a\u0000\u0000\u0000\u0000\u0000\u0000\u0000b\u0000\u0000\u0000""#,
        ),
    ];
    for (schema, text, underlying) in cases {
        let bytes = encode(&schema, underlying, Underlying).expect(underlying);
        assert_eq!(parse(&schema).decode_text(&bytes, Logical).as_deref(), Ok(text));
        assert_eq!(encode(&schema, text, Logical), Ok(bytes), "{text}");
    }
    let timestamp = logical("timestamp-millis", "long");
    assert_eq!(encode(&timestamp, "\"1970-01-01 01:00:00.001+01:00\"", Logical), Ok(vec![2]));
    for text in ["\"2024-01-31T12:30:00\"", "\"2024-01-31T12:30:00.0001Z\"", "\"2024-02-30T12:30:00Z\""] {
        assert!(encode(&timestamp, text, Logical).is_err_and(|error| error.contains("such as")), "{text}");
    }
    let with_default = record("R", json!([{"name": "a", "type": decimal(4, 0), "default": "1"}]));
    assert_eq!(encode(&with_default, "{}", Logical), Ok(vec![2, b'1']));
}

#[test]
fn small_inputs_cannot_take_much_time_or_memory() {
    let node = |name: &str, inner: Value| record(name, json!([{"name": "a", "type": inner}]));
    let tree = parse(node("A", json!(["float", "A", node("B", json!(["float", "A", "B"]))])));
    let nested = |leaf: &str| format!("{}{leaf}{}", r#"{"a":"#.repeat(60), "}".repeat(60));
    let ambiguous = tree.encode_text(&nested("0.1"), None, Underlying);
    assert!(ambiguous.is_err_and(|error| error.to_string().starts_with("$.a fits both A and B")));
    let named = format!(r#"{}{{"a":0.1}}{}"#, r#"{"a":{"B":"#.repeat(60), "}}".repeat(60));
    let bytes = tree.encode_text(&named, None, Underlying).expect("valid").bytes;
    assert_eq!(tree.decode_text(&bytes, Underlying), Ok(named));
    assert!(tree.encode_text(&nested("true"), None, Underlying).is_err());
    assert!(tree.decode_text(&[2; 100_000], Underlying).is_err_and(|error| error.to_string().contains("levels")));

    let endless = record("R", json!([{"name": "a", "type": "R", "default": {}}]));
    assert!(encode(&endless, "{}", Underlying).is_err_and(|error| error.contains("levels")));
    let empty = record("E", json!([{"name": "n".repeat(100_000), "type": "null"}]));
    let decoded = parse(json!({"type": "array", "items": empty})).decode_text(&[0xfe, 0xff, 0xff, 0x7f], Underlying);
    assert!(decoded.is_err_and(|error| error.to_string().contains("64 MiB")));
}

#[test]
fn random_bytes_are_refused_or_survive_printing() {
    let fields = json!([
        {"name": "z", "type": ["null", decimal(30, 3), "boolean", "R"]},
        {"name": "m", "type": {"type": "map", "values": {"type": "long", "logicalType": "timestamp-micros"}}},
        {"name": "l", "type": {"type": "array", "items": {"type": "enum", "name": "E", "symbols": ["A", "B"]}}},
    ]);
    let schema = parse(record("R", fields));
    let mut random = lockgate_seed::rng(1);
    let mut valid = 0;
    for _ in 0..50_000 {
        let bytes: Vec<u8> = (0..random.random_range(0..10))
            .filter_map(|_| [0, 0, 0, 1, 2, 2, 4, 6, 0x80, 0xff].choose(&mut random).copied())
            .collect();
        let Ok(text) = schema.decode_text(&bytes, Logical) else { continue };
        let again = schema.encode_text(&text, None, Logical).expect(&text).bytes;
        assert_eq!(schema.decode_text(&again, Logical), Ok(text));
        valid += 1;
    }
    assert!(valid > 100, "only {valid} records");
}
