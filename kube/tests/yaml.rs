//! The YAML that is written reads back as the same value.

use holdfast_kube::print::yaml;
use proptest::prelude::*;
use serde_json::Value;

fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        "[-a-e01x.:# \n\t'\"|>%~\u{85}\u{2028}\u{feff}é]{0,8}",
        "[a \n]{0,6}",
        ".{0,4}",
        "a{990,1030}"
    ]
}

fn value() -> impl Strategy<Value = Value> {
    let single = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        text().prop_map(Value::from),
        text().prop_map(Value::from),
    ];
    single.prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::vec((text(), inner), 0..4).prop_map(Value::from_iter),
        ]
    })
}

proptest! {
    #[test]
    fn a_parser_reads_back_the_same(value in value()) {
        let text = yaml::to_string(&value);
        prop_assert_eq!(serde_yaml::from_str::<Value>(&text).ok(), Some(value), "{}", text);
    }
}
