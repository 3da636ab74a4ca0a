//! The difference between two states, as a JSON merge patch (RFC 7386). In a patch, `null`
//! removes a member, so readers treat `null` and a missing member alike.

use serde_json::{Map, Value};

/// The patch that turns `before` into `after`.
pub fn between(before: &Value, after: &Value) -> Value {
    let (Value::Object(old), Value::Object(new)) = (before, after) else {
        return after.clone();
    };
    let gone = old.keys().filter(|name| !new.contains_key(*name));
    let mut patch: Map<_, _> = gone.map(|name| (name.clone(), Value::Null)).collect();
    for (name, value) in new {
        if before[name] != *value {
            patch.insert(name.clone(), between(&before[name], value));
        }
    }
    Value::Object(patch)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn apply(state: Value, patch: &Value) -> Value {
        let Value::Object(patch) = patch else {
            return patch.clone();
        };
        let mut state = state.as_object().cloned().unwrap_or_default();
        for (name, value) in patch {
            let old = state.remove(name).unwrap_or_default();
            if !value.is_null() {
                state.insert(name.clone(), apply(old, value));
            }
        }
        Value::Object(state)
    }

    fn values() -> impl Strategy<Value = Value> {
        let leaves = prop::sample::select(vec![json!(null), json!(1), json!(2), json!([1, null])]);
        leaves.prop_recursive(3, 32, 4, |inner| {
            prop::collection::btree_map("[abc]", inner, 0..4).prop_map(|members| json!(members))
        })
    }

    proptest! {
        #[test]
        fn patch_turns_a_state_into_the_next(before in values(), after in values()) {
            let patched = apply(apply(Value::Null, &before), &between(&before, &after));
            prop_assert_eq!(patched, apply(Value::Null, &after));
        }
    }
}
