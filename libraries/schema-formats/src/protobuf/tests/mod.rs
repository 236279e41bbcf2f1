mod parsing;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;
use prost_reflect::Value;
use serde_json::json;

use super::source::dynamic_descriptor;
use crate::{Budget, ReferencedText, Schema, SchemaError, SchemaType};

fn load(text: &str, references: &[(&str, &str)]) -> Result<Schema, SchemaError> {
    let references: Vec<_> =
        references.iter().map(|(name, text)| ReferencedText { name: (*name).into(), text: (*text).into() }).collect();
    Schema::parse(SchemaType::Protobuf, text, &references, &Budget::for_request())
}

/// Loads a schema, and checks it as a new one is checked.
fn accept(text: &str, references: &[(&str, &str)]) -> Result<Schema, SchemaError> {
    load(text, references).and_then(|schema| schema.validate(&Budget::for_request()).map(|()| schema))
}

fn serialized(schema: &Schema) -> String {
    schema.formatted("serialized").expect("a format of Protobuf")
}

fn proto3(text: &str) -> String {
    format!("syntax = \"proto3\"; {text}")
}

#[test]
fn nested_message_after_a_map_is_found_with_both_numberings() {
    let text =
        proto3("message M { map<string, string> labels = 1; message A { string a = 1; } message B { int32 b = 1; } }");
    let schema = accept(&text, &[]).expect("valid");
    let a = json!({"@type": "M.A", "a": "x"});
    let b = json!({"@type": "M.B", "b": 7});
    // The indexes are first those that Java writes, then those of Python and Go.
    let java = [vec![4, 0, 0, 10, 1, b'x'], vec![4, 0, 2, 8, 7]];
    let python = [vec![4, 0, 2, 10, 1, b'x'], vec![4, 0, 4, 8, 7]];
    let from_descriptor = accept(&serialized(&schema), &[]).expect("valid");
    let with_entry = proto3(
        "message M { repeated LabelsEntry labels = 1; message LabelsEntry { option map_entry = true; string key = 1; string value = 2; }
         message A { string a = 1; } message B { int32 b = 1; } }",
    );
    let with_entry = accept(&with_entry, &[]).expect("valid");
    for (schema, own) in [(&schema, &java), (&from_descriptor, &python), (&with_entry, &python)] {
        assert_eq!([schema.encode(&a, Some("M.A")), schema.encode(&b, Some("M.B"))], own.clone().map(Ok));
        for records in [&java, &python] {
            assert_eq!(records.each_ref().map(|record| schema.decode(record)), [Ok(a.clone()), Ok(b.clone())]);
        }
    }
    let alike = accept(&text.replace("int32 b", "string b"), &[]).expect("valid");
    assert_eq!(
        alike.decode(&python[0]),
        Ok(json!({"@type": "M.B", "b": "x"})),
        "the stored text decides if both readings fit"
    );
}

#[test]
fn options_of_connect_are_kept_without_their_import() {
    let text = proto3(
        r#"message M { int32 small = 1 [(confluent.field_meta) = { params: [ { key: "connect.type", value: "int8" } ] }]; }"#,
    );
    let schema = accept(&text, &[]).expect("valid");
    let again = accept(&serialized(&schema), &[]).expect("valid");
    let field = r#"  int32 small = 1 [(confluent.field_meta) = { params: { key: "connect.type", value: "int8" } }];"#;
    assert_eq!(again.text(), format!("syntax = \"proto3\";\n\nmessage M {{\n{field}\n}}\n"));
    assert_eq!(again.normalized(), schema.normalized());
    let bare = accept(&proto3("message M { int32 small = 1; }"), &[]).expect("valid");
    assert_eq!((again.normalized_without_meta(), schema.normalized_without_meta()), (Some(bare.normalized()), None));

    let beside_unknown = accept(&text.replace("[(confluent", "[(not.imported) = 1, (confluent"), &[]).expect("valid");
    assert_eq!(serialized(&beside_unknown), serialized(&schema));
    assert!(beside_unknown.normalized().contains("not.imported"));
}

