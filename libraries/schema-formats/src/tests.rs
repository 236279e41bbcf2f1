use rand::prelude::*;
use serde_json::{Value, json};

use super::SchemaType::{Avro, Json, Protobuf};
use super::*;

fn parse(kind: SchemaType, text: &str) -> Schema {
    parse_with(kind, text, &[])
}

fn parse_with(kind: SchemaType, text: &str, references: &[(&str, &str)]) -> Schema {
    let references: Vec<_> =
        references.iter().map(|(name, text)| ReferencedText { name: (*name).into(), text: (*text).into() }).collect();
    let schema = Schema::parse(kind, text, &references, &Budget::for_request())
        .unwrap_or_else(|error| panic!("{text}: {error}"));
    schema.validate(&Budget::for_request()).unwrap_or_else(|error| panic!("{text}: {error}"));
    schema
}

fn problems(reader: &Schema, writer: &Schema) -> Vec<Incompatibility> {
    reader.reading_problems(writer, &Budget::for_request()).expect("within the budget")
}

fn broken_paths(reader: &Schema, writer: &Schema) -> String {
    problems(reader, writer).into_iter().map(|problem| problem.path).collect::<Vec<_>>().join(" ")
}

/// A change of a schema, with the paths at which it is expected to be incompatible.
struct Change<'a> {
    old: &'a str,
    new: &'a str,
    backward_paths: &'a str,
    forward_paths: &'a str,
}

fn change<'a>(old: &'a str, new: &'a str) -> Change<'a> {
    Change { old, new, backward_paths: "", forward_paths: "" }
}

impl<'a> Change<'a> {
    fn breaks_backward_at(self, backward_paths: &'a str) -> Self {
        Self { backward_paths, ..self }
    }

    fn breaks_forward_at(self, forward_paths: &'a str) -> Self {
        Self { forward_paths, ..self }
    }
}

