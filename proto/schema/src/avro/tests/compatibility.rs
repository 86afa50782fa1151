//! Compatibility decisions and their messages.

use super::*;
use crate::{Conflict, Level};

fn conflicts(old: &str, new: &str, level: Level) -> Vec<String> {
    let reasons = schema(new).check(&schema(old), level);
    reasons.into_iter().map(|reason| Conflict { version: 3, reason }.to_string()).collect()
}

#[track_caller]
fn assert_backward_and_forward(old: &str, new: &str, backward: bool, forward: bool) {
    let full = backward && forward;
    let results = Level::ALL.map(|level| conflicts(old, new, level).is_empty());
    assert_eq!(results, [true, backward, backward, forward, forward, full, full]);
}

#[test]
fn types_can_widen() {
    assert_backward_and_forward("'int'", "'double'", true, false);
    assert_backward_and_forward("'string'", "'bytes'", true, true);
    assert_backward_and_forward("'int'", "['null','long']", true, false);
    assert_backward_and_forward("['int','long']", "'long'", true, true);
    assert_backward_and_forward(
        "{'type':'map','values':'long'}",
        "{'type':'map','values':'int'}",
        false,
        true,
    );
    assert_backward_and_forward(
        "{'type':'map','values':'int'}",
        "{'type':'array','items':'int'}",
        false,
        false,
    );
    assert_backward_and_forward(&decimal(5, 2), &decimal(6, 2), true, false);
    assert_backward_and_forward(&decimal(5, 2), &decimal(5, 3), false, false);
}

#[test]
fn logical_type_cannot_change_what_stored_data_means() {
    let logical = |base: &str, name: &str| format!("{{'type':'{base}','logicalType':'{name}'}}");
    let millis = logical("long", "timestamp-millis");
    let micros = logical("long", "timestamp-micros");
    let debezium = |name: &str| format!("{{'type':'long','connect.name':'io.debezium.time.{name}'}}");
    let fixed = |attributes: &str| format!("{{'type':'fixed','name':'F','size':8{attributes}}}");
    for (old, new) in [
        (millis.clone(), micros.clone()),
        (debezium("Timestamp"), debezium("MicroTimestamp")),
        (debezium("MicroTimestamp"), millis.clone()),
        (millis.clone(), logical("long", "local-timestamp-millis")),
        (logical("int", "date"), millis.clone()),
        (logical("int", "date"), logical("int", "time-millis")),
        (logical("int", "time-millis"), logical("long", "time-micros")),
        (decimal(5, 2), logical("bytes", "big-decimal")),
        (decimal(5, 2), "'bytes'".to_owned()),
        (decimal(5, 2), "'string'".to_owned()),
        (fixed(""), fixed(",'logicalType':'decimal','precision':5")),
    ] {
        for form in ["@", "['null','boolean',@]", "{'type':'map','values':{'type':'array','items':@}}"] {
            assert_backward_and_forward(&form.replace('@', &old), &form.replace('@', &new), false, false);
        }
    }
    // Unless the level is transitive, the next version could be in microseconds.
    for old in [millis.clone(), debezium("Timestamp")] {
        let results = Level::ALL.map(|level| conflicts(&old, "'long'", level).is_empty());
        assert_eq!(results, [true, false, true, false, true, false, true]);
    }
    assert_backward_and_forward("'long'", &millis, true, true);
    assert_backward_and_forward(&debezium("Timestamp"), &millis, true, true);
    assert_backward_and_forward("'string'", &logical("string", "uuid"), true, true);
    assert_backward_and_forward(&millis, &format!("[{},{millis}]", logical("int", "date")), true, false);
    let order = |ty: &str| record("Order", &format!("{{'name':'at','type':{ty}}}"));
    assert_mentions(
        &conflicts(&order(&millis), &order(&micros), Level::Backward)[0],
        "`Order.at`: the type changed from timestamp-millis to timestamp-micros, so a reader would get wrong values",
    );
}

#[test]
fn new_field_needs_a_valid_default_or_an_alias() {
    let old = record("R", "{'name':'a','type':'int','default':0}");
    for (attribute, is_enough) in
        [("'doc':''", false), ("'default':1", true), ("'default':null", false), ("'aliases':['a']", true)]
    {
        let new = record("R", &format!("{{'name':'b','type':'int',{attribute}}}"));
        assert_backward_and_forward(&old, &new, is_enough, true);
    }
}

#[test]
fn named_types_match_by_name_and_content() {
    let fixed = |attributes| format!("{{'type':'fixed',{attributes}}}");
    let old = fixed("'name':'F','size':1");
    assert_backward_and_forward(&old, &fixed("'name':'a.F','size':1"), true, true);
    assert_backward_and_forward(&old, &fixed("'name':'F','size':2"), false, false);
    assert_mentions(
        &conflicts(&old, &fixed("'name':'a.G','size':1"), Level::Backward)[0],
        "'aliases': ['.F']",
    );
    assert_backward_and_forward(&old, &fixed("'name':'a.G','size':1,'aliases':['.F']"), true, false);
    let symbols = |rest| format!("{{'type':'enum','name':'E','symbols':{rest}}}");
    assert_backward_and_forward(&symbols("['A']"), &symbols("['B','A']"), true, false);
    assert_backward_and_forward(&symbols("['A'],'default':'A'"), &symbols("['B','A']"), true, true);
}

#[test]
fn message_names_the_version_the_field_and_the_remedy() {
    let order = |ty| {
        record("Order", &format!("{{'name':'next','type':['null','Order']}},{{'name':'id','type':{ty}}}"))
    };
    assert_eq!(
        conflicts(&order("'int'"), &order("['null','string']"), Level::Backward),
        [
            "the new schema cannot read records of version 3: `Order.id`: the type changed from int to [null, string]; \
          add int to the union"
        ]
    );
    assert_eq!(
        conflicts(&order("'int'"), &record("Order", ""), Level::Forward)[1],
        "version 3 cannot read records of the new schema: `Order.id`: the field was removed and has no default; \
         keep the field"
    );
}

#[test]
fn shared_types_are_compared_once() {
    let text = doubling_records(200);
    assert!(conflicts(&text, &text, Level::Backward).is_empty());
}

#[test]
fn exhausted_budget_is_incompatible() {
    let types = format!("{{'name':'a','type':{}}}", doubling_records(50));
    let new = record("Top", &format!("{types},{{'name':'b','type':'R50','default':{{}}}}"));
    assert_mentions(&conflicts(&record("Top", &types), &new, Level::Backward)[0], "too complex to compare");
}

#[test]
fn changing_the_format_needs_level_none() {
    let new = Schema::parse(Format::Json, "{}", &[]).unwrap();
    assert_mentions(&new.check(&schema("'int'"), Level::Backward)[0], "from AVRO to JSON");
    assert!(new.check(&schema("'int'"), Level::None).is_empty());
}