#[test]
fn files_that_protoc_accepts_are_valid() {
    let options = "import \"google/protobuf/descriptor.proto\"; extend google.protobuf.FileOptions { optional double low = 5000; }";
    let texts = [
        "message M { reserved \"_old\"; }",
        "message M { optional int32 foo_bar = 1; optional int32 fooBar = 2; }",
        "message M { extensions 5 [verification = UNVERIFIED]; }",
        "message M { optional string s = 1 [default = \"\\ud83d\\ude00\"]; optional float f = 2 [default = 99999999999999999999]; }",
        "message map {} message M { optional map m = 1; /* a */ /* b */ }\r\n// no end",
        &format!("{options} option (low) = -inf;"),
        &proto3("message M { int32 foo_bar = 1; int32 foobar = 2; repeated int32 Foobar = 3; }"),
        &proto3("message M { optional int32 a = 1; int32 _a = 2; }"),
    ];
    for text in texts {
        let schema = accept(text, &[]).unwrap_or_else(|error| panic!("{text}: {error}"));
        let again = accept(&serialized(&schema), &[]).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(again.normalized(), schema.normalized());
        assert_eq!(schema.normalized().contains("proto3"), text.contains("proto3"));
    }
    let chain = [("a", "\u{feff}import public \"b\";"), ("b", "import public \"c\";"), ("c", "message C {}")];
    let schema =
        accept("import \"a\"; message M { optional C c = 1; }", &chain).expect("public imports are transitive");
    assert_eq!(schema.normalized(), "syntax = \"proto2\";\nimport \"a\";\n\nmessage M {\n  optional .C c = 1;\n}\n");
    let hidden = [("a", "import \"c\";"), chain[2]];
    assert!(load("import \"a\"; message M { optional C c = 1; }", &hidden).is_err());
}

#[test]
fn files_that_only_other_registries_accept_are_usable() {
    const LABEL_IN_ONEOF: &str = "line 1:72: a field in a oneof cannot be optional, required or repeated";
    let cases = [
        ("import \"unused.proto\";", "import \"unused.proto\" was not found; add it to the schema's references"),
        ("enum A { NONE = 0; } enum B { NONE = 0; }", "line 1:80: name 'NONE' is defined twice"),
        ("message N { reserved 1, \"a\"; }", "line 1:62: reserved names and numbers need separate statements"),
        ("message N { oneof o { optional bool a = 1; } }", LABEL_IN_ONEOF),
        ("message N { oneof o { required bool a = 1; bool b = 2; } }", LABEL_IN_ONEOF),
        ("message N { oneof o { repeated bool a = 1; } oneof p { bool b = 2; } }", LABEL_IN_ONEOF),
        ("message N { oneof o { } }", "line 1:62: a oneof needs at least one field"),
        ("option unknown = 1;", "line 1:50: option field 'unknown' is not defined"),
        ("option (list) = [1, 2];", "line 1:66: an option cannot be a list; repeat the option for each value"),
    ];
    for (fault, reason) in cases {
        let text = proto3(&format!("message M {{ int32 n = 1; }}    {fault}"));
        assert_eq!(accept(&text, &[]).err().map(|error| error.to_string()).as_deref(), Some(reason));
        let stored = load(&text, &[]).expect("usable");
        assert_eq!(stored.decode(&[0, 8, 1]), Ok(json!({"n": 1})));
        let changed = load(&text.replace("int32", "string"), &[]).expect("usable");
        assert_eq!(changed.reading_problems(&stored, &Budget::for_request()).map(|problems| problems.len()), Ok(1));
        accept("import \"stored\"; message O { optional M m = 1; }", &[("stored", &text)])
            .expect("usable as a reference");
    }
}

#[test]
fn editions_are_refused_by_name() {
    let mut descriptor = dynamic_descriptor(&[]).expect("empty");
    descriptor.set_field_by_name("syntax", Value::String("editions".into()));
    for text in
        ["// a\nedition = \"2023\"; message M { int32 a = 1; }", &BASE64_STANDARD.encode(descriptor.encode_to_vec())]
    {
        let error = load(text, &[]).err().expect("refused").to_string();
        assert!(error.contains("Protobuf editions are not supported"), "{error}");
    }
}

#[test]
fn errors_name_their_place() {
    let cases = [
        ("message M {\n  message N {\n    Missing a = 1;\n  }\n}", "line 3:5: name 'Missing' is not defined"),
        ("message M {\n  map<string, Missing> a = 1;\n}", "line 2:3: name 'Missing' is not defined"),
        ("message M {\n  int32 a = 1\n}", "line 3:1: expected ';', but found '}'"),
        ("import \"a\";", "a:1:9: expected a name, but the file ends"),
        ("import \"default\";", "the imports form a cycle with \"default\""),
    ];
    for (text, reason) in cases {
        assert_eq!(load(&proto3(text), &[("a", "message ")]).err(), Some(SchemaError::Invalid(reason.into())));
    }
}
