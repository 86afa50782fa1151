//! Compatibility decisions and their messages.

use super::{accepts, reasons, schema};
use crate::Level;

/// Each line has a schema, a wider one, and a value that only the wider one accepts.
const WIDENINGS: &str = "\
false | true | 1
{'type':'integer'} | {'type':'number'} | 0.5
{'type':'string'} | {'oneOf':[{'type':'null'},{'type':'string'}]} | null
{'enum':['a']} | {'enum':['b','a']} | 'b'
{'enum':['ab','ac']} | {'type':'string','pattern':'^a'} | 'a'
{'maximum':9007199254740992} | {'maximum':9007199254740993} | 9007199254740993
{'exclusiveMinimum':-1.5} | {'minimum':-1.5} | -1.5
{'multipleOf':0.3} | {'multipleOf':0.1} | 0.7
{'maxLength':1} | {'maxLength':2} | 'éé'
{'required':['a']} | {} | {}
{'properties':{'a':{'type':'string'}}} | {} | {'a':1}
{'additionalProperties':false} | {'properties':{'a':{'type':'null'}},'additionalProperties':false} | {'a':null}
{'unevaluatedProperties':false} | {'properties':{'a':{}},'unevaluatedProperties':false} | {'a':1}
{'properties':{'xa':{}},'additionalProperties':false} | {'patternProperties':{'^x':{}},'additionalProperties':false} | {'x':1}
{'propertyNames':{'maxLength':1}} | {'propertyNames':{'maxLength':2}} | {'ab':1}
{'dependentRequired':{'a':['b','c']}} | {'dependencies':{'a':['b']}} | {'a':1,'b':1}
{'items':[{}],'additionalItems':false} | {'prefixItems':[{},{'const':1}],'items':false} | [0,1]
{'uniqueItems':true} | {} | [{'a':1,'b':2},{'b':2.0,'a':1}]
{'contains':{'const':1}} | {'contains':{'type':'integer'}} | [2]
{'not':{'type':'number'}} | {'not':{'type':'integer'}} | 0.5
{'if':{'minimum':5},'then':{'maximum':6}} | {'if':{'minimum':5},'then':{'maximum':7}} | 7
{'items':{'$ref':'#'},'maxItems':1} | {'items':{'$ref':'#'},'maxItems':2} | [[1,2]]";

const EQUIVALENTS: &str = "\
{'title':'a','default':1} | {'description':'b','format':'uuid','x-owner':{'type':7}}
{'type':['string','null']} | {'anyOf':[{'type':'null'},{'type':'string'}]}
{'type':'boolean'} | {'enum':[true,false]}
{'const':100} | {'enum':[1e2,100.0]}
{'type':'integer','exclusiveMinimum':0,'maximum':2.5} | {'type':'integer','minimum':1,'exclusiveMaximum':3}
{'minimum':1,'exclusiveMinimum':true} | {'exclusiveMinimum':1}
{'required':['a','b']} | {'allOf':[{'required':['b']},{'required':['a']}]}
{'oneOf':[{'pattern':'a'},{'pattern':'b'}]} | {'oneOf':[{'pattern':'b'},{'pattern':'a'}]}
{'items':{'pattern':'(?=a)'}} | {'items':{'$ref':'#/$defs/a'},'$defs':{'a':{'pattern':'(?=a)'}}}
{'allOf':[{}],'unevaluatedProperties':false} | {'title':'a','allOf':[{}],'unevaluatedProperties':false}";

#[test]
fn widening_is_only_backward_compatible() {
    for line in WIDENINGS.lines() {
        let [old, new, value] = Vec::from_iter(line.split(" | ")).try_into().unwrap();
        assert_eq!(reasons(old, new, Level::Backward), [""; 0], "{line}");
        assert!(!reasons(old, new, Level::Forward).is_empty(), "{line}");
        assert!(accepts(&schema(new), value) && !accepts(&schema(old), value), "{line}");
    }
}

#[test]
fn equivalent_schemas_are_fully_compatible() {
    for line in EQUIVALENTS.lines() {
        let (old, new) = line.split_once(" | ").unwrap();
        assert_eq!(reasons(old, new, Level::Full), [""; 0], "{line}");
    }
}

#[test]
fn each_reason_names_its_field_and_remedy() {
    let order = |line: &str| {
        format!("{{'properties':{{'lines':{{'items':{{'oneOf':[{{'type':'null'}},{line}]}}}}}}}}")
    };
    let old = order("{'type':'object','properties':{'unit':{'enum':['g','kg']}}}");
    let new = order("{'type':'object','properties':{'unit':{'enum':['g']}},'required':['sku']}");
    assert_eq!(
        reasons(&old, &new, Level::Backward),
        [
            "`lines[].sku`: the new schema requires the property, and the old schema does not; make it optional",
            r#"`lines[].unit`: the old schema allows the value "kg", and the new schema does not; keep allowing that value"#,
        ]
    );
    assert!(reasons(&new, &old, Level::Forward)[0].ends_with("keep it required"));
}

#[test]
fn advice_for_an_open_content_model_works() {
    let old = "{'type':'object'}";
    let new = "{'type':'object','properties':{'note':{'type':'string'}}}";
    let reason = &reasons(old, new, Level::Backward)[0];
    assert!(reason.starts_with("`note`") && reason.contains("declare it as {}, or use the level FORWARD"));
    assert!(reasons(old, new, Level::Forward).is_empty());
    assert!(reasons(old, "{'type':'object','properties':{'note':{}}}", Level::Backward).is_empty());
}

#[test]
fn one_of_gains_an_alternative_only_if_it_cannot_overlap() {
    let events = |count: usize, required: &str| {
        let event = |n| {
            format!("{{'type':'object','properties':{{'kind':{{'const':{n}}}}},'required':[{required}]}}")
        };
        format!("{{'oneOf':[{}]}}", Vec::from_iter((0..count).map(event)).join(","))
    };
    assert_eq!(reasons(&events(100, "'kind'"), &events(101, "'kind'"), Level::Backward), [""; 0]);
    assert!(
        reasons(&events(1, ""), &events(2, ""), Level::Backward)[0].contains("both alternatives 1 and 2")
    );
}

#[test]
fn proof_that_assumed_a_failed_goal_is_not_reused() {
    // In the first branch, `inner` passes under the assumption that `outer` does.
    let definitions = |max: u8| {
        format!(
            "'type':'object','$defs':{{'inner':{{'items':{{'$ref':'#/$defs/outer'}}}},\
             'outer':{{'items':{{'$ref':'#/$defs/inner'}},'maximum':{max}}}}}"
        )
    };
    let a = "'a':{'$ref':'#/$defs/inner'}";
    let b = "'b':{'$ref':'#/$defs/outer','type':'array'}";
    let old = format!("{{{},'properties':{{{a},{b}}}}}", definitions(2));
    let new = format!("{{{},'anyOf':[{{'properties':{{{a}}}}},{{'properties':{{{b}}}}}]}}", definitions(1));
    let value = "{'a':[2],'b':[[2]]}";
    assert!(accepts(&schema(&old), value) && !accepts(&schema(&new), value));
    assert!(!reasons(&old, &new, Level::Backward).is_empty());
}

#[test]
fn undecidable_change_is_incompatible() {
    let old = "{'allOf':[{'properties':{'a':{}}}],'unevaluatedProperties':false}";
    let new = "{'allOf':[{}],'unevaluatedProperties':false}";
    assert!(reasons(old, new, Level::Backward)[0].contains("cannot be determined"));
    assert!(reasons("{'pattern':'ab'}", "{'pattern':'a'}", Level::Backward)[0].contains("may reject"));
}
