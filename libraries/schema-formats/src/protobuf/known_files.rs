//! The built-in `.proto` files in `google/type` and `confluent`, which serializers import without registering them.
//! The files in `google/protobuf` are not here, because `prost_reflect` has them.
//!
//! The texts are generated from a short notation, in which fields and enum values get their numbers from their order.

use super::source::META_NUMBER;

/// The text of a built-in file, such as `google/type/date.proto`. `None` if there is no such file.
pub(super) fn text(name: &str) -> Option<String> {
    let (folder, file) = name.strip_suffix(".proto")?.rsplit_once('/')?;
    let definitions = match folder {
        "google/type" => google_type(file)?,
        "confluent/type" if file == "decimal" => message("Decimal", "bytes value; uint32 precision; int32 scale"),
        "confluent/type" if file == "variant" => message("Variant", "bytes metadata; bytes value"),
        "confluent" if file == "meta" => confluent_meta(),
        _ => return None,
    };
    Some(format!("syntax = \"proto3\"; package {}; {definitions}", folder.replace('/', ".")))
}

fn google_type(file: &str) -> Option<String> {
    Some(match file {
        "calendar_period" => {
            enumeration("CalendarPeriod", "CALENDAR_PERIOD_UNSPECIFIED DAY WEEK FORTNIGHT MONTH QUARTER HALF YEAR")
        }
        "color" => {
            import("wrappers")
                + &message("Color", "float red; float green; float blue; google.protobuf.FloatValue alpha")
        }
        "date" => message("Date", "int32 year; int32 month; int32 day"),
        "datetime" => format!(
            "{} {} message DateTime {{ {} oneof time_offset {{ google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; }} }}",
            import("duration"),
            message("TimeZone", "string id; string version"),
            numbered("int32 year; int32 month; int32 day; int32 hours; int32 minutes; int32 seconds; int32 nanos"),
        ),
        "dayofweek" => {
            enumeration("DayOfWeek", "DAY_OF_WEEK_UNSPECIFIED MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY SUNDAY")
        }
        "decimal" => message("Decimal", "string value"),
        "expr" => message("Expr", "string expression; string title; string description; string location"),
        "fraction" => message("Fraction", "int64 numerator; int64 denominator"),
        "interval" => {
            import("timestamp")
                + &message("Interval", "google.protobuf.Timestamp start_time; google.protobuf.Timestamp end_time")
        }
        "latlng" => message("LatLng", "double latitude; double longitude"),
        "localized_text" => message("LocalizedText", "string text; string language_code"),
        "money" => message("Money", "string currency_code; int64 units; int32 nanos"),
        "month" => enumeration(
            "Month",
            "MONTH_UNSPECIFIED JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER OCTOBER NOVEMBER DECEMBER",
        ),
        "phone_number" => format!(
            "message PhoneNumber {{ {} oneof kind {{ {} }} string extension = 3; }}",
            message("ShortCode", "string region_code; string number"),
            numbered("string e164_number; ShortCode short_code"),
        ),
        "postal_address" => message(
            "PostalAddress",
            "int32 revision; string region_code; string language_code; string postal_code; string sorting_code; \
             string administrative_area; string locality; string sublocality; repeated string address_lines; \
             repeated string recipients; string organization",
        ),
        "quaternion" => message("Quaternion", "double x; double y; double z; double w"),
        "timeofday" => message("TimeOfDay", "int32 hours; int32 minutes; int32 seconds; int32 nanos"),
        _ => return None,
    })
}

/// Confluent's custom options, such as `field_meta`: one for each kind of definition.
fn confluent_meta() -> String {
    let kinds =
        [("File", "file"), ("Message", "message"), ("Field", "field"), ("Enum", "enum"), ("EnumValue", "enum_value")];
    let options = kinds.map(|(kind, prefix)| {
        format!("extend google.protobuf.{kind}Options {{ Meta {prefix}_meta = {META_NUMBER}; }}")
    });

    import("descriptor")
        + &message("Meta", "string doc; map<string, string> params; repeated string tags; repeated Rule rules")
        + &message("Rule", "string name; string doc; string expr; string sql")
        + &options.concat()
}

fn import(file: &str) -> String {
    format!("import \"google/protobuf/{file}.proto\";")
}

/// Numbers the fields from 1 on: `int32 a; int32 b` becomes `int32 a = 1; int32 b = 2;`.
fn numbered(fields: &str) -> String {
    fields.split(';').zip(1..).map(|(field, number)| format!("{field} = {number};")).collect()
}

fn message(name: &str, fields: &str) -> String {
    format!("message {name} {{ {} }}", numbered(fields))
}

/// `values` are separated by spaces, and are numbered from 0 on.
fn enumeration(name: &str, values: &str) -> String {
    let values: String = values.split(' ').zip(0..).map(|(value, number)| format!("{value} = {number};")).collect();
    format!("enum {name} {{ {values} }}")
}