fn check_changes(kind: SchemaType, to_schema_text: impl Fn(&str) -> String, changes: &[Change<'_>]) {
    for &Change { old, new, backward_paths, forward_paths } in changes {
        let old_schema = parse(kind, &to_schema_text(old));
        let new_schema = parse(kind, &to_schema_text(new));

        assert_eq!(broken_paths(&new_schema, &old_schema), backward_paths, "backward, from {old} to {new}");
        assert_eq!(broken_paths(&old_schema, &new_schema), forward_paths, "forward, from {old} to {new}");
    }
}

fn record(fields: &str) -> String {
    format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#)
}

fn proto(text: &str) -> String {
    format!("syntax = \"proto3\"; package p; {text}")
}

#[test]
fn avro_changes() {
    let a = r#"{"name":"a","type":"int"}"#;
    check_changes(
        Avro,
        record,
        &[
            change("", a).breaks_backward_at("R.a"),
            change("", r#"{"name":"a","type":"string","default":null}"#).breaks_backward_at("R.a"),
            change(a, r#"{"name":"b","type":"int","aliases":["a"]}"#).breaks_forward_at("R.a"),
        ],
    );
    check_changes(
        Avro,
        |kind| record(&format!(r#"{{"name":"a","type":{kind}}}"#)),
        &[
            change(r#""int""#, r#""double""#).breaks_forward_at("R.a"),
            change(r#""string""#, r#""bytes""#),
            change(r#""int""#, r#"["null","long"]"#).breaks_forward_at("R.a R.a"),
            change(r#"["null","R"]"#, r#"["R","null"]"#),
            change(r#""long""#, r#"{"type":"long","logicalType":"timestamp-millis"}"#),
            change(
                r#"{"type":"long","logicalType":"timestamp-millis"}"#,
                r#"{"type":"long","logicalType":"timestamp-micros"}"#,
            )
            .breaks_backward_at("R.a")
            .breaks_forward_at("R.a"),
            change(r#"{"type":"array","items":"int"}"#, r#"{"type":"array","items":"long"}"#)
                .breaks_forward_at("R.a[]"),
            change(r#"{"type":"map","values":"int"}"#, r#"{"type":"map","values":"string"}"#)
                .breaks_backward_at("R.a{}")
                .breaks_forward_at("R.a{}"),
            change(
                r#"{"type":"enum","name":"E","symbols":["A"]}"#,
                r#"{"type":"enum","name":"E","symbols":["A","B"]}"#,
            )
            .breaks_forward_at("R.a"),
            change(
                r#"{"type":"enum","name":"E","symbols":["A"],"default":"A"}"#,
                r#"{"type":"enum","name":"E","symbols":["B"]}"#,
            )
            .breaks_backward_at("R.a"),
            change(
                r#"{"type":"fixed","name":"F","size":1}"#,
                r#"{"type":"fixed","name":"G","aliases":["F"],"size":1}"#,
            )
            .breaks_forward_at("R.a"),
            change(r#"{"type":"fixed","name":"F","size":1}"#, r#"{"type":"fixed","name":"F","size":2}"#)
                .breaks_backward_at("R.a")
                .breaks_forward_at("R.a"),
            change(
                r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}"#,
                r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":3}"#,
            )
            .breaks_backward_at("R.a")
            .breaks_forward_at("R.a"),
        ],
    );
}

#[test]
fn json_changes() {
    let open = r#""properties":{"a":{"type":"string"}}"#;
    let closed = r#""additionalProperties":false"#;
    check_changes(
        Json,
        |keywords| format!("{{{keywords}}}"),
        &[
            change(r#""type":"integer""#, r#""type":"number","title":"n""#).breaks_forward_at("#"),
            change(r#""type":["null","string"]"#, r#""oneOf":[{"type":"string"},{"type":"null"}]"#),
            change(r#""maxLength":5"#, r#""maxLength":9"#).breaks_forward_at("#/maxLength"),
            change(r#""minimum":5"#, r#""exclusiveMinimum":5"#).breaks_backward_at("#/exclusiveMinimum"),
            change(r#""multipleOf":0.3"#, r#""multipleOf":0.1"#).breaks_forward_at("#/multipleOf"),
            change(r#""enum":[1,2]"#, r#""const":1"#).breaks_backward_at("#/const"),
            change("", open).breaks_backward_at("#/properties/a"),
            change(closed, &format!("{open},{closed}")).breaks_forward_at("#/properties/a"),
            change(open, &format!(r#"{open},"required":["a"]"#)).breaks_backward_at("#/required"),
            change(r#""patternProperties":{"^a":{"type":"string"}}"#, open).breaks_forward_at("#/patternProperties/^a"),
            change("", r#""dependencies":{"a":["b"]}"#).breaks_backward_at("#/dependencies/a"),
            change(r#""items":[{}],"additionalItems":false"#, r#""items":[{},{}],"additionalItems":false"#)
                .breaks_forward_at("#/items/1"),
            change(r#""not":{"type":"number"}"#, r#""not":{"type":"integer"}"#).breaks_forward_at("#/not"),
            change(r##""items":{"$ref":"#"},"maxItems":2"##, r##""items":{"$ref":"#"}"##)
                .breaks_forward_at("#/maxItems"),
        ],
    );
}

#[test]
fn protobuf_changes() {
    check_changes(
        Protobuf,
        |fields| proto(&format!("message M {{ {fields} }}")),
        &[
            change("int32 a = 1;", "optional uint64 renamed = 1; string b = 2;"),
            change("int32 a = 1;", "sint32 a = 1 [(not.imported) = true];")
                .breaks_backward_at("p.M.a")
                .breaks_forward_at("p.M.a"),
            change("string a = 1;", "repeated bytes a = 1;"),
            change("int32 a = 1;", "repeated int32 a = 1;").breaks_backward_at("p.M.a").breaks_forward_at("p.M.a"),
            change("map<string, int32> a = 1;", "map<string, M> a = 1;")
                .breaks_backward_at("p.M.a")
                .breaks_forward_at("p.M.a"),
            change("", "message N {} map<string, N> a = 1;").breaks_forward_at("p.M.N"),
            change("oneof o { int32 a = 1; }", "oneof o { int32 a = 1; int32 b = 2; }").breaks_forward_at("p.M.b"),
            change("oneof o { int32 a = 1; int32 b = 2; }", "oneof renamed { int32 a = 1; }")
                .breaks_backward_at("p.M.b"),
            change("int32 a = 1; int32 b = 2;", "oneof o { int32 a = 1; int32 b = 2; }").breaks_backward_at("p.M.o"),
        ],
    );
    check_changes(
        Protobuf,
        str::to_owned,
        &[
            change("message M {}", "message M { required int32 a = 1; }")
                .breaks_backward_at("M.a")
                .breaks_forward_at("M.a"),
            change("package a;", "package b;").breaks_backward_at("package").breaks_forward_at("package"),
        ],
    );
}

#[test]
fn changes_in_references_are_found() {
    let cases = [
        (Avro, r#"["null","R"]"#.to_owned(), "R", record(r#"{"name":"a","type":"string"}"#), "int", "union.a"),
        (
            Json,
            r#"{"items":{"$ref":"a.json"}}"#.to_owned(),
            "a.json",
            r#"{"type":"string"}"#.to_owned(),
            "null",
            "#/items",
        ),
        (
            Protobuf,
            proto("import \"a.proto\"; message M { A a = 1; }"),
            "a.proto",
            proto("message A { string b = 1; }"),
            "bool",
            "p.A.b",
        ),
    ];
    for (kind, text, name, referenced, other_type, path) in cases {
        assert!(
            Schema::parse(kind, &text, &[], &Budget::for_request())
                .and_then(|schema| schema.validate(&Budget::for_request()))
                .is_err(),
            "{text}"
        );
        let old = parse_with(kind, &text, &[(name, &referenced)]);
        let new = parse_with(kind, &text, &[(name, &referenced.replace("string", other_type))]);
        assert_eq!(broken_paths(&new, &old), path);
    }
}

#[test]
fn equivalent_texts_have_one_normalized_form() {
    let cases = [
        (
            Avro,
            r#"{"fields":[{"type":{"type":"int"},"name":"a"}],"name":"n.R","type":"record"}"#,
            r#"{"type":"record","name":"R","namespace":"n","fields":[{"name":"a","type":"int"}]}"#,
        ),
        (
            Json,
            "\u{feff}{ \"type\": \"string\",\r\n \"title\": \"a \\\" b\" }",
            r#"{"title":"a \" b","type":"string"}"#,
        ),
        (
            Protobuf,
            "syntax='proto3';\r\n// {\r\nmessage M { M b = 2; int32 a = 1; }",
            "syntax = \"proto3\";\n\nmessage M {\n  int32 a = 1;\n  .M b = 2;\n}\n",
        ),
    ];
    for (kind, text, normalized) in cases {
        let schema = parse(kind, text);
        assert_eq!(schema.normalized(), normalized);
        assert_eq!(parse(kind, schema.text()).normalized(), normalized);
    }
}

const RICH_PROTO: &str = r#"
    package p; import "google/type/datetime.proto"; import public "confluent/meta.proto"; import "google/protobuf/any.proto";
    option java_package = "a.b"; option optimize_for = CODE_SIZE;
    message M {
        reserved 20 to 22; reserved "old"; extensions 100 to max;
        message First {}
        map<string, E> counts = 1 [(confluent.field_meta) = { doc: "ä\n", tags: ["a", "b"], params: { key: "k", value: "v" } }];
        message Inner { optional sint32 n = 1 [default = -3, json_name = "N"]; optional google.protobuf.Any any = 2; }
        oneof choice { google.type.DateTime at = 2; bytes raw_data = 3 [default = "\001\""]; }
        repeated group Line = 4 { required string text = 1 [default = "a\"b"]; }
    }
    enum E { option allow_alias = true; B = 1; A = 0; C = 1 [deprecated = true]; reserved 7; }
    extend M { optional double extra = 100; }
    service S { rpc Get (M) returns (stream M); }
"#;

#[test]
fn serialized_descriptor_keeps_the_whole_file() {
    let schema = parse(Protobuf, RICH_PROTO);
    let serialized = schema.formatted("serialized").expect("a format of Protobuf");
    let again = parse(Protobuf, &serialized);
    assert_eq!(again.text(), schema.normalized());
    for part in
        ["key: \"k\"", "CODE_SIZE", "group Line", "json_name = \"N\"", "default = -3", "stream .p.M", "extra = 100"]
    {
        assert!(again.text().contains(part), "{part} is not in {}", again.text());
    }
    let encoded = schema.encode(&json!({"n": 5}), Some("M.Inner")).expect("valid");
    assert_eq!(encoded, [4, 0, 2, 8, 10]);
    assert_eq!(again.decode(&encoded), Ok(json!({"@type": "p.M.Inner", "n": 5})));
}

#[test]
fn well_known_files_compile() {
    let google = "calendar_period color date datetime dayofweek decimal expr fraction interval latlng localized_text money month \
                  phone_number postal_address quaternion timeofday";
    let files = google
        .split(' ')
        .map(|name| format!("google/type/{name}"))
        .chain(["decimal", "variant"].map(|name| format!("confluent/type/{name}")));
    let imports: String = files.map(|file| format!("import \"{file}.proto\";")).collect();
    let schema = parse(Protobuf, &proto(&format!("{imports} message M {{ google.type.Money price = 1; }}")));
    assert_eq!(schema.encode(&json!({"price": {"units": 7}}), None), Ok(vec![0, 10, 2, 16, 7]));
}

fn samples() -> [(SchemaType, String); 3] {
    let fields = r#"{"name":"n","type":"int"},{"name":"texts","type":{"type":"array","items":["null","string","R"]}}"#;
    [
        (Avro, record(fields)),
        (Json, r#"{"properties":{"n":{"type":"integer"},"texts":{"items":{"type":"string"}}}}"#.to_owned()),
        (Protobuf, proto("message M { optional int32 n = 1; repeated string texts = 2; }")),
    ]
}

#[test]
fn random_records_survive_encoding() {
    let mut random = lockgate_seed::rng(1);
    for (kind, text) in samples() {
        let schema = parse(kind, &text);
        for _ in 0..200 {
            let texts: Vec<String> =
                (0..random.random_range(1..4)).map(|len| (0..len).map(|_| random.random::<char>()).collect()).collect();
            let id = random.random();
            let record = json!({"n": random.random::<i32>(), "texts": texts});
            let framed = framing::frame(id, &schema.encode(&record, None).expect("valid"));
            let (found, bytes) = framing::unframe(&framed, None).expect("framed");
            assert_eq!((found, schema.decode(&bytes)), (framing::SchemaId::Id(id), Ok(record)));
        }
        assert!(schema.encode(&json!({"n": "x", "texts": []}), None).is_err(), "{text}");
    }
}

#[test]
fn damaged_schemas_are_refused_or_can_read_themselves() {
    let mut random = lockgate_seed::rng(2);
    for (kind, text) in samples().into_iter().chain([(Protobuf, RICH_PROTO.to_owned())]) {
        for _ in 0..300 {
            let mut bytes = text.clone().into_bytes();
            let from = random.random_range(0..bytes.len());
            let to = random.random_range(0..bytes.len());
            bytes[to] = bytes[from];
            let Ok(schema) = Schema::parse(kind, &String::from_utf8_lossy(&bytes), &[], &Budget::for_request()) else {
                continue;
            };
            let again = Schema::parse(kind, schema.normalized(), &[], &Budget::for_request())
                .expect("the normalized text is valid");
            assert_eq!(problems(&again, &schema), [], "{}", schema.text());
        }
    }
}

#[test]
fn deep_schemas_get_an_error() {
    for (kind, level) in
        [(Avro, "["), (Json, "{\"not\":"), (Protobuf, "message M { /* } */ "), (Protobuf, "> message M{")]
    {
        assert!(Schema::parse(kind, &level.repeat(100_000), &[], &Budget::for_request()).is_err());
    }
    let link = |index: usize| {
        (index.to_string(), json!({"items": {"$ref": format!("#/definitions/{}", (index + 1) % 5_000)}}))
    };
    let chain = json!({"$ref": "#/definitions/0", "definitions": (0..5_000).map(link).collect::<Value>()});
    let schema = parse(Json, &chain.to_string());
    assert!(problems(&schema, &schema)[0].reason.contains("too complex"));
}

fn random_json_schema(random: &mut StdRng, depth: u32) -> Value {
    let keyword = |_| match random.random_range(0..if depth == 0 { 5 } else { 11 }) {
        0 => ("type", json!(["integer", "number", "string", "object", "array"].choose(random))),
        1 => ("minimum", json!(random.random_range(0..3))),
        2 => ("maxLength", json!(random.random_range(0..3))),
        3 => ("enum", json!([random.random_range(0..3), "a"])),
        4 => ("required", json!(["a"])),
        5 => ("properties", json!({"a": random_json_schema(random, depth - 1)})),
        number @ 6..=8 => (["additionalProperties", "items", "not"][number - 6], random_json_schema(random, depth - 1)),
        number => (["anyOf", "allOf"][number - 9], (0..2).map(|_| random_json_schema(random, depth - 1)).collect()),
    };
    (0..=depth % 2).map(keyword).collect()
}

#[test]
fn compatible_json_reader_accepts_what_the_writer_accepts() {
    let mut random = lockgate_seed::rng(3);
    let scalars = [json!(null), json!(0), json!(1), json!(1.5), json!(2), json!("a"), json!("abc"), json!({})];
    let records: Vec<_> = scalars
        .iter()
        .flat_map(|value| [json!(value), json!([value]), json!({"a": value}), json!({"b": value})])
        .collect();
    let schemas: Vec<_> =
        (0..90).map(|index| parse(Json, &random_json_schema(&mut random, index % 3).to_string())).collect();
    let mut compatible = 0;
    for (reader, writer) in schemas.iter().flat_map(|reader| schemas.iter().map(move |writer| (reader, writer))) {
        if problems(reader, writer).is_empty() {
            compatible += 1;
            let refused = records
                .iter()
                .find(|record| writer.encode(record, None).is_ok() && reader.encode(record, None).is_err());
            assert_eq!(refused, None, "reader {}, writer {}", reader.text(), writer.text());
        }
    }
    assert!(compatible > 500, "only {compatible} pairs");
}
