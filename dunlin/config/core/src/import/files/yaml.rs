//! Builds JSON values from the events of a YAML parser, with aliases and merge keys resolved, and
//! with plain scalars typed as by the YAML library of Compose and Kubernetes.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle};
use serde_json::{Map, Value};

use crate::import::variables::unknown;

/// Stands for an action of a template, `{{ … }}`, which would not be valid YAML.
pub(super) const TEMPLATE: &str = "__action_of_a_template__";
const DEPTH_MAX: usize = 64;
/// Aliases of aliases grow exponentially.
const ALIASED_BYTES_MAX: usize = 16 << 20;

/// The documents of a file. An error does not quote the file.
pub(super) fn documents(text: &str) -> Result<Vec<Value>, String> {
    let (plain, has_control) = without_actions(text);
    let mut documents =
        parse(&plain).map_err(|why| match plain.contains(TEMPLATE) || has_control {
            true => format!("{why}; if it is a template, import the output of `helm template`"),
            false => why,
        })?;
    if has_control && text.contains("apiVersion") {
        documents.iter_mut().for_each(mark_variables);
    }
    Ok(documents)
}

/// The text of a scalar.
pub(super) fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Number(number) => Some(match number.as_f64().filter(|_| number.is_f64()) {
            Some(float) if float.abs() < 1e15 => float.to_string(),
            Some(_) => unknown("YAML reads it as a number that loses digits; put it into quotes"),
            None => number.to_string(),
        }),
        _ => None,
    }
}

/// The items of a list, or a value as the only item.
pub(super) fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(all) => all,
        Value::Null => &[],
        one => std::slice::from_ref(one),
    }
}

/// Replaces actions, and removes those that fill a line. Returns whether there was such a line.
fn without_actions(mut rest: &str) -> (String, bool) {
    let mut done = String::new();
    while let Some((before, after)) = rest.split_once("{{")
        && let Some((action, after)) = after.split_once("}}")
    {
        done += before;
        rest = after;
        let is_comment = action.trim_start_matches(['-', ' ']).starts_with("/*");
        if action.contains('\n') && !action.starts_with(['-', ' ']) && !is_comment {
            done += &format!("{{{{{action}}}}}");
        } else if !is_comment {
            done += TEMPLATE;
        }
    }
    done += rest;
    let is_control =
        |line: &str| !line.trim().is_empty() && line.replace(TEMPLATE, "").trim().is_empty();
    let lines = done.split_inclusive('\n');
    let plain = lines.map(|line| if is_control(line) { "\n" } else { line });
    (plain.collect(), done.lines().any(is_control))
}

/// With conditions and includes, no variable of a template is certain.
fn mark_variables(value: &mut Value) {
    match value {
        Value::Array(all) => all.iter_mut().for_each(mark_variables),
        Value::Object(all) => {
            for (key, value) in all {
                if key == "value" || *key == key.to_uppercase() {
                    *value = TEMPLATE.into();
                }
                mark_variables(value);
            }
        }
        _ => {}
    }
}

fn parse(text: &str) -> Result<Vec<Value>, String> {
    let (mut documents, mut anchors) = (Vec::new(), BTreeMap::<usize, Value>::new());
    // The anchor and the items of each open collection. Keys and values alternate.
    let mut open = Vec::<(usize, Vec<Value>)>::new();
    let mut aliased_bytes = 0;
    for event in Parser::new_from_str(text) {
        let (event, _) = event.map_err(|error| {
            let line = error.marker().line();
            format!("not valid YAML in line {line}: {}", error.info())
        })?;
        let (anchor, value) = match event {
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) => {
                open.push((anchor, Vec::new()));
                if open.len() > DEPTH_MAX {
                    return Err("it is nested too deeply".into());
                }
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let (anchor, items) = open.pop().unwrap_or_default();
                match event {
                    Event::MappingEnd => (anchor, mapping(items)),
                    _ => (anchor, items.into()),
                }
            }
            Event::Alias(anchor) => {
                let value = anchors.get(&anchor).cloned().unwrap_or_default();
                aliased_bytes += value.to_string().len();
                if aliased_bytes > ALIASED_BYTES_MAX || depth(&value) > DEPTH_MAX {
                    return Err("its aliases are too large".into());
                }
                (0, value)
            }
            Event::Scalar(text, style, anchor, tag) => {
                match tag.as_ref().map(|tag| &tag.suffix[..]) {
                    Some("reset" | "null") => (anchor, Value::Null),
                    None | Some("override" | "int" | "float") if style == ScalarStyle::Plain => {
                        (anchor, typed(&text))
                    }
                    None | Some("override" | "int" | "float" | "bool" | "str" | "merge") => {
                        (anchor, text.into())
                    }
                    Some(_) => (anchor, unknown("it has a YAML tag, such as !vault").into()),
                }
            }
            _ => continue,
        };
        if anchor != 0 {
            anchors.insert(anchor, value.clone());
        }
        open.last_mut()
            .map_or(&mut documents, |(_, items)| items)
            .push(value);
    }
    Ok(documents)
}

fn depth(value: &Value) -> usize {
    let inner = match value {
        Value::Array(all) => all.iter().map(depth).max(),
        Value::Object(all) => all.values().map(depth).max(),
        _ => None,
    };
    inner.map_or(0, |depth| depth + 1)
}

/// Own keys take precedence over merged ones, and earlier merged mappings over later ones.
fn mapping(entries: Vec<Value>) -> Value {
    let (mut own, mut merged, mut entries) = (Map::new(), Vec::new(), entries.into_iter());
    while let (Some(key), Some(value)) = (entries.next(), entries.next()) {
        match scalar(&key).unwrap_or_default() {
            key if key == "<<" => merged.extend_from_slice(items(&value)),
            key if own
                .get(&key)
                .is_some_and(|known| *known != value && scalar(known).is_some()) =>
            {
                own.insert(key, unknown("its key has two values in one mapping").into());
            }
            key => drop(own.insert(key, value)),
        }
    }
    for (key, value) in merged.iter().filter_map(Value::as_object).flatten() {
        own.entry(key).or_insert_with(|| value.clone());
    }
    own.into()
}

fn typed(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Null,
        "true" | "True" | "TRUE" => return true.into(),
        "false" | "False" | "FALSE" => return false.into(),
        _ if !text
            .starts_with(|letter: char| letter.is_ascii_digit() || "+-.".contains(letter)) =>
        {
            return text.into();
        }
        _ => {}
    }
    let digits = text.replace('_', "");
    let radixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)];
    let whole = radixes.into_iter().find_map(|(prefix, radix)| {
        let digits = digits.strip_prefix(prefix)?;
        let is_signed = radix != 10 && digits.starts_with(['+', '-']);
        i128::from_str_radix(digits, radix)
            .ok()
            .filter(|_| !is_signed)
    });
    let float = || digits.parse().ok().and_then(serde_json::Number::from_f64);
    let number = whole.and_then(serde_json::Number::from_i128).or_else(float);
    number.map_or_else(|| text.into(), Value::Number)
}
