//! The most expensive inputs, against the budget and against what is really allocated.
//!
//! Sizes are a fraction of the largest permitted ones, unless `LOCKGATE_FULL_SCHEMAS` is set: to a part of the inputs' names, or
//! to nothing for all.

use std::alloc::{GlobalAlloc, Layout, System};
use std::process::Command;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use crate::SchemaType::{Avro, Json, Protobuf};
use crate::{Budget, MAX_REQUEST_MEMORY_BYTES, MAX_SCHEMA_BYTES, ReferencedText, Schema, SchemaError, SchemaType};

/// Set in the process that runs one test alone.
const ALONE: &str = "LOCKGATE_TEST_ALONE";

static ALLOCATED: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);
static LIMIT: AtomicUsize = AtomicUsize::new(usize::MAX);

struct LimitedAllocator;

#[global_allocator]
static ALLOCATOR: LimitedAllocator = LimitedAllocator;

// SAFETY: all memory comes from the system's allocator and goes back to it.
unsafe impl GlobalAlloc for LimitedAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let allocated = ALLOCATED.fetch_add(layout.size(), Relaxed) + layout.size();
        PEAK.fetch_max(allocated, Relaxed);
        // SAFETY: the caller's guarantees are those that the system's allocator needs.
        if allocated > LIMIT.load(Relaxed) { std::ptr::null_mut() } else { unsafe { System.alloc(layout) } }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size(), Relaxed);
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

struct Input {
    name: &'static str,
    kind: SchemaType,
    text: String,
    references: Vec<ReferencedText>,
}

impl Input {
    fn new(name: &'static str, kind: SchemaType, text: String) -> Self {
        Self { name, kind, text, references: Vec::new() }
    }

    /// All that a registration does.
    fn register(&self, budget: &Budget) -> Result<(), SchemaError> {
        let schema = Schema::parse(self.kind, &self.text, &self.references, budget)?;
        schema.validate(budget)?;
        schema.reading_problems(&schema, budget).map(drop)
    }
}

/// Parts with increasing numbers, which are valid as numbers of fields, up to this size.
fn repeated(bytes: usize, part: impl Fn(usize) -> String) -> String {
    let mut size = 0;
    let fits = |part: &String| {
        size += part.len();
        size + 200 < bytes
    };
    (1..19_000).chain(20_000..).map(part).take_while(fits).collect()
}

fn with_nine_references(name: &'static str, kind: SchemaType, text: String, each: impl Fn(usize) -> String) -> Input {
    let references = (0..9).map(|index| ReferencedText { name: index.to_string(), text: each(index) }).collect();
    Input { references, ..Input::new(name, kind, text) }
}

