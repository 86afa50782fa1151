//! The files that clients import without a reference. The names, types and numbers are those that Google and
//! Confluent publish, and the `schema-oracles` check compares them with their Python packages.

use prost_reflect::{DescriptorPool, FileDescriptor};

pub(super) const META: &str = "confluent/meta.proto";

/// Returns a file of `google/protobuf`.
pub(super) fn standard(name: &str) -> Option<FileDescriptor> {
    name.starts_with("google/protobuf/").then(|| DescriptorPool::global().get_file_by_name(name))?
}

/// Returns the source text of a file of `google/type` or `confluent`.
pub(super) fn text(name: &str) -> Option<String> {
    let (directory, file) = name.strip_suffix(".proto")?.rsplit_once('/')?;
    let body = match (directory, file) {
        ("google/type", _) => google_type(file)?,
        ("confluent", "meta") => meta(),
        ("confluent/type", "decimal") => message("Decimal", "bytes value; uint32 precision; int32 scale"),
        ("confluent/type", "variant") => message("Variant", "bytes metadata; bytes value"),
        ("confluent/types", "decimal" | "variant") => format!("import public 'confluent/type/{file}.proto';"),
        _ => return None,
    };
    Some(format!("syntax = 'proto3'; package {}; {body}", directory.replace('/', ".")))
}

fn meta() -> String {
    let targets = [
        ("File", "file"),
        ("Message", "message"),
        ("Field", "field"),
        ("Enum", "enum"),
        ("EnumValue", "enum_value"),
    ];
    let extend =
        |(target, name)| format!("extend google.protobuf.{target}Options {{ Meta {name}_meta = 1088; }}");
    import("descriptor")
        + &message("Meta", "string doc; map<string,string> params; repeated string tags; repeated Rule rules")
        + &message("Rule", "string name,doc,expr,sql")
        + &targets.map(extend).concat()
}

fn google_type(file: &str) -> Option<String> {
    Some(match file {
        "calendar_period" => enumeration(
            "CalendarPeriod",
            "CALENDAR_PERIOD_UNSPECIFIED DAY WEEK FORTNIGHT MONTH QUARTER HALF YEAR",
        ),
        "color" => import("wrappers") + &message("Color", "float red,green,blue; protobuf.FloatValue alpha"),
        "date" => message("Date", "int32 year,month,day"),
        "datetime" => format!(
            "{} message DateTime {{ {} oneof time_offset {{ {} }} }} {}",
            import("duration"),
            fields(1, "int32 year,month,day,hours,minutes,seconds,nanos"),
            fields(8, "protobuf.Duration utc_offset; TimeZone time_zone"),
            message("TimeZone", "string id,version"),
        ),
        "dayofweek" => enumeration(
            "DayOfWeek",
            "DAY_OF_WEEK_UNSPECIFIED MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY SUNDAY",
        ),
        "decimal" => message("Decimal", "string value"),
        "expr" => message("Expr", "string expression,title,description,location"),
        "fraction" => message("Fraction", "int64 numerator,denominator"),
        "interval" => import("timestamp") + &message("Interval", "protobuf.Timestamp start_time,end_time"),
        "latlng" => message("LatLng", "double latitude,longitude"),
        "localized_text" => message("LocalizedText", "string text,language_code"),
        "money" => message("Money", "string currency_code; int64 units; int32 nanos"),
        "month" => enumeration(
            "Month",
            "MONTH_UNSPECIFIED JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER OCTOBER NOVEMBER \
             DECEMBER",
        ),
        "phone_number" => format!(
            "message PhoneNumber {{ {} oneof kind {{ {} }} {} }}",
            message("ShortCode", "string region_code,number"),
            fields(1, "string e164_number; ShortCode short_code"),
            fields(3, "string extension"),
        ),
        "postal_address" => message(
            "PostalAddress",
            "int32 revision; string region_code,language_code,postal_code,sorting_code,administrative_area; \
             string locality,sublocality; repeated string address_lines,recipients; string organization",
        ),
        "quaternion" => message("Quaternion", "double x,y,z,w"),
        "timeofday" => message("TimeOfDay", "int32 hours,minutes,seconds,nanos"),
        _ => return None,
    })
}

fn import(file: &str) -> String {
    format!("import 'google/protobuf/{file}.proto';")
}

fn message(name: &str, list: &str) -> String {
    format!("message {name} {{ {} }}", fields(1, list))
}

/// Numbers the fields in a list such as `int32 a,b; string c` consecutively.
fn fields(first: u32, list: &str) -> String {
    let runs = list.split(';').filter_map(|run| run.rsplit_once(' '));
    let fields = runs.flat_map(|(kind, names)| names.split(',').map(move |name| (kind, name)));
    fields.zip(first..).map(|((kind, name), number)| format!("{kind} {name} = {number};")).collect()
}

fn enumeration(name: &str, values: &str) -> String {
    let values = values.split(' ').enumerate().map(|(number, value)| format!("{value} = {number};"));
    format!("enum {name} {{ {} }}", values.collect::<String>())
}
