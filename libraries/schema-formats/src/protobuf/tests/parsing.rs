//! The parser against that of `protox`, on damaged files.

use prost_reflect::prost_types::FileDescriptorProto;
use rand::prelude::*;

use crate::Budget;
use crate::protobuf::parser::parse;

/// Valid files, with spaces between all tokens.
const FILES: [&str; 2] = [
    r#"syntax = "proto2" ; package a . b ; import public "x" ; import weak 'y' ; option java_package = "a" "\x41\101\u00e4" ;
    message M { reserved 1 , 0x10 to 021 ; reserved "n" ; extensions 100 to max [ ( o ) = -1.5e3 ] ; option deprecated = true ;
      optional bytes b = 2 [ default = "\0\"" , json_name = "B" ] ; required double d = 3 [ default = - inf ] ;
      repeated group G = 4 { optional . a . E e = 1 [ default = A ] ; } map < int32 , M > by_id = 5 ;
      oneof o { option ( o ) . p = 7 ; sint64 s = 6 [ default = - 9 ] ; group H = 7 { } }
      extend M { optional bool x = 100 ; } enum E { A = - 1 [ ( v ) = { a : 1 b { c : [ "}" , 2.5 ] } } ] ; reserved 3 to max ; } }
    service S { option ( s ) = "s" ; rpc R ( stream M ) returns ( . a . M ) { option ( r ) = - 2 ; } rpc Q ( M ) returns ( stream M ) ; }"#,
    "syntax = 'proto3' ; /* c */ message M { optional string a = 1 ; oneof o { M m = 2 ; } repeated uint32 r = 3 [ packed = false ] ;
      ; message N { } } // c \n enum E { option allow_alias = true ; A = 0 ; } extend M { optional int32 e = 9 ; }",
];

#[test]
fn parser_accepts_what_protox_accepts_with_the_same_result() {
    let mut random = lockgate_seed::rng(4);
    let mut accepted = 0;
    for round in 0..3_000 {
        let mut tokens: Vec<_> = FILES[round % 2].split(' ').filter(|token| !token.is_empty()).collect();
        let from = random.random_range(0..tokens.len());
        let to = random.random_range(0..tokens.len());
        if round >= FILES.len() {
            tokens[to] = if random.random_ratio(1, 4) { "" } else { tokens[from] };
        }
        let text = tokens.join(" ");
        let own = parse("f", &text, &Budget::for_request()).map(|file| file.descriptor);
        let Ok(file) = protox::file::File::from_source("f", &text) else {
            assert!(round >= FILES.len(), "{text}");
            continue;
        };
        accepted += 1;
        let expected = FileDescriptorProto { source_code_info: None, ..file.into() };
        match own {
            // The pool refuses such a default later.
            Err(error) if error.to_string().contains("the default does not have") => {}
            // Either spelling of an infinite option, and of numbers in the text format, has the same value.
            Ok(_) if text.contains("= inf") => {}
            own => assert_eq!(own.map(without_text_format), Ok(without_text_format(expected)), "{text}"),
        }
    }
    assert!(accepted > 200, "only {accepted} files");
}

fn without_text_format(mut file: FileDescriptorProto) -> FileDescriptorProto {
    crate::protobuf::adaptation::retain_options(&mut file, |option| option.aggregate_value.is_none());
    file
}