fn expensive_inputs(bytes: usize) -> Vec<Input> {
    let proto = |name, body: String| Input::new(name, Protobuf, format!("syntax = \"proto3\"; {body}"));
    let fields =
        |bytes, kind: &str, options: &str| repeated(bytes, |number| format!("{kind} f{number}={number}{options};"));
    let message = |name, members: String| proto(name, format!("message M {{ {members} }}"));
    let long = "n".repeat(bytes / 64);
    let half = bytes / 2;
    let nested = ["message M {".repeat(47), fields(bytes - 600, "M", ""), "}".repeat(47)].concat();
    let imports = (0..9).map(|index| format!("import \"{index}\";")).collect();
    let json = |name, text: String| Input::new(name, Json, text);
    let properties = |bytes| {
        format!(
            r#"{{"properties":{{{}"":{{}}}}}}"#,
            repeated(bytes, |number| format!(r#""{number}":{{"type":"string"}},"#))
        )
    };
    let record = |index, members: String| format!(r#"{{"type":"record","name":"R{index}",{members}}}"#);
    let int_fields = |bytes| {
        let fields = repeated(bytes, |number| format!(r#"{{"name":"f{number}","type":"int"}},"#));
        format!(r#""fields":[{fields}{{"name":"z","type":"int"}}]"#)
    };
    let union = format!("{:?}", (0..9).map(|index| format!("R{index}")).collect::<Vec<_>>());
    let aliases = repeated(half, |number| format!(r#""a{number}","#));
    let objects = repeated(bytes, |_| r#"{"a":0},"#.into());
    vec![
        with_nine_references("nine Avro references", Avro, union, |index| record(index, int_fields(bytes * 5 / 6))),
        Input::new("aliases", Avro, record(0, format!(r#""aliases":[{aliases}"z"],{}"#, int_fields(half)))),
        Input::new("properties of a record", Avro, record(0, format!(r#""x":[{objects}0],"fields":[]"#))),
        message("fields", fields(bytes, "M", "")),
        message("undefined types", fields(bytes, "U", "")),
        message("duplicate fields", repeated(bytes, |_| "M a=1;".into())),
        message("maps", fields(bytes, "map<bool,M>", "")),
        message("optional fields", fields(bytes, "optional M", "")),
        message("options", fields(bytes, "M", "[(confluent.field_meta)={tags:'a'}]")),
        message(
            "reserved numbers in use",
            fields(bytes / 64, "M", "") + &repeated(bytes / 64, |_| "reserved 1 to max;".into()),
        ),
        message(
            "options of ranges",
            format!(
                "extensions {}1 [{}a=1];",
                repeated(bytes / 256, |_| "1,".into()),
                repeated(bytes / 256, |_| "a=1,".into())
            ),
        ),
        proto("messages", repeated(bytes, |number| format!("message M{number}{{}}"))),
        proto(
            "enum values",
            format!("enum E {{ Z=0; {} }}", repeated(bytes, |number| format!("V{number}=-{number};"))),
        ),
        proto("nesting", nested),
        proto("long scope", format!("message {long} {{ {} }}", fields(bytes / 8, "bool", ""))),
        proto("long type", format!("package {long}; message M {{ {} }}", fields(bytes / 8, "M", ""))),
        Input::new("descriptor", Protobuf, BASE64_STANDARD.encode([0x22, 0].repeat(bytes / 8))),
        with_nine_references("nine Protobuf references", Protobuf, imports, |index| {
            format!("syntax = \"proto3\"; message M{index} {{ {} }}", fields(bytes * 5 / 6, "int32", ""))
        }),
        json("properties", properties(bytes)),
        json("small objects", format!(r#"{{"default":[{}0]}}"#, repeated(bytes, |_| r#"{"":{"":0}},"#.into()))),
        json("listed numbers", format!(r#"{{"enum":[{}0]}}"#, repeated(bytes, |number| format!("{number},")))),
        json("listed arrays", format!(r#"{{"const":[{}0]}}"#, repeated(bytes, |_| "[0],".into()))),
        json("rounded numbers", format!(r#"{{"const":[{}0]}}"#, repeated(bytes, |_| "1e-400,".into()))),
        json("errors", format!(r#"{{"items":{{"required":[{}0]}}}}"#, repeated(bytes, |_| "0,".into()))),
        json(
            "ids",
            format!(
                r#"{{"$defs":{{"{}":{{"allOf":[{}{{}}]}}}}}}"#,
                "n".repeat(4_000),
                repeated(bytes / 4, |number| format!(r#"{{"$id":"{number}"}},"#))
            ),
        ),
        json(
            "patterns",
            format!(
                r#"{{"properties":{{"a":false}},"patternProperties":{{{}"":{{}}}}}}"#,
                repeated(half / 64, |number| format!(r#""\\p{{L}}{number}":{{}},"#))
            ),
        ),
        with_nine_references("nine JSON references", Json, r#"{"$ref":"0"}"#.into(), |_| properties(bytes * 5 / 6)),
    ]
}

fn peak_of<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let before = ALLOCATED.load(Relaxed);
    PEAK.store(before, Relaxed);
    (work(), PEAK.load(Relaxed) - before)
}

#[test]
fn expensive_schemas_need_no_more_memory_than_they_reserve() {
    if std::env::var_os(ALONE).is_none() {
        // Other tests would count, too.
        let mut test = Command::new(std::env::current_exe().expect("the test program"));
        test.args(["expensive_schemas_need_no_more_memory", "--nocapture"]).env(ALONE, "1");
        return assert!(test.status().expect("it starts").success());
    }
    let selected = std::env::var("LOCKGATE_FULL_SCHEMAS");
    let mut inputs = expensive_inputs(MAX_SCHEMA_BYTES / if selected.is_ok() { 1 } else { 64 });
    inputs.retain(|input| input.name.contains(selected.as_deref().unwrap_or_default()));
    // Libraries build their tables at the first use.
    for warm_up in [Input::new("", Json, r#"{"type":1}"#.into()), Input::new("", Protobuf, "option a = 1;".into())] {
        warm_up.register(&Budget::for_request()).expect_err("invalid");
    }
    LIMIT.store(ALLOCATED.load(Relaxed) + MAX_REQUEST_MEMORY_BYTES, Relaxed);
    let mut underestimated = Vec::new();
    for input in inputs {
        let (result, peak) = peak_of(|| input.register(&Budget::for_request()));
        let outcome = result.as_ref().map_or_else(ToString::to_string, |()| "accepted".to_owned());
        println!("{}: {} KiB, {outcome:.80}", input.name, peak >> 10);
        if !matches!(result, Err(SchemaError::TooMuchMemory { .. } | SchemaError::TooMuchWork { .. })) {
            let with_less = input.register(&Budget::with_limits(usize::MAX, peak));
            underestimated.extend((with_less != Err(SchemaError::TooMuchMemory { bytes: peak })).then_some(input.name));
        }
    }
    assert!(underestimated.is_empty(), "{underestimated:?}");
}

#[test]
fn fields_of_an_undefined_type_take_linear_work() {
    let fields: String = (20_000..80_000).map(|number| format!("Missing f{number} = {number};\n")).collect();
    let input = Input::new("", Protobuf, format!("syntax = \"proto3\";\nmessage M {{\n{fields}}}"));
    let budget = Budget::with_limits(60_000 * 200, MAX_REQUEST_MEMORY_BYTES);
    assert_eq!(input.register(&budget), Err(SchemaError::Invalid("line 3:1: name 'Missing' is not defined".into())));
}

/// Each branch is compared with each other one.
fn quadratic_comparison() -> [Schema; 2] {
    [1, -1].map(|sign| {
        let branches: Vec<_> =
            (0..20_000).map(|number| serde_json::json!({"const": (sign * number + 20_000) % 20_000})).collect();
        let text = serde_json::json!({"anyOf": branches}).to_string();
        Schema::parse(Json, &text, &[], &Budget::for_request()).expect("valid")
    })
}

#[test]
fn comparison_ends_without_an_answer_when_its_budget_ends() {
    let [reader, writer] = quadratic_comparison();
    let small = Budget::with_limits(100_000, MAX_REQUEST_MEMORY_BYTES);
    assert_eq!(reader.reading_problems(&writer, &small), Err(SchemaError::TooMuchWork { steps: 100_000 }));

    let request = Budget::for_request();
    std::thread::scope(|scope| {
        let comparison = scope.spawn(|| reader.reading_problems(&writer, &request.without_limits()));
        std::thread::sleep(std::time::Duration::from_millis(50));
        request.cancel();
        assert_eq!(comparison.join().expect("no panic"), Err(SchemaError::Cancelled));
    });
}

#[test]
fn messages_with_one_short_name_are_compared_within_the_budget() {
    let [reader, writer] = [3, 7].map(|step| {
        let scope = |index| {
            format!(
                "message S{index} {{ message M {{ S{}.M a = 1; S{}.M b = 2; }} }}",
                (index + 1) % 101,
                index * step % 101
            )
        };
        let text = format!("syntax = \"proto3\"; {}", (0..101).map(scope).collect::<String>());
        Schema::parse(Protobuf, &text, &[], &Budget::for_request()).expect("valid")
    });
    let small = Budget::with_limits(100_000, MAX_REQUEST_MEMORY_BYTES);
    assert_eq!(reader.reading_problems(&writer, &small), Err(SchemaError::TooMuchWork { steps: 100_000 }));
    assert_eq!(
        reader.reading_problems(&reader, &Budget::with_limits(100_000, MAX_REQUEST_MEMORY_BYTES)),
        Ok(Vec::new())
    );
}

#[test]
fn stored_schema_loads_beyond_the_limits() {
    let text = format!("message M {{}} //{}", " ".repeat(MAX_SCHEMA_BYTES));
    let request = Budget::for_request();
    assert!(Schema::parse(Protobuf, &text, &[], &request).is_err());
    assert!(Schema::parse(Protobuf, &text, &[], &request.without_limits()).is_ok());
}
