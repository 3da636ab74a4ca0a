//! Applies the settings of the old server in its own order of precedence, and refuses to go on if
//! a value that Dunlin needs is unknown.

use serde_json::Value;

use super::credentials::{FIELDS, is_known_default};
use super::rules::{self, Rule};
use super::variables::{Values, unknown, why_unknown};
use super::{Import, Reader, Server, Verdict, Version, centrifugo, flatten};

pub(super) const ADVICE: &str =
    "Name the file that has the value, or set the variable and add --env";

/// What the old server was given.
#[derive(Default)]
pub(super) struct Settings {
    pub file: Value,
    pub variables: Values,
    /// Options of the command, each with the variable that it replaces and its value.
    pub arguments: Vec<(&'static str, &'static str, String)>,
    /// The words of the command after the program.
    pub command: Vec<String>,
    pub version: Option<Version>,
    /// The image of its container, or nothing.
    pub image: String,
    /// Sources of settings that could not be read.
    pub gaps: Vec<String>,
    pub warnings: Vec<String>,
    /// Whether `PUSHER_APP_*` completes an app of which the server's own variables set a part.
    pub fills_from_application: bool,
}

/// The first reason why a value, or one inside it, is unknown.
pub(super) fn why_unknown_in(value: &Value) -> Option<&str> {
    match value {
        Value::String(text) => why_unknown(text),
        Value::Array(all) => all.iter().find_map(why_unknown_in),
        Value::Object(all) => all.values().find_map(why_unknown_in),
        _ => None,
    }
}

impl Server {
    /// Imports a file and the variables of a running process, which take precedence. Variables of
    /// other programs are left out.
    ///
    /// # Errors
    /// The setting whose value cannot be used.
    pub fn import(self, file: &Value, variables: &Values) -> Result<Import, String> {
        let mut variables = variables.clone();
        for value in variables.values_mut().filter(|value| value.contains("${")) {
            *value = unknown("it refers to a variable that is not set; set it, or write the value");
        }
        self.import_settings(&Settings {
            file: file.clone(),
            variables,
            fills_from_application: true,
            ..Settings::default()
        })
    }

    pub(super) fn import_settings(self, settings: &Settings) -> Result<Import, String> {
        if self == Self::Centrifugo {
            return centrifugo::import(settings);
        }
        let mut reader = Reader::default();
        let mut unknowns = Vec::new();
        let all = self.in_order(settings, &mut reader.import);
        for (name, value, rule) in all {
            match why_unknown_in(&value) {
                Some(why) if !matches!(rule, Rule::Explained(..) | Rule::Unknown(_)) => {
                    reader.import.note(
                        &name,
                        Verdict::NotNeeded,
                        "another store of apps is chosen",
                    );
                    unknowns.push((name, why.to_owned(), rule));
                }
                _ => reader.read(self, &name, value, rule)?,
            }
        }
        let store = reader.part("store", "array").to_owned();
        let is_table = self == Self::Soketi && ["mysql", "postgres"].contains(&store.as_str());
        unknowns.retain(|(_, _, rule)| match rule {
            Rule::Part(part, _) if part.starts_with("mysql") || part.starts_with("postgres") => {
                part.starts_with(&store)
            }
            Rule::Apps | Rule::OfFirstApp(_) => !is_table,
            _ => true,
        });
        let mut unknowns: Vec<_> = unknowns
            .into_iter()
            .map(|(name, why, _)| (name, why))
            .collect();
        let password = format!("SOKETI_DB_{}_PASSWORD", store.to_uppercase());
        let own_password = reader.parts.get(format!("{store}_password").as_str());
        if let Some(gap) = settings.gaps.first().filter(|_| unknowns.is_empty()) {
            if is_table && own_password.is_none() {
                unknowns.push((password.clone(), gap.clone()));
            } else if !is_table && reader.apps.is_empty() && !reader.first.contains_key("secret") {
                unknowns.push((self.variable_of("secret"), gap.clone()));
            }
        }
        if !unknowns.is_empty() {
            let advice = (!settings.fills_from_application).then_some(ADVICE);
            return Err(describe(&unknowns, advice));
        }
        if is_table && own_password.is_none_or(|password| is_known_default(password)) {
            let warning = format!("{password} is a known default");
            reader.import.warnings.push(warning);
        }
        let mut import = reader.finish(self)?;
        if !is_table && !import.config.contains_key("apps") {
            let name = self.variable_of("secret");
            let warning = format!("no app was found; name the file that sets {name} too");
            import.warnings.push(warning);
        }
        Ok(import)
    }

    /// The settings with their rules, from the lowest precedence to the highest.
    fn in_order(self, settings: &Settings, import: &mut Import) -> Vec<(String, Value, Rule)> {
        let mut all = Vec::new();
        for (name, value) in flatten("", &settings.file) {
            all.extend(rules::find(self, &name, true).map(|rule| (name, value, rule)));
        }
        let mut of_application = Vec::new();
        for (name, text) in &settings.variables {
            let Some(rule) = rules::find(self, name, false) else {
                continue;
            };
            if let Some((option, ..)) = settings
                .arguments
                .iter()
                .find(|argument| argument.1 == name)
            {
                import.note_replaced(name, option, self);
            } else if text.is_empty() {
                import.note(name, Verdict::NotNeeded, "it is empty");
            } else if name.starts_with("PUSHER_APP_") && matches!(rule, Rule::OfFirstApp(_)) {
                of_application.push((name.clone(), text.as_str().into(), rule));
            } else {
                // Soketi reads a variable as JSON if it can. Only for a string does that change the text.
                let inner = serde_json::from_str::<String>(text).ok();
                let inner = inner.filter(|_| self == Self::Soketi);
                all.push((name.clone(), inner.unwrap_or(text.clone()).into(), rule));
            }
        }
        for (option, name, value) in &settings.arguments {
            let argument = |rule| ((*option).into(), value.as_str().into(), rule);
            all.extend(rules::find(self, name, false).map(argument));
        }
        let has_app = all.iter().any(|(_, value, rule)| match rule {
            Rule::Apps => *value != Value::Array(Vec::new()),
            Rule::OfFirstApp(field) => {
                FIELDS.contains(&field.as_str()) && !settings.fills_from_application
            }
            _ => false,
        });
        if has_app || !settings.gaps.is_empty() {
            let why = format!("your application reads it, not {self:?}");
            for (name, ..) in of_application.drain(..) {
                import.note(&name, Verdict::NotNeeded, &why);
            }
        } else if !of_application.is_empty() {
            import.warnings.push(format!(
                "the app is that of PUSHER_APP_*, which your application reads; no app of \
                 {self:?} was found"
            ));
        }
        of_application.extend(all);
        of_application
    }
}

/// One line that names all unknown settings, grouped by their reason.
fn describe(unknowns: &[(String, String)], advice: Option<&str>) -> String {
    let groups = unknowns.chunk_by(|a, b| a.1 == b.1).map(|group| {
        let names: Vec<_> = group.iter().map(|(name, _)| name.as_str()).collect();
        format!("{} cannot be known: {}", names.join(", "), group[0].1)
    });
    let sentences: Vec<_> = groups.chain(advice.map(Into::into)).collect();
    sentences.join(". ")
}
