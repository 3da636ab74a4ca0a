//! Recognises the format of a file by its name, and otherwise by its content.

use super::File;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Format {
    Json,
    Toml,
    Yaml,
    Dockerfile,
    Systemd,
    Supervisor,
    Script,
    /// A script of Windows.
    Batch,
    Env,
}

impl Format {
    pub(super) fn of(file: &File) -> Result<Self, String> {
        let name = file.name().to_lowercase();
        let extension = name.rsplit_once('.').map_or("", |(_, extension)| extension);
        let start = file.text.trim_start();
        let lines = || file.text.lines().map(str::trim);
        let begins =
            |starts: &[&str]| lines().any(|line| starts.iter().any(|s| line.starts_with(s)));
        let has_command = lines().filter(|line| !line.starts_with('#')).any(|line| {
            [
                "docker run",
                "podman run",
                "soketi start",
                "reverb:start",
                "centrifugo -",
            ]
            .iter()
            .any(|command| line.contains(command))
        });
        Ok(match extension {
            _ if start.starts_with("<?php") => {
                let command = r#"php artisan tinker --execute 'echo json_encode(config("reverb"));' > reverb.json"#;
                return Err(format!(
                    "PHP is not run; import .env, or the result of: {command}"
                ));
            }
            "js" | "cjs" | "mjs" | "ts" | "ps1" | "tf" | "nix" => {
                return Err("programs are not run; set the variables, and use --env".into());
            }
            "json" if !start.starts_with(['{', '[']) => {
                return Err("not valid JSON: it must begin with {, without comments".into());
            }
            "json" => Self::Json,
            "toml" => Self::Toml,
            "yml" | "yaml" => Self::Yaml,
            "service" => Self::Systemd,
            "sh" | "bash" | "envrc" => Self::Script,
            "bat" | "cmd" => Self::Batch,
            _ if start.starts_with('{') && !start.starts_with("{{") => Self::Json,
            _ if extension == "env" || name.starts_with(".env") => Self::Env,
            _ if name.contains("dockerfile") || name.contains("containerfile") => Self::Dockerfile,
            _ if start.starts_with("#!") => Self::Script,
            _ if begins(&["[program:", "[supervisord]"]) => Self::Supervisor,
            _ if begins(&["[Service]", "[Container]", "Environment="]) => Self::Systemd,
            _ if begins(&["FROM ", "ENV "]) => Self::Dockerfile,
            _ if begins(&["services:", "apiVersion:", "environment:", "env:", "- "]) => Self::Yaml,
            _ if has_command => Self::Script,
            _ => Self::Env,
        })
    }
}
